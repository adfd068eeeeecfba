/**
 * Gives the executor synchronous access to the newest state of the data records. That state is in the record
 * cache while a write is pending, so tombstone GC and the executor build on each other's writes.
 *
 * A write may build on a pending one. If the engine rolls back a WAL record, it fails every write behind that
 * record, and refuses new ones until its next check of the free space. The cache has undone them by then.
 */

import { lacksSpaceForPut } from "../../../native-free-engine/online-repair.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import { type Ballot, highestBallotIn, isRestamped } from "../../model/versions/ballots.ts";
import { applyWatermark } from "../../model/versions/gc-watermark.ts";
import { type Entry, isEmpty, noVersions, type Versions } from "../../model/versions/versions.ts";
import type { Commit } from "../../protocol/local-calls.ts";
import type { ActorTable } from "../encoding/actor-table.ts";
import { metaKey, selfTarget } from "../encoding/keyspace.ts";
import { decodeRecord } from "../encoding/record.ts";
import { borrowRecord } from "../engine/read-record.ts";
import { isFatal, type OutcomeQueue } from "../outcomes.ts";
import type { StoreContext } from "../store-context.ts";
import { PendingCommit } from "./pending-writes.ts";
import type { CachedRecord, RecordWrite } from "./record-cache.ts";
import type { RecordStore, WriteCause } from "./record-store.ts";

export interface NewestRecordsDeps extends StoreContext {
  readonly actors: ActorTable;
  readonly records: RecordStore;
  readonly outcomes: OutcomeQueue;
  isClosed(): boolean;
}

type CommitCallback = Parameters<Commit["onEnd"]>[0];

/** Limits on the pending writes, each of which keeps two decoded records in memory. */
const pendingCountMax = 16_384;
const pendingBytesMax = 32 << 20;

export class NewestRecords {
  /** The newest commit that has not ended. */
  pendingCommit: RecordsCommit | undefined;
  /** Set after a failed WAL write or sync. The engine may then show writes that are not durable. */
  fatalFailure: Failed | undefined;
  /** Set when a commit fails. The executor clears it at each tick. */
  hasRecentFailure = false;
  readonly #deps: NewestRecordsDeps;
  readonly #commits = new Set<RecordsCommit>();
  #pendingCount = 0;
  #pendingBytes = 0;

  constructor(deps: NewestRecordsDeps) {
    this.#deps = deps;
  }

  get isClosed(): boolean {
    return this.#deps.isClosed();
  }

  /** True if a caller that can wait should not add a write. */
  get isCongested(): boolean {
    if (this.#pendingCount >= pendingCountMax || this.#pendingBytes >= pendingBytesMax) return true;
    return this.isOverrun;
  }

  /** True if a write stall has lasted so long that further writes must be refused. */
  get isOverrun(): boolean {
    return this.#deps.records.isEngineOverrun;
  }

  /** Whether the engine's record may be older than the newest, or not durable. */
  mayBeWriting(key: Key): boolean {
    const { cache } = this.#deps.records;
    return !cache.isEmpty && cache.mayHave(key);
  }

  /** Returns the engine's record with borrowed values, or undefined if the read must wait or fails. May omit a tombstone. */
  readStored(key: Key): Versions | undefined {
    const { engine, actors, horizons, index } = this.#deps;
    try {
      const record =
        borrowRecord(engine, key, undefined, index.state === "complete") ?? this.checkMiss(key);
      if (record === undefined) return noVersions;
      if (record instanceof Promise) record.catch(() => {});
      else {
        const decoded = decodeRecord(record.bytes, actors, record.at, record.at + record.length);
        if (decoded.kind === "versions") return horizons.apply(decoded.versions);
      }
    } catch {
      // `pin` reports the error.
    }
    return undefined;
  }

  /**
   * Keeps the key's record in memory until `unpin`. It has a `load` if its read waits or has failed. `entry`
   * saves that read, and must be the key entry that holds the record in the engine now.
   */
  pin(key: Key, entry?: Uint8Array): CachedRecord {
    return this.#deps.records.cache.pin(key, selfTarget, false, false, entry);
  }

  unpin(record: CachedRecord): void {
    this.#deps.records.cache.unpin(record);
  }

  /** Call for a key without a record. Throws or rejects with CORRUPTION if a quarantine may have removed it. */
  checkMiss(key: Key): Promise<undefined> | undefined {
    return this.#deps.unrefilledKeys?.checkMiss(key);
  }

  /** Returns the record without what tombstone GC has yet to remove, and with its expiry sealed if possible. */
  versionsOf({ key, state }: CachedRecord, wallTime: Millis): Versions {
    const { watermarks, horizons, partitions } = this.#deps;
    const watermark = watermarks.effectiveAt(partitionOf(key, partitions), wallTime);
    const revealed = horizons.reveal(horizons.apply(state.versions), wallTime);
    const versions = applyWatermark(revealed, watermark);
    const { recentDeletes } = this.#deps.records;
    if (recentDeletes === undefined || !isEmpty(versions)) return versions;
    recentDeletes.add(key, state.versions);
    return recentDeletes.tombstoneOf(key);
  }

  /** See `ExpiryHorizons.reveal`. */
  reveal(versions: Versions, wallTime: Millis): Versions {
    return this.#deps.horizons.reveal(versions, wallTime);
  }

  /** The highest ballot of which tombstone GC may have removed a record of the key. */
  collectedBallotOf(key: Key): Ballot {
    const { watermarks, partitions } = this.#deps;
    return highestBallotIn(watermarks.pendingOrCurrent(partitionOf(key, partitions)).events);
  }

  /** See `ExpiryHorizons.ballotAheadOf`. */
  ballotAheadOf(wallTime: Millis): Ballot | undefined {
    return this.#deps.horizons.ballotAheadOf(wallTime);
  }

  /** Stores a metadata record, which may use the reserved disk space, before all later writes. */
  writeMetadata(name: string, bytes: Uint8Array): Commit {
    const options = { sync: true, useReservedSpace: true };
    const promise = this.#deps.engine.put(metaKey(name), bytes, options);
    return this.#commitOf(new PendingCommit(promise, false));
  }

  /** Replaces the record of a pinned key. Throws if the write is refused, as on a full disk. */
  write(key: Key, versions: Versions): Commit {
    this.#deps.horizons.advance();
    return this.#write(key, versions, isRestamped(versions) ? "restamp" : "update");
  }

  /** Like `write`, but a crash keeps all of the records or none. */
  writeAtomically(entries: readonly Entry[], cause: WriteCause = "update"): Commit {
    const { records, horizons, engine } = this.#deps;
    horizons.advance();
    if (entries.length === 1) return this.#write(entries[0]!.key, entries[0]!.versions, cause);
    // After a later refusal, the cache would keep the earlier records until the next microtask.
    if (cause === "update" && lacksSpaceForPut(engine))
      for (const { key, versions } of entries)
        records.checkSpace(records.cache.find(key, selfTarget)!, versions);
    let refusal: Error | undefined;
    records.writeAtomically(() => {
      try {
        for (const { key, versions } of entries) this.#write(key, versions, cause);
      } catch (error) {
        refusal = error as Error;
      }
      return refusal;
    });
    if (refusal !== undefined) throw refusal;
    return this.pendingCommit!;
  }

  /** Resolves when the commits that are pending now have ended. */
  whenCommitted(): Promise<void> {
    const commit = this.pendingCommit;
    return new Promise((resolve) => (commit ? commit.onEnd(() => resolve()) : resolve()));
  }

  async idle(): Promise<void> {
    while (this.pendingCommit !== undefined) await this.whenCommitted();
  }

  /** Converts an error of the store, and reports any damage to the healer. */
  failureOf(error: unknown): Failed {
    const { code, message, applied } = this.#deps.outcomes.toFailure(error);
    return failed(
      code,
      message,
      code === "DISK_FULL" ? { applied, retry: "free-space" } : { applied },
    );
  }

  #write(key: Key, versions: Versions, cause: WriteCause): Commit {
    const { records } = this.#deps;
    const record = records.cache.find(key, selfTarget)!;
    records.write(record, versions, cause);
    record.pinCount += 1;
    const write = record.lastWrite!;
    const commit = this.#commitOf(write.commit);
    const bytes = write.before.bytes + record.state.bytes;
    commit.writes.push(write);
    commit.bytes += bytes;
    this.#pendingCount += 1;
    this.#pendingBytes += bytes;
    return commit;
  }

  #commitOf(pending: PendingCommit): RecordsCommit {
    if (this.pendingCommit?.pending === pending) return this.pendingCommit;
    const commit = new RecordsCommit(pending);
    this.pendingCommit = commit;
    this.#commits.add(commit);
    pending.onComplete((error) => this.#onComplete(commit, error));
    return commit;
  }

  #onComplete(commit: RecordsCommit, error: unknown): void {
    const { records } = this.#deps;
    for (const write of commit.writes) {
      records.finishWrite(write);
      records.cache.unpin(write.record);
    }
    this.#pendingCount -= commit.writes.length;
    this.#pendingBytes -= commit.bytes;
    this.#commits.delete(commit);
    // An atomic write ends one microtask after the other writes of its WAL record.
    if (this.pendingCommit === commit)
      this.pendingCommit = this.#commits.size === 0 ? undefined : [...this.#commits].at(-1);
    const failure = error === undefined ? undefined : this.failureOf(error);
    this.hasRecentFailure ||= failure !== undefined;
    if (failure !== undefined && isFatal(error))
      this.fatalFailure ??= { ...failure, applied: "no" };
    commit.end(failure);
  }
}

class RecordsCommit implements Commit {
  readonly pending: PendingCommit;
  writes: RecordWrite[] = [];
  bytes = 0;
  #callbacks: CommitCallback[] | undefined = [];
  #failure: Failed | undefined;

  constructor(pending: PendingCommit) {
    this.pending = pending;
  }

  onEnd(callback: CommitCallback): void {
    if (this.#callbacks === undefined) callback(this.#failure);
    else this.#callbacks.push(callback);
  }

  end(failure: Failed | undefined): void {
    const callbacks = this.#callbacks!;
    this.#callbacks = undefined;
    this.#failure = failure;
    this.writes = [];
    for (const callback of callbacks) callback(failure);
  }
}
