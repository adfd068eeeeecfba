/** The JSON objects of `patch`. A field keeps the text that it was sent with, so large numbers stay exact. */
import { type Failed, failed } from "../base/failure.ts";
import { closingQuoteAt, exceededJsonLimit, valueJsonLimits } from "../base/json-limits.ts";
import { describeInvalidJson } from "../base/json-syntax.ts";
import { fieldsMax, siblingSetBytesMax, valueBytesMax } from "../base/limits.ts";
import { pnCounter } from "../crdt/pn-counter.ts";
import { hasCrdtPrefix, hasPnCounterPrefix, hasTaggedArrayPrefix } from "../crdt/prefixes.ts";
import { BatchWork } from "./batch-work.ts";

/** The JSON text of each field, by name. A name is canonical JSON text without its quotes. */
export type Fields = ReadonlyMap<string, Uint8Array>;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const [quote, comma, colon] = [0x22, 0x2c, 0x3a];
const [openBrace, closeBrace, openBracket, closeBracket] = [0x7b, 0x7d, 0x5b, 0x5d];
const space = 0x20;
/** Saves a batch the parse of the object that the previous one produced or read. */
const parsed = new WeakMap<Uint8Array, Fields | undefined>();
export const noFields: Fields = new Map();

export type PatchOutcome =
  { readonly kind: "patched"; readonly value: Uint8Array | undefined } | Failed;

/** Applies a patch to the value of a consistent key. Removals leave an absent key absent. */
export function patchValue(value: Uint8Array | undefined, text: Uint8Array): PatchOutcome {
  const patcher = new ValuePatcher(new BatchWork());
  const outcome = patcher.patch(value, text);
  if (outcome.kind === "failed" || outcome.value === undefined) return outcome;
  return { kind: "patched", value: patcher.serialize() };
}

/** Stands for a patched value until `ValuePatcher.serialize` returns its bytes. */
export const unserialized: Uint8Array = new Uint8Array(0);

/** Applies consecutive patches of a consistent key, and serializes the object once for all of them. */
export class ValuePatcher {
  readonly #work: BatchWork;
  #object: MutableObject | undefined;
  /** The value whose fields are in `#object`. */
  #source: Uint8Array | undefined;

  constructor(work: BatchWork) {
    this.#work = work;
  }

  /** As `patchValue`, but the new value is `unserialized`. Pass that value with the next patch. */
  patch(value: Uint8Array | undefined, text: Uint8Array): PatchOutcome {
    const patch = parsePatch(text, this.#work);
    if (patch === undefined) return invalidPatch(text);
    if (this.#object === undefined || value !== this.#source) {
      if (value !== undefined && !parsed.has(value)) this.#work.addParse(value.length);
      const fields = value === undefined ? noFields : objectOf(value);
      if (fields === undefined) return notAnObject(value);
      this.#work.addCopy(0, fields.size);
      this.#object = new MutableObject(fields);
      this.#source = value;
    }
    const refusal = this.#object.check(patch);
    if (refusal !== undefined) return refusal;
    this.#object.apply(patch);
    if (value !== undefined || this.#object.fields.size > 0) this.#source = unserialized;
    return { kind: "patched", value: this.#source };
  }

  /** Returns the object after the last patch, which must have left a value. */
  serialize(): Uint8Array {
    const { fields } = this.#object!;
    const bytes = joinObject(fields);
    this.#work.addCopy(bytes.length, fields.size);
    parsed.set(bytes, fields);
    // The cache now owns the fields.
    this.#object = undefined;
    return bytes;
  }
}

/** A copy of an object's fields. A patch takes time in proportion to its own size, not the object's. */
export class MutableObject {
  readonly #fields: Map<string, Uint8Array>;
  #bytes: number;

  constructor(fields: Fields) {
    this.#fields = new Map(fields);
    this.#bytes = fieldBytesIn(fields);
  }

  get fields(): Fields {
    return this.#fields;
  }

  /** A merge can exceed the limits, so a patch that adds nothing is always allowed. */
  check(patch: Fields): Failed | undefined {
    let [count, bytes] = [this.#fields.size, this.#bytes];
    for (const [name, value] of patch) {
      const [old, kept] = [this.#fields.get(name), isNull(value) ? undefined : value];
      count += Number(kept !== undefined) - Number(old !== undefined);
      bytes += fieldBytesOf(name, kept) - fieldBytesOf(name, old);
    }
    if (count > fieldsMax && count > this.#fields.size)
      return objectTooLarge(`${count} fields`, fieldsMax);
    const total = withBraces(bytes);
    if (total <= valueBytesMax || bytes <= this.#bytes) return undefined;
    return objectTooLarge(`${total} bytes`, valueBytesMax);
  }

  apply(patch: Fields): void {
    for (const [name, value] of patch) {
      this.#bytes -= fieldBytesOf(name, this.#fields.get(name));
      if (isNull(value)) this.#fields.delete(name);
      else {
        this.#fields.set(name, value);
        this.#bytes += fieldBytesOf(name, value);
      }
    }
  }
}

/** Returns undefined unless the patch is a JSON object. */
export function parsePatch(text: Uint8Array, work: BatchWork): Fields | undefined {
  const patch = splitObject(text);
  work.addParse(text.length, patch?.size);
  return patch;
}

/** Only `null` begins with this letter. */
export function isNull(json: Uint8Array): boolean {
  return json[0] === 0x6e;
}

function objectTooLarge(size: string, limit: number): Failed {
  const problem = `the object would have ${size}, over the limit of ${limit}`;
  const remedy = "remove fields, or split the object across several keys";
  return failed("VALUE_TOO_LARGE", `${problem}; ${remedy}`);
}

export function invalidPatch(text: Uint8Array): Failed {
  const error = describeInvalidJson(text);
  const problem =
    error === undefined
      ? `the patch ${exceededJsonLimit(text, valueJsonLimits) ?? "is not a JSON object"}`
      : `the patch is not JSON: ${error}`;
  return failed("INVALID_ARGUMENT", `${problem}; send an object such as {"pen": 2, "book": null}`);
}

export function notAnObject(value: Uint8Array | undefined): Failed {
  if (value !== undefined && hasTaggedArrayPrefix(value)) {
    const problem =
      "the key's structured value is not stored as a JSON object, because it is of another type, " +
      "such as a Map, or its fields share an object";
    return failed(
      "WRONG_TYPE",
      `${problem}; change it with modify() and valueEncoding "structured"`,
    );
  }
  const problem = "the key's value is not a JSON object";
  return failed("WRONG_TYPE", `${problem}; delete it first, or use another key`);
}

/** Returns the fields of a stored value, or undefined if it is no object, or a counter or CRDT. */
export function objectOf(value: Uint8Array): Fields | undefined {
  if (!parsed.has(value)) parsed.set(value, isCrdt(value) ? undefined : splitObject(value));
  return parsed.get(value);
}

/** A merge can take an object over the limit on values, and a restore must write it back. */
export function isMergedObject(value: Uint8Array): boolean {
  const isLarge = value.length > valueBytesMax && value.length < siblingSetBytesMax;
  return isLarge && objectOf(value) !== undefined;
}

/** With its sorted names, a patched object can begin as a counter does, but not as a set does. */
function isCrdt(value: Uint8Array): boolean {
  return hasPnCounterPrefix(value) ? pnCounter.decode(value) !== undefined : hasCrdtPrefix(value);
}

/** Returns undefined unless the bytes are a JSON object. Of equal names, the last one counts. */
export function splitObject(bytes: Uint8Array): Fields | undefined {
  const bounds = findDelimiters(bytes);
  const items = bounds && parseAsArray(bytes, bounds);
  if (bounds === undefined || items === undefined || items.length % 2 !== 0) return undefined;
  const fields = new Map<string, Uint8Array>();
  for (let i = 0; i < items.length; i += 2) {
    const name = items[i];
    if (typeof name !== "string") return undefined;
    // An escape sequence is longer than its character, so a name of the same length has none.
    const isPlain = bounds[i + 1]! - bounds[i]! === name.length + 3;
    const value = trim(bytes, bounds[i + 1]! + 1, bounds[i + 2]!);
    fields.set(isPlain ? name : JSON.stringify(name).slice(1, -1), value);
  }
  return fields;
}

/**
 * Returns the positions of an object's braces, and of its own colons and commas. Returns undefined if
 * they are missing or out of order.
 */
function findDelimiters(bytes: Uint8Array): number[] | undefined {
  let at = bytes.findIndex((byte) => byte > space);
  if (bytes[at] !== openBrace) return undefined;
  const bounds = [at++];
  for (let depth = 0; at < bytes.length; at++) {
    const byte = bytes[at]!;
    if (byte === quote) at = closingQuoteAt(bytes, at);
    else if (byte === openBrace || byte === openBracket) depth++;
    else if (depth > 0) depth -= Number(byte === closeBrace || byte === closeBracket);
    else if (byte === closeBrace) {
      bounds.push(at);
      return bounds;
    } else if (byte === colon || byte === comma) {
      if (byte !== (bounds.length % 2 === 1 ? colon : comma)) return undefined;
      bounds.push(at);
    }
  }
  return undefined;
}

/**
 * Validates `{"a":1,"b":2}` by parsing `["a",1,"b",2]`. With many names, `JSON.parse` builds an array
 * several times faster than an object.
 */
function parseAsArray(bytes: Uint8Array, bounds: readonly number[]): unknown[] | undefined {
  if (exceededJsonLimit(bytes, valueJsonLimits) !== undefined) return undefined;
  const array = new Uint8Array(bytes);
  for (const at of bounds) array[at] = comma;
  array[bounds[0]!] = openBracket;
  array[bounds.at(-1)!] = closeBracket;
  try {
    return JSON.parse(decoder.decode(array));
  } catch {
    return undefined;
  }
}

/** Sorts the names, so that equal objects have equal bytes. */
export function joinObject(fields: Fields): Uint8Array {
  const bytes = new Uint8Array(withBraces(fieldBytesIn(fields)));
  let at = 0;
  for (const name of [...fields.keys()].sort()) {
    bytes[at++] = comma;
    at += encoder.encodeInto(`"${name}":`, bytes.subarray(at)).written;
    const value = fields.get(name)!;
    bytes.set(value, at);
    at += value.length;
  }
  bytes[0] = openBrace;
  bytes[bytes.length - 1] = closeBrace;
  return bytes;
}

/** The size of an object whose fields have this size. A brace replaces one of their commas. */
function withBraces(fieldBytes: number): number {
  return Math.max(2, fieldBytes + 1);
}

function fieldBytesIn(fields: Fields): number {
  let bytes = 0;
  for (const [name, value] of fields) bytes += fieldBytesOf(name, value);
  return bytes;
}

/** Includes two quotes, a colon and a comma. Returns 0 for an absent field. */
function fieldBytesOf(name: string, value: Uint8Array | undefined): number {
  return value === undefined ? 0 : utf8BytesOf(name) + value.length + 4;
}

/** A canonical name has no unpaired surrogate, and each half of a pair takes two bytes. */
function utf8BytesOf(name: string): number {
  let bytes = name.length;
  for (let i = 0; i < name.length; i++) {
    const code = name.charCodeAt(i);
    if (code >= 0x80) bytes += code < 0x800 || (code & 0xf800) === 0xd800 ? 1 : 2;
  }
  return bytes;
}

function trim(bytes: Uint8Array, from: number, to: number): Uint8Array {
  let [start, end] = [from, to];
  while (start < end && bytes[start]! <= space) start++;
  while (start < end && bytes[end - 1]! <= space) end--;
  return bytes.subarray(start, end);
}
