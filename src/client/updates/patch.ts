/** The client's part of `patch`: encodes the caller's fields, and combines waiting calls. */
import { checkedJsonValue } from "../../../native-free-engine/base/json-value.ts";
import { isRawJson } from "../../../native-free-engine/base/raw-json.ts";
import { isReadResult, readResultRefusal } from "../../../native-free-engine/base/read-result.ts";
import { encodeStructuredFields } from "../../../native-free-engine/base/structured.ts";
import { describeType } from "../../../native-free-engine/base/text.ts";
import { describeKey, type ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import {
  ClusterError,
  invalidArgument,
  invalidType,
  isClusterError,
  messageOf,
} from "../../errors.ts";
import { exceededJsonLimit, valueJsonLimits } from "../../model/base/json-limits.ts";
import { fieldsMax, valueBytesMax } from "../../model/base/limits.ts";
import { type Fields, parseFields } from "../../model/updates/json-object.ts";
import { MutableObject, objectOf } from "../../model/updates/patch.ts";
import type { BytesInput, Stored } from "../api.ts";
import { checkedValue, isOptionsObject } from "../convert/input.ts";
import { withKey } from "../convert/key-errors.ts";
import { withoutVersion } from "../convert/results.ts";
import { applyPatch } from "./graph-patch.ts";
import { KeyUpdate, patchOf } from "./update.ts";
import { batchByShare, type Combiner } from "./update-batch.ts";

/** Halving fewer refused patches than this takes no more time than a read of the object. */
const readAfterRefusedMin = 8;

/** A field's value as valid JSON text. */
class JsonText {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** Returns an argument for `patch` whose fields are sent as they are, so that numbers keep every digit. */
export function withJsonText(fields: Fields): Record<string, unknown> {
  return Object.fromEntries(
    Array.from(fields, ([name, json]) => [
      JSON.parse(`"${name}"`),
      new JsonText(Buffer.from(json).toString()),
    ]),
  );
}

export interface Patch {
  /** The JSON text of each field, by name. */
  readonly fields: ReadonlyMap<string, string>;
  /** The fields as one JSON object. */
  readonly bytes: Uint8Array;
}

/** Encodes the fields at once, so that the caller may change its object after the call. */
export function checkedPatch(key: BytesInput, input: unknown, codec: ValueCodec): Patch {
  if (isRawJson(input))
    throw invalidType(
      `patch takes a plain object of fields, got a JSON.rawJSON value; ${remedyFor(input)}`,
    );
  if (!isOptionsObject(input) || typeof Reflect.get(input, "toJSON") === "function") {
    const problem = `patch takes a plain object of fields, got ${describeType(input)}`;
    throw invalidType(`${problem}; ${remedyFor(input)}`);
  }
  checkLength(key, input);
  let fields: Patch["fields"];
  try {
    fields = encodeFields(input, codec);
  } catch (cause) {
    const message = `cannot encode the patch: ${messageOf(cause)}`;
    throw new ClusterError("VALUE_ENCODING", withKey(key, message), { cause });
  }
  const bytes = checkedValue(objectText(fields));
  const excess = exceededJsonLimit(bytes, valueJsonLimits);
  if (excess === undefined) return { fields, bytes };
  throw invalidArgument(withKey(key, `the patch ${excess}; store that field as a string`));
}

/** Refuses a patch whose names and strings alone are too long. Its encoding could exhaust the heap. */
function checkLength(key: BytesInput, input: object): void {
  let length = 0;
  for (const name of Object.keys(input)) {
    // A getter runs only when its field is encoded.
    const value: unknown = Object.getOwnPropertyDescriptor(input, name)?.value;
    length += name.length + (typeof value === "string" ? value.length : 0);
    if (length <= valueBytesMax) continue;
    const problem = `the patch has at least ${length} bytes, over the limit of ${valueBytesMax}`;
    throw new ClusterError(
      "VALUE_TOO_LARGE",
      withKey(key, `${problem}; split the object across several keys`),
    );
  }
}

function remedyFor(input: unknown): string {
  if (input instanceof Map) return "convert it with Object.fromEntries()";
  if (typeof input === "string") return "parse JSON text first, or use set() for a whole value";
  if (input === null) return "to remove a field, pass { name: null }";
  return "pass { name: value }, or use set() for a whole value";
}

function encodeFields(input: object, codec: ValueCodec): Patch["fields"] {
  const values: Record<string, unknown> = { ...input };
  if (isReadResult(values))
    throw new Error(`it is ${readResultRefusal.subject}; ${readResultRefusal.remedy}`);
  const names = Object.keys(values);
  const missing = names.find((name) => values[name] === undefined);
  if (missing !== undefined)
    throw new Error(
      `the field ${describeKey(missing)} is undefined; pass null to remove it, or omit it`,
    );
  if (codec.isStructured) return encodeStructuredFields(input) ?? encodeEachField(values);
  const checked = checkedJsonValue(values) as Record<string, unknown>;
  return new Map(names.map((name) => [name, fieldText(name, values[name], checked[name])]));
}

/** Fields are stored and merged separately, so each gets its own copy of an object that they share. */
function encodeEachField(values: Record<string, unknown>): Patch["fields"] {
  const fields = new Map<string, string>();
  let length = 0;
  for (const [name, value] of Object.entries(values)) {
    const text = encodeStructuredFields({ [name]: value })!.get(name)!;
    fields.set(name, text);
    length += text.length;
    // The caller refuses a patch of this size. The remaining copies could exhaust the heap.
    if (length > valueBytesMax) break;
  }
  return fields;
}

/** A `toJSON` method can return undefined, or null, which would remove the field. */
function fieldText(name: string, value: unknown, checked: unknown): string {
  if (value instanceof JsonText) return value.text;
  if (value === null || (checked !== undefined && checked !== null)) return JSON.stringify(checked);
  const problem = `JSON cannot represent the ${describeType(value)} in the field ${describeKey(name)}`;
  throw new Error(`${problem}; pass null to remove it`);
}

function objectText(fields: Patch["fields"]): string {
  return `{${Array.from(fields, ([name, text]) => `${JSON.stringify(name)}:${text}`).join(",")}}`;
}

/** Writes the last value that the patches give each field. */
export const patchCombiner: Combiner<Patch, Stored> = {
  // A patch holds its fields as text and as bytes.
  bytesOf: ({ bytes }) => 2 * bytes.length,
  updateOf: ({ bytes }, options) => patchOf(bytes, options),
  resultOf: (stored) => stored,
  startBatch: batchByShare(({ fields, bytes }) =>
    Math.max(fields.size / fieldsMax, bytes.length / valueBytesMax),
  ),
  async write(tasks, call) {
    const update = new KeyUpdate(tasks[0]!.target, call, tasks[0]!.options);
    return writeInOrder(
      update,
      tasks.map(({ change }) => change),
    );
  },
};

/**
 * Removals at the end go alone. They must succeed where a write is over the limit, and must not cancel
 * the writes that create the key.
 */
function writeInOrder(
  update: KeyUpdate,
  patches: readonly Patch[],
): Promise<PromiseSettledResult<Stored>[]> {
  const end = patches.findLastIndex(writesField) + 1;
  if (end === 0 || end === patches.length) return writePatches(update, patches);
  return writeInTwo(update, patches, end);
}

function writesField({ fields }: Patch): boolean {
  return [...fields.values()].some((text) => text !== "null");
}

/** If the patches together exceed a limit, writes them in parts, so that only the excess fails. */
async function writePatches(
  update: KeyUpdate,
  patches: readonly Patch[],
): Promise<PromiseSettledResult<Stored>[]> {
  try {
    const stored = await applyPatch(
      update,
      patches.length === 1 ? patches[0]!.bytes : combined(patches),
    );
    const last = patches.length - 1;
    return patches.map((_, i) => ({
      status: "fulfilled",
      value: i === last ? stored : withoutVersion(stored),
    }));
  } catch (reason) {
    if (patches.length === 1 || !isOverLimit(reason) || update.hasTimedOut)
      return patches.map(() => ({ status: "rejected", reason }));
    const refusals = await findRefusals(update, patches);
    if (refusals.size === 0) return writeInTwo(update, patches, patches.length >> 1);
    const others = patches.filter((patch) => !refusals.has(patch));
    const outcomes = others.length === 0 ? [] : await writeInOrder(update, others);
    let next = 0;
    return patches.map((patch) =>
      refusals.has(patch) ? { status: "rejected", reason: refusals.get(patch) } : outcomes[next++]!,
    );
  }
}

/**
 * Reads the object, and returns the errors of the patches that exceed its limits both before and after
 * the earlier ones. Halving alone would take two requests for each of them.
 */
async function findRefusals(
  update: KeyUpdate,
  patches: readonly Patch[],
): Promise<Map<Patch, ClusterError>> {
  const refusals = new Map<Patch, ClusterError>();
  if (patches.length < readAfterRefusedMin) return refusals;
  const found = await update.readAtOwner().catch(() => undefined);
  // A degraded read may lack a removal that made room, so the key's owner then decides about each patch.
  if (found === undefined || found.degraded || found.values.length !== 1) return refusals;
  const object = objectOf(found.values[0]!);
  if (object === undefined) return refusals;
  const [read, patched] = [new MutableObject(object), new MutableObject(object)];
  let error: ClusterError | undefined;
  for (const patch of patches) {
    const change = parseFields(patch.bytes);
    if (change === undefined) continue;
    const refusal = patched.check(change);
    if (refusal === undefined) patched.apply(change);
    else if (read.check(change) !== undefined) {
      // Equal refusals share an error, whose stack trace costs more than the check.
      if (error?.message !== refusal.message)
        error = new ClusterError("VALUE_TOO_LARGE", refusal.message, { applied: "no" });
      refusals.set(patch, error);
    }
  }
  return refusals;
}

async function writeInTwo(update: KeyUpdate, patches: readonly Patch[], at: number) {
  const earlier = await writePatches(update, patches.slice(0, at));
  return earlier.concat(await writePatches(update, patches.slice(at)));
}

function combined(patches: readonly Patch[]): Uint8Array {
  return Buffer.from(objectText(new Map(patches.flatMap(({ fields }) => [...fields]))));
}

function isOverLimit(error: unknown): boolean {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "VALUE_TOO_LARGE" || error.code === "INVALID_ARGUMENT";
}
