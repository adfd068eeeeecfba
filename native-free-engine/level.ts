/**
 * Entry point of "everwrite/level": `EverwriteLevel`, a replacement for `ClassicLevel`.
 * abstract-level handles encodings, sublevels, hooks and the open/closed status. Each read starts
 * synchronously, so it never sees writes made after the call.
 */

import {
  type AbstractIterator,
  type AbstractIteratorOptions,
  type AbstractKeyIterator,
  AbstractLevel,
  type AbstractValueIterator,
  type Transcoder,
} from "abstract-level";
import { addArgumentChecks } from "./abstract-level/argument-checks.ts";
import { ensureAutoOpen } from "./abstract-level/auto-open.ts";
import { EntryReader, type EntryReaderOptions } from "./abstract-level/entry-reader.ts";
import { notOpenError, throwLevelError, toLevelError } from "./abstract-level/errors.ts";
import { type LevelData, lookupConverters, toBytesInput } from "./abstract-level/formats.ts";
import { checkWriteOptions, rejectSublevelOption } from "./abstract-level/option-checks.ts";
import {
  type BatchOperation,
  type BatchOptions,
  type DatabaseOptions,
  type DelOptions,
  type GetManyOptions,
  type GetOptions,
  type HasManyOptions,
  type HasOptions,
  type IteratorOptions,
  type KeyIteratorOptions,
  type OpenOptions,
  type PutOptions,
  type StartEndOptions,
  toEngineOptions,
  type ValueIteratorOptions,
  type WriteOptions,
} from "./abstract-level/options.ts";
import { formatProperty } from "./abstract-level/properties.ts";
import { clearRange, hasMany } from "./abstract-level/ranges.ts";
import {
  type LevelOperation,
  type LevelRangeRequest,
  type LevelReadRequest,
  toPutOptions,
  toRange,
  toReadOptions,
  toWriteOptions,
  validateBounds,
  validateLocation,
} from "./abstract-level/requests.ts";
import {
  type ChainedBatch,
  EverwriteBatch,
  EverwriteIterator,
  EverwriteSnapshot,
  unwrapSnapshot,
} from "./abstract-level/resources.ts";
import type { Engine } from "./api.ts";
import { absolutePath } from "./base/absolute-path.ts";
import { ListMemory } from "./base/list-memory.ts";
import { argumentError, isEngineError } from "./errors.ts";
import { destroyEngine, openEngine, type SalvageReport, salvageEngine } from "./index.ts";

export type { AbstractSnapshot as Snapshot } from "abstract-level";
export { type LevelCode, LevelError } from "./abstract-level/errors.ts";
export type * from "./abstract-level/options.ts";
export type { ChainedBatch } from "./abstract-level/resources.ts";
export type { SalvageReport } from "./index.ts";
export type Iterator<TDatabase, K, V> = AbstractIterator<TDatabase, K, V>;
export type KeyIterator<TDatabase, K> = AbstractKeyIterator<TDatabase, K>;
export type ValueIterator<TDatabase, K, V> = AbstractValueIterator<TDatabase, K, V>;

const supportedFeatures = {
  encodings: { utf8: true, buffer: true, view: true },
  has: true,
  getSync: true,
  createIfMissing: true,
  errorIfExists: true,
  explicitSnapshots: true,
  signals: { iterators: true },
  additionalMethods: { approximateSize: true, compactRange: true, flush: true, checkpoint: true },
};

/** An abstract-level database backed by the Everwrite engine. */
export interface EverwriteLevel<KDefault = string, VDefault = string> {
  open(): Promise<void>;
  open(options: OpenOptions): Promise<void>;
  get(key: KDefault): Promise<VDefault | undefined>;
  get<K = KDefault, V = VDefault>(key: K, options: GetOptions<K, V>): Promise<V | undefined>;
  getSync(key: KDefault): VDefault | undefined;
  getSync<K = KDefault, V = VDefault>(key: K, options: GetOptions<K, V>): V | undefined;
  getMany(keys: KDefault[]): Promise<(VDefault | undefined)[]>;
  getMany<K = KDefault, V = VDefault>(
    keys: K[],
    options: GetManyOptions<K, V>,
  ): Promise<(V | undefined)[]>;
  has(key: KDefault): Promise<boolean>;
  has<K = KDefault>(key: K, options: HasOptions<K>): Promise<boolean>;
  hasMany(keys: KDefault[]): Promise<boolean[]>;
  hasMany<K = KDefault>(keys: K[], options: HasManyOptions<K>): Promise<boolean[]>;
  put(key: KDefault, value: VDefault): Promise<void>;
  put<K = KDefault, V = VDefault>(key: K, value: V, options: PutOptions<K, V>): Promise<void>;
  del(key: KDefault): Promise<void>;
  del<K = KDefault>(key: K, options: DelOptions<K>): Promise<void>;
  batch(): ChainedBatch<this, KDefault, VDefault>;
  batch(operations: BatchOperation<this, KDefault, VDefault>[]): Promise<void>;
  batch<K = KDefault, V = VDefault>(
    operations: BatchOperation<this, K, V>[],
    options: BatchOptions<K, V>,
  ): Promise<void>;
  iterator(): Iterator<this, KDefault, VDefault>;
  iterator<K = KDefault, V = VDefault>(options: IteratorOptions<K, V>): Iterator<this, K, V>;
  keys(): KeyIterator<this, KDefault>;
  keys<K = KDefault>(options: KeyIteratorOptions<K>): KeyIterator<this, K>;
  values(): ValueIterator<this, KDefault, VDefault>;
  values<K = KDefault, V = VDefault>(
    options: ValueIteratorOptions<K, V>,
  ): ValueIterator<this, K, V>;
}

// biome-ignore lint/suspicious/noUnsafeDeclarationMerging: inherited methods implement it.
export class EverwriteLevel<KDefault = string, VDefault = string> extends AbstractLevel<
  string | Buffer | Uint8Array,
  KDefault,
  VDefault
> {
  readonly #location: string;
  readonly #directory: string;
  #engine: Engine | undefined;
  /** Multi-step operations that close() waits for. */
  readonly #runningOperations = new Set<Promise<unknown>>();

  /** Creates a database handle for the directory `location` and starts opening it. */
  constructor(location: string | URL, options?: DatabaseOptions<KDefault, VDefault> | undefined) {
    validateLocation(location);
    const directory = absolutePath(location);
    super(supportedFeatures, options);
    ensureAutoOpen(this);
    this.#directory = directory;
    this.#location = typeof location === "string" ? location : directory;
  }

  static {
    // On an instance, the checks would run before a subclass's methods, and refuse its own options.
    addArgumentChecks(EverwriteLevel.prototype);
  }

  /** The directory path that was passed to the constructor. */
  get location(): string {
    return this.#location;
  }

  /** Estimates the bytes on disk for keys from `start` (inclusive) to `end` (exclusive). */
  async approximateSize<K = KDefault>(
    start: K,
    end: K,
    options?: StartEndOptions<K>,
  ): Promise<number> {
    validateBounds(start, end);
    return this.#whenOpen(async (engine) => {
      const [gte, lt] = this.#encodeBounds(start, end, options);
      return engine.approximateBytes({ gte, lt });
    });
  }

  /** Compacts the keys from `start` to `end`, both inclusive, down to the deepest level. */
  async compactRange<K = KDefault>(start: K, end: K, options?: StartEndOptions<K>): Promise<void> {
    validateBounds(start, end);
    return this.#whenOpen((engine) => {
      const [gte, lte] = this.#encodeBounds(start, end, options);
      return engine.compact({ gte, lte });
    });
  }

  /** Flushes all memtables to SSTables. */
  async flush(): Promise<void> {
    return this.#whenOpen((engine) => engine.flush());
  }

  /** Creates a consistent copy in a new or empty directory, using hard links where possible. */
  async checkpoint(directory: string | URL): Promise<void> {
    const target = absolutePath(directory);
    return this.#whenOpen((engine) => engine.checkpoint(target));
  }

  /**
   * Returns `leveldb.stats`, `leveldb.sstables`, `leveldb.num-files-at-levelN` or
   * `leveldb.approximate-memory-usage`. Returns an empty string for any other property.
   */
  getProperty(property: string): string {
    if (typeof property !== "string") {
      throw argumentError("property must be a string, such as 'leveldb.stats'");
    }
    if (this.status !== "open") throw notOpenError();
    return formatProperty(this.#requireEngine().stats(), property);
  }

  /** Deletes a closed database, and its directory if no other files remain. */
  static async destroy(location: string | URL): Promise<void> {
    validateLocation(location);
    await destroyEngine(location).catch(throwLevelError);
  }

  /** Rebuilds a closed, damaged database from its readable data; see `salvageEngine`. */
  static async repair(location: string | URL): Promise<SalvageReport> {
    validateLocation(location);
    return salvageEngine(location).catch(throwLevelError);
  }

  async _open(options: OpenOptions): Promise<void> {
    try {
      this.#engine = await openEngine(this.#directory, toEngineOptions(options));
    } catch (error) {
      if (options.multithreading && isEngineError(error, "LOCKED")) {
        error.message +=
          "; the multithreading option is not supported: write from one thread, " +
          "and open with readOnly: true in the others";
      }
      throw toLevelError(error);
    }
  }

  async _close(): Promise<void> {
    await Promise.allSettled(this.#runningOperations);
    await this.#engine?.close().catch(throwLevelError);
    this.#engine = undefined;
  }

  _get(key: LevelData, options: LevelReadRequest): Promise<LevelData | undefined> {
    const result = this.#requireEngine().get(toBytesInput(key), toReadOptions(options));
    return result.then(lookupConverters[options.valueEncoding], throwLevelError);
  }

  _getSync(key: LevelData, options: LevelReadRequest): LevelData | undefined {
    try {
      const result = this.#requireEngine().getSync(toBytesInput(key), toReadOptions(options));
      return lookupConverters[options.valueEncoding](result);
    } catch (error) {
      throw toLevelError(error);
    }
  }

  _getMany(
    keys: readonly LevelData[],
    options: LevelReadRequest,
  ): Promise<(LevelData | undefined)[]> {
    const result = this.#requireEngine().getMany(keys.map(toBytesInput), toReadOptions(options));
    const convert = lookupConverters[options.valueEncoding];
    const memory = new ListMemory();
    const convertCounted = (bytes: Uint8Array | undefined): LevelData | undefined => {
      const value = convert(bytes);
      if (bytes !== undefined) memory.addDecoded(bytes, value);
      return value;
    };
    return result.then((values) => values.map(convertCounted)).catch(throwLevelError);
  }

  _has(key: LevelData, options: LevelReadRequest): Promise<boolean> {
    return this.#requireEngine()
      .has(toBytesInput(key), toReadOptions(options))
      .catch(throwLevelError);
  }

  async _hasMany(keys: readonly LevelData[], options: LevelReadRequest): Promise<boolean[]> {
    const { snapshot } = options;
    // Keep the snapshot open: abstract-level drops its own reference at the first await.
    snapshot?.ref();
    try {
      const results = hasMany(this.#requireEngine(), keys, unwrapSnapshot(options));
      return await this.#trackOperation(results);
    } finally {
      snapshot?.unref();
    }
  }

  _put(key: LevelData, value: LevelData, options: PutOptions<unknown, unknown>): Promise<void> {
    checkWriteOptions("put", "put", options);
    rejectSublevelOption("put", options);
    return this.#requireEngine()
      .put(toBytesInput(key), toBytesInput(value), toPutOptions(options))
      .catch(throwLevelError);
  }

  _del(key: LevelData, options: WriteOptions): Promise<void> {
    checkWriteOptions("del", "del", options);
    rejectSublevelOption("del", options);
    return this.#requireEngine()
      .delete(toBytesInput(key), toWriteOptions(options))
      .catch(throwLevelError);
  }

  _batch(operations: LevelOperation[], options: WriteOptions): Promise<void> {
    for (const operation of operations) {
      operation.key = toBytesInput(operation.key);
      if (operation.type === "put") operation.value = toBytesInput(operation.value);
      // The engine checks the other fields, but would apply this one, which may be the application's own.
      if ("expiresAt" in operation) {
        checkWriteOptions("batch", operation.type, operation);
        operation.expiresAt = undefined;
      }
    }
    return this.#requireEngine().batch(operations, toWriteOptions(options)).catch(throwLevelError);
  }

  _chainedBatch(): EverwriteBatch<this, KDefault, VDefault> {
    return new EverwriteBatch(this, this.#requireEngine());
  }

  _clear(options: LevelRangeRequest): Promise<void> {
    const { reverse, limit } = options;
    const range = { ...toRange(options), ...toReadOptions(options), reverse, limit };
    return this.#trackOperation(clearRange(this.#requireEngine(), range));
  }

  _iterator(
    options: LevelRangeRequest & EntryReaderOptions & AbstractIteratorOptions<KDefault, VDefault>,
  ): EverwriteIterator<this, KDefault, VDefault> {
    const { reverse, values } = options;
    const range = toRange(options);
    const reader = new EntryReader(range, options, () =>
      this.#requireEngine().scan({ ...range, ...toReadOptions(options), reverse, values }),
    );
    return new EverwriteIterator(this, options, reader);
  }

  _snapshot(options: { owner: object }): EverwriteSnapshot {
    return new EverwriteSnapshot(this.#requireEngine().snapshot(), options);
  }

  #requireEngine(): Engine {
    if (this.#engine === undefined) throw notOpenError();
    return this.#engine;
  }

  /** Runs `operation` once the database is open. close() waits for the operation to finish. */
  async #whenOpen<T>(operation: (engine: Engine) => Promise<T>): Promise<T> {
    if (this.status === "opening") return this.deferAsync(() => this.#whenOpen(operation));
    if (this.status !== "open") throw notOpenError();
    return this.#trackOperation(operation(this.#requireEngine()));
  }

  async #trackOperation<T>(operation: Promise<T>): Promise<T> {
    this.#runningOperations.add(operation);
    try {
      return await operation;
    } catch (error) {
      throw toLevelError(error);
    } finally {
      this.#runningOperations.delete(operation);
    }
  }

  #encodeBounds<K>(start: K, end: K, options: StartEndOptions<K> | undefined) {
    // The cast is needed because no overload of keyEncoding() accepts this union type.
    const requested = options?.keyEncoding as Transcoder.MixedEncoding<K, LevelData, K>;
    const encoding = this.keyEncoding(requested);
    return [toBytesInput(encoding.encode(start)), toBytesInput(encoding.encode(end))] as const;
  }
}
