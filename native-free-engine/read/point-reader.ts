/**
 * Point reads. A lookup searches the active memtable, the sealed memtables, then one table of each
 * sorted run, newest run first. It stops at the first value or tombstone for the key.
 * Lookups are synchronous, except for cache misses and blob reads on a slow disk, and for busy files.
 */

import type { CallMemory } from "../base/call-memory.ts";
import { allocateResultBytes, copyForCaller, copyRangeForCaller } from "../base/copy-out.ts";
import { isBlobReference, isExpiring, kindTombstone } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import { copyKey, keyBuffer, loadKey } from "../base/key-buffer.ts";
import { ListMemory } from "../base/list-memory.ts";
import {
  absent,
  type ByteRange,
  type LookupResult,
  needsDisk,
  newLookupResult,
  present,
} from "../base/lookup-result.ts";
import type { BlobReader } from "../blob/reader.ts";
import { type BlobReference, readReference } from "../blob/reference.ts";
import type { Clock } from "../env/clock.ts";
import { type EventLoopBudget, log2BytesPerWorkUnit } from "../env/event-loop-budget.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { isBusyError } from "../errors.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import { checkKeyNotLost } from "../manifest/lost-keys.ts";
import { findTableInRun, type TableHandle, type TableSet } from "../manifest/table-set.ts";
import type { BlockCache } from "../sstable/block-cache.ts";
import { BlobCache } from "./blob-cache.ts";
import type { LsmTree } from "./tree.ts";

type Value = Uint8Array | undefined;
type Borrowed = ByteRange | undefined;
type Key = string | Uint8Array;

export interface StoredEntry {
  readonly value: Uint8Array;
  /** Expiry time in Unix milliseconds, or 0 for none. */
  readonly expiry: number;
}

/** Above this many keys or value bytes, getMany works in steps and lets the event loop run. */
const syncGetManyKeysMax = 256;
const syncGetManyBytesMax = 256 << 10;
/** The memory of a read whose result waits for the next turn, and that of one that waits for the disk. */
const deferredReadBytes = 1_536;
const asyncReadBytes = 4 << 10;
/** Shared by all synchronous lookups. Each lookup overwrites it. */
const sharedResult = newLookupResult();
/** Stands for a blob that the caller does not need. */
const unreadValue = new Uint8Array(0);

export class PointReader {
  readonly #tree: LsmTree;
  readonly #blobs: BlobReader;
  readonly #blobCache: BlobCache;
  readonly #hashSeed: number;
  readonly #clock: Clock;
  readonly #eventLoopBudget: EventLoopBudget;
  readonly #readLatency: ReadLatencyMonitor;
  readonly #callMemory: CallMemory | undefined;

  constructor(deps: {
    tree: LsmTree;
    blobs: BlobReader;
    cache: BlockCache;
    hashSeed: number;
    clock: Clock;
    budget: EventLoopBudget;
    readLatency: ReadLatencyMonitor;
    callMemory?: CallMemory | undefined;
  }) {
    this.#callMemory = deps.callMemory;
    this.#tree = deps.tree;
    this.#blobs = deps.blobs;
    this.#blobCache = new BlobCache(deps.cache);
    this.#hashSeed = deps.hashSeed;
    this.#clock = deps.clock;
    this.#eventLoopBudget = deps.budget;
    this.#readLatency = deps.readLatency;
  }

  getSync(key: Key, mark: SnapshotMark | undefined): Value {
    return this.#find(key, mark) === present ? this.#copyValue(sharedResult, mark) : undefined;
  }

  /** Returns the location of the key's current value, if it is in a blob file. Reads no blob. */
  findBlobReference(key: Key): BlobReference | undefined {
    const isBlob = this.#find(key, undefined) === present && isBlobReference(sharedResult.kind);
    if (!isBlob || this.#isDeletedOrExpired(sharedResult, undefined)) return undefined;
    return readReference(sharedResult.bytes, sharedResult.at);
  }

  /** Returns the value that the key has now. Later writes do not affect the result. */
  get(key: Key, mark: SnapshotMark | undefined): Promise<Value> {
    const value = this.getDirect(key, mark);
    if (value instanceof Promise) return value;
    const units = value === undefined ? 1 : 1 + (value.length >>> log2BytesPerWorkUnit);
    return this.#resolveNowOrNextTurn(value, units);
  }

  /** Like `get`, but returns a promise only if the read would block on a slow disk. See direct-get.ts for `borrows`. */
  getDirect(key: Key, mark: SnapshotMark | undefined, borrows = false): Value | Promise<Value> {
    try {
      const outcome = this.#find(key, mark, this.#readLatency);
      if (!this.#mustReadAsync(outcome))
        return outcome === present ? this.#copyValue(sharedResult, mark, borrows) : undefined;
    } catch (error) {
      if (!isBusyError(error)) throw error;
    }
    return this.#readAsync([key], mark).then((values) => values[0]);
  }

  /** Like `getDirect`, but copies no value. See direct-get.ts for how long the result is valid. */
  borrow(key: Key, mark: SnapshotMark | undefined): Borrowed | Promise<Borrowed> {
    try {
      const outcome = this.#find(key, mark, this.#readLatency);
      if (!this.#mustReadAsync(outcome)) {
        if (outcome !== present || this.#isDeletedOrExpired(sharedResult, mark)) return undefined;
        if (!isBlobReference(sharedResult.kind)) return sharedResult;
        return wholeRangeOf(this.#copyValue(sharedResult, mark, true));
      }
    } catch (error) {
      if (!isBusyError(error)) throw error;
    }
    return this.#readAsync([key], mark).then(([value]) => wholeRangeOf(value));
  }

  /** Like `get`, but also returns the expiry time. */
  async getEntry(key: Key, mark: SnapshotMark | undefined): Promise<StoredEntry | undefined> {
    const result = newLookupResult();
    const [value] = await this.#readAsync([key], mark, [], result);
    return value && { value, expiry: isExpiring(result.kind) ? result.expiry : 0 };
  }

  /** Returns the expiry time of an existing key, or 0 for none. Reads no blob. */
  async getExpiry(key: Key, mark: SnapshotMark | undefined): Promise<number | undefined> {
    const result = newLookupResult();
    const [value] = await this.#readAsync([key], mark, [], result, false);
    return value && (isExpiring(result.kind) ? result.expiry : 0);
  }

  has(key: Key, mark: SnapshotMark | undefined): Promise<boolean> {
    let outcome: number = needsDisk;
    try {
      outcome = this.#find(key, mark, this.#readLatency);
    } catch (error) {
      if (!isBusyError(error)) throw error;
    }
    if (outcome === needsDisk) {
      return this.getExpiry(key, mark).then((expiry) => expiry !== undefined);
    }
    const exists = outcome === present && !this.#isDeletedOrExpired(sharedResult, mark);
    return this.#resolveNowOrNextTurn(exists, 1);
  }

  getMany(keys: readonly Key[], mark: SnapshotMark | undefined): Promise<Value[]> {
    if (keys.length > syncGetManyKeysMax) return this.#readAsync(keys, mark);
    const values: Value[] = new Array(keys.length);
    let bytes = 0;
    let i = 0;
    try {
      for (; i < keys.length; i++) {
        const outcome = this.#find(keys[i]!, mark, this.#readLatency);
        if (this.#mustReadAsync(outcome) || bytes > syncGetManyBytesMax) break;
        const value = outcome === present ? this.#copyValue(sharedResult, mark) : undefined;
        if (value !== undefined) bytes += value.length;
        values[i] = value;
      }
    } catch (error) {
      if (!isBusyError(error)) throw error;
    }
    if (i < keys.length) return this.#readAsync(keys, mark, values.slice(0, i));
    return this.#resolveNowOrNextTurn(
      values,
      1 + (keys.length >>> 1) + (bytes >>> log2BytesPerWorkUnit),
    );
  }

  /** Whether the lookup that has just ended, or the read of its blob, would block on a slow disk. */
  #mustReadAsync(outcome: number): boolean {
    if (outcome !== present) return outcome === needsDisk;
    return isBlobReference(sharedResult.kind) && !this.#readLatency.allowsSyncReads();
  }

  #resolveNowOrNextTurn<T>(result: T, units: number): Promise<T> {
    const budget = this.#eventLoopBudget;
    if (!budget.shouldYield(units)) return Promise.resolve(result);
    this.#callMemory?.add(deferredReadBytes);
    return new Promise((resolve) =>
      budget.onNextTurn(() => {
        this.#callMemory?.add(-deferredReadBytes);
        resolve(result);
      }),
    );
  }

  /**
   * Looks up `key` and stores its value or tombstone in `sharedResult`. Returns `present`, `absent`
   * or `needsDisk`. If `readLatency` is omitted, disk reads are always synchronous.
   */
  #find(key: Key, mark: SnapshotMark | undefined, readLatency?: ReadLatencyMonitor): number {
    const length = loadKey(key);
    const hash = hash32(keyBuffer, 0, length, this.#hashSeed);
    const tree = this.#tree;
    const end = mark === undefined ? tree.sequence : mark.sequence + 1;
    const active = tree.activeSegment.memtable;
    if (active.find(keyBuffer, length, hash, end - active.firstSequence, sharedResult))
      return present;
    const sealed = tree.sealedSegments;
    for (let i = 0; i < sealed.length; i++) {
      const memtable = sealed[i]!.memtable;
      if (memtable.find(keyBuffer, length, hash, end - memtable.firstSequence, sharedResult)) {
        return present;
      }
    }
    const outcome = findInTables(tree.tableSet, length, hash, end - 1, readLatency);
    const { lostKeys } = tree.tableSet.version;
    if (lostKeys === undefined || outcome === needsDisk) return outcome;
    if (outcome === absent || sharedResult.kind === kindTombstone)
      checkKeyNotLost(lostKeys, keyBuffer.subarray(0, length), hash, outcome === present);
    return outcome;
  }

  #copyValue(result: LookupResult, mark: SnapshotMark | undefined, borrows = false): Value {
    if (this.#isDeletedOrExpired(result, mark)) return undefined;
    if (!isBlobReference(result.kind))
      return copyRangeForCaller(result.bytes, result.at, result.length);
    const reference = readReference(result.bytes, result.at);
    let value = this.#blobCache.borrow(reference);
    if (value === undefined) {
      value = this.#blobs.borrowSync(reference);
      this.#blobCache.onRead(reference, value);
    }
    return borrows ? value : copyForCaller(value);
  }

  /** Like `#copyValue`, but does not block on a slow disk. Takes from `result` before any await. */
  async #copyValueAsync(
    result: LookupResult,
    mark: SnapshotMark,
    readsBlobs: boolean,
  ): Promise<Value> {
    if (this.#isDeletedOrExpired(result, mark)) return undefined;
    if (!isBlobReference(result.kind)) return this.#copyValue(result, mark);
    if (!readsBlobs) return unreadValue;
    if (this.#readLatency.allowsSyncReads()) return this.#copyValue(result, mark);
    const reference = readReference(result.bytes, result.at);
    const cached = this.#blobCache.borrow(reference);
    if (cached !== undefined) return copyForCaller(cached);
    const value = allocateResultBytes(reference.valueBytes);
    await this.#blobs.read(reference, value);
    this.#blobCache.onRead(reference, value);
    return value;
  }

  #isDeletedOrExpired(result: LookupResult, mark: SnapshotMark | undefined): boolean {
    if (result.kind === kindTombstone) return true;
    if (!isExpiring(result.kind)) return false;
    return result.expiry <= (mark === undefined ? this.#clock.now() : mark.time);
  }

  /**
   * Reads the keys asynchronously at one point in time. `values` holds the results so far.
   * `result` receives the kind and expiry time of the last entry found.
   */
  async #readAsync(
    keys: readonly Key[],
    snapshot: SnapshotMark | undefined,
    values: Value[] = [],
    result = newLookupResult(),
    readsBlobs = true,
  ): Promise<Value[]> {
    const copies = keys.map(copyKey);
    const memory = new ListMemory();
    const view = this.#tree.acquireView();
    const end = snapshot === undefined ? view.sequence : snapshot.sequence + 1;
    const mark = { sequence: end - 1, time: snapshot?.time ?? this.#clock.now() };
    this.#callMemory?.add(asyncReadBytes);
    try {
      for (const key of copies.slice(values.length)) {
        const hash = hash32(key, 0, key.length, this.#hashSeed);
        const inMemory = view.memtables.some((memtable) =>
          memtable.find(key, key.length, hash, end - memtable.firstSequence, result),
        );
        let value: Value;
        try {
          value = inMemory
            ? this.#copyValue(result, mark)
            : await this.#findInTablesAsync(view.tableSet, key, hash, mark, result, readsBlobs);
        } catch (error) {
          if (!isBusyError(error)) throw error;
          value = await retryWhileBusy(this.#clock, () =>
            this.#findInTablesAsync(view.tableSet, key, hash, mark, result, readsBlobs),
          );
        }
        values.push(value);
        if (value !== undefined) memory.addValue(value);
        const units = 1 + ((value?.length ?? 0) >>> log2BytesPerWorkUnit);
        if (this.#eventLoopBudget.shouldYield(units))
          await this.#eventLoopBudget.resolveNextTurn(undefined);
      }
      return values;
    } finally {
      this.#callMemory?.add(-asyncReadBytes);
      view.release();
    }
  }

  async #findInTablesAsync(
    set: TableSet,
    key: Uint8Array,
    hash: number,
    mark: SnapshotMark,
    result: LookupResult,
    readsBlobs: boolean,
  ): Promise<Value> {
    const { sequence } = mark;
    const { lostKeys } = set.version;
    const copyFound = (): Promise<Value> => {
      if (lostKeys && result.kind === kindTombstone) checkKeyNotLost(lostKeys, key, hash, true);
      return this.#copyValueAsync(result, mark, readsBlobs);
    };
    for (const handle of candidateTables(set, key)) {
      if (handle.info.minSequence > sequence) continue;
      const mayBlock = this.#readLatency.allowsSyncReads();
      const table = mayBlock ? handle.table() : await handle.tableAsync();
      const syncOutcome = table.find(key, 0, key.length, hash, sequence, result, mayBlock);
      // Copy the value before any await, because the cache may evict its block.
      if (syncOutcome === present) return copyFound();
      if (syncOutcome === absent) continue;
      table.retain();
      try {
        const asyncOutcome = await table.findAsync(key, 0, key.length, hash, sequence, result);
        if (asyncOutcome === present) return copyFound();
      } finally {
        table.release();
      }
    }
    if (lostKeys !== undefined) checkKeyNotLost(lostKeys, key, hash, false);
    return undefined;
  }
}

/** Searches the tables for the key in `keyBuffer`. Returns `present`, `absent` or `needsDisk`. */
function findInTables(
  set: TableSet,
  length: number,
  hash: number,
  sequence: number,
  readLatency: ReadLatencyMonitor | undefined,
): number {
  const runs = set.runs;
  for (let i = 0; i < runs.length; i++) {
    const handle = findTableInRun(runs[i]!, keyBuffer, 0, length);
    if (handle === undefined) continue;
    const outcome = findInTable(handle, length, hash, sequence, readLatency);
    if (outcome !== absent) return outcome;
  }
  return absent;
}

function findInTable(
  handle: TableHandle,
  length: number,
  hash: number,
  sequence: number,
  readLatency: ReadLatencyMonitor | undefined,
): number {
  if (handle.info.minSequence > sequence) return absent;
  // Check again for each table: reading the previous table may have shown that the disk is slow.
  const mayBlock = readLatency === undefined || readLatency.allowsSyncReads();
  if (!(mayBlock || handle.isOpen)) return needsDisk;
  return handle.table().find(keyBuffer, 0, length, hash, sequence, sharedResult, mayBlock);
}

function wholeRangeOf(bytes: Value): Borrowed {
  return bytes && { bytes, at: 0, length: bytes.length };
}

function candidateTables(set: TableSet, key: Uint8Array): TableHandle[] {
  return set.runs.flatMap((run) => findTableInRun(run, key, 0, key.length) ?? []);
}
