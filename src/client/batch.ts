/** Runs `putMany`, `setMany` and `deleteMany` as independent writes with a result for each key. */
import { describeType } from "../../native-free-engine/base/text.ts";
import { invalidType } from "../errors.ts";
import type { BytesInput, PutOptions, ReadOptions, Stored, WriteResult } from "./api.ts";
import { isOptionsObject } from "./input.ts";

/** Limits the value bytes in flight, so that large writes do not time out in a send queue. */
const inFlightBytesMax = 8 << 20;

type WriteError = Extract<WriteResult, { ok: false }>["error"];

interface BatchEntry {
  readonly key: BytesInput;
  readonly value?: unknown;
  readonly options?: object | undefined;
}

/** A write whose key and value have been validated and copied. */
export interface PreparedWrite extends Pick<ReadOptions, "onDegraded"> {
  readonly valueBytes: number;
  /** Starts the write. May throw synchronously. */
  send(): Promise<Stored>;
}

export function* parseEntries(entries: Iterable<unknown>): Generator<BatchEntry> {
  let index = 0;
  for (const entry of checkedIterable(entries, "entries")) {
    if (Array.isArray(entry) && (entry.length === 2 || entry.length === 3)) {
      yield { key: entry[0], value: entry[1], options: entry[2] ?? undefined };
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
  for (const key of checkedIterable(keys, "keys")) yield { key };
}

/** Combines a batch's options with an entry's. The entry's expiry overrides either expiry option. */
export function entryOptions(defaults: PutOptions, own: PutOptions): PutOptions {
  const { ttlMs, expiresAt } =
    own.ttlMs === undefined && own.expiresAt === undefined ? defaults : own;
  // `Object.assign` reuses one V8 hidden class. A spread followed by more fields does not.
  return Object.assign({}, defaults, own, { ttlMs, expiresAt });
}

/** Rejects strings and byte arrays, which are iterable but represent a single key. */
function checkedIterable<T>(input: Iterable<T>, label: string): Iterable<T> {
  const isIterable = typeof input === "object" && typeof input?.[Symbol.iterator] === "function";
  if (isIterable && !ArrayBuffer.isView(input)) return input;
  throw invalidType(`${label} must be an array or another iterable, got ${describeType(input)}`);
}

/**
 * Prepares all writes, then starts them in input order. A malformed list therefore writes nothing,
 * and the caller can reuse its buffers as soon as the call returns. Writes that start together
 * share one request per node.
 */
export async function runBatch(
  entries: Iterable<BatchEntry>,
  concurrencyMax: number,
  prepare: (entry: BatchEntry) => PreparedWrite,
): Promise<WriteResult[]> {
  const writes = Array.from(entries, (entry) => {
    try {
      const { valueBytes, send, onDegraded } = prepare(entry);
      return { key: entry.key, valueBytes, send, onDegraded };
    } catch (error) {
      return { key: entry.key, valueBytes: 0, send: () => Promise.reject(error) };
    }
  });
  const largest = writes.reduce((max, { valueBytes }) => Math.max(max, valueBytes), 1);
  const concurrency = Math.min(concurrencyMax, Math.ceil(inFlightBytesMax / largest));
  const results: WriteResult[] = new Array(writes.length);
  let nextIndex = 0;
  const worker = async (): Promise<void> => {
    while (nextIndex < writes.length) {
      const index = nextIndex++;
      const { key, send } = writes[index]!;
      try {
        results[index] = { key, ok: true, ...(await send()) };
      } catch (error) {
        results[index] = { key, ok: false, error: error as WriteError };
      }
    }
  };
  await Promise.all(writes.slice(0, concurrency).map(worker));
  // A callback that throws must not turn a stored write into a failed result.
  for (const [index, result] of results.entries())
    if (result.ok && result.degraded) writes[index]!.onDegraded?.(result.key);
  return results;
}
