/** Runs `putMany`, `setMany` and `deleteMany` as independent writes with a result for each key. */

import type { CallMemory } from "../../../native-free-engine/base/call-memory.ts";
import { rejecting } from "../../../native-free-engine/base/rejecting.ts";
import { describeType } from "../../../native-free-engine/base/text.ts";
import { invalidType } from "../../errors.ts";
import type {
  BytesInput,
  Conditions,
  EncodingOption,
  PutOptions,
  SetOptions,
  Stored,
  WriteResult,
} from "../api.ts";
import { isOptionsObject } from "../convert/input.ts";
import { batchBytesOf, batchKeyOverheadBytes, newBatchMemory } from "../queue/queue-memory.ts";

type WriteError = Extract<WriteResult, { ok: false }>["error"];

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };
type EntryOptions = Mutable<PutOptions & Conditions & Partial<EncodingOption>>;

export interface BatchEntry {
  readonly key: BytesInput;
  readonly value?: unknown;
  readonly options?: object | undefined;
}

/** A write whose key and value have been validated and copied. */
export interface PreparedWrite {
  readonly method: "put" | "set" | "delete";
  readonly options: PutOptions & SetOptions;
  /** The result of `toMapKey`. */
  readonly name: string;
  readonly value?: Uint8Array;
  /** Queues the write. */
  send(): Promise<Stored>;
}

/** One write of a batch, until it has its result. */
export class BatchWrite {
  readonly prepared: PreparedWrite;
  readonly #key: BytesInput;
  readonly index: number;
  readonly #end: (index: number, result: WriteResult) => void;

  constructor(
    key: BytesInput,
    prepared: PreparedWrite,
    index: number,
    end: (index: number, result: WriteResult) => void,
  ) {
    this.prepared = prepared;
    this.#key = key;
    this.index = index;
    this.#end = end;
  }

  sendAlone(): void {
    rejecting(this.prepared.send).then(
      (stored) => this.succeed(stored),
      (error) => this.fail(error),
    );
  }

  succeed(stored: Stored): void {
    this.#end(this.index, { key: this.#key, ok: true, ...stored });
  }

  fail(error: unknown): void {
    this.#end(this.index, { key: this.#key, ok: false, error: error as WriteError });
  }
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

/**
 * Combines a batch's options with an entry's. The entry's expiry overrides either expiry option. An
 * entry's undefined `ifAbsent` or `valueEncoding` leaves that of the batch.
 */
export function entryOptions(defaults: EntryOptions, own: EntryOptions): EntryOptions {
  const { ttlMs, expiresAt } =
    own.ttlMs === undefined && own.expiresAt === undefined ? defaults : own;
  // `Object.assign` reuses one V8 hidden class. A spread followed by more fields does not.
  const options = Object.assign({}, defaults, own, { ttlMs, expiresAt });
  if (own.ifAbsent === undefined && defaults.ifAbsent) options.ifAbsent = true;
  if (own.valueEncoding === undefined && defaults.valueEncoding !== undefined)
    options.valueEncoding = defaults.valueEncoding;
  return options;
}

/** Rejects strings and byte arrays, which are iterable but represent a single key. */
function checkedIterable<T>(input: Iterable<T>, label: string): Iterable<T> {
  const isIterable = typeof input === "object" && typeof input?.[Symbol.iterator] === "function";
  if (isIterable && !ArrayBuffer.isView(input)) return input;
  throw invalidType(`${label} must be an array or another iterable, got ${describeType(input)}`);
}

/**
 * Prepares all writes, then queues them in input order. A malformed list therefore writes nothing,
 * and the caller can reuse its buffers as soon as the call returns. Writes that start together
 * share one request per node. With a `refusal`, every write fails with it. Rejects, and writes
 * nothing, if the batch does not fit in memory.
 */
export async function runBatch(
  entries: Iterable<BatchEntry>,
  refusal: Error | undefined,
  callMemory: CallMemory,
  prepare: (entry: BatchEntry) => PreparedWrite,
  start: (writes: readonly BatchWrite[]) => void,
): Promise<WriteResult[]> {
  const memory = newBatchMemory();
  const results: WriteResult[] = [];
  const writes: BatchWrite[] = [];
  const { promise, resolve } = Promise.withResolvers<void>();
  let pendingCount = 0;
  const end = (index: number, result: WriteResult): void => {
    results[index] = result;
    if (--pendingCount === 0) resolve();
  };
  for (const entry of entries) {
    const { key } = entry;
    memory.addItems(batchKeyOverheadBytes);
    let write: PreparedWrite;
    try {
      if (refusal !== undefined) throw refusal;
      write = prepare(entry);
    } catch (error) {
      results.push({ key, ok: false, error: error as WriteError });
      continue;
    }
    memory.addItems(write.name.length);
    if (write.value !== undefined) memory.addValue(write.value);
    writes.push(new BatchWrite(key, write, results.length++, end));
  }
  pendingCount = writes.length;
  using _hold = callMemory.count(refusal ? 0 : batchBytesOf(results.length));
  start(writes);
  if (writes.length > 0) await promise;
  // A callback that throws must not turn a stored write into a failed result.
  for (const { index, prepared } of writes) {
    const result = results[index]!;
    if (result.ok && result.degraded) prepared.options.onDegraded?.(result.key);
  }
  return results;
}
