/**
 * EverwriteLevel's iterators, snapshots and chained batches. abstract-level tracks their state and
 * reference counts, and calls the underscore-prefixed methods.
 */

import {
  AbstractChainedBatch,
  AbstractIterator,
  type AbstractIteratorOptions,
  AbstractSnapshot,
} from "abstract-level";
import type { BatchOperation, Engine, Snapshot, WriteOptions } from "../api.ts";
import { argumentError } from "../errors.ts";
import type { EntryReader, LevelEntry } from "./entry-reader.ts";
import { throwLevelError } from "./errors.ts";
import { copyInput, type LevelData } from "./formats.ts";
import { checkChainedWriteOptions, checkWriteOptions } from "./option-checks.ts";
import type { ChainedBatchPutOptions, ChainedBatchWriteOptions, ExpiryOptions } from "./options.ts";

export class EverwriteIterator<TDatabase, K, V> extends AbstractIterator<TDatabase, K, V> {
  readonly #reader: EntryReader;

  constructor(db: TDatabase, options: AbstractIteratorOptions<K, V>, reader: EntryReader) {
    super(db, options);
    this.#reader = reader;
  }

  /** Number of entries in the read-ahead buffer. */
  get cached(): number {
    return this.#reader.bufferedCount;
  }

  _next(): LevelEntry | undefined | Promise<LevelEntry | undefined> {
    return this.#reader.next(this.limit - this.count);
  }

  _nextv(size: number): Promise<LevelEntry[]> {
    return this.#reader.nextMany(size);
  }

  _all(): Promise<LevelEntry[]> {
    return this.#reader.all(this.limit - this.count);
  }

  _seek(target: LevelData): void {
    this.#reader.seek(copyInput(target));
  }

  _close(): Promise<void> {
    return this.#reader.close();
  }
}

export class EverwriteSnapshot extends AbstractSnapshot {
  readonly engineSnapshot: Snapshot;

  constructor(engineSnapshot: Snapshot, options: { owner: object }) {
    // abstract-level's typings omit the constructor argument, which names the owning database.
    super(...([options] as unknown as []));
    this.engineSnapshot = engineSnapshot;
  }

  _close(): Promise<void> {
    return this.engineSnapshot.close();
  }
}

export function unwrapSnapshot(options: {
  snapshot?: AbstractSnapshot | undefined;
}): Snapshot | undefined {
  const { snapshot } = options;
  if (snapshot === undefined || snapshot === null) return undefined;
  if (snapshot instanceof EverwriteSnapshot) return snapshot.engineSnapshot;
  throw argumentError("options.snapshot must come from snapshot() of this database");
}

/** Buffers operations until write(). Copies their bytes, because callers may reuse buffers. */
export class EverwriteBatch<TDatabase, K, V> extends AbstractChainedBatch<TDatabase, K, V> {
  readonly #engine: Engine;
  #operations: BatchOperation[] = [];

  constructor(db: TDatabase, engine: Engine) {
    super(db);
    this.#engine = engine;
  }

  _put(key: LevelData, value: LevelData, options: ExpiryOptions): void {
    checkWriteOptions("batch", "put", options);
    const { ttlMs } = options;
    this.#operations.push({ type: "put", key: copyInput(key), value: copyInput(value), ttlMs });
  }

  _del(key: LevelData, options: object): void {
    checkWriteOptions("batch", "del", options);
    this.#operations.push({ type: "del", key: copyInput(key) });
  }

  _clear(): void {
    this.#operations = [];
  }

  _write(options: WriteOptions): Promise<void> {
    checkChainedWriteOptions(options);
    const { sync } = options;
    return this.#engine.batch(this.#operations, { sync }).catch(throwLevelError);
  }
}

/** A chained batch that also accepts the `ttlMs` and `sync` options. */
export interface ChainedBatch<TDatabase, K, V> extends AbstractChainedBatch<TDatabase, K, V> {
  put(key: K, value: V): this;
  put<KGiven = K, VGiven = V>(
    key: KGiven,
    value: VGiven,
    options: ChainedBatchPutOptions<TDatabase, KGiven, VGiven>,
  ): this;
  write(): Promise<void>;
  write(options: ChainedBatchWriteOptions): Promise<void>;
}
