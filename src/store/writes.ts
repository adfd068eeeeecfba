/**
 * The store's write operations. Each runs as an atomic read-modify-write in its key's queue. Apart
 * from removals, every change is merged with the stored versions.
 */

import type { NodeId } from "../core/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../core/base/key.ts";
import type {
  BatchedOutcome,
  MergeRules,
  RejectedWrite,
  StoreOutcome,
  StoreWorkOf,
} from "../core/events.ts";
import { type Ballot, highestBallotIn, isRestamped } from "../core/versions/ballots.ts";
import { digestOf, isSameHash } from "../core/versions/digest.ts";
import { withoutFutureOperations } from "../core/versions/future-operations.ts";
import {
  applyWatermark,
  dropStaleSiblings,
  emptyWatermark,
} from "../core/versions/gc-watermark.ts";
import { mergeLww } from "../core/versions/lww-merge.ts";
import { truncate } from "../core/versions/vector.ts";
import {
  applyWrite,
  type Change,
  isEmpty,
  isNoOpMerge,
  merge,
  noVersions,
  type Versions,
} from "../core/versions/versions.ts";
import { ClusterError } from "../errors.ts";
import { findAbsentKeys } from "./bulk-merge.ts";
import type { KeyState } from "./key-queue.ts";
import { selfTarget } from "./keyspace.ts";
import type { FailedOutcome, OutcomeCallback, OutcomeQueue } from "./outcomes.ts";
import type { CommitCallback } from "./pending-writes.ts";
import type { RecordStore } from "./record-store.ts";
import type { StoreContext } from "./store-context.ts";

export interface StoreWriterDeps extends StoreContext {
  readonly records: RecordStore;
  readonly outcomes: OutcomeQueue;
  /** Maximum entries per version vector; the oldest are dropped. Undefined means no limit. */
  readonly vectorEntriesMax: number | undefined;
}

const noChanges: readonly Change[] = [];
/** Selects only a key's data record, and none of the hints stored for other nodes. */
const selfOnly: readonly NodeId[] = [selfTarget];
/** The tombstone GC round number reported with hints. It is 0 because GC never processes hints. */
export const hintGcRound = 0;

export class StoreWriter {
  readonly #deps: StoreWriterDeps;

  constructor(deps: StoreWriterDeps) {
    this.#deps = deps;
  }

  write(work: StoreWorkOf<"write">, done: OutcomeCallback): void {
    this.#enqueueWrite(work, (outcome) => this.#deps.outcomes.deliver(done, outcome));
  }

  /** Delivers the outcomes that arise together as one. A write that fails does not affect the others. */
  writeBatch({ writes }: StoreWorkOf<"write-batch">, done: OutcomeCallback): void {
    let unfinished = writes.length;
    let undelivered:
      | { kind: "write-results"; results: BatchedOutcome[]; isLast: boolean }
      | undefined;
    const onDelivery: OutcomeCallback = (results) => {
      undelivered = undefined;
      done(results);
    };
    writes.forEach((write, index) => {
      this.#enqueueWrite(write, (outcome) => {
        if (undelivered === undefined) {
          undelivered = { kind: "write-results", results: [], isLast: false };
          this.#deps.outcomes.deliver(onDelivery, undelivered);
        }
        undelivered.results.push({ index, outcome });
        if (outcome.kind !== "written") unfinished -= 1;
        undelivered.isLast = unfinished === 0;
      });
    });
  }

  /** Like `replicate`, but the batch has one GC round, and fails as a whole if any entry fails. */
  merge(work: StoreWorkOf<"merge">, done: OutcomeCallback): void {
    const { entries, round, isRange, ...rules } = work;
    const writes = entries.map(({ key, versions }) => ({ key, versions, round }));
    const isAbsent = isRange ? findAbsentKeys(this.#deps, entries) : undefined;
    this.replicate({ ...rules, kind: "replicate", writes }, done, toMerged, isAbsent);
  }

  /** Merges a batch of replica writes. A write that fails does not affect the others. */
  replicate(
    { writes, lwwBuckets }: StoreWorkOf<"replicate">,
    done: OutcomeCallback,
    toOutcome: (rejected: RejectedWrite[], changed: number) => StoreOutcome = toReplicated,
    isAbsent?: readonly boolean[],
  ): void {
    const { records, outcomes } = this.#deps;
    const rejected: RejectedWrite[] = [];
    let changed = 0;
    const onSettled = countdown(writes.length, () =>
      outcomes.deliver(done, toOutcome(rejected, changed)),
    );
    writes.forEach(({ key, versions, round, ballot }, index) => {
      let accepted = versions;
      const settle: CommitCallback = (failure) => {
        if (failure !== undefined) rejected.push({ index, reason: outcomes.toFailure(failure) });
        else if (accepted !== versions) rejected.push({ index, reason: { kind: "stale-round" } });
        onSettled(undefined);
      };
      records.enqueue({
        key,
        targets: selfOnly,
        isAbsent: isAbsent?.[index] === true,
        run: (state) => {
          // GC may have removed a tombstone of the higher ballot, which this write would undo.
          const collected = ballot && this.#highestCollectedBallot(key);
          if (collected && ballot < collected) {
            rejected.push({ index, reason: { kind: "fenced", ballot: collected } });
            onSettled(undefined);
            return;
          }
          accepted = this.#dropStaleVersions(state, versions, round);
          const isRestamp = ballot !== undefined && isRestamped(versions);
          if (this.#mergeRecord(state, selfTarget, accepted, lwwBuckets, isRestamp)) changed += 1;
          whenDurable(state, selfOnly, settle);
        },
        fail: settle,
      });
    });
  }

  storeHints(
    { targets, entry, lwwBuckets }: StoreWorkOf<"store-hints">,
    done: OutcomeCallback,
  ): void {
    const { records } = this.#deps;
    const onCommit = this.#deliverAfterCommits(1, done);
    records.enqueue({
      key: entry.key,
      targets,
      run: (state) => {
        this.#checkHintCapacity(targets);
        for (const target of targets) this.#mergeRecord(state, target, entry.versions, lwwBuckets);
        whenDurable(state, targets, onCommit);
      },
      fail: onCommit,
    });
  }

  /** Deletes delivered hints, except those that changed after they were read for delivery. */
  dropHints({ target, entries }: StoreWorkOf<"drop-hints">, done: OutcomeCallback): void {
    const onCommit = this.#deliverAfterCommits(entries.length, done);
    for (const { key, digest } of entries) {
      const isUnchanged = (stored: Versions): boolean => isSameHash(digestOf(stored), digest);
      this.#deleteIf(key, target, isUnchanged, onCommit);
    }
  }

  /** Applies a `change` of tombstone GC to the data records of `keys`. */
  rewrite(keys: readonly Key[], change: (versions: Versions) => Versions): Promise<void> {
    const { records } = this.#deps;
    return new Promise((resolve, reject) => {
      const onCommit = countdown(keys.length, (failure) => {
        if (failure === undefined) resolve();
        else reject(failure);
      });
      const run = (state: KeyState): void => {
        const cached = state.recordFor(selfTarget);
        const changed = change(cached.versions);
        if (changed !== cached.versions) records.write(state, cached, changed, "gc");
        whenDurable(state, selfOnly, onCommit);
      };
      for (const key of keys) records.enqueue({ key, targets: selfOnly, run, fail: onCommit });
    });
  }

  /** Resolves once the engine has every write of the bucket that was started before this call. */
  waitForWrites(bucket: string): Promise<void> {
    const { records } = this.#deps;
    const keys = records.activeKeys().filter((key) => key.bucket === bucket);
    return new Promise((resolve, reject) => {
      const onCommit = countdown(keys.length, (failure) => {
        if (failure === undefined) resolve();
        else reject(failure);
      });
      const run = (state: KeyState): void => {
        const targets = state.records.map(({ target }) => target);
        whenDurable(state, targets, onCommit);
      };
      for (const key of keys) records.enqueue({ key, targets: [], run, fail: onCommit });
    });
  }

  /** Deletes the data records of `keys`. Checks `shouldDelete` just before each deletion. */
  remove(keys: readonly Key[], shouldDelete: () => boolean, onDone: CommitCallback): void {
    const onCommit = countdown(keys.length, onDone);
    for (const key of keys) this.#deleteIf(key, selfTarget, shouldDelete, onCommit);
  }

  /** Calls `report` with each outcome as it arises, possibly synchronously. */
  #enqueueWrite(work: StoreWorkOf<"write">, report: OutcomeCallback): void {
    const { key, targets } = work;
    this.#deps.records.enqueue({
      key,
      targets: targets.length === 0 ? selfOnly : targets,
      run: (state) => this.#applyClientWrite(state, work, report),
      fail: (error) => report(this.#deps.outcomes.toFailure(error)),
    });
  }

  #applyClientWrite(state: KeyState, work: StoreWorkOf<"write">, report: OutcomeCallback): void {
    const { outcomes, watermarks, dotAllocator, partitions, vectorEntriesMax } = this.#deps;
    const { key, change, olderChanges = noChanges, targets } = work;
    const { pruner, clock } = this.#deps;
    const now = clock.now();
    const context = pruner.isLong(work.context)
      ? pruner.pruneContext(toMapKey(key), work.context)
      : work.context;
    const recordTargets = targets.length === 0 ? selfOnly : targets;
    if (targets.length > 0) this.#checkHintCapacity(targets);
    const partition = partitionOf(key, partitions);
    const watermark = watermarks.effectiveAt(partition, now);
    const stored = withoutFutureOperations(mergedVersions(state, recordTargets), now, change);
    // Garbage-collect this record now, in case background GC has not reached it. Peers receive the
    // result with the current GC round number and assume that the round was applied to it.
    const current = targets.length === 0 ? applyWatermark(stored, watermark) : stored;
    const round = targets.length === 0 ? watermark.round : hintGcRound;
    let base = current;
    for (const older of olderChanges) {
      base = applyWrite(base, context, dotAllocator.nextDot(partition, targets), older).versions;
    }
    const written = applyWrite(base, context, dotAllocator.nextDot(partition, targets), change);
    let versions = withoutFutureOperations(written.versions, now, change);
    const siblings = versions.siblings.length;
    // Enforce the sibling limits only if the write adds to existing siblings. A write that replaces
    // all values is exempt, so that any exported key can be imported.
    if (siblings > 1 + olderChanges.length && siblings > current.siblings.length) {
      const bytes = versions.siblings.reduce((sum, { value }) => sum + value.length, 0);
      if (siblings > work.siblingsMax || bytes > work.siblingBytesMax) {
        report({ kind: "too-many-siblings", siblings, bytes });
        return;
      }
    }
    if (targets.length === 0) versions = this.#pruneVector(key, versions);
    if (vectorEntriesMax !== undefined) {
      versions = { ...versions, vector: truncate(versions.vector, vectorEntriesMax) };
    }
    const first = state.recordFor(recordTargets[0]!);
    // A write that fails after it is sent to the peers costs an actor, which every watermark keeps.
    if (!written.isDuplicate) this.#deps.records.checkSpace(state, first, versions);
    for (const target of recordTargets) {
      const cached = state.recordFor(target);
      if (!isNoOpMerge(cached.versions, versions))
        this.#deps.records.write(state, cached, versions);
    }
    const { isDuplicate, context: seen } = written;
    report({ kind: "written", versions, context: seen, isDuplicate, round });
    const cachedVersions = first.versions;
    whenDurable(state, recordTargets, (failure) => {
      // After a failure, switch to a new actor: peers may have a write that this node did not
      // store.
      if (failure !== undefined) dotAllocator.renewActor(partition, targets);
      report(
        failure === undefined
          ? { kind: "durable" }
          : toFailedWrite(outcomes.toFailure(failure), first.versions !== cachedVersions),
      );
    });
  }

  #highestCollectedBallot(key: Key): Ballot {
    const { watermarks, partitions } = this.#deps;
    return highestBallotIn(watermarks.pendingOrCurrent(partitionOf(key, partitions)).events);
  }

  /** Filters already deleted values out of `versions` if the sender's GC `round` is out of date. */
  #dropStaleVersions(state: KeyState, versions: Versions, round: number): Versions {
    const { watermarks, partitions } = this.#deps;
    const watermark = watermarks.pendingOrCurrent(partitionOf(state.key, partitions));
    if (round >= watermark.round) return versions;
    return dropStaleSiblings(versions, state.recordFor(selfTarget).versions, watermark);
  }

  /** Merges `versions` into the stored record. Returns true if the record changed. */
  #mergeRecord(
    state: KeyState,
    target: NodeId,
    versions: Versions,
    lwwBuckets: MergeRules["lwwBuckets"],
    isRestamp = false,
  ): boolean {
    const cached = state.recordFor(target);
    let merged = lwwBuckets?.has(state.key.bucket)
      ? mergeLww(cached.versions, versions, this.#deps.clock.now())
      : merge(cached.versions, versions);
    if (target === selfTarget) {
      const { watermarks, partitions, clock } = this.#deps;
      const now = clock.now();
      const watermark = watermarks.effectiveAt(partitionOf(state.key, partitions), now);
      merged = withoutFutureOperations(applyWatermark(merged, watermark), now);
      merged = this.#pruneVector(state.key, merged);
    }
    if (isNoOpMerge(cached.versions, merged)) return false;
    this.#deps.records.write(state, cached, merged, isRestamp ? "restamp" : "update");
    return true;
  }

  /** Removes the entries of old actors from a data record that is about to be stored. */
  #pruneVector(key: Key, versions: Versions): Versions {
    const { pruner, watermarks, partitions, clock } = this.#deps;
    if (!pruner.isLong(versions)) return versions;
    const partition = partitionOf(key, partitions);
    const watermark = watermarks.get(partition);
    const tookPart = watermarks.promisedRound(partition) >= watermark.round;
    const proven = tookPart ? watermark : emptyWatermark;
    return pruner.prune(toMapKey(key), versions, proven, clock.elapsed());
  }

  #deleteIf(
    key: Key,
    target: NodeId,
    shouldDelete: (stored: Versions) => boolean,
    onCommit: CommitCallback,
  ): void {
    const { records, dotAllocator, partitions } = this.#deps;
    records.enqueue({
      key,
      targets: [target],
      run: (state) => {
        const cached = state.recordFor(target);
        if (!isEmpty(cached.versions) && shouldDelete(cached.versions)) {
          records.write(state, cached, noVersions);
          const partition = partitionOf(key, partitions);
          if (target !== selfTarget) dotAllocator.renewFallbackActors(partition, target);
        }
        whenDurable(state, [target], onCommit);
      },
      fail: onCommit,
    });
  }

  #checkHintCapacity(targets: readonly NodeId[]): void {
    const full = targets.find((target) => this.#deps.hints.isFull(target));
    if (full === undefined) return;
    const message = `hint storage for node ${full} is full; restart or remove that node`;
    throw new ClusterError("HINTS_FULL", message);
  }

  #deliverAfterCommits(count: number, done: OutcomeCallback): CommitCallback {
    const { outcomes } = this.#deps;
    return countdown(count, (failure) => {
      if (failure === undefined) outcomes.deliver(done, { kind: "durable" });
      else outcomes.fail(done, failure);
    });
  }
}

function toMerged(rejected: readonly RejectedWrite[], changed: number): StoreOutcome {
  for (const { reason } of rejected) if (reason.kind === "failed") return reason;
  return { kind: "merged", changed, stale: rejected.length };
}

function toReplicated(rejected: readonly RejectedWrite[]): StoreOutcome {
  return { kind: "replicated", rejected };
}

/** A later write that was built on the failed one may carry its value to other replicas. */
function toFailedWrite(outcome: FailedOutcome, hasSuccessor: boolean): StoreOutcome {
  return hasSuccessor ? { ...outcome, applied: "maybe" } : outcome;
}

function mergedVersions(state: KeyState, targets: readonly NodeId[]): Versions {
  let current = noVersions;
  for (const target of targets) current = merge(current, state.recordFor(target).versions);
  return current;
}

/** Calls `onDone` when the key's latest writes for `targets` are durable or have failed. */
function whenDurable(state: KeyState, targets: readonly NodeId[], onDone: CommitCallback): void {
  const onCommit = targets.length === 1 ? onDone : countdown(targets.length, onDone);
  for (const target of targets) {
    const { pendingWrite } = state.recordFor(target);
    if (pendingWrite === undefined) onCommit(undefined);
    else pendingWrite.onComplete(onCommit);
  }
}

/** Returns a callback. After `count` calls, it calls `onDone` with the first failure, if any. */
function countdown(count: number, onDone: CommitCallback): CommitCallback {
  let remaining = count;
  let firstFailure: unknown;
  if (remaining === 0) onDone(undefined);
  return (failure) => {
    firstFailure ??= failure;
    remaining -= 1;
    if (remaining === 0) onDone(firstFailure);
  };
}
