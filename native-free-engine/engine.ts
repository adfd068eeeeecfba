/**
 * The `Engine` implementation. It validates arguments and delegates to write/group-commit.ts,
 * read/point-reader.ts and read/open-scan.ts. Async methods reject instead of throwing.
 */

import type {
  BatchOperation,
  BytesInput,
  Engine,
  EngineStats,
  LevelStats,
  PutOptions,
  Range,
  ReadOptions,
  Scan,
  ScanOptions,
  Snapshot,
  WriteOptions,
} from "./api.ts";
import { absolutePath } from "./base/absolute-path.ts";
import { kindExpiring, kindTombstone, kindValue } from "./base/cursor.ts";
import { describeType } from "./base/text.ts";
import { createCheckpoint } from "./checkpoint.ts";
import { pickRangeCompaction } from "./compaction/picker.ts";
import { type EngineComponents, flushMemtables } from "./components.ts";
import { EngineError, wrapSystemError } from "./errors.ts";
import { toScanBounds } from "./iterator/scan.ts";
import type { SnapshotMark } from "./iterator/visibility.ts";
import { type KeyBounds, overlaps } from "./manifest/version.ts";
import {
  putOptionNames,
  rangeOptionNames,
  readOptionNames,
  rejectUnknownOptions,
  scanOptionNames,
  writeOptionNames,
} from "./options.ts";
import { approximateBytes, openScan } from "./read/open-scan.ts";
import type { TableInfo } from "./sstable/table-info.ts";
import { ttlToExpiry } from "./write/batch.ts";

const emptyValue = new Uint8Array(0);
/** Default `options` argument. Hot paths skip option validation when they receive this object. */
const noOptions = {};

export class LsmEngine implements Engine {
  readonly #components: EngineComponents;
  readonly #syncByDefault: boolean;
  /** Running flush, compact and checkpoint calls, which close() waits for. */
  readonly #runningCalls = new Set<Promise<void>>();
  #closePromise: Promise<void> | undefined;

  constructor(components: EngineComponents) {
    this.#components = components;
    this.#syncByDefault = components.settings.durability === "sync";
  }

  get(key: BytesInput, options: ReadOptions = noOptions): Promise<Uint8Array | undefined> {
    try {
      return this.#components.reader.get(key, this.#prepareRead(options));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  getSync(key: BytesInput, options: ReadOptions = noOptions): Uint8Array | undefined {
    return this.#components.reader.getSync(key, this.#prepareRead(options));
  }

  async getMany(
    keys: readonly BytesInput[],
    options: ReadOptions = noOptions,
  ): Promise<(Uint8Array | undefined)[]> {
    const mark = this.#prepareRead(options);
    if (!Array.isArray(keys))
      throw new TypeError(`keys must be an array, got ${describeType(keys)}`);
    return this.#components.reader.getMany(keys, mark);
  }

  has(key: BytesInput, options: ReadOptions = noOptions): Promise<boolean> {
    try {
      return this.#components.reader.has(key, this.#prepareRead(options));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  put(key: BytesInput, value: BytesInput, options: PutOptions = noOptions): Promise<void> {
    try {
      this.#checkWritable();
      const usesReserve = (options.useReservedSpace ?? options.frees) === true;
      this.#components.diskSpace.checkWriteAllowed(usesReserve ? "reserved" : "normal");
      if (options !== noOptions) rejectUnknownOptions(options, putOptionNames);
      const sync = options.sync ?? this.#syncByDefault;
      const { ttlMs } = options;
      if (ttlMs === undefined) return this.#components.commit.write(kindValue, key, value, 0, sync);
      const expiry = ttlToExpiry(ttlMs, this.#components.clock.now());
      return this.#components.commit.write(kindExpiring, key, value, expiry, sync);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  delete(key: BytesInput, options: WriteOptions = noOptions): Promise<void> {
    try {
      this.#checkWritable();
      this.#components.diskSpace.checkWriteAllowed("reserved");
      if (options !== noOptions) rejectUnknownOptions(options, writeOptionNames);
      const sync = options.sync ?? this.#syncByDefault;
      return this.#components.commit.write(kindTombstone, key, emptyValue, 0, sync);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  batch(operations: readonly BatchOperation[], options: WriteOptions = noOptions): Promise<void> {
    try {
      this.#checkWritable();
      if (!Array.isArray(operations)) {
        throw new TypeError(`operations must be an array, got ${describeType(operations)}`);
      }
      const usesReserve =
        options.useReservedSpace ??
        options.frees ??
        operations.every((operation) => operation?.type === "del");
      this.#components.diskSpace.checkWriteAllowed(usesReserve ? "reserved" : "normal");
      if (options !== noOptions) rejectUnknownOptions(options, writeOptionNames);
      const sync = options.sync ?? this.#syncByDefault;
      return this.#components.commit.writeBatch(operations, this.#components.clock.now(), sync);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  scan(options: ScanOptions = noOptions): Scan {
    return openScan(this.#components, options, this.#prepareRead(options, scanOptionNames));
  }

  snapshot(): Snapshot {
    this.#checkOpen();
    const { snapshots, tree, clock } = this.#components;
    return snapshots.take(tree.sequence, clock.now());
  }

  flush(): Promise<void> {
    return this.#trackCall(this.#flush());
  }

  compact(range: Range = noOptions): Promise<void> {
    return this.#trackCall(this.#compact(range));
  }

  checkpoint(directory: string): Promise<void> {
    return this.#trackCall(this.#checkpoint(directory));
  }

  approximateBytes(range: Range = noOptions): number {
    this.#checkOpen();
    rejectUnknownOptions(range, rangeOptionNames);
    return approximateBytes(this.#components, range);
  }

  stats(): EngineStats {
    return collectEngineStats(this.#components);
  }

  close(): Promise<void> {
    this.#closePromise ??= this.#components.shutDown(this.#runningCalls);
    return this.#closePromise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #trackCall(work: Promise<void>): Promise<void> {
    const done = work.finally(() => this.#runningCalls.delete(done));
    this.#runningCalls.add(done);
    return done;
  }

  async #flush(): Promise<void> {
    this.#checkWritable();
    await flushMemtables(this.#components);
  }

  async #compact(range: Range): Promise<void> {
    rejectUnknownOptions(range, rangeOptionNames);
    const bounds = toScanBounds(range);
    await this.#flush();
    const { scheduler, tree, snapshots, clock, allocateFileNumber } = this.#components;
    const before = allocateFileNumber();
    await this.#preloadTableProperties({ smallest: bounds.low, largest: bounds.high });
    await scheduler.runManualCompaction(() => {
      // A full compaction can take minutes, so let close() stop it between steps.
      this.#checkOpen();
      const hasShadowedVersions = ({ number }: TableInfo) =>
        snapshots.count === 0 && tree.tableSet.handle(number)?.hasShadowedVersions === true;
      const state = { before, now: clock.now(), hasShadowedVersions };
      return pickRangeCompaction(tree.tableSet.version, bounds, state);
    });
    if (scheduler.failure !== undefined) throw scheduler.failure;
  }

  /** Loads table properties in advance, so that the compaction picker does not block on I/O. */
  async #preloadTableProperties(bounds: KeyBounds): Promise<void> {
    const set = this.#components.tree.tableSet.retain();
    try {
      for (const handle of set.handles) {
        this.#checkOpen();
        if (overlaps(handle.info, bounds)) await handle.loadHasShadowedVersions();
      }
    } finally {
      set.release();
    }
  }

  async #checkpoint(directory: string): Promise<void> {
    if (typeof directory !== "string" || directory === "") {
      throw new TypeError(`directory must be a path, got ${describeType(directory)}`);
    }
    this.#checkWritable();
    this.#components.diskSpace.checkWriteAllowed("normal");
    try {
      await createCheckpoint(this.#components, absolutePath(directory));
    } catch (error) {
      throw wrapSystemError(error, "checkpoint");
    }
  }

  /** Validates read options. Returns the snapshot's sequence number and time, if one is given. */
  #prepareRead(options: ReadOptions, names = readOptionNames): SnapshotMark | undefined {
    this.#checkOpen();
    if (options === noOptions) return undefined;
    rejectUnknownOptions(options, names);
    const { snapshot } = options;
    return snapshot === undefined ? undefined : this.#components.snapshots.resolve(snapshot);
  }

  #checkOpen(): void {
    if (this.#closePromise !== undefined) throw new EngineError("CLOSED", "the engine is closed");
  }

  #checkWritable(): void {
    this.#checkOpen();
    if (this.#components.settings.readOnly) {
      throw new EngineError("READ_ONLY", "cannot write: the engine was opened with readOnly: true");
    }
  }
}

function collectEngineStats(components: EngineComponents): EngineStats {
  const { tree, segments, scheduler, cache, commit, settings, snapshots, scans, diskSpace } =
    components;
  const { counters } = scheduler;
  const userBytes = commit.userBytes;
  const written = segments.logBytes + counters.flushBytesWritten + counters.compactionBytesWritten;
  return {
    levels: tree.tableSet.version.levels.map(levelStats),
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
    cacheHits: cache.hits,
    cacheMisses: cache.misses,
    filterSkips: cache.filterSkips,
    stallMs: segments.stallMs,
    openScans: scans.size,
    openSnapshots: snapshots.count,
    readOnly: settings.readOnly,
    diskFull: !settings.readOnly && diskSpace.isFull,
    backgroundError: scheduler.failure ?? commit.failure,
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
