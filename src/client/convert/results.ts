/** Converts node replies to the public `Found` and `Stored` results, and applies resolvers. */

import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { dateNow } from "../../../native-free-engine/base/real-timers.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { copyInputBytes } from "../../calls/arguments.ts";
import type { NodeReply } from "../../calls/backend.ts";
import { unexpectedReplyError } from "../../calls/backend.ts";
import { Context } from "../../calls/context.ts";
import type { Resolver } from "../../calls/resolvers.ts";
import { versionOf, writtenOf, writtenValues } from "../../calls/siblings.ts";
import { ClusterError, invalidType } from "../../errors.ts";
import type { LogId } from "../../model/base/ids.ts";
import type { OperationResult } from "../../model/updates/atomic.ts";
import type { NumberVerdict } from "../../model/updates/counter.ts";
import { isPnCounter, readNumber } from "../../model/updates/counter.ts";
import { jsonCounterTotalOf } from "../../model/updates/counter-total.ts";
import type { KeyState } from "../../model/updates/update.ts";
import { areAllEqual } from "../../model/versions/equal-siblings.ts";
import type { TtlRecordRead } from "../../model/versions/ttl-records.ts";
import type { PageEntry, ResultOf } from "../../protocol/commands.ts";
import type { BytesInput, Found, Stored } from "../api.ts";
import { counterError, withKey } from "./key-errors.ts";

const noBytes = new Uint8Array(0);
const noExpiry: readonly number[] = [0];

/** `codec` is given if the caller will see only what `decodeFound` makes of the result. */
export function foundFromReply(
  { result, signedContext }: NodeReply,
  key: BytesInput,
  codec?: ValueCodec,
): Found {
  if (result.kind !== "found") throw unexpectedReplyError(result);
  const context = new Context(copyForCaller(signedContext ?? noBytes), result.fastest);
  return new FoundValues(
    result,
    valuesFor(codec, result.values),
    context,
    undefined,
    conflictOf(key, result.values),
  );
}

/**
 * Copies the values, because they are unaligned views of a buffer that other replies share. A text
 * codec makes its own copy.
 */
function valuesFor(
  codec: ValueCodec | undefined,
  values: readonly Uint8Array[],
): readonly Uint8Array<ArrayBuffer>[] {
  return codec?.isText ? (values as Uint8Array<ArrayBuffer>[]) : values.map(copyForCaller);
}

/** Like `foundFromReply`, for a scanned key. */
export function foundFromScan(entry: PageEntry, codec: ValueCodec): Found {
  const values = valuesFor(
    codec,
    entry.versions.siblings.map(({ value }) => value),
  );
  return scannedFound(entry, values, conflictOf(entry.key.bytes, values));
}

/**
 * Returns what `decodeFound` makes of `foundFromScan`, without the intermediate result. Returns undefined
 * for siblings, which may need a resolver, and for a counter.
 */
export function decodedFromScan(
  entry: PageEntry,
  codec: ValueCodec,
  key: BytesInput,
): Found<unknown> | undefined {
  const { siblings } = entry.versions;
  const bytes = siblings[0]?.value;
  if (bytes === undefined || siblings.length > 1 || isPnCounter(bytes)) return undefined;
  const value = codec.decode(codec.isText ? bytes : copyForCaller(bytes), key);
  return scannedFound(entry, [value], undefined);
}

function scannedFound<V>(
  { versions: { siblings }, signedContext, number }: PageEntry,
  values: readonly V[],
  conflict: PropertyDescriptor | undefined,
): Found<V> {
  const last = siblings[siblings.length - 1];
  // Saves most keys two calls of `map` and one array.
  const isPlain = siblings.length === 1 && last!.expiresAt === 0;
  const written = isPlain ? [writtenOf(last!)] : siblings.map(writtenOf);
  const expiries = isPlain ? noExpiry : siblings.map(({ expiresAt }) => expiresAt);
  const context = new Context(copyForCaller(signedContext ?? noBytes));
  const version = versionOf(siblings);
  return new FoundValues(
    { written, expiries, version, number },
    values,
    context,
    undefined,
    conflict,
  );
}

export function applyCustomResolver(
  found: Found,
  resolve: (values: Uint8Array<ArrayBuffer>[]) => BytesInput,
): Found {
  if (found.values.length < 2) return found;
  const merged = copyInputBytes(resolve([...found.values]), "resolved value");
  return withMergedValue(found, merged);
}

/** Merges siblings with a built-in resolver. Returns `found` unchanged if the merge fails. */
export function applyResolver(found: Found, resolver: Resolver | undefined): Found {
  if (resolver === undefined || found.values.length < 2) return found;
  const merged = resolver(writtenValues(found));
  return merged === undefined ? found : withMergedValue(found, merged);
}

function withMergedValue(found: Found, merged: Uint8Array): Found {
  return new FoundValues(found, found.values, found.context, copyForCaller(merged), undefined);
}

/** Returns the result of a read as a transaction's own writes have changed it. The new value has no version yet. */
export function withState({ context }: Found, { values, expiresAt }: KeyState): Found {
  const written = values.map(() => ({ time: dateNow(), actor: "" }));
  const expiries = values.map(() => expiresAt);
  // The transaction has copied the bytes that its caller wrote, so they are not shared memory.
  const copies = values as readonly Uint8Array<ArrayBuffer>[];
  return new FoundValues({ written, expiries }, copies, context, undefined, undefined);
}

const incompleteResults = new WeakSet<Found>();

/** Whether `withLaterValue` made this result without its true `expiries`, `written` and `context`. */
export function lacksFields(found: Found): boolean {
  return incompleteResults.has(found);
}

/** Returns the result of a read as a later get of `atomic` has found the key. That get has no times. */
export function withLaterValue(found: Found, { value, version }: OperationResult): Found {
  if (version === found.version) return found;
  const values = value === undefined ? [] : [copyForCaller(value)];
  const written = values.map(() => ({ time: dateNow(), actor: "" }));
  const later = new FoundValues({ written, version }, values, found.context, undefined, undefined);
  incompleteResults.add(later);
  return later;
}

/** Decodes the siblings and the resolved value. `key` is used in error messages. */
export function decodeFound(found: Found, codec: ValueCodec, key: BytesInput): Found<unknown> {
  const total = counterTotalFor(codec, found);
  if (total !== undefined) return new FoundValues(found, [total], found.context, total, undefined);
  const stored = found.values;
  // Saves most keys a closure, and the search for a conflict.
  if (stored.length === 1)
    return new FoundValues(
      found,
      [codec.decode(stored[0]!, key)],
      found.context,
      undefined,
      undefined,
    );
  const values = stored.map((value) => codec.decode(value, key));
  const merged: Uint8Array | undefined = found instanceof FoundValues ? found.merged : undefined;
  const decoded = merged && codec.decode(merged, key);
  return new FoundValues(found, values, found.context, decoded, conflictOf(key, stored));
}

/** Returns the total of an ordinary bucket's counter, if `codec` reads counters as numbers. */
export function counterTotalFor(codec: ValueCodec, found: Found): number | undefined {
  if (codec.isJson !== true) return undefined;
  return jsonCounterTotalOf(mergedValues(found), verdictOf(found), codec.isStructured);
}

/** Returns the total of the key's counter, or undefined if the key is absent. */
export function totalOf(found: Found, key: BytesInput): number | undefined {
  const values = mergedValues(found);
  if (values.length === 0) return undefined;
  const total = readNumber(values, verdictOf(found));
  if (typeof total === "number") return total;
  throw counterError(key, values);
}

/** Returns the node's verdict on concurrent integers, unless a resolver has chosen a value. */
export function verdictOf(found: Found): NumberVerdict | undefined {
  if (!(found instanceof FoundValues)) return undefined;
  const { merged } = found;
  // The `counter` resolver would take two equal results of `modify` for one.
  const isChosen = merged !== undefined && !isPnCounter(merged);
  return isChosen ? undefined : found.number;
}

export function logIdOf(found: Found): LogId | undefined {
  return found instanceof FoundValues ? found.logId : undefined;
}

export function ttlRecordOf(found: Found): TtlRecordRead | undefined {
  return found instanceof FoundValues ? found.ttlRecord : undefined;
}

/** Replaces the values with their total, for `as: "number"`. */
export function numberFound(found: Found, key: BytesInput): Found<number> {
  const total = totalOf(found, key);
  return new FoundValues(
    found,
    total === undefined ? [] : [total],
    found.context,
    total,
    undefined,
  );
}

/** Returns the resolved value alone if there is one, and otherwise all siblings. */
export function mergedValues(found: Found): readonly Uint8Array[] {
  const merged = found instanceof FoundValues ? found.merged : undefined;
  return merged === undefined ? found.values : [merged];
}

/** Returns one value if all are equal, and otherwise all of them. */
export function collapseIfEqual(values: readonly Uint8Array[]): readonly Uint8Array[] {
  return areAllEqual(values) ? values.slice(0, 1) : values;
}

export function storedFromReply({ result, signedContext }: NodeReply): Stored {
  if (result.kind !== "stored") throw unexpectedReplyError(result);
  const context = new Context(copyForCaller(signedContext ?? noBytes), result.fastest);
  const { acks, trace, version } = result;
  const stored = version === undefined ? { context, acks } : { context, acks, version };
  return withDegraded(trace ? { ...stored, trace } : stored, result);
}

/**
 * The result for a call that a later one joined in the same write. In a consistent bucket, the version
 * and the context must not serve as its condition, because the caller has not seen the later change.
 */
export function withoutVersion(stored: Stored): Stored {
  if (stored.version === undefined) return { ...stored };
  return { context: new Context(noBytes), acks: stored.acks };
}

/** Marks a write as degraded if the read that supplied its context was. */
export function withDegraded(stored: Stored, read: Pick<Found, "degraded">): Stored {
  return read.degraded ? { ...stored, degraded: true } : stored;
}

export class FoundValues<V> implements Found<V> {
  /** A data property, so that `JSON.stringify` and a spread include it, unless siblings differ. */
  declare readonly value: V | undefined;
  readonly values: readonly V[];
  readonly context: Context;
  readonly written: Found["written"];
  readonly degraded: boolean;
  readonly trace: string | undefined;
  /** Only results from a consistent bucket have this property. */
  declare readonly version?: string;
  readonly #expiries: Found["expiries"];
  readonly #mergedValue: V | undefined;
  readonly #number: NumberVerdict | undefined;
  readonly #logId: LogId | undefined;
  readonly #ttlRecord: TtlRecordRead | undefined;

  constructor(
    fields: Omit<Found, "context" | "value" | "values"> &
      Pick<ResultOf<"found">, "number" | "logId" | "ttlRecord">,
    values: readonly V[],
    context: Context,
    merged: V | undefined,
    conflict: PropertyDescriptor | undefined,
  ) {
    this.values = values;
    this.written = fields.written;
    this.degraded = fields.degraded === true;
    this.trace = fields.trace;
    this.context = context;
    if (fields.version !== undefined) this.version = fields.version;
    this.#expiries = #expiries in fields ? fields.#expiries : fields.expiries;
    this.#mergedValue = merged;
    this.#number = fields.number;
    this.#logId = fields.logId;
    this.#ttlRecord = fields.ttlRecord;
    if (merged !== undefined) this.value = merged;
    else if (conflict === undefined) this.value = values[0];
    else Object.defineProperty(this, "value", conflict);
  }

  get expiries(): Found["expiries"] {
    return this.#expiries?.map((expiresAt) => expiresAt || Number.POSITIVE_INFINITY);
  }

  get number(): NumberVerdict | undefined {
    return this.#number;
  }

  get logId(): LogId | undefined {
    return this.#logId;
  }

  get ttlRecord(): TtlRecordRead | undefined {
    return this.#ttlRecord;
  }

  get merged(): V | undefined {
    return this.#mergedValue;
  }

  /** Without this, `(await db.get(key)) + 1` would be a string, and a comparison always false. */
  [Symbol.toPrimitive](hint: string): string {
    if (hint === "string") return this.toString();
    throw invalidType("the result of get is an object, not the key's value; use its .value");
  }
}

/**
 * Returns the `value` property of a key whose stored siblings differ. It is not enumerable, so that
 * only an explicit access throws.
 */
function conflictOf(
  key: BytesInput,
  siblings: readonly Uint8Array[],
): PropertyDescriptor | undefined {
  if (areAllEqual(siblings)) return undefined;
  // Build the message now, because the caller may reuse the buffer of its key.
  const message = withKey(
    key,
    `the key has ${siblings.length} values from concurrent writes; ` +
      "read `values`, pass `resolve`, or merge them with update(). To overwrite a key, " +
      "use set(), pass the context of a read to put(), or use an lww bucket",
  );
  return {
    get(): never {
      throw new ClusterError("CONFLICT", message);
    },
  };
}
