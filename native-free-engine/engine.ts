/**
 * The `Engine` implementation. It validates arguments and delegates to write/group-commit.ts,
 * write/updater.ts, read/point-reader.ts and read/open-scan.ts. Async methods reject instead of
 * throwing. Decoded values are cast to `T`, which the overloads of `Engine` tie to the encoding.
 */

import type {
  BatchOperation,
  BytesInput,
  ClearOptions,
  CloseOptions,
  DeleteOptions,
  EncodingOptions,
  Engine,
  EngineStats,
  IncrementOptions,
  KeysOptions,
  LevelStats,
  Pair,
  PutEntry,
  PutOptions,
  Range,
  ReadOptions,
  Scan,
  SetOptions,
  Snapshot,
  UpdateFunction,
  UpdateOptions,
  Watch,
  WatchOptions,
  WriteOptions,
} from "./api.ts";
import { absolutePath } from "./base/absolute-path.ts";
import { asAdmitted, callOverheadBytes } from "./base/call-memory.ts";
import { kindExpiring, kindTombstone, kindValue } from "./base/cursor.ts";
import {
  type FormatVersion,
  type HasFormatVersion,
  setFormatVersion,
} from "./base/format-version.ts";
import { ListMemory } from "./base/list-memory.ts";
import type { ModifyFunction } from "./base/modify.ts";
import { rejecting } from "./base/rejecting.ts";
import { describeType } from "./base/text.ts";
import { type KeyEncoding, type ValueCodec, viewCodec } from "./base/value-encoding.ts";
import { garbageBytes } from "./blob/usage.ts";
import {
  checkpointPin,
  type HasCheckpointPin,
  type PinnedCheckpoint,
  pinCheckpoint,
  writeCheckpoint,
} from "./checkpoint.ts";
import { type EngineComponents, flushMemtables } from "./components.ts";
import type { DiskSpace } from "./env/disk-space.ts";
import type { EventLoopBudget } from "./env/event-loop-budget.ts";
import { argumentError, EngineError, wrapSystemError } from "./errors.ts";
import type { RawCursor } from "./iterator/raw-cursor.ts";
import { toScanBounds } from "./iterator/scan.ts";
import type { SnapshotMark } from "./iterator/visibility.ts";
import { liveBlobFiles } from "./manifest/version.ts";
import { ManualCompaction } from "./manual-compaction.ts";
import {
  batchOptionNames,
  checkOptions,
  deleteOptionNames,
  type EncodedScanOptions,
  incrementOptionNames,
  keysOptionNames,
  putOptionNames,
  rangeOptionNames,
  readOptionNames,
  rejectUnknownOptions,
  resolveKeyEncoding,
  resolveValueCodec,
  scanOptionNames,
  setOptionNames,
  updateOptionNames,
  watchOptionNames,
  writeOptionNames,
} from "./options.ts";
import { decodeEntries, decodeKeys } from "./read/decoded-scan.ts";
import {
  acceptedWrites,
  borrowedGet,
  directGet,
  eventLoopBudget,
  type HasDirectGet,
  lostKeysCheck,
  pendingSync,
  type RawCursorOptions,
  rawCursor,
} from "./read/direct-get.ts";
import { approximateBytes, openCursor, openScan } from "./read/open-scan.ts";
import { type HasSummaryFile, type SummaryFile, summaryFile } from "./recovery/summary-file.ts";
import type { TableInfo } from "./sstable/table-info.ts";
import { EngineWatches } from "./watches.ts";
import { expiryOf, hasExpiryOption } from "./write/batch.ts";
import {
  checkClearOptions,
  copyRange,
  deleteScannedKeys,
  encodeOperations,
  readKeyHeapBytes,
  toDeleteOperations,
  toPutOperations,
} from "./write/bulk.ts";
import {
  lastSpace,
  lowSpaceReclamation,
  spaceCheck,
  spaceReclamation,
  spaceShortage,
  usableSpace,
} from "./write/space-check.ts";
import { type HasStallQueue, type StallQueue, stallQueue } from "./write/stall-queue.ts";
import { type HasSyncTimes, type SyncTimes, syncTimes } from "./write/sync-latency.ts";
import { decodeCounter, Updater, type UpdateSettings } from "./write/updater.ts";

/** The memory of a call that reads and then writes a key, and that of a `clear` besides its scan. */
const updateBytes = 3 << 10;
const clearBytes = 4 << 10;
const emptyValue = new Uint8Array(0);
/** Default `options` argument. Hot paths skip option validation when they receive this object. */
const noOptions = {};
/** Counters are stored as decimal text, which is the JSON form of an integer. */
const counterCodec = resolveValueCodec("json", viewCodec);

export class LsmEngine
  implements
    Engine,
    HasCheckpointPin,
    HasDirectGet,
    HasFormatVersion,
    HasStallQueue,
    HasSummaryFile,
    HasSyncTimes
{
  readonly #components: EngineComponents;
  readonly #syncByDefault: boolean;
  readonly #valueCodec: ValueCodec;
  readonly #updater: Updater;
  readonly #watches: EngineWatches;
  /** Running flush, compact and checkpoint calls, which close() waits for. */
  readonly #runningCalls = new Set<Promise<unknown>>();
  #closePromise: Promise<void> | undefined;

  constructor(components: EngineComponents) {
    this.#components = components;
    this.#syncByDefault = components.settings.durability === "sync";
    this.#valueCodec = components.settings.valueCodec;
    this.#updater = new Updater(components);
    this.#watches = new EngineWatches(components);
  }

  get<T = Uint8Array<ArrayBuffer>>(
    key: BytesInput,
    options: ReadOptions & EncodingOptions = noOptions,
  ): Promise<NoInfer<T> | undefined> {
    const rejection = this.#components.callMemory?.rejection();
    if (rejection !== undefined) return rejection;
    try {
      const mark = this.#prepareRead(options);
      const codec = this.#codecFor(options);
      const read = this.#components.reader.get(key, mark);
      return (codec === viewCodec ? read : decodeRead(read, key, codec)) as Promise<T | undefined>;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  [directGet](
    key: Uint8Array,
    borrows: boolean,
  ): Uint8Array | undefined | Promise<Uint8Array | undefined> {
    return this.#components.reader.getDirect(key, this.#prepareRead(noOptions), borrows);
  }

  [borrowedGet](
    key: Uint8Array,
    snapshot: Snapshot | undefined,
  ): ReturnType<HasDirectGet[typeof borrowedGet]> {
    this.#checkOpen();
    const { reader, snapshots } = this.#components;
    return reader.borrow(key, snapshot && snapshots.resolve(snapshot));
  }

  [rawCursor](options: RawCursorOptions): RawCursor {
    this.#checkOpen();
    const bounds = { low: options.gte, high: options.lt };
    return openCursor(this.#components, bounds, options.reverse, this.#resolveSnapshot(options));
  }

  [pendingSync](): Promise<void> | undefined {
    return this.#components.commit.pendingSync;
  }

  [acceptedWrites](): Promise<boolean> {
    return this.#components.commit.waitForAcceptedWrites();
  }

  [lostKeysCheck](): boolean {
    return this.#components.tree.tableSet.version.lostKeys !== undefined;
  }

  get [eventLoopBudget](): EventLoopBudget {
    return this.#components.budget;
  }

  [usableSpace](): Promise<number> {
    return this.#components.diskSpace.compactionBytesAvailable(false);
  }

  [lastSpace](): DiskSpace | undefined {
    return this.#components.diskSpace.space;
  }

  [lowSpaceReclamation](): void {
    this.#components.reclaimer.reclaimIfLow();
  }

  [spaceCheck](): void {
    this.#components.diskSpace.checkWriteAllowed("normal");
  }

  [spaceShortage](): boolean {
    return this.#components.diskSpace.rejectsPuts;
  }

  [stallQueue](): StallQueue | undefined {
    return this.#components.commit.stallQueue;
  }

  [syncTimes](): SyncTimes {
    return this.#components.commit.syncLatency;
  }

  getNumber(
    key: BytesInput,
    options: ReadOptions & EncodingOptions = noOptions,
  ): Promise<number | undefined> {
    return this.#limited(callOverheadBytes, async () => {
      const mark = this.#prepareRead(options);
      const codec = this.#counterCodecFor(options);
      const bytes = await this.#components.reader.get(key, mark);
      return bytes && decodeCounter(bytes, key, codec);
    });
  }

  getSync<T = Uint8Array<ArrayBuffer>>(
    key: BytesInput,
    options: ReadOptions & EncodingOptions = noOptions,
  ): NoInfer<T> | undefined {
    const bytes = this.#components.reader.getSync(key, this.#prepareRead(options));
    const codec = this.#codecFor(options);
    return (bytes && codec.decode(bytes, key)) as T | undefined;
  }

  getMany<T = Uint8Array<ArrayBuffer>>(
    keys: readonly BytesInput[],
    options: ReadOptions & EncodingOptions = noOptions,
  ): Promise<(NoInfer<T> | undefined)[]> {
    return this.#limited(listCallBytes(keys), async () => {
      const mark = this.#prepareRead(options);
      if (!Array.isArray(keys))
        throw argumentError(`keys must be an array, got ${describeType(keys)}`);
      const codec = this.#codecFor(options);
      const memory = new ListMemory();
      memory.addItems(keys.length * readKeyHeapBytes);
      const values = await this.#components.reader.getMany(keys, mark);
      if (codec === viewCodec) return values as (T | undefined)[];
      return values.map((bytes, i) => {
        if (bytes === undefined) return undefined;
        const value = codec.decode(bytes, keys[i]) as T;
        memory.addDecoded(bytes, value);
        return value;
      });
    });
  }

  has(key: BytesInput, options: ReadOptions = noOptions): Promise<boolean> {
    const rejection = this.#components.callMemory?.rejection();
    if (rejection !== undefined) return rejection;
    try {
      return this.#components.reader.has(key, this.#prepareRead(options));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  ttl(key: BytesInput, options: ReadOptions = noOptions): Promise<number | undefined> {
    return this.#limited(callOverheadBytes, async () => {
      const mark = this.#prepareRead(options);
      const now = mark?.time ?? this.#components.clock.now();
      const expiry = await this.#components.reader.getExpiry(key, mark);
      if (expiry === undefined) return undefined;
      return expiry === 0 ? Number.POSITIVE_INFINITY : expiry - now;
    });
  }

  put(
    key: BytesInput,
    value: unknown,
    options: PutOptions & EncodingOptions = noOptions,
  ): Promise<void> {
    return this.#put(key, value, options, putOptionNames);
  }

  #put(
    key: BytesInput,
    value: unknown,
    options: PutOptions & EncodingOptions,
    names: Record<string, true>,
  ): Promise<void> {
    try {
      this.#checkWritable();
      if (options !== noOptions) rejectUnknownOptions(options, names);
      const usesReserve = options.useReservedSpace === true;
      this.#components.diskSpace.checkWriteAllowed(usesReserve ? "reserved" : "normal");
      const codec = this.#codecFor(options);
      // Group commit rejects a value that is not text or bytes.
      const encoded = codec === viewCodec ? (value as BytesInput) : codec.encode(value, key);
      const sync = options.sync ?? this.#syncByDefault;
      const expiry = hasExpiryOption(options) ? expiryOf(options, this.#components.clock.now()) : 0;
      return this.#write(expiry === 0 ? kindValue : kindExpiring, key, encoded, expiry, sync);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  set(
    key: BytesInput,
    value: unknown,
    options: SetOptions & EncodingOptions = noOptions,
  ): Promise<void> {
    return rejecting(() => {
      if (options !== noOptions) checkOptions(options, setOptionNames);
      const { ifAbsent = false } = options;
      if (typeof ifAbsent !== "boolean")
        throw argumentError(`ifAbsent must be true or false, got ${describeType(ifAbsent)}`);
      if (!ifAbsent) return this.#put(key, value, options, setOptionNames);
      return this.#limited(updateBytes, () => this.#setIfAbsent(key, value, options));
    });
  }

  async #setIfAbsent(
    key: BytesInput,
    value: unknown,
    options: SetOptions & EncodingOptions,
  ): Promise<void> {
    const { sync, usesReserve } = this.#prepareUpdate(options, setOptionNames);
    const expiry = hasExpiryOption(options) ? expiryOf(options, this.#components.clock.now()) : 0;
    const encoded = this.#codecFor(options).encode(value, key);
    await this.#updater.setIfAbsent(key, encoded, { sync, usesReserve, ttlMs: undefined, expiry });
  }

  delete<T = void>(key: BytesInput, options: DeleteOptions = noOptions): Promise<NoInfer<T>> {
    try {
      this.#checkWritable();
      this.#components.diskSpace.checkWriteAllowed("reserved");
      if (options !== noOptions) rejectUnknownOptions(options, deleteOptionNames);
      if (options.reportExisted) return this.#readAndDelete(key, options) as Promise<T>;
      const sync = options.sync ?? this.#syncByDefault;
      return this.#write(kindTombstone, key, emptyValue, 0, sync) as Promise<T>;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #readAndDelete(key: BytesInput, options: DeleteOptions): Promise<{ existed: boolean }> {
    return this.#limited(updateBytes, async () => {
      const settings = this.#prepareUpdate(options, deleteOptionNames);
      return { existed: await this.#updater.deleteIfPresent(key, settings) };
    });
  }

  del<T = void>(key: BytesInput, options?: DeleteOptions): Promise<NoInfer<T>> {
    return this.delete<T>(key, options);
  }

  batch(
    operations: readonly BatchOperation<unknown>[],
    options: WriteOptions & EncodingOptions = noOptions,
  ): Promise<void> {
    try {
      this.#checkWritable();
      if (!Array.isArray(operations)) {
        throw argumentError(`operations must be an array, got ${describeType(operations)}`);
      }
      if (options !== noOptions) rejectUnknownOptions(options, batchOptionNames);
      return this.#writeBatch(encodeOperations(operations, this.#codecFor(options)), options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  putMany(
    entries: Iterable<PutEntry<unknown>>,
    options: PutOptions & EncodingOptions = noOptions,
  ): Promise<void> {
    return rejecting(() => {
      this.#checkWritable();
      checkOptions(options, putOptionNames);
      return this.#writeBatch(toPutOperations(entries, this.#codecFor(options), options), options);
    });
  }

  setMany(
    entries: Iterable<PutEntry<unknown>>,
    options?: PutOptions & EncodingOptions,
  ): Promise<void> {
    return this.putMany(entries, options);
  }

  deleteMany(keys: Iterable<BytesInput>, options: WriteOptions = noOptions): Promise<void> {
    return rejecting(() => {
      this.#checkWritable();
      checkOptions(options, writeOptionNames);
      return this.#writeBatch(toDeleteOperations(keys), options);
    });
  }

  clear(options: ClearOptions = noOptions): Promise<number> {
    return this.#limited(clearBytes, async () => {
      this.#checkWritable();
      checkClearOptions(options);
      const { sync } = options;
      const range = copyRange(options);
      // The scan must see earlier writes, even if the caller has not awaited them.
      const { commit } = this.#components;
      if (!commit.flushGroup() || commit.hasStalledWrites) await commit.waitForEarlierWrites();
      const keys = asAdmitted(() => this.keys({ ...range, keyEncoding: "view" }));
      return deleteScannedKeys(keys, (operations) => this.batch(operations, { sync }));
    });
  }

  modify<T = Uint8Array<ArrayBuffer>>(
    key: BytesInput,
    fn: ModifyFunction<T>,
    options: UpdateOptions & EncodingOptions = noOptions,
  ): Promise<T | undefined> {
    return this.#limited(updateBytes, async () => {
      const settings = this.#prepareUpdate(options, updateOptionNames);
      const codec = this.#codecFor(options);
      return (await this.#updater.update(
        "modify",
        key,
        fn as ModifyFunction<unknown>,
        codec,
        settings,
      )) as T | undefined;
    });
  }

  update<T = Uint8Array<ArrayBuffer>>(
    key: BytesInput,
    fn: UpdateFunction<T>,
    options: UpdateOptions & EncodingOptions = noOptions,
  ): Promise<T | undefined> {
    return this.#limited(updateBytes, async () => {
      const settings = this.#prepareUpdate(options, updateOptionNames);
      const codec = this.#codecFor(options);
      return (await this.#updater.update(
        "update",
        key,
        fn as UpdateFunction<unknown>,
        codec,
        settings,
      )) as T | undefined;
    });
  }

  increment(
    key: BytesInput,
    by = 1,
    options: IncrementOptions & EncodingOptions = noOptions,
  ): Promise<number> {
    return this.#limited(updateBytes, async () => {
      const settings = this.#prepareUpdate(options, incrementOptionNames);
      return this.#updater.increment(key, by, this.#counterCodecFor(options), settings);
    });
  }

  expire(key: BytesInput, ttlMs: number, options: WriteOptions = noOptions): Promise<boolean> {
    return this.#limited(updateBytes, async () => {
      return this.#updater.expire(key, {
        ...this.#prepareUpdate(options, writeOptionNames),
        ttlMs,
      });
    });
  }

  scan<T = Pair>(options: EncodedScanOptions = noOptions): Scan<NoInfer<T>> {
    this.#checkOpen();
    const refused = this.#components.callMemory?.refusedIterator();
    if (refused !== undefined) return refused;
    rejectUnknownOptions(options, scanOptionNames);
    const mark = this.#resolveSnapshot(options);
    const keyEncoding = resolveKeyEncoding(
      options.keyEncoding,
      this.#components.settings.keyEncoding,
    );
    const codec = resolveValueCodec(options.valueEncoding, this.#valueCodec);
    const scan = openScan(this.#components, options, mark);
    return decodeEntries(
      scan,
      keyEncoding,
      options.values === false ? viewCodec : codec,
    ) as Scan<T>;
  }

  keys<T = Uint8Array<ArrayBuffer>>(
    options: KeysOptions & { keyEncoding?: KeyEncoding } = noOptions,
  ): Scan<T> {
    checkOptions(options, keysOptionNames);
    const mark = this.#prepareRead(options, keysOptionNames);
    const refused = this.#components.callMemory?.refusedIterator();
    if (refused !== undefined) return refused;
    const keyEncoding = resolveKeyEncoding(
      options.keyEncoding,
      this.#components.settings.keyEncoding,
    );
    const scan = openScan(this.#components, { ...options, values: false }, mark);
    return decodeKeys(scan, keyEncoding) as Scan<T>;
  }

  watch<T = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>(
    options: WatchOptions & EncodingOptions & { keyEncoding?: KeyEncoding },
  ): Watch<NoInfer<T>, NoInfer<K>> {
    this.#checkOpen();
    checkOptions(options, watchOptionNames);
    const refused = this.#components.callMemory?.refusedIterator();
    if (refused !== undefined) return refused;
    const { keyEncoding } = this.#components.settings;
    const encoding = resolveKeyEncoding(options.keyEncoding, keyEncoding);
    return this.#watches.open(options, encoding, this.#codecFor(options)) as Watch<T, K>;
  }

  snapshot(): Snapshot {
    this.#checkOpen();
    const { snapshots, emptyRanges, tree, clock } = this.#components;
    const snapshot = snapshots.take(tree.sequence, clock.now());
    emptyRanges.onSnapshot(snapshot.mark);
    return snapshot;
  }

  flush(): Promise<void> {
    return this.#trackCall(this.#flush());
  }

  compact(range: Range = noOptions): Promise<void> {
    return this.#trackCall(this.#compact(range));
  }

  checkpoint(directory: string | URL): Promise<void> {
    return this.#trackCall(this.#checkpoint(directory));
  }

  async [checkpointPin](): Promise<PinnedCheckpoint> {
    const components = this.#components;
    const view = await this.#trackCall(this.#checkpointStep(() => pinCheckpoint(components)));
    return {
      write: (directory) =>
        this.#trackCall(this.#checkpointStep(() => writeCheckpoint(components, view, directory))),
      release: () => view.release(),
    };
  }

  approximateBytes(range: Range = noOptions): number {
    this.#checkOpen();
    rejectUnknownOptions(range, rangeOptionNames);
    return approximateBytes(this.#components, range);
  }

  stats(): EngineStats {
    return collectEngineStats(this.#components);
  }

  close(options?: CloseOptions): Promise<void> {
    this.#watches.close();
    this.#closePromise ??= this.#components.shutDown(
      [...this.#runningCalls, this.#updater.close()],
      options?.reclaimSpace !== false,
    );
    return this.#closePromise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [spaceReclamation](): Promise<void> {
    return this.#components.reclaimer.checkNow();
  }

  [setFormatVersion](version: FormatVersion): void {
    this.#components.settings.formatVersion = version;
  }

  get [summaryFile](): SummaryFile {
    return this.#components.summaryFile;
  }

  /** Applies the limit on unfinished calls. A plain write needs none: it is copied into the WAL's buffer at once. */
  #limited<T>(bytes: number, start: () => Promise<T>): Promise<T> {
    return this.#components.callMemory?.run(bytes, start) ?? start();
  }

  #write(
    kind: number,
    key: BytesInput,
    value: BytesInput,
    expiry: number,
    sync: boolean,
  ): Promise<void> {
    const acknowledged = this.#components.commit.write(kind, key, value, expiry, sync);
    if (this.#updater.isActive) this.#updater.recordWrite(key, acknowledged);
    return acknowledged;
  }

  #writeBatch(operations: readonly BatchOperation[], options: WriteOptions): Promise<void> {
    const { diskSpace, commit, clock } = this.#components;
    const usesReserve =
      options.useReservedSpace ?? operations.every((operation) => operation?.type === "del");
    diskSpace.checkWriteAllowed(usesReserve ? "reserved" : "normal");
    const sync = options.sync ?? this.#syncByDefault;
    const acknowledged = commit.writeBatch(operations, clock.now(), sync);
    if (this.#updater.isActive) {
      for (const { key } of operations) this.#updater.recordWrite(key, acknowledged);
    }
    return acknowledged;
  }

  #codecFor(options: EncodingOptions): ValueCodec {
    if (options === noOptions) return this.#valueCodec;
    return resolveValueCodec(options.valueEncoding, this.#valueCodec);
  }

  #counterCodecFor(options: EncodingOptions): ValueCodec {
    const codec = this.#codecFor(options);
    const encoding = options.valueEncoding ?? this.#components.settings.valueEncoding;
    return typeof encoding === "string" ? counterCodec : codec;
  }

  #prepareUpdate(options: IncrementOptions, names: Record<string, true>): UpdateSettings {
    this.#checkWritable();
    checkOptions(options, names);
    const hasTime =
      hasExpiryOption(options) && (options.expiresAt ?? options.expiresAtMs) !== undefined;
    return {
      expiry: hasTime ? expiryOf(options, this.#components.clock.now()) : undefined,
      sync: options.sync ?? this.#syncByDefault,
      usesReserve: options.useReservedSpace === true,
      ttlMs: options.ttlMs,
      initialTtlMs: options.initialTtlMs,
    };
  }

  #trackCall<T>(work: Promise<T>): Promise<T> {
    const done = work.finally(() => this.#runningCalls.delete(done));
    this.#runningCalls.add(done);
    return done;
  }

  async #flush(): Promise<void> {
    this.#checkWritable("files");
    this.#components.commit.throwIfFailed();
    await flushMemtables(this.#components);
  }

  async #compact(range: Range): Promise<void> {
    rejectUnknownOptions(range, rangeOptionNames);
    const { low, high } = toScanBounds(range);
    this.#checkWritable("files");
    this.#components.commit.throwIfFailed();
    const bounds = { smallest: low, largest: high };
    await new ManualCompaction(this.#components, bounds, () => this.#checkOpen()).run();
  }

  async #checkpoint(location: string | URL): Promise<void> {
    const directory = absolutePath(location);
    if (typeof directory !== "string" || directory === "") {
      throw argumentError(`directory must be a path, got ${describeType(directory)}`);
    }
    await this.#checkpointStep(async () => {
      const view = await pinCheckpoint(this.#components);
      await writeCheckpoint(this.#components, view, directory).finally(() => view.release());
    });
  }

  async #checkpointStep<T>(step: () => Promise<T>): Promise<T> {
    this.#checkWritable("files");
    this.#components.diskSpace.checkWriteAllowed("normal");
    try {
      return await step();
    } catch (error) {
      throw wrapSystemError(error, "checkpoint");
    }
  }

  /** Validates read options. Returns the snapshot's sequence number and time, if one is given. */
  #prepareRead(
    options: ReadOptions,
    names: Record<string, true> = readOptionNames,
  ): SnapshotMark | undefined {
    this.#checkOpen();
    if (options === noOptions) return undefined;
    rejectUnknownOptions(options, names);
    return this.#resolveSnapshot(options);
  }

  #resolveSnapshot({ snapshot }: ReadOptions): SnapshotMark | undefined {
    return snapshot === undefined ? undefined : this.#components.snapshots.resolve(snapshot);
  }

  #checkOpen(): void {
    if (this.#closePromise !== undefined) throw new EngineError("CLOSED", "the engine is closed");
  }

  #checkWritable(target: "memtable" | "files" = "memtable"): void {
    this.#checkOpen();
    const { readOnly, tuning } = this.#components.settings;
    if (readOnly && (target === "files" || !tuning.keepsWritesInMemory)) {
      throw new EngineError("READ_ONLY", "cannot write: the engine was opened with readOnly: true");
    }
  }
}

function listCallBytes(keys: readonly unknown[]): number {
  return 2 * callOverheadBytes + (Array.isArray(keys) ? keys.length * readKeyHeapBytes : 0);
}

function decodeRead(
  read: Promise<Uint8Array | undefined>,
  key: BytesInput,
  codec: ValueCodec,
): Promise<unknown> {
  return read.then((bytes) => bytes && codec.decode(bytes, key));
}

function collectEngineStats(components: EngineComponents): EngineStats {
  const { tree, segments, scheduler, cache, commit, settings, snapshots, scans, diskSpace } =
    components;
  const { counters } = components.jobs;
  const userBytes = commit.userBytes;
  const written = segments.logBytes + counters.flushBytesWritten + counters.compactionBytesWritten;
  const blobFiles = liveBlobFiles(tree.tableSet.version);
  return {
    levels: tree.tableSet.version.levels.map(levelStats),
    blobFiles: blobFiles.length,
    blobBytes: blobFiles.reduce((sum, file) => sum + file.bytes, 0),
    blobGarbageBytes: blobFiles.reduce((sum, file) => sum + garbageBytes(file), 0),
    sortedRuns: tree.tableSet.runs.length,
    memtableBytes: tree.activeSegment.memtable.end,
    flushQueueBytes: tree.sealedBytes,
    logBytes: [tree.activeSegment, ...tree.sealedSegments].reduce(
      (sum, { log }) => sum + log.writtenBytes,
      0,
    ),
    userBytes,
    logBytesWritten: segments.logBytes,
    flushBytesWritten: counters.flushBytesWritten,
    compactionBytesRead: counters.compactionBytesRead,
    compactionBytesWritten: counters.compactionBytesWritten,
    writeAmplification: userBytes === 0 ? 0 : written / userBytes,
    flushes: counters.flushes,
    compactions: counters.compactions,
    trivialMoves: counters.trivialMoves,
    backgroundJobs: scheduler.pendingJobCount,
    cacheBytes: cache.usedBytes,
    cacheBytesMax: settings.cacheBytes,
    cacheAllocatedBytes: cache.allocatedBytes,
    cacheHits: cache.hits,
    cacheMisses: cache.misses,
    filterSkips: cache.filterSkips,
    stallMs: commit.stallMs,
    openScans: scans.size,
    openSnapshots: snapshots.count,
    readOnly: settings.readOnly,
    diskFull: !settings.readOnly && diskSpace.isFull,
    backgroundError: components.errors.failure ?? commit.failure,
    retriedError: components.errors.retriedError,
    recovery: components.recoveryReport,
  };
}

function levelStats(tables: readonly TableInfo[], level: number): LevelStats {
  const sum = (count: (table: TableInfo) => number) =>
    tables.reduce((total, table) => total + count(table), 0);
  return {
    level,
    tables: tables.length,
    bytes: sum((table) => table.bytes),
    entries: sum((table) => table.entries),
    tombstones: sum((table) => table.tombstones),
  };
}
