/**
 * Reads and writes records, and keeps everything that is derived from them up to date.
 *
 * - A record holds the versions of one key. Its target says whose copy it is: `selfTarget` for a data
 *   record, which is this node's replica, and another node's ID for a hint that waits for that node.
 * - A commit is one group commit of the engine. A write is pending until its commit completes.
 * - To strip a data record is to omit the causal metadata that tombstone GC has made unnecessary, but has
 *   left on disk (swept-watermarks.ts). Digests and statistics always use the stripped record.
 *
 * A write does not wait for its commit. It updates the cached record at once, and with it the Merkle tree
 * and the GC statistics of a data record, or the hint counts of a hint. The next write of the key builds
 * on the cached record, so several writes can share one fsync. Each pending write keeps the state before
 * it, so that it can be undone.
 *
 * For example, write A changes a record from v0 to v1, and write B from v1 to v2 while A is pending. The
 * commit of A then fails on a full disk. A cannot be undone yet, because v2 includes its change:
 *
 * - If B commits, the record stays at v2. This is why A is reported as possibly applied.
 * - If B fails too, `finishWrite` undoes B and then A. The record, its tree and its statistics return to v0.
 */

import type { BatchOperation, WriteOptions } from "../../../native-free-engine/index.ts";
import {
  checkSpaceForPut,
  getDirect,
  lacksSpaceForPut,
  stallQueueOf,
} from "../../../native-free-engine/online-repair.ts";
import { mayLeaveIndex } from "../../core/pages/unindexed-deletes.ts";
import { ClusterError } from "../../errors.ts";
import type { NodeId, Partition } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import { stampOf } from "../../model/versions/ballots.ts";
import { digestOf } from "../../model/versions/digest.ts";
import { withoutLock } from "../../model/versions/locks.ts";
import { hasOnlyTtlRecords } from "../../model/versions/sibling.ts";
import {
  compareDots,
  type Entry,
  isDeleted,
  isEmpty,
  isSameDot,
  noVersions,
  type Versions,
} from "../../model/versions/versions.ts";
import type { ActorTable } from "../encoding/actor-table.ts";
import { encodeIndexKey, encodeRecordKey, selfTarget } from "../encoding/keyspace.ts";
import {
  encodeOptionsFor,
  entryWrite,
  type Layout,
  leavesIndex,
  omitsTombstone,
  type PlacedRecord,
  placeByToken,
  placeRecord,
} from "../encoding/placement.ts";
import {
  type DecodedRecord,
  decodeMetadata,
  decodeRecord,
  encodeHeader,
  holdsHeaderlessRecord,
  holdsRecord,
  valueBytesOf,
} from "../encoding/record.ts";
import { findAnyRecord, findRecord } from "../engine/read-record.ts";
import { isFatal } from "../outcomes.ts";
import type { Horizon } from "../state/expiry-horizons.ts";
import { RecentDeletes } from "../state/recent-deletes.ts";
import type { StoreContext } from "../store-context.ts";
import { AtomicWrite } from "./atomic-write.ts";
import { PendingCommit } from "./pending-writes.ts";
import {
  type CachedRecord,
  RecordCache,
  type RecordState,
  type RecordWrite,
} from "./record-cache.ts";
import { UnmergedRecords } from "./unmerged-records.ts";

export interface RecordStoreDeps extends StoreContext {
  readonly actors: ActorTable;
  readonly liveKeys: { invalidate(bucket: string): void };
  readonly expiredRanges: { onWrite(key: Key, isIndexed: boolean): void };
  /** Called once per failed group commit. */
  onFailure(error: unknown): void;
  readonly layout: Layout;
}

/**
 * Why a record is written. This decides whether the write may use the reserved disk space. A `move` stores
 * the same versions again, to convert their entries.
 */
export type WriteCause = "update" | "restamp" | "delete" | "gc" | "move";

/** Allows a write on a full disk. Used for tombstones and for writes that shrink a record. */
const reservedSpaceOptions: WriteOptions = { useReservedSpace: true };
/**
 * The store refuses writes once a write stall of the engine exceeds both of these limits. After 2 s,
 * coordinators stop waiting for this replica, store hints and send further writes. Without the limits,
 * the engine's queue would grow for as long as the stall lasts.
 */
const stallMsMax = 2_000;
const stalledBytesMax = 32 << 20;
/** An allowance for the promises, callbacks and decoded versions of a stalled write. */
const stalledWriteOverheadBytes = 2 << 10;

export class RecordStore {
  readonly cache: RecordCache;
  readonly unmerged = new UnmergedRecords();
  /** Follows the saved ring. */
  layout: Layout;
  /** Exists from the first delete with `omitsHeaders`. */
  recentDeletes: RecentDeletes | undefined;
  readonly #deps: RecordStoreDeps;
  #lastCommit: PendingCommit | undefined;
  /** Takes the place of the engine during `writeAtomically`. */
  #atomicWrite: AtomicWrite | undefined;
  /** The commits that remove a consistent key from the key index, until they are durable. */
  readonly #unsyncedDeletes = new Set<PendingCommit>();

  constructor(deps: RecordStoreDeps) {
    this.#deps = deps;
    this.layout = deps.layout;
    this.cache = new RecordCache({
      fetch: (key, target) => findAnyRecord(deps.engine, key, target),
      decode: (key, target, bytes) => {
        const versions = this.#strip(key, target, this.decode(bytes));
        const isInKeyEntry = holdsRecord(bytes);
        const recordBytes = isInKeyEntry ? bytes.length - 1 : bytes.length;
        return {
          versions,
          digest: digestOf(versions),
          bytes: recordBytes,
          isInKeyEntry,
          hasTokenEntry: !holdsHeaderlessRecord(bytes),
        };
      },
    });
  }

  /**
   * Reads a record from the engine, bypassing the cache: the engine has every acknowledged
   * write. Returns a promise only if the read waits for a slow disk, and may throw.
   */
  read(key: Key, target: NodeId): Versions | Promise<Versions> {
    const { engine } = this.#deps;
    const record =
      target === selfTarget
        ? findRecord(engine, key)
        : getDirect(engine, encodeRecordKey(key, target));
    if (!(record instanceof Promise)) return this.#toVersions(key, target, record);
    return record.then((bytes) => this.#toVersions(key, target, bytes));
  }

  /**
   * Like `read`, but a recent delete stands in for a tombstone that a sole member has omitted. Its stamp
   * lets a watcher order the delete without a read. That stamp may be another key's, and above the stamp
   * of this key's pending write. A key with a pending write therefore gets no stand-in.
   */
  readForWatch(key: Key): Versions | Promise<Versions> {
    const versions = this.read(key, selfTarget);
    if (versions !== noVersions || !this.layout.omitsHeaders) return versions;
    if (this.cache.find(key, selfTarget)?.lastWrite !== undefined) return versions;
    return this.recentDeletes?.tombstoneOf(key) ?? versions;
  }

  #toVersions(
    key: Key,
    target: NodeId,
    record: Uint8Array | undefined,
  ): Versions | Promise<Versions> {
    if (record !== undefined) return this.decode(record);
    const check = target === selfTarget ? this.#deps.unrefilledKeys?.checkMiss(key) : undefined;
    return check === undefined ? noVersions : check.then(() => noVersions);
  }

  /**
   * Waits for the pending writes of the consistent keys among `entries`, and for the pending deletes that
   * may have removed a consistent key from the listing. Rejects if a sync fails.
   */
  async waitForSyncs(entries: readonly Entry[]): Promise<void> {
    const commits = new Set(this.#unsyncedDeletes);
    for (const { key, versions } of this.cache.isEmpty ? [] : entries) {
      const write = stampOf(versions) && this.cache.find(key, selfTarget)?.lastWrite;
      if (write) commits.add(write.commit);
    }
    for (const { promise } of commits)
      await promise.catch((error: unknown) => {
        if (isFatal(error)) throw error;
      });
  }

  /** Decodes a stored record. Throws CORRUPTION if the record is malformed. */
  decode(
    bytes: Uint8Array,
    horizons?: readonly Horizon[],
    start = 0,
    end = bytes.length,
  ): Versions {
    return this.#versionsOf(decodeRecord(bytes, this.#deps.actors, start, end), horizons);
  }

  /** Like `decode`, but also accepts a header, whose values are all zeros. */
  decodeMetadata(bytes: Uint8Array, horizons?: readonly Horizon[]): Versions {
    return this.#versionsOf(decodeMetadata(bytes, this.#deps.actors), horizons);
  }

  #versionsOf(decoded: DecodedRecord, horizons: readonly Horizon[] | undefined): Versions {
    if (decoded.kind === "versions") return this.#deps.horizons.apply(decoded.versions, horizons);
    throw new ClusterError("CORRUPTION", `the store contains ${decoded.why}`);
  }

  /** Stores `next`, or deletes the record if it is empty. Call only from `WriteBatch.apply`. */
  write(cached: CachedRecord, next: Versions, cause: WriteCause = "update"): void {
    const { key, state: before, lastWrite: previous } = cached;
    const versions = this.#strip(key, cached.target, next);
    const isOmitted = cached.ownsKeyEntry && omitsTombstone(versions, this.layout);
    const stored = isOmitted ? noVersions : versions;
    const isRemoval = isEmpty(stored);
    const placed = this.#place(cached, stored);
    const usesReserve = this.#mayUseReserve(cause, before, versions, placed.recordBytes);
    // On a full disk, refuse the write before the cache has its value. A later delete would build on
    // the cached record, and could store that value in the space that is reserved for deletes.
    if (!usesReserve && !isRemoval) checkSpaceForPut(this.#deps.engine);
    const isIndexed = placed.keyEntry !== undefined;
    if (cached.target === selfTarget) this.#deps.expiredRanges.onWrite(key, isIndexed);
    const options = isEmpty(versions) ? undefined : writeOptionsFor(versions, usesReserve);
    const commit = this.#send(this.#entryWritesOf(cached, placed), options);
    if (isOmitted) this.recentDeletes ??= new RecentDeletes();
    if (versions.siblings.length === 0)
      this.recentDeletes?.add(key, isEmpty(versions) ? before.versions : versions);
    if (!isIndexed && stampOf(versions) !== undefined) this.#trackDelete(commit);
    // The key entry that an older release wrote for a copy under a wrong token outlasts that record.
    const keepsKeyEntry = isIndexed || (cached.target === selfTarget && !cached.ownsKeyEntry);
    if (keepsKeyEntry && hasOnlyTtlRecords(versions.siblings))
      this.#deps.liveKeys.invalidate(key.bucket);
    this.#applyChange(cached, {
      versions: stored,
      digest: isRemoval ? undefined : digestOf(versions),
      bytes: placed.recordBytes,
      isInKeyEntry: holdsRecord(placed.keyEntry),
      hasTokenEntry: placed.tokenEntry !== undefined,
    });
    if (previous !== undefined) previous.hasSuccessor = true;
    // Watchers are told only about writes that change what a read returns.
    const keepsValues =
      cause === "gc" || cause === "move"
        ? versions.siblings.length === before.versions.siblings.length
        : keepsConsistentValue(before.versions, versions);
    const unreported = cached.target === selfTarget && !keepsValues ? versions : undefined;
    cached.lastWrite = {
      record: cached,
      commit,
      before,
      previous,
      hasSuccessor: false,
      unreported,
    };
    if (cached.target === selfTarget) return;
    const { hints } = this.#deps;
    hints.adjustPendingWrites(cached.target, 1);
    commit.onComplete(() => hints.adjustPendingWrites(cached.target, -1));
  }

  /** Stores the writes of `run` together. If it returns an error, they all fail with that instead. */
  writeAtomically(run: () => Error | undefined): void {
    const write = new AtomicWrite();
    this.#atomicWrite = write;
    const error = run();
    this.#atomicWrite = undefined;
    if (error === undefined) write.send(this.#deps.engine);
    else write.abort(error);
  }

  /**
   * Deletes the index entry of a consistent key, if its record is the committed `tombstone`. Does not
   * wait for the write, whose loss only leaves the entry. Call only from `WriteBatch.apply`.
   */
  unindex({ key, state, lastWrite }: CachedRecord, tombstone: Versions): void {
    const { engine } = this.#deps;
    // If a pending write of the tombstone failed, the earlier value would have no index entry.
    if (
      this.layout.unindexedDeletes === "none" ||
      lastWrite !== undefined ||
      lacksSpaceForPut(engine)
    )
      return;
    const stamp = stampOf(tombstone);
    if (stamp && isSameDot(stamp, stampOf(state.versions)) && mayLeaveIndex(key, state.versions))
      this.#trackCommit(engine.delete(encodeIndexKey(key), { sync: false }));
  }

  /**
   * Makes a key's entries agree with the record that a read finds, and does not change that record. A header
   * without a record becomes an empty key entry, which shows that the key is lost (unrefilled-keys.ts).
   * Call only from `WriteBatch.apply`, and only without a pending write, which replaces both entries.
   */
  repairEntries({ key, state }: CachedRecord): Promise<void> {
    const { versions, digest, isInKeyEntry, hasTokenEntry } = state;
    const { actors, liveKeys } = this.#deps;
    const tokenKey = encodeRecordKey(key, selfTarget);
    if (isInKeyEntry) {
      const options = encodeOptionsFor(versions, this.layout);
      const header = hasTokenEntry ? encodeHeader(versions, actors, options) : undefined;
      return this.#send([entryWrite(tokenKey, header)], undefined).promise;
    }
    const isLost = digest === undefined;
    const keyEntry = isLost || !leavesIndex(key, versions, this.layout) ? noBytes : undefined;
    const writes = [entryWrite(encodeIndexKey(key), keyEntry)];
    if (isLost) writes.push(entryWrite(tokenKey, undefined));
    liveKeys.invalidate(key.bucket);
    return this.#send(writes, undefined).promise;
  }

  /** Call when a write's commit completes. A failed write is undone once all later writes have failed. */
  finishWrite(write: RecordWrite): void {
    const { record } = write;
    if (!write.commit.hasFailed) {
      if (write.unreported !== undefined) this.#deps.changes.record(record.key, write.unreported);
      write.unreported = undefined;
      write.previous = undefined;
      if (record.lastWrite === write) record.lastWrite = undefined;
    } else {
      for (let last = record.lastWrite; last?.commit.hasFailed; last = last.previous) {
        this.#applyChange(record, this.#stripState(record, last.before));
        record.lastWrite = last.previous;
      }
    }
    if (record.target === selfTarget)
      this.#deps.changes.onWrite(record.key, record.state.versions, record.lastWrite !== undefined);
  }

  /** Throws DISK_FULL if the disk is known to be too full for `write` to store `next`. */
  checkSpace(cached: CachedRecord, next: Versions): void {
    const versions = this.#strip(cached.key, cached.target, next);
    const { recordBytes } = this.#place(cached, versions);
    if (!this.#mayUseReserve("update", cached.state, versions, recordBytes))
      checkSpaceForPut(this.#deps.engine);
  }

  /** Returns the partition's cached data records. They may be newer than the engine's. */
  cachedRecords(partition: Partition): CachedRecord[] {
    const { partitions } = this.#deps;
    return [...this.cache.records()].filter(
      ({ key, target, load }) =>
        target === selfTarget && load === undefined && partitionOf(key, partitions) === partition,
    );
  }

  /** Call in the same turn in which the partition's swept watermark advances. */
  stripCachedRecords(partition: Partition): void {
    for (const cached of this.cachedRecords(partition))
      cached.state = this.#stripState(cached, cached.state);
  }

  /** Whether a write stall has exceeded `stallMsMax` and `stalledBytesMax`. */
  get isEngineOverrun(): boolean {
    const queue = stallQueueOf(this.#deps.engine);
    if (queue === undefined || queue.waitedMs < stallMsMax) return false;
    return queue.bytes + queue.writeCount * stalledWriteOverheadBytes > stalledBytesMax;
  }

  /** Whether the write may use the reserved disk space. It must free space, or be needed by a read. */
  #mayUseReserve(
    cause: WriteCause,
    before: RecordState,
    after: Versions,
    afterBytes: number,
  ): boolean {
    if (cause === "move") return false;
    // A new leader rewrites a consistent key under its own ballot (a restamp) before it serves a read.
    if (cause === "restamp" || isDeleted(after)) return true;
    // A delete adds no value, although its record may keep that of a concurrent write.
    if (cause === "delete") return true;
    if (cause === "gc") return after.siblings.length < before.versions.siblings.length;
    // Compare the sizes without the write's own receipt, so that a full disk accepts any smaller value.
    const addedReceiptBytes =
      (after.receipts?.length ?? 0) - (before.versions.receipts?.length ?? 0);
    if (afterBytes - addedReceiptBytes >= before.bytes) return false;
    // Rewriting a large record takes far more space than removing only its metadata frees.
    const valueBytes = valueBytesOf(after);
    return (
      valueBytes <= this.#deps.rewrittenValueBytesMax || valueBytes < valueBytesOf(before.versions)
    );
  }

  #strip(key: Key, target: NodeId, versions: Versions): Versions {
    return target === selfTarget ? this.#deps.swept.strip(key, versions) : versions;
  }

  #stripState({ key, target }: CachedRecord, state: RecordState): RecordState {
    const versions = this.#strip(key, target, state.versions);
    return versions === state.versions ? state : { ...state, versions, digest: digestOf(versions) };
  }

  /** The next encoding of a key overwrites the keys of the returned writes. */
  #entryWritesOf(cached: CachedRecord, { keyEntry, tokenEntry }: PlacedRecord): BatchOperation[] {
    const { key, target, ownsKeyEntry } = cached;
    if (!ownsKeyEntry) return [entryWrite(encodeRecordKey(key, target), tokenEntry)];
    const writes = [entryWrite(encodeIndexKey(key), keyEntry)];
    cached.hadTokenEntry ||= cached.state.hasTokenEntry;
    // During a rebuild, a key may have the header of a lost record.
    const mayHaveTokenEntry = cached.hadTokenEntry || this.#deps.index.state === "rebuilding";
    if (tokenEntry !== undefined || mayHaveTokenEntry)
      writes.push(entryWrite(encodeRecordKey(key, selfTarget), tokenEntry));
    return writes;
  }

  #place({ key, ownsKeyEntry }: CachedRecord, versions: Versions): PlacedRecord {
    const { actors } = this.#deps;
    return ownsKeyEntry
      ? placeRecord(key, versions, actors, this.layout)
      : placeByToken(versions, actors, this.layout);
  }

  /** After a failed sync, the engine keeps showing the delete, so that commit stays in the set. */
  #trackDelete(commit: PendingCommit): void {
    if (this.#unsyncedDeletes.has(commit)) return;
    this.#unsyncedDeletes.add(commit);
    commit.onComplete((failure) => {
      if (failure === undefined || !isFatal(failure)) this.#unsyncedDeletes.delete(commit);
    });
  }

  /** Adds the actor table entries that the encoded record needs, and writes the batch. */
  #send(writes: BatchOperation[], options: WriteOptions | undefined): PendingCommit {
    const { actors } = this.#deps;
    const engine = this.#atomicWrite ?? this.#deps.engine;
    const unsavedActors = actors.takeUnsavedIndices();
    for (const index of unsavedActors) writes.push(actors.putOperationFor(index));
    const commit = this.#trackCommit(engine.batch(writes, options));
    if (unsavedActors.length === 0) return commit;
    commit.onComplete((failure) => {
      if (failure === undefined) actors.markSaved(unsavedActors);
    });
    return commit;
  }

  /** Returns the `PendingCommit` of the group commit that contains an engine write. */
  #trackCommit(promise: Promise<void>): PendingCommit {
    if (this.#lastCommit?.promise !== promise) {
      this.#lastCommit = new PendingCommit(promise, this.#atomicWrite !== undefined);
      this.#lastCommit.onComplete((failure) => {
        if (failure !== undefined) this.#deps.onFailure(failure);
      });
    }
    return this.#lastCommit;
  }

  /** Updates the cached record, plus the Merkle tree and GC statistics (data) or counts (hints). */
  #applyChange(cached: CachedRecord, next: RecordState): void {
    const { key, target, state: before } = cached;
    cached.state = next;
    if (target !== selfTarget) {
      this.#deps.hints.recordChange(target, encodeRecordKey(key, target), before.bytes, next.bytes);
      return;
    }
    this.#deps.trees.replaceDigest(key, before.digest, next.digest);
    this.#deps.gcStats.recordChange(
      key,
      before.digest === undefined ? undefined : before.versions,
      next.digest === undefined ? undefined : next.versions,
      cached.ownsKeyEntry,
    );
    this.#deps.swept.recordChange(key, before.versions, next.versions);
    this.#deps.locks.recordChange(key, before.versions, next.versions);
    this.unmerged.recordChange(key, before.versions, next.versions);
  }
}

const noBytes = new Uint8Array(0);

/** A consistent key is synced whatever the node's durability, because a majority must keep it. */
function writeOptionsFor(versions: Versions, usesReserve: boolean): WriteOptions | undefined {
  if (stampOf(versions) !== undefined) return { sync: true, useReservedSpace: usesReserve };
  return usesReserve ? reservedSpaceOptions : undefined;
}

/** True for a restamp of a consistent key, and for a step of a transaction that does not write it. */
function keepsConsistentValue(before: Versions, after: Versions): boolean {
  if (stampOf(after) === undefined) return false;
  const old = withoutLock(before).siblings;
  const stored = withoutLock(after).siblings;
  return (
    old.length === stored.length &&
    // Compare the expiry times too. After a consistent bucket is dropped, its keys keep their stamps,
    // and an ordinary `expire` of such a key changes the time but not the dot.
    old.every(
      ({ dot, expiresAt }, i) =>
        compareDots(dot, stored[i]!.dot) === 0 && expiresAt === stored[i]!.expiresAt,
    )
  );
}
