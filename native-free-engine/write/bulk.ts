/** Builds the batches for `putMany`, `deleteMany` and `clear`, and encodes batch values. */

import type {
  BatchOperation,
  BytesInput,
  ClearOptions,
  EntryOptions,
  PutEntry,
  Range,
  Scan,
} from "../api.ts";
import { copyKey } from "../base/key-buffer.ts";
import { byteArrayHeapBytes, ListMemory } from "../base/list-memory.ts";
import { describeType } from "../base/text.ts";
import { type ValueCodec, viewCodec } from "../base/value-encoding.ts";
import { argumentError, EngineError, isEngineError } from "../errors.ts";
import {
  checkOptions,
  clearOptionNames,
  entryOptionNames,
  rangeOptionNames,
  resolveValueCodec,
} from "../options.ts";
import { checkBatchSize, copyIfBytes, hasExpiryOption } from "./batch.ts";
import { rejectIgnoredFields } from "./ignored-fields.ts";

/** Keys per batch of `clear`. Even keys of the maximum size fit within `batchBytesMax`. */
const clearBatchKeys = 1000;

/** The heap that an operation takes, besides the text of its key and value. */
const operationHeapBytes = 128;

/** A read of many keys holds a copy of each key, and its value. */
export const readKeyHeapBytes = 2 * byteArrayHeapBytes;

/** Returns a function that counts an operation. It throws as soon as the batch is too large. */
function operationCounter(): (key: unknown, value?: unknown) => void {
  const memory = new ListMemory();
  let bytes = 0;
  // Group commit rejects any other type.
  const add = (input: unknown): void => {
    if (typeof input === "string") {
      bytes += input.length;
      memory.addValue(input);
    } else if (ArrayBuffer.isView(input)) {
      bytes += input.byteLength;
      memory.addItems(byteArrayHeapBytes);
    }
  };
  return (key, value) => {
    memory.addItems(operationHeapBytes);
    add(key);
    add(value);
    checkBatchSize(bytes);
  };
}

/** Encodes the values of a batch. Returns the same array if no value needs encoding. */
export function encodeOperations(
  operations: readonly BatchOperation<unknown>[],
  batchCodec: ValueCodec,
): readonly BatchOperation[] {
  for (const operation of operations) {
    if (typeof operation !== "object" || operation === null) continue;
    rejectIgnoredFields(
      "batch",
      operation,
      operation.type === "put" ? entryOptionNames : undefined,
    );
  }
  // Group commit rejects malformed operations, and values that are not text or bytes.
  if (batchCodec === viewCodec && !operations.some(hasOwnEncoding))
    return operations as readonly BatchOperation[];
  const count = operationCounter();
  return operations.map((operation) => {
    if (operation?.type !== "put") return operation;
    const { key, ttlMs, expiresAt, expiresAtMs } = operation;
    const encoded = resolveValueCodec(operation.valueEncoding, batchCodec).encode(
      operation.value,
      key,
    );
    count(key, encoded);
    // Copy the bytes, because a custom encoder may reuse its buffer for the next value.
    return { type: "put", key, value: copyIfBytes(encoded), ttlMs, expiresAt, expiresAtMs };
  });
}

function hasOwnEncoding(operation: BatchOperation<unknown>): boolean {
  return operation?.type === "put" && operation.valueEncoding !== undefined;
}

/** Converts and encodes the entries of `putMany`. `defaults` apply to those with no expiry. */
export function toPutOperations(
  entries: Iterable<PutEntry<unknown>>,
  codec: ValueCodec,
  defaults: EntryOptions,
): BatchOperation[] {
  checkIterable("entries", entries);
  const defaultExpiry = hasExpiryOption(defaults) ? defaults : {};
  const count = operationCounter();
  return Array.from(entries, (entry, index) => {
    const [key, value, options = {}] = toTuple(entry, index);
    checkOptions(options, entryOptionNames);
    const { ttlMs, expiresAt, expiresAtMs } = hasExpiryOption(options) ? options : defaultExpiry;
    const encoded = resolveValueCodec(options.valueEncoding, codec).encode(value, key);
    count(key, encoded);
    // Copy the bytes, because a generator may reuse its buffers for the next entry.
    return {
      type: "put",
      key: copyIfBytes(key),
      value: copyIfBytes(encoded),
      ttlMs,
      expiresAt,
      expiresAtMs,
    };
  });
}

function toTuple(entry: PutEntry<unknown>, index: number) {
  if (typeof entry === "object" && entry !== null) {
    if ("key" in entry) {
      const { key, value, ...options } = entry;
      return [key, value, options] as const;
    }
    if (entry.length === 2 || entry.length === 3) return entry;
  }
  throw argumentError(
    `entry ${index} must be [key, value, options?] or { key, value }, got ${describeType(entry)}`,
  );
}

export function toDeleteOperations(keys: Iterable<BytesInput>): BatchOperation[] {
  checkIterable("keys", keys);
  const count = operationCounter();
  return Array.from(keys, (key) => {
    count(key);
    return { type: "del", key: copyIfBytes(key) };
  });
}

/** Requires a collection. A single key is also iterable, so strings and bytes are rejected. */
function checkIterable(name: string, input: unknown): void {
  const isObject = typeof input === "object" && input !== null;
  if (isObject && Symbol.iterator in input && !ArrayBuffer.isView(input)) return;
  throw argumentError(`${name} must be an array or another iterable, got ${describeType(input)}`);
}

/** Rejects an undefined bound. It is usually an unset variable, and would widen the range to delete. */
export function checkClearOptions(options: ClearOptions): void {
  checkOptions(options, clearOptionNames);
  for (const name in rangeOptionNames) {
    if (name in options && Reflect.get(options, name) === undefined)
      throw argumentError(`option ${name} is undefined; to leave the range open, omit it`);
  }
}

/** Copies the bounds of a range, so that the caller can reuse its buffers. */
export function copyRange({ prefix, gt, gte, lt, lte }: Range): Range {
  const copy = (bound: BytesInput | undefined) => (bound === undefined ? bound : copyKey(bound));
  return { prefix: copy(prefix), gt: copy(gt), gte: copy(gte), lt: copy(lt), lte: copy(lte) };
}

/** Deletes the keys of `scan` one batch at a time, closes it and returns their number. */
export async function deleteScannedKeys(
  scan: Scan<Uint8Array>,
  writeBatch: (operations: BatchOperation[]) => Promise<void>,
): Promise<number> {
  let deleted = 0;
  try {
    for (;;) {
      const keys = await scan.nextMany(clearBatchKeys);
      await writeBatch(keys.map((key) => ({ type: "del", key })));
      deleted += keys.length;
      if (keys.length < clearBatchKeys) return deleted;
    }
  } catch (cause) {
    if (deleted === 0 || !isEngineError(cause)) throw cause;
    const message = `clear stopped after deleting ${deleted} keys: ${cause.message}`;
    throw new EngineError(cause.code, message, { cause, applied: "maybe" });
  } finally {
    await scan.close();
  }
}
