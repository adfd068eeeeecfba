/**
 * The store's write operations. Each is one batch of atomic read-modify-writes. Apart
 * from removals, every change is merged with the stored versions.
 */

import type {
  ClientWrite,
  MergeRules,
  RejectedWrite,
  StoreOutcome,
  StoreWorkOf,
} from "../../core/events.ts";
import { ClusterError } from "../../errors.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../model/base/key.ts";
import { toUnmergedEntry, type UnmergedEntry } from "../../model/base/unmerged-keys.ts";
import { roleAtFallback } from "../../model/updates/degraded-sets.ts";
import { deriveCounterBase, isStaleNumberPut } from "../../model/updates/derived-base.ts";
import { type Ballot, highestBallotIn, isRestamped } from "../../model/versions/ballots.ts";
import { isSameHash } from "../../model/versions/digest.ts";
import { applyEdit } from "../../model/versions/edit.ts";
import { withoutFutureOperations } from "../../model/versions/future-operations.ts";
import {
  applyWatermark,
  dropStaleSiblings,
  emptyWatermark,
} from "../../model/versions/gc-watermark.ts";
import { mergeLww } from "../../model/versions/lww-merge.ts";
import { withMissedTtlRecord } from "../../model/versions/missed-ttl-record.ts";
import { withoutFields } from "../../model/versions/sibling.ts";
import { truncate } from "../../model/versions/vector.ts";
import type { Entry } from "../../model/versions/versions.ts";
import {
  type AppliedWrite,
  applyWrite,
  type Change,
  isDeleted,
  isEmpty,
  isNoOpMerge,
  merge,
  noVersions,
  type Versions,
} from "../../model/versions/versions.ts";
import { selfTarget } from "../encoding/keyspace.ts";
import { belongsInKeyEntry } from "../encoding/placement.ts";
import type { OutcomeCallback, OutcomeQueue } from "../outcomes.ts";
import type { StoreContext } from "../store-context.ts";
import { findAbsentKeys } from "./bulk-merge.ts";
import type { CachedRecord } from "./record-cache.ts";
import type { RecordStore } from "./record-store.ts";
import { type BatchItem, WriteBatches } from "./write-batches.ts";

export interface StoreWriterDeps extends StoreContext {
  readonly records: RecordStore;
  readonly outcomes: OutcomeQueue;
  readonly discarded: { beforeMerge(key: Key, stored: Versions, received: Versions): void };
  /** Maximum entries per version vector; the oldest are dropped. Undefined means no limit. */
  readonly vectorEntriesMax: number | undefined;
}

const noChanges: readonly Change[] = [];
const durable: StoreOutcome = { kind: "durable" };
/** The tombstone GC round number reported with hints. It is 0 because GC never processes hints. */
export const hintGcRound = 0;

export class StoreWriter {
  readonly #deps: StoreWriterDeps;
  readonly #batches: WriteBatches;

  constructor(deps: StoreWriterDeps) {
    this.#deps = deps;
    this.#batches = new WriteBatches(deps.records);
  }

  idle(): Promise<void> {
    return this.#batches.idle();
  }

  /** A write that fails does not affect the others. */
  writeBatch({ writes }: StoreWorkOf<"write-batch">, done: OutcomeCallback): void {
    const { outcomes, dotAllocator, partitions } = this.#deps;
    const applied: StoreOutcome[] = [];
    const committed: StoreOutcome[] = [];
    const report = (index: number, outcome: StoreOutcome): void => {
      // The batch fills `applied` in one synchronous loop, before the delivery.
      if (applied.length === 0)
        outcomes.deliver(done, { kind: "write-results", results: applied, isLast: false });
      applied[index] ??= outcome;
      committed[index] = outcome.kind === "written" ? durable : outcome;
    };
    this.#batches.run({
      items: writes,
      apply: (index, records) => {
        const outcome = this.#applyClientWrite(writes[index]!, records);
        report(index, outcome);
        return outcome.kind === "written";
      },
      onFailure: (index, error, write) => {
        const { key, targets } = writes[index]!;
        // Switch to a new actor, because peers may have a write that this node did not store.
        if (write !== undefined) dotAllocator.renewActor(partitionOf(key, partitions), targets);
        // A later write that was built on the failed one may carry its value to other replicas.
        const outcome = outcomes.toFailure(error);
        report(index, write?.hasSuccessor ? { ...outcome, applied: "maybe" } : outcome);
      },
      onDone: () =>
        outcomes.deliver(done, { kind: "write-results", results: committed, isLast: true }),
    });
  }

  /** Like `replicate`, but the batch has one GC round, and fails as a whole if the store itself fails. */
  merge(work: StoreWorkOf<"merge">, done: OutcomeCallback): void {
    const { entries, round, rounds, isRange, ...rules } = work;
    const roundOf = (key: Key) => rounds?.get(partitionOf(key, this.#deps.partitions)) ?? round;
    const writes = entries.map(({ key, versions }) => ({ key, versions, round: roundOf(key) }));
    const isAbsent = isRange ? findAbsentKeys(this.#deps, entries) : undefined;
    this.replicate({ ...rules, kind: "replicate", writes }, done, toMerged, isAbsent);
  }

  /** Merges a batch of replica writes. A write that fails does not affect the others. */
  replicate(
    { writes, lwwBuckets, keepsDiscardedExceptIn }: StoreWorkOf<"replicate">,
    done: OutcomeCallback,
    toOutcome: (rejected: RejectedWrite[], changed: number) => StoreOutcome = toReplicated,
    isAbsent?: readonly boolean[],
  ): void {
    const { outcomes, clock } = this.#deps;
    const rejected = new Map<number, RejectedWrite>();
    const newlyTooLarge: Key[] = [];
    let changed = 0;
    // The batch is applied in one synchronous loop, which reads the clock once.
    let now: Millis | undefined;
    this.#batches.run({
      items: writes,
      isAbsent,
      apply: (index, records) => {
        const { key, versions, round, ballot } = writes[index]!;
        now ??= clock.now();
        const fence = ballot && this.#fenceFor(key, versions, now);
        if (fence && ballot < fence) {
          rejected.set(index, { index, reason: { kind: "fenced", ballot: fence } });
          return false;
        }
        const accepted = this.#dropStaleVersions(records[0]!, versions, round);
        if (accepted !== versions) rejected.set(index, { index, reason: { kind: "stale-round" } });
        const isRestamp = ballot !== undefined && isRestamped(versions);
        if (keepsDiscardedExceptIn?.has(key.bucket) === false)
          this.#deps.discarded.beforeMerge(key, records[0]!.state.versions, accepted);
        if (this.#mergeRecord(now, records[0]!, accepted, lwwBuckets, isRestamp)) changed += 1;
        return true;
      },
      onFailure: (index, error) => {
        const reason = outcomes.toFailure(error);
        rejected.set(index, { index, reason });
        if (reason.code === "VALUE_TOO_LARGE" && this.#listUnmerged(writes[index]!))
          newlyTooLarge.push(writes[index]!.key);
      },
      onDone: () => {
        const outcome = toOutcome([...rejected.values()], changed);
        const hasEntries = outcome.kind === "replicated" || outcome.kind === "partly-merged";
        const isNews = hasEntries && newlyTooLarge.length > 0;
        outcomes.deliver(done, isNews ? { ...outcome, newlyTooLarge } : outcome);
      },
    });
  }

  /** Returns true if the key was not listed yet. */
  #listUnmerged({ key, versions }: Entry): boolean {
    const { records, dotAllocator, partitions } = this.#deps;
    if (!records.unmerged.add(key, versions)) return false;
    // Tombstone GC stops for the key's actors, so the partition's later writes need another.
    dotAllocator.renewActor(partitionOf(key, partitions), []);
    return true;
  }

  storeHints({ targets, entry, lwwBuckets }: StoreWorkOf<"store-hints">): Promise<void> {
    return this.#changeAll([{ key: entry.key, targets }], (_index, records) => {
      this.#checkHintCapacity(targets);
      const now = this.#deps.clock.now();
      for (const record of records) this.#mergeRecord(now, record, entry.versions, lwwBuckets);
    });
  }

  /** Deletes delivered hints, except those that changed after they were read for delivery. */
  dropHints({ target, entries }: StoreWorkOf<"drop-hints">): Promise<void> {
    const { records, dotAllocator, partitions } = this.#deps;
    const items = entries.map(({ key }) => ({ key, targets: [target] }));
    return this.#changeAll(items, (index, [hint]) => {
      const { digest } = hint!.state;
      if (digest === undefined || !isSameHash(digest, entries[index]!.digest)) return;
      records.write(hint!, noVersions);
      dotAllocator.renewFallbackActors(partitionOf(hint!.key, partitions), target);
    });
  }

  /** Applies a `change` of tombstone GC to the data records of `keys`. */
  rewrite(keys: readonly Key[], change: (versions: Versions) => Versions): Promise<void> {
    const items = keys.map((key) => ({ key }));
    return this.#changeAll(items, (_index, [record]) => {
      const changed = change(record!.state.versions);
      if (changed !== record!.state.versions) this.#deps.records.write(record!, changed, "gc");
    });
  }

  /** Deletes the data records of `keys`. Checks `shouldDelete` just before each deletion. */
  remove(keys: readonly Key[], shouldDelete: () => boolean): Promise<void> {
    return this.rewrite(keys, (stored) =>
      !isEmpty(stored) && shouldDelete() ? noVersions : stored,
    );
  }

  /** Moves the records of `keys` from their token entries to their key entries, or adds their headers. */
  moveRecords(keys: readonly Key[]): Promise<void> {
    const items = keys.map((key) => ({ key }));
    return this.#changeAll(items, (_index, [record]) => {
      const { versions, isInKeyEntry, hasTokenEntry } = record!.state;
      if (isInKeyEntry ? !hasTokenEntry : belongsInKeyEntry(versions))
        this.#deps.records.write(record!, versions, "move");
    });
  }

  /** See `RecordStore.repairEntries`. Returns the keys that it has skipped, because their records are malformed. */
  async repairEntries(keys: readonly Key[]): Promise<Key[]> {
    const malformed: Key[] = [];
    const writes = new Set<Promise<void>>();
    await new Promise<void>((resolve, reject) =>
      this.#batches.run({
        items: keys.map((key) => ({ key })),
        apply: (_index, [record]) => {
          if (record!.lastWrite === undefined)
            writes.add(this.#deps.records.repairEntries(record!));
          return true;
        },
        onFailure: (index, error) => {
          if (error instanceof ClusterError && error.code === "CORRUPTION")
            malformed.push(keys[index]!);
          else reject(error);
        },
        onDone: () => resolve(),
      }),
    );
    await Promise.all(writes);
    return malformed;
  }

  /** See `RecordStore.unindex`. */
  unindex({ tombstones }: StoreWorkOf<"unindex">): Promise<void> {
    return this.#changeAll(tombstones, (index, [record]) =>
      this.#deps.records.unindex(record!, tombstones[index]!.versions),
    );
  }

  /** Resolves once the engine has every write of the bucket that was started before this call. */
  waitForWrites(bucket: string): Promise<void> {
    const active = [...this.#deps.records.cache.records()].filter(
      ({ key }) => key.bucket === bucket,
    );
    const items = active.map(({ key, target }) => ({ key, targets: [target] }));
    return this.#changeAll(items, () => {});
  }

  /** Runs a batch that has one result. Rejects with the first failure, once every item has ended. */
  #changeAll(
    items: readonly BatchItem[],
    change: (index: number, records: readonly CachedRecord[]) => void,
  ): Promise<void> {
    return new Promise((resolve, reject) => {
      let firstError: unknown;
      this.#batches.run({
        items,
        apply: (index, records) => {
          change(index, records);
          return true;
        },
        onFailure: (_index, error) => (firstError ??= error),
        onDone: (failed) => (failed === undefined ? resolve() : reject(firstError)),
      });
    });
  }

  #applyClientWrite(work: ClientWrite, records: readonly CachedRecord[]): StoreOutcome {
    const { watermarks, dotAllocator, partitions, vectorEntriesMax } = this.#deps;
    const { key, change, olderChanges = noChanges, targets } = work;
    const { pruner, clock } = this.#deps;
    const now = clock.now();
    const context = pruner.isLong(work.context)
      ? pruner.pruneContext(toMapKey(key), work.context)
      : work.context;
    if (targets.length > 0) this.#checkHintCapacity(targets);
    const partition = partitionOf(key, partitions);
    const watermark = watermarks.effectiveAt(partition, now);
    const known = merge(mergedVersions(records), work.kept ?? noVersions);
    const stored = withoutFutureOperations(known, now, change);
    // Garbage-collect this record now, in case background GC has not reached it. Peers receive the
    // result with the current GC round number and assume that the round was applied to it.
    const current = targets.length === 0 ? applyWatermark(stored, watermark) : stored;
    const round = targets.length === 0 ? watermark.round : hintGcRound;
    const counterBase = work.derivesCounterBase ? deriveCounterBase(work, current) : undefined;
    const nextDot = () => dotAllocator.nextDot(partition, targets);
    const apply = (to: Versions, one: Change): AppliedWrite =>
      applyWrite(to, context, nextDot(), counterBase ? { ...one, counterBase } : one);
    const role =
      targets.length > 0 ? roleAtFallback(change, context, current.siblings) : change.role;
    let base = withMissedTtlRecord(current, context, change, watermark, nextDot);
    for (const older of olderChanges) base = apply(base, older).versions;
    const written = work.edit
      ? applyEdit(current, work.kept!, work.edit, change, nextDot)
      : apply(base, role === change.role ? change : { ...change, role });
    if (work.derivesCounterBase && !written.isDuplicate && isStaleNumberPut(work, current))
      return { kind: "counter-changed" };
    // Another attempt of the change may have arrived since the owner's read, without the other calls.
    const applied =
      written.isDuplicate && work.isCombined
        ? merge(written.versions, { ...noVersions, ...context })
        : written.versions;
    let versions = withoutFutureOperations(applied, now, change);
    const limited = withoutFields(versions.siblings);
    const siblings = limited.length;
    // Enforce the sibling limits only if the write adds to existing siblings. A write that replaces
    // all values is exempt, so that any exported key can be imported.
    const isAdding = change.value !== undefined && siblings > 1 + olderChanges.length;
    if (isAdding && siblings > withoutFields(current.siblings).length) {
      const bytes = limited.reduce((sum, { value }) => sum + value.length, 0);
      if (siblings > work.siblingsMax || bytes > work.siblingBytesMax)
        return { kind: "too-many-siblings", siblings, bytes };
    }
    if (targets.length === 0) versions = this.#pruneVector(key, versions);
    if (vectorEntriesMax !== undefined) {
      versions = { ...versions, vector: truncate(versions.vector, vectorEntriesMax) };
    }
    const cause = change.value === undefined && work.kept === undefined ? "delete" : "update";
    // A refused write must not be in any of its records.
    if (records.length > 1 && cause === "update" && !written.isDuplicate)
      for (const record of records) this.#deps.records.checkSpace(record, versions);
    for (const record of records)
      if (!isNoOpMerge(record.state.versions, versions))
        this.#deps.records.write(record, versions, cause);
    const { isDuplicate, context: seen } = written;
    return { kind: "written", versions, context: seen, isDuplicate, round };
  }

  /** Returns the lowest ballot under which a leader may write the record. */
  #fenceFor(key: Key, versions: Versions, now: Millis): Ballot {
    const collected = this.#highestCollectedBallot(key);
    const fence = this.#deps.horizons.fenceFor(versions, now);
    return fence !== undefined && fence > collected ? fence : collected;
  }

  /** GC may have removed a tombstone of this ballot, which a write of a lower one would undo. */
  #highestCollectedBallot(key: Key): Ballot {
    const { watermarks, partitions } = this.#deps;
    return highestBallotIn(watermarks.pendingOrCurrent(partitionOf(key, partitions)).events);
  }

  /** Filters already deleted values out of `versions` if the sender's GC `round` is out of date. */
  #dropStaleVersions({ key, state }: CachedRecord, versions: Versions, round: number): Versions {
    const { watermarks, partitions } = this.#deps;
    const watermark = watermarks.pendingOrCurrent(partitionOf(key, partitions));
    if (round >= watermark.round) return versions;
    return dropStaleSiblings(versions, state.versions, watermark);
  }

  /** Merges `versions` into the stored record. Returns true if the record changed. */
  #mergeRecord(
    now: Millis,
    record: CachedRecord,
    versions: Versions,
    lwwBuckets: MergeRules["lwwBuckets"],
    isRestamp = false,
  ): boolean {
    const { key, target, state } = record;
    let merged = lwwBuckets?.has(key.bucket)
      ? mergeLww(state.versions, versions, now)
      : merge(state.versions, versions);
    if (target === selfTarget) {
      const { watermarks, partitions } = this.#deps;
      const watermark = watermarks.effectiveAt(partitionOf(key, partitions), now);
      merged = withoutFutureOperations(applyWatermark(merged, watermark), now);
      merged = this.#pruneVector(key, merged);
    }
    if (isNoOpMerge(state.versions, merged)) return false;
    const cause = isDeleted(versions) ? "delete" : "update";
    this.#deps.records.write(record, merged, isRestamp ? "restamp" : cause);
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

  #checkHintCapacity(targets: readonly NodeId[]): void {
    const full = targets.find((target) => this.#deps.hints.isFull(target));
    if (full === undefined) return;
    const message = `hint storage for node ${full} is full; restart or remove that node`;
    throw new ClusterError("HINTS_FULL", message);
  }
}

function toMerged(rejected: readonly RejectedWrite[], changed: number): StoreOutcome {
  const unmerged: UnmergedEntry[] = [];
  for (const { index, reason } of rejected) {
    if (reason.kind !== "failed") continue;
    const entry = toUnmergedEntry(index, reason);
    if (entry === undefined) return reason;
    unmerged.push(entry);
  }
  const stale = rejected.length - unmerged.length;
  if (unmerged.length > 0) return { kind: "partly-merged", changed, stale, unmerged };
  return { kind: "merged", changed, stale };
}

function toReplicated(rejected: readonly RejectedWrite[]): StoreOutcome {
  return { kind: "replicated", rejected };
}

function mergedVersions(records: readonly CachedRecord[]): Versions {
  let current = noVersions;
  for (const { state } of records) current = merge(current, state.versions);
  return current;
}
