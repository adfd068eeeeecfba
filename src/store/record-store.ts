/**
 * Reads and writes data records and hint records. A data write synchronously updates the Merkle
 * tree, the GC statistics and the key index. A hint write synchronously updates the hint counts.
 */

import {
  type BatchOperation,
  isEngineError,
  valueBytesMax,
  type WriteOptions,
} from "../../native-free-engine/index.ts";
import { getDirect, stallQueueOf } from "../../native-free-engine/online-repair.ts";
import type { NodeId, Partition } from "../core/base/ids.ts";
import { hasOwnToken, type Key, partitionOf } from "../core/base/key.ts";
import { stampOf } from "../core/versions/ballots.ts";
import { digestOf } from "../core/versions/digest.ts";
import { isEmpty, isTombstone, noVersions, type Versions } from "../core/versions/versions.ts";
import { ClusterError } from "../errors.ts";
import type { ActorTable } from "./actor-table.ts";
import { headerRecordBytesMin } from "./key-index.ts";
import {
  type CachedRecord,
  KeyQueue,
  type KeyState,
  type KeyTask,
  type RecordState,
} from "./key-queue.ts";
import { encodeIndexKey, encodeRecordKey, selfTarget } from "./keyspace.ts";
import { PendingCommit } from "./pending-writes.ts";
import { decodeRecord, encodeHeader, encodeRecord, valueBytesOf } from "./record.ts";
import type { StoreContext } from "./store-context.ts";

export interface RecordStoreDeps extends StoreContext {
  readonly actors: ActorTable;
  /** Called once per failed group commit. */
  onFailure(error: unknown): void;
  /** Whether to store a time with each version vector entry, so truncation can drop the oldest. */
  readonly keepTimes: boolean;
}

/** Why a record is written. This decides whether the write may use the reserved disk space. */
export type WriteCause = "update" | "restamp" | "gc";

/** Allows a write on a full disk. Used for tombstones and for writes that shrink a record. */
const reservedSpaceOptions: WriteOptions = { useReservedSpace: true };
const absentRecord: RecordState = { versions: noVersions, digest: undefined, bytes: 0 };
/**
 * A stall that exceeds both limits refuses further writes. Their coordinators store hints after this
 * time and send more, so the engine's queue would grow for as long as the stall lasts.
 */
const stallMsMax = 2_000;
const stalledBytesMax = 32 << 20;
/** An allowance for the promises, callbacks and decoded versions of a stalled write. */
const stalledWriteOverheadBytes = 2 << 10;

export class RecordStore {
  readonly #deps: RecordStoreDeps;
  readonly #queue: KeyQueue;
  #lastCommit: PendingCommit | undefined;
  /** The error of a write that found the disk full, until the disk has space again. */
  #diskFullError: unknown;

  constructor(deps: RecordStoreDeps) {
    this.#deps = deps;
    this.#queue = new KeyQueue({
      fetch: (key, target) => getDirect(deps.engine, encodeRecordKey(key, target)),
      decode: (key, target, record) => this.#decodeState(key, target, record),
      reconcile: (key, cached, actual) => this.#applyChange(key, cached, actual),
    });
  }

  /**
   * Reads a record from the engine, bypassing the per-key cache: the engine has every acknowledged
   * write. Returns a promise only if the read waits for a slow disk, and may throw.
   */
  read(key: Key, target: NodeId): Versions | Promise<Versions> {
    const record = getDirect(this.#deps.engine, encodeRecordKey(key, target));
    if (!(record instanceof Promise))
      return record === undefined ? noVersions : this.decode(record);
    return record.then((bytes) => (bytes === undefined ? noVersions : this.decode(bytes)));
  }

  /** Decodes a stored record. Throws CORRUPTION if the record is malformed. */
  decode(bytes: Uint8Array): Versions {
    const decoded = decodeRecord(bytes, this.#deps.actors);
    if (decoded.kind === "versions") return decoded.versions;
    throw new ClusterError("CORRUPTION", `the store contains ${decoded.why}`);
  }

  enqueue(task: KeyTask): void {
    if (!this.#isEngineOverrun()) this.#queue.add(task);
    else task.fail(new ClusterError("OVERLOADED", "too many writes wait for a flush; retry later"));
  }

  /** Stores `next`, or deletes the record if it is empty. Call only from `KeyTask.run`. */
  write(state: KeyState, cached: CachedRecord, next: Versions, cause: WriteCause = "update"): void {
    const { key } = state;
    const versions = this.#strip(key, cached.target, next);
    const isRemoval = isEmpty(versions);
    const record = isRemoval ? noBytes : this.#encode(versions);
    const usesReserve = this.#mayUseReserve(cause, cached, versions, record.length);
    const engineKey = encodeRecordKey(key, cached.target);
    const header = this.#headerOf(key, cached, versions, record);
    const changesIndex = header.length > 0 || this.#changesIndex(key, cached, isRemoval);
    const indexKey = changesIndex ? encodeIndexKey(key) : undefined;
    const commit = isRemoval
      ? this.#delete(engineKey, indexKey)
      : this.#put(engineKey, record, indexKey, header, writeOptionsFor(versions, usesReserve));
    if (indexKey !== undefined) cached.indexWrite = commit;
    const digest = isRemoval ? undefined : digestOf(versions);
    this.#applyChange(key, cached, { versions, digest, bytes: record.length });
    this.#queue.trackWrite(state, cached, commit);
    if (cached.target === selfTarget) return;
    const { hints } = this.#deps;
    hints.adjustPendingWrites(cached.target, 1);
    commit.onComplete(() => hints.adjustPendingWrites(cached.target, -1));
  }

  /** Throws DISK_FULL if the disk is known to be too full for `write` to store `next`. */
  checkSpace({ key }: KeyState, cached: CachedRecord, next: Versions): void {
    if (this.#diskFullError === undefined) return;
    if (!this.#deps.engine.stats().diskFull) {
      this.#diskFullError = undefined;
      return;
    }
    const versions = this.#strip(key, cached.target, next);
    if (!this.#mayUseReserve("update", cached, versions, this.#encode(versions).length))
      throw this.#diskFullError;
  }

  activeKeys(): Key[] {
    return this.#queue.activeStates().map(({ key }) => key);
  }

  /** Returns the partition's cached data records. They may be newer than the engine's. */
  cachedRecords(partition: Partition): { key: Key; cached: CachedRecord }[] {
    return this.#queue.activeStates().flatMap((state) => {
      const { key } = state;
      if (partitionOf(key, this.#deps.partitions) !== partition) return [];
      return state.isLoaded(selfTarget) ? [{ key, cached: state.recordFor(selfTarget) }] : [];
    });
  }

  /** Call in the same turn in which the partition's swept watermark advances. */
  stripCachedRecords(partition: Partition): void {
    for (const { key, cached } of this.cachedRecords(partition)) {
      const versions = this.#strip(key, selfTarget, cached.versions);
      if (versions === cached.versions) continue;
      cached.versions = versions;
      cached.digest = digestOf(versions);
    }
  }

  idle(): Promise<void> {
    return this.#queue.idle();
  }

  #isEngineOverrun(): boolean {
    const queue = stallQueueOf(this.#deps.engine);
    if (queue === undefined || queue.waitedMs < stallMsMax) return false;
    return queue.bytes + queue.writeCount * stalledWriteOverheadBytes > stalledBytesMax;
  }

  #mayUseReserve(
    cause: WriteCause,
    before: RecordState,
    after: Versions,
    afterBytes: number,
  ): boolean {
    // A read waits for a leader's restamp.
    if (cause === "restamp" || isTombstone(after)) return true;
    if (cause === "gc") return after.siblings.length < before.versions.siblings.length;
    if (afterBytes >= before.bytes) return false;
    // A large record that only loses metadata frees almost nothing.
    const valueBytes = valueBytesOf(after);
    return (
      valueBytes <= this.#deps.rewrittenValueBytesMax || valueBytes < valueBytesOf(before.versions)
    );
  }

  #strip(key: Key, target: NodeId, versions: Versions): Versions {
    return target === selfTarget ? this.#deps.swept.strip(key, versions) : versions;
  }

  #decodeState(key: Key, target: NodeId, record: Uint8Array | undefined): RecordState {
    if (record === undefined) return absentRecord;
    const versions = this.#strip(key, target, this.decode(record));
    return { versions, digest: digestOf(versions), bytes: record.length };
  }

  #encode(versions: Versions): Uint8Array {
    const { actors } = this.#deps;
    // Under last-write-wins, the time of a delete decides whether it supersedes an unseen value.
    const keepTimes = this.#deps.keepTimes || versions.siblings.length === 0;
    const record = encodeRecord(versions, actors, { keepTimes });
    if (record.length <= valueBytesMax) return record;
    throw new ClusterError(
      "VALUE_TOO_LARGE",
      `the key's siblings total ${record.length} bytes, over the limit of ${valueBytesMax}`,
    );
  }

  /** Returns the value of the record's index entry. */
  #headerOf(key: Key, cached: CachedRecord, versions: Versions, record: Uint8Array): Uint8Array {
    const { index, actors, keepTimes } = this.#deps;
    if (record.length < headerRecordBytesMin || cached.target !== selfTarget) return noBytes;
    if (versions.siblings.length === 0) return noBytes;
    if (!index.isMaintained || !index.storesHeaders || !hasOwnToken(key)) return noBytes;
    return encodeHeader(versions, actors, { keepTimes });
  }

  #changesIndex(key: Key, cached: CachedRecord, isRemoval: boolean): boolean {
    if (cached.target !== selfTarget || !this.#deps.index.isMaintained) return false;
    // A copy under a wrong token shares its index entry with the real record.
    if (isRemoval) return hasOwnToken(key);
    // The entry may hold the header of the previous record.
    if (cached.bytes >= headerRecordBytesMin && this.#deps.index.storesHeaders) return true;
    // The write that created the record may fail while this one succeeds, as on a full disk.
    return cached.digest === undefined || cached.indexWrite?.hasSucceeded === false;
  }

  #delete(key: Uint8Array, indexKey: Uint8Array | undefined): PendingCommit {
    const { engine } = this.#deps;
    if (indexKey === undefined) return this.#trackCommit(engine.delete(key));
    const deletes = [key, indexKey].map((one): BatchOperation => ({ type: "del", key: one }));
    return this.#trackCommit(engine.batch(deletes));
  }

  #put(
    key: Uint8Array,
    value: Uint8Array,
    indexKey: Uint8Array | undefined,
    header: Uint8Array,
    options: WriteOptions | undefined,
  ): PendingCommit {
    const { engine, actors } = this.#deps;
    const unsavedActors = actors.takeUnsavedIndices();
    if (unsavedActors.length === 0 && indexKey === undefined)
      return this.#trackCommit(engine.put(key, value, options));
    const puts: BatchOperation[] = [{ type: "put", key, value }];
    if (indexKey !== undefined) puts.push({ type: "put", key: indexKey, value: header });
    for (const index of unsavedActors) puts.push(actors.putOperationFor(index));
    const commit = this.#trackCommit(engine.batch(puts, options));
    if (unsavedActors.length === 0) return commit;
    commit.onComplete((failure) => {
      if (failure === undefined) actors.markSaved(unsavedActors);
    });
    return commit;
  }

  /** Returns the `PendingCommit` of the group commit that contains an engine write. */
  #trackCommit(promise: Promise<void>): PendingCommit {
    if (this.#lastCommit?.promise !== promise) {
      this.#lastCommit = new PendingCommit(promise);
      this.#lastCommit.onComplete((failure) => {
        if (failure === undefined) return;
        if (isEngineError(failure, "DISK_FULL") && failure.applied === "no")
          this.#diskFullError = failure;
        this.#deps.onFailure(failure);
      });
    }
    return this.#lastCommit;
  }

  /** Updates the cached record, plus the Merkle tree and GC statistics (data) or counts (hints). */
  #applyChange(key: Key, cached: CachedRecord, next: RecordState): void {
    if (cached.target === selfTarget) {
      this.#deps.trees.replaceDigest(key, cached.digest, next.digest);
      this.#deps.gcStats.recordChange(
        key,
        cached.digest === undefined ? undefined : cached.versions,
        next.digest === undefined ? undefined : next.versions,
      );
      this.#deps.swept.recordChange(key, cached.versions, next.versions);
    } else {
      const engineKey = encodeRecordKey(key, cached.target);
      this.#deps.hints.recordChange(cached.target, engineKey, cached.bytes, next.bytes);
    }
    cached.versions = next.versions;
    cached.digest = next.digest;
    cached.bytes = next.bytes;
  }
}

const noBytes = new Uint8Array(0);

/** A consistent key is synced whatever the node's durability, because a majority must keep it. */
function writeOptionsFor(versions: Versions, usesReserve: boolean): WriteOptions | undefined {
  if (stampOf(versions) !== undefined) return { sync: true, useReservedSpace: usesReserve };
  return usesReserve ? reservedSpaceOptions : undefined;
}
