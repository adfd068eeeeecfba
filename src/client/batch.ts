/** Runs `putMany`, `setMany` and `deleteMany` as independent writes with a result for each key. */
import { describeType } from "../../native-free-engine/base/text.ts";
import { invalidType } from "../errors.ts";
import type { BytesInput, PutOptions, Stored, WriteResult } from "./api.ts";
import { mapConcurrently } from "./concurrency.ts";
import { isOptionsObject } from "./input.ts";

/** Limits the value bytes in flight, so that large writes do not time out in a send queue. */
const inFlightBytesMax = 8 << 20;

interface BatchEntry {
  readonly key: BytesInput;
  readonly value?: unknown;
  readonly options: object;
}

/** A write whose key and value have been validated and copied. */
export interface PreparedWrite {
  readonly valueBytes: number;
  send(): Promise<Stored>;
}

export function* parseEntries(entries: Iterable<unknown>): Generator<BatchEntry> {
  let index = 0;
  for (const entry of checkedIterable(entries, "entries")) {
    if (Array.isArray(entry) && (entry.length === 2 || entry.length === 3)) {
      yield { key: entry[0], value: entry[1], options: entry[2] ?? {} };
    } else if (isOptionsObject(entry) && "key" in entry && "value" in entry) {
      const { key, value, ...options } = entry;
      // The key's type is checked when the write is prepared.
      yield { key: key as BytesInput, value, options };
    } else {
      throw invalidType(
        `entry ${index} must be [key, value, options?] or { key, value }, got ${describeType(entry)}`,
      );
    }
    index += 1;
  }
}

export function* parseKeys(keys: Iterable<BytesInput>): Generator<BatchEntry> {
  for (const key of checkedIterable(keys, "keys")) yield { key, options: {} };
}

/** Combines a batch's options with an entry's. The entry's expiry overrides either expiry option. */
export function entryOptions(defaults: PutOptions, own: PutOptions): PutOptions {
  const { ttlMs, expiresAt } =
    own.ttlMs === undefined && own.expiresAt === undefined ? defaults : own;
  return { ...defaults, ...own, ttlMs, expiresAt };
}

/** Rejects strings and byte arrays, which are iterable but represent a single key. */
function checkedIterable<T>(input: Iterable<T>, label: string): Iterable<T> {
  const isIterable = typeof input === "object" && typeof input?.[Symbol.iterator] === "function";
  if (isIterable && !ArrayBuffer.isView(input)) return input;
  throw invalidType(`${label} must be an array or another iterable, got ${describeType(input)}`);
}

/**
 * Prepares all writes, then starts them in input order. A malformed list therefore writes nothing,
 * and the caller can reuse its buffers as soon as the call returns.
 */
export function runBatch(
  entries: Iterable<BatchEntry>,
  concurrencyMax: number,
  prepare: (entry: BatchEntry) => PreparedWrite,
): Promise<WriteResult[]> {
  const writes = Array.from(entries, (entry) => {
    try {
      return { key: entry.key, ...prepare(entry) };
    } catch (error) {
      return { key: entry.key, valueBytes: 0, send: () => Promise.reject(error) };
    }
  });
  const largest = writes.reduce((max, { valueBytes }) => Math.max(max, valueBytes), 1);
  const concurrency = Math.min(concurrencyMax, Math.ceil(inFlightBytesMax / largest));
  return mapConcurrently(writes, concurrency, ({ key, send }) =>
    send().then(
      (stored): WriteResult => ({ key, ok: true, ...stored }),
      (error): WriteResult => ({ key, ok: false, error }),
    ),
  );
}
