/**
 * The reads and writes of one run of a call. A run is synchronous. If it must wait, as for a slow disk, it
 * throws `MustWait` before it has changed any value, and the call runs again from its start.
 */

import { isEngineError } from "../../native-free-engine/errors.ts";
import type { Term } from "../core/consistent/elections.ts";
import {
  committedWritesOf,
  type Lock,
  LockableKey,
  lockOf,
} from "../core/consistent/lock-steps.ts";
import { type ReceiptLimits, Receipts } from "../core/consistent/receipts.ts";
import { recordOf } from "../core/consistent/register.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type { Millis, NodeId } from "../model/base/ids.ts";
import { type Key, keyOf } from "../model/base/key.ts";
import { type Ballot, stampOf } from "../model/versions/ballots.ts";
import { lockSiblingOf, sealedExpiry, storedValueOf } from "../model/versions/locks.ts";
import {
  type Dot,
  type Entry,
  isExpired,
  noVersions,
  type Sibling,
  type Versions,
} from "../model/versions/versions.ts";
import type { Commit } from "../protocol/local-calls.ts";
import type { NewestRecords } from "../store/records/newest-records.ts";
import type { CachedRecord } from "../store/records/record-cache.ts";
import type { ExecutorBallot } from "./ballot.ts";
import type { DueExpiries } from "./due-expiries.ts";

export class MustWait {
  /** The call may run again once this has settled. */
  readonly until: Promise<unknown>;

  constructor(until: Promise<unknown>) {
    this.until = until;
  }
}

/** Returns undefined from a call of `LocalCalls`. Its request then waits, or meets the error again and reports it. */
export function decline(error: unknown): undefined {
  if (error instanceof MustWait) error.until.catch(() => {});
  else if (!isClusterError(error) && !isEngineError(error)) throw error;
  return undefined;
}

/** What all runs share. */
export interface AccessContext {
  readonly self: NodeId;
  readonly clock: { now(): Millis; wall(): Millis };
  readonly receiptLimits: ReceiptLimits;
  readonly ballot: ExecutorBallot;
  readonly dueExpiries: DueExpiries;
  readonly onWrite: ((entries: readonly Entry[], commit: Commit) => void) | undefined;
}

export interface ServedBucket {
  /** The bucket's `createdIn`, or 0. */
  readonly epoch: number;
  readonly ttlMs: Millis;
}

/** The keys for which a slow disk has confirmed that no quarantine has removed their records. */
const confirmedMisses = new WeakSet<Key>();

/** Also serves as the options of `Receipts` and `LockableKey`. */
export class KeyAccess {
  readonly now: Millis;
  readonly wallTime: Millis;
  readonly term: Term;
  readonly leader: NodeId;
  readonly receiptLimits: ReceiptLimits;
  readonly bucketEpoch: number;
  readonly bucketTtlMs: Millis;
  /** Ends after every write that this run has read or made. */
  commit: Commit | undefined = undefined;
  readonly #context: AccessContext;
  readonly #records: NewestRecords;
  readonly #pinned: CachedRecord[] = [];

  constructor(context: AccessContext, records: NewestRecords, bucket: ServedBucket) {
    const { clock, ballot } = context;
    this.#context = context;
    this.#records = records;
    this.now = clock.now();
    this.wallTime = clock.wall();
    // After a step back of the clock, a stored expiry horizon would expire new values of its ballot early.
    const ahead = records.ballotAheadOf(this.wallTime);
    if (ahead !== undefined && ahead >= ballot.term.ballot) ballot.raiseAbove(ahead);
    this.term = ballot.term;
    this.leader = context.self;
    this.receiptLimits = context.receiptLimits;
    this.bucketEpoch = bucket.epoch;
    this.bucketTtlMs = bucket.ttlMs;
  }

  /** Call when the run has ended. After `MustWait`, a later call saves the next run a slow read. */
  release(): void {
    for (const record of this.#pinned) this.#records.unpin(record);
  }

  /** Starts the reads of the keys, so that those that wait for a slow disk overlap. */
  prefetch(keys: readonly Key[]): void {
    for (const key of keys) this.#pinned.push(this.#records.pin(key));
  }

  /** Returns the key's newest record, which has no lock of this bucket. */
  read(key: Key, onlyReads: boolean): Versions {
    let record = this.#load(key);
    let stored = this.#records.versionsOf(record, this.wallTime);
    const lock = lockSiblingOf(stored) && lockOf(stored, this.bucketEpoch);
    if (lock !== undefined) {
      this.#resolveLock(key, lock);
      record = this.#load(key);
      stored = this.#records.versionsOf(record, this.wallTime);
    }
    const { dueExpiries } = this.#context;
    if (record.lastWrite === undefined) dueExpiries.dropIfReplaced(key, stored);
    dueExpiries.addIfExpired(key, stored, this.wallTime);
    if (!dueExpiries.has(key)) return stored;
    const isHidden = onlyReads && dueExpiries.isPostponed(this.now, key, stored);
    return isHidden ? noVersions : dueExpiries.apply(key, stored);
  }

  /** Returns the record's value unless it has expired. Call `writeExpiry` before revealing an expiry. */
  liveValueOf(stored: Versions): Sibling | undefined {
    const value = storedValueOf(stored);
    return value === undefined || isExpired(value, this.wallTime) ? undefined : value;
  }

  /** Writes a tombstone if the value has expired and no horizon covers it. A slower clock could show it again. */
  writeExpiry(key: Key, stored: Versions): void {
    const value = storedValueOf(stored);
    if (value !== undefined && isExpired(value, this.wallTime) && value.expiresAt !== sealedExpiry)
      this.writeValue(key, stored, undefined, this.term.nextDot());
  }

  /** Writes a value, or a tombstone, with the receipts of the record that `read` returned. */
  writeValue(key: Key, stored: Versions, value: Sibling | undefined, stamp: Dot): void {
    this.write(key, this.recordOf(stored, value, stamp));
  }

  /** Returns the record that `writeValue` stores. */
  recordOf(stored: Versions, value: Sibling | undefined, stamp: Dot): Versions {
    const [time, receipts] = [Math.floor(this.wallTime), new Receipts(stored, this)];
    return recordOf(stored, value ? [value] : [], stamp, time, receipts);
  }

  /** Replaces a record that this run has read. Throws if the store refuses the write. */
  write(key: Key, record: Versions): void {
    this.#prepareWrite();
    this.commit = this.#records.write(key, record);
    this.#trackExpiry(key);
    this.#context.onWrite?.([{ key, versions: record }], this.commit);
  }

  /** Like `write`, but a crash keeps all of the records or none. */
  writeAll(entries: readonly Entry[], cause?: "restamp"): void {
    if (entries.length === 0) return;
    this.#prepareWrite();
    this.commit = this.#records.writeAtomically(entries, cause);
    for (const { key } of entries) this.#trackExpiry(key);
    this.#context.onWrite?.(entries, this.commit);
  }

  #prepareWrite(): void {
    const records = this.#records;
    if (records.isOverrun)
      throw new ClusterError("OVERLOADED", "too many writes are waiting for the disk; retry later");
    this.#context.ballot.save(records);
  }

  #trackExpiry(key: Key): void {
    const { dueExpiries, clock } = this.#context;
    if (!dueExpiries.has(key)) return;
    this.commit!.onEnd((failure) => {
      if (failure === undefined) dueExpiries.delete(key);
      else if (failure.code === "DISK_FULL") dueExpiries.postpone(clock.now(), key);
    });
  }

  #load(key: Key): CachedRecord {
    const records = this.#records;
    const record = records.pin(key);
    this.#pinned.push(record);
    const { load, state, lastWrite } = record;
    if (load !== undefined) throw "error" in load ? load.error : new MustWait(load);
    if (lastWrite !== undefined) this.commit = records.pendingCommit;
    if (state.bytes === 0 && lastWrite === undefined) this.#checkMiss(key);
    const stamp = stampOf(state.versions);
    const isIssued = stamp === undefined || this.term.isAtOrAbove(stamp);
    if (!isIssued) this.#raiseBallot(stamp.actor);
    const collected = records.collectedBallotOf(key);
    if (collected > this.term.ballot) this.#raiseBallot(collected);
    return record;
  }

  #checkMiss(key: Key): void {
    const check = this.#records.checkMiss(key);
    if (check === undefined) return;
    const confirmed = check.then(() => confirmedMisses.add(key));
    if (!confirmedMisses.has(key)) throw new MustWait(confirmed);
    confirmed.catch(() => {});
  }

  /** Only a directory that has lost its promises has such a ballot. A replica would discard a lower stamp. */
  #raiseBallot(ballot: Ballot): never {
    this.#context.ballot.raiseAbove(ballot);
    throw new MustWait(Promise.resolve());
  }

  /**
   * Finishes a transaction that an earlier process has left. Its coordinator has ended, so it has committed
   * only if its primary says so. All of its keys are then unlocked in one write.
   */
  #resolveLock(key: Key, lock: Lock): void {
    const { bucket } = key;
    const primary = this.#load(keyOf(bucket, lock.primary)).state.versions;
    const writes = committedWritesOf(lock, primary) ?? [{ key: key.bytes, written: undefined }];
    const keys = writes.map((write) => keyOf(bucket, write.key));
    this.prefetch(keys);
    const entries = keys.flatMap((one, index): Entry[] => {
      const versions = this.#records.versionsOf(this.#load(one), this.wallTime);
      const found = lockOf(versions, this.bucketEpoch);
      const lockable = new LockableKey(versions, found, this);
      lockable.unlock({ ...writes[index]!, kind: "unlock", attempt: lock.attempt });
      return lockable.lock === found ? [] : [{ key: one, versions: lockable.toRecord() }];
    });
    this.writeAll(entries, "restamp");
  }
}
