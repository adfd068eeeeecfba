/**
 * The store's side of tombstone GC. In each GC round, a partition's owners agree on a watermark:
 * the writes that all of them have. The store saves the watermark, then runs a sweep: a scan that
 * removes the tombstones below it. A partition's Merkle tree is unavailable during a sweep.
 * Large records keep their causal metadata on disk until their next write (swept-watermarks.ts).
 */

import { isEngineError, type Scan, type Snapshot } from "../../../native-free-engine/index.ts";
import { lacksSpaceForPut } from "../../../native-free-engine/online-repair.ts";
import { leavesPerTree, type MerkleTree } from "../../core/anti-entropy/merkle.ts";
import type { PartitionGcState, StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { countSetLeaves } from "../../core/rebalance/leaves.ts";
import { ClusterError } from "../../errors.ts";
import type { Actor, Millis, Partition } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { actorsOf } from "../../model/versions/actors.ts";
import {
  advanceWatermark,
  applyWatermark,
  dropBelowWatermark,
  type GcWatermark,
  raiseCounter,
  toSortedDots,
  toWatermarkUpdate,
  withoutMetadata,
} from "../../model/versions/gc-watermark.ts";
import type { Entry, Versions } from "../../model/versions/versions.ts";
import { isEmpty } from "../../model/versions/versions.ts";
import { decodeRecordKey, type EngineKeyRange, rangeOfPartition } from "../encoding/keyspace.ts";
import { valueBytesOf } from "../encoding/record.ts";
import { scanRangesInBatches } from "../engine/scan-batches.ts";
import { storeBytesOf } from "../engine/store-bytes.ts";
import { rangesOfLeaves } from "../listings/pages.ts";
import type { RecordStore } from "../records/record-store.ts";
import type { StoreWriter } from "../records/writes.ts";
import type { StoreContext } from "../store-context.ts";

export interface StoreGcDeps extends StoreContext {
  readonly writes: StoreWriter;
  readonly records: RecordStore;
  /** Resolves when the startup scan has counted the stored hints. */
  readonly hintsCounted: Promise<void>;
  isClosed(): boolean;
  /** Called when a tombstone removal pass fails. The next pass handles the remaining keys. */
  onFailure(error: unknown): void;
}

const sweepBatchSize = 128;
/** The cost of a sweep adds this size to each record, to account for the CPU time of small ones. */
const recordOverheadBytes = 512;

export class StoreGc {
  readonly #deps: StoreGcDeps;
  /** These two queues limit disk load: each runs its tasks one at a time. */
  #installQueue: Promise<void> = Promise.resolve();
  /** Starts with a rebuild of the key index, because a sweep reads the token entries. */
  #sweepQueue: Promise<void>;

  constructor(deps: StoreGcDeps) {
    this.#deps = deps;
    this.#sweepQueue = deps.index.state === "rebuilding" ? deps.index.built() : Promise.resolve();
  }

  /** Restarts a sweep that a stop or a crash interrupted. Call once the statistics are complete. */
  resumeSweep(partition: Partition): void {
    const { watermarks, gcStats, horizons } = this.#deps;
    const { round, expiredBefore } = watermarks.get(partition);
    const { needsSweep, earliestExpiryAt } = gcStats.get(partition);
    // Check for expired values too. Other replicas have already removed them, so keeping them
    // here would make the Merkle trees differ.
    // GC can also remove the values that an expiry horizon covers. The startup scan counts them with
    // the time `sealedExpiry`, but a summary may have their original expiry times.
    const removableUntil = Math.max(expiredBefore, horizons.sealedUntil);
    const hasExpiredValues = earliestExpiryAt > 0 && earliestExpiryAt <= removableUntil;
    if (round > 0 && (needsSweep || hasExpiredValues)) this.#scheduleSweep(partition);
  }

  async idle(): Promise<void> {
    await this.#installQueue;
    await this.#sweepQueue;
  }

  listGcStates(): StoreOutcome {
    const { partitions, watermarks, gcStats, trees, clock } = this.#deps;
    // If this node's clock was behind, the other replicas have removed values that it kept.
    for (const partition of watermarks.takeResumedCutoffs(clock.now()))
      this.#scheduleSweep(partition);
    const rounds: PartitionGcState[] = [];
    const isDiskFull = lacksSpaceForPut(this.#deps.engine);
    const recordBytes = this.#meanRecordBytes() + recordOverheadBytes;
    for (let partition = 0; partition < partitions; partition++) {
      const { round } = watermarks.get(partition);
      const { collectableKeyCount, tombstoneCount, earliestExpiryAt } = gcStats.get(partition);
      if (round === 0 && collectableKeyCount === 0 && earliestExpiryAt === 0) continue;
      const promised = watermarks.promisedRound(partition);
      const isSweeping = trees.hasPendingGcPass(partition);
      rounds.push({
        partition,
        round,
        promised,
        reapable: collectableKeyCount,
        tombstones: tombstoneCount,
        expiresFrom: earliestExpiryAt,
        expiresUntil: gcStats.get(partition).latestExpiryAt,
        oldestActorWrittenAt: tombstoneCount > 0 ? this.#oldestActorWrittenAt(partition) : Infinity,
        isSweeping,
        isDiskFull,
        sweepBytes: this.#sweptKeyCount(partition) * recordBytes,
        hasLongVectors: gcStats.get(partition).longVectorCount > 0,
      });
    }
    return { kind: "rounds", rounds };
  }

  #oldestActorWrittenAt(partition: Partition): Millis {
    const { events } = this.#deps.watermarks.get(partition);
    let oldest = Number.POSITIVE_INFINITY;
    for (const [actor, { counter, time }] of this.#deps.gcStats.newestWrites.of(partition))
      if (counter > (events.get(actor) ?? 0)) oldest = Math.min(oldest, time);
    return oldest;
  }

  #meanRecordBytes(): number {
    const { engine, partitions, gcStats } = this.#deps;
    let keyCount = 0;
    for (let partition = 0; partition < partitions; partition++)
      keyCount += gcStats.get(partition).keyCount;
    return storeBytesOf(engine.stats()) / Math.max(1, keyCount);
  }

  /**
   * Estimates the number of keys in the partition's marked Merkle leaves. The rows of one partition key
   * occupy only some of the leaves, so the mean size of a leaf must ignore the empty ones.
   */
  #sweptKeyCount(partition: Partition): number {
    const { keyCount, collectableKeyCount, markedLeafCount } = this.#deps.gcStats.get(partition);
    const otherKeyCount = keyCount - collectableKeyCount;
    if (otherKeyCount === 0 || markedLeafCount === 0) return collectableKeyCount;
    const occupiedCount = countSetLeaves(this.#deps.trees.treeOf(partition)!.occupiedLeaves());
    // A leaf stays marked after its last key is removed.
    return collectableKeyCount + otherKeyCount * Math.min(1, markedLeafCount / occupiedCount);
  }

  /**
   * Reports the newest write counter of each actor (writer ID) in the partition. Syncs the WAL
   * first, so that the next GC step, anti-entropy, can read every write up to those counters.
   */
  async readActorCounters(work: StoreWorkOf<"actor-counters">): Promise<StoreOutcome> {
    const { partition, writtenBefore = Number.POSITIVE_INFINITY } = work;
    const { gcStats, watermarks, trees } = this.#deps;
    const events = new Map<Actor, number>(watermarks.get(partition).events);
    for (const [actor, { counter, time }] of gcStats.newestWrites.of(partition))
      if (time < writtenBefore) raiseCounter(events, actor, counter);
    const { round } = watermarks.get(partition);
    const promised = watermarks.promisedRound(partition);
    const ready = trees.isReady(partition);
    // Save the same round number again to force a WAL sync, which makes earlier writes durable.
    if (ready) await watermarks.promiseRound(partition, promised);
    return { kind: "actor-counters", ready, round, promised, events: toSortedDots(events) };
  }

  /**
   * Checks for leftover hints of the partition. Also checks for data records unless `hintsOnly`.
   */
  async checkForStrayData({
    partition,
    hintsOnly,
    ignoredHints = [],
  }: StoreWorkOf<"stray-data">): Promise<StoreOutcome> {
    const { hints, hintsCounted, gcStats, trees, records } = this.#deps;
    await hintsCounted;
    let ignoredCount = 0;
    const actors = new Set<Actor>();
    for (const { key, target } of ignoredHints) {
      const versions = await records.read(key, target);
      if (!isEmpty(versions)) ignoredCount += 1;
      for (const actor of actorsOf(versions)) actors.add(actor);
    }
    const hasNoStrayData =
      hintsOnly || (trees.isComplete(partition) && gcStats.get(partition).keyCount === 0);
    const hasNoStrays = hasNoStrayData && hints.countIn(partition) === ignoredCount;
    return {
      kind: "stray-data",
      hasNoStrays,
      ...(actors.size > 0 && { unmergedActors: [...actors] }),
    };
  }

  /**
   * Durably records that this node accepts tombstone GC round `round`. As with a Paxos promise,
   * each round number is accepted at most once, so two leaders cannot both finish the round.
   */
  async promiseRound({ partition, round }: StoreWorkOf<"promise-round">): Promise<StoreOutcome> {
    const { watermarks } = this.#deps;
    if (round <= watermarks.promisedRound(partition)) {
      const message = `this node already accepted GC round ${round} or later for partition ${partition}`;
      return { kind: "failed", code: "CONFLICT", message, applied: "no" };
    }
    await watermarks.promiseRound(partition, round);
    return { kind: "durable" };
  }

  readWatermark({ partition }: StoreWorkOf<"read-watermark">): StoreOutcome {
    const { watermarks } = this.#deps;
    const promised = watermarks.promisedRound(partition);
    return { kind: "watermark", watermark: toWatermarkUpdate(watermarks.get(partition)), promised };
  }

  /** Saves a newly agreed GC watermark, then schedules removal of the tombstones below it. */
  installWatermark(work: StoreWorkOf<"install-watermark">): Promise<StoreOutcome> {
    const installed = this.#installQueue.then(() => this.#install(work));
    this.#installQueue = installed.catch(() => {});
    return installed.then(() => ({ kind: "durable" }));
  }

  async #install(work: StoreWorkOf<"install-watermark">): Promise<void> {
    const { partition, watermark: update } = work;
    const { watermarks, trees, gcStats } = this.#deps;
    const before = watermarks.get(partition);
    if (update.round <= before.round) return;
    const watermark = advanceWatermark(before, update);
    watermarks.setPending(partition, watermark);
    // The key count is reliable only after the startup scan.
    const isEmpty = trees.isComplete(partition) && gcStats.get(partition).keyCount === 0;
    trees.adjustPendingGcPasses(partition, 1);
    gcStats.setNeedsSweep(partition, true);
    try {
      const wasPromised = watermarks.promisedRound(partition) >= watermark.round;
      if (!wasPromised && !isEmpty) await this.#dropUntrustedValues(partition, watermark);
      await watermarks.install(partition, watermark);
      this.#scheduleSweep(partition);
    } finally {
      trees.adjustPendingGcPasses(partition, -1);
    }
  }

  /**
   * Drops local values below a watermark that was agreed without this node. Other replicas may have
   * deleted those values and already collected the tombstones.
   */
  async #dropUntrustedValues(partition: Partition, watermark: GcWatermark): Promise<void> {
    const { partitions, watermarks, dotAllocator, pruner, writes } = this.#deps;
    await this.#deps.index.waitForTokenEntries();
    // Sync pending writes so that the scan sees them. Promising round 0 has no other effect.
    await watermarks.promiseRound(partition, 0);
    const drop = (versions: Versions): Versions => dropBelowWatermark(versions, watermark);
    for await (const entries of this.#readRecords([rangeOfPartition(partition, partitions)]))
      await writes.rewrite(keysChangedBy(drop, entries), drop);
    dotAllocator.renewActor(partition, []);
    pruner.clear();
  }

  #scheduleSweep(partition: Partition): void {
    const { trees, onFailure } = this.#deps;
    trees.adjustPendingGcPasses(partition, 1);
    this.#sweepQueue = this.#sweepQueue
      .then(() => this.#sweep(partition))
      .catch(onFailure)
      .then(() => trees.adjustPendingGcPasses(partition, -1));
  }

  /** Removes the partition's tombstones, metadata and expired values below the GC watermark. */
  async #sweep(partition: Partition): Promise<void> {
    const { engine, gcStats, watermarks, swept, trees, records, writes, clock, isClosed } =
      this.#deps;
    const tree = trees.treeOf(partition);
    if (tree === undefined) return;
    gcStats.setNeedsSweep(partition, true);
    if (isClosed()) return;
    const snapshot = engine.snapshot();
    // While the startup scan runs, it may mark leaves that this sweep does not read. The swept
    // watermark then stays, and another sweep follows the scan.
    const wasComplete = trees.isComplete(partition);
    const delta = swept.begin(partition, (wasComplete ? watermarks : swept).get(partition));
    const marked = gcStats.takeMarkedLeaves(partition);
    const removeValues = (versions: Versions): Versions =>
      withoutCollectedValues(versions, watermarks.effectiveAt(partition, clock.now()));
    try {
      // The snapshot may lack the pending writes, which the tree already includes.
      const cachedKeys = new Set<string>();
      for (const { key, state } of records.cachedRecords(partition)) {
        cachedKeys.add(recordIdOf(key));
        delta.count(key, state.versions, 1);
        if (state.digest !== undefined) gcStats.markIfCollectable(key, state.versions);
      }
      let hasSpace = !engine.stats().diskFull;
      const ranges = rangesOfLeaves(tree, wasComplete ? withEmptyLeaves(tree, marked) : marked);
      for await (const entries of this.#readRecords(ranges, snapshot)) {
        const trimmed: Key[] = [];
        const kept: Entry[] = [];
        for (const entry of entries) {
          const { key, versions } = entry;
          if (cachedKeys.size === 0 || !cachedKeys.has(recordIdOf(key)))
            delta.count(key, versions, 1);
          if (removeValues(versions) !== versions) trimmed.push(key);
          else {
            kept.push(entry);
            gcStats.markIfCollectable(key, withoutMetadata(versions, delta.watermark));
          }
        }
        await writes.rewrite(trimmed, removeValues);
        if (hasSpace) hasSpace = await this.#removeMetadata(partition, kept);
      }
      swept.commit(trees, gcStats);
      records.stripCachedRecords(partition);
      if (wasComplete) gcStats.setNeedsSweep(partition, false);
    } catch (error) {
      swept.abort();
      gcStats.markLeavesForGc(partition, marked);
      throw error;
    } finally {
      await snapshot.close();
    }
  }

  /** Rewrites small records without their metadata. Returns false if the disk is full. */
  async #removeMetadata(partition: Partition, entries: readonly Entry[]): Promise<boolean> {
    const { writes, watermarks, rewrittenValueBytesMax } = this.#deps;
    const strip = (versions: Versions): Versions =>
      valueBytesOf(versions) > rewrittenValueBytesMax
        ? versions
        : withoutMetadata(versions, watermarks.get(partition));
    try {
      await writes.rewrite(keysChangedBy(strip, entries), strip);
      return true;
    } catch (error) {
      if (isEngineError(error, "DISK_FULL")) return false;
      throw error;
    }
  }

  /** Yields the records in the ranges in batches, as the trees and statistics count them. Values may be zeros. */
  async *#readRecords(
    ranges: readonly EngineKeyRange[],
    snapshot?: Snapshot,
  ): AsyncGenerator<readonly Entry[]> {
    const { engine, decodeMetadata, swept, isClosed } = this.#deps;
    const open = (range: EngineKeyRange): Scan =>
      engine.scan(snapshot === undefined ? range : { ...range, snapshot });
    for await (const pairs of scanRangesInBatches(ranges, open, sweepBatchSize)) {
      // Fail, so that no watermark is installed over a partly rewritten partition.
      if (isClosed()) throw new ClusterError("CLOSED", "the store is closed");
      yield pairs.flatMap(([engineKey, record]) => {
        const key = decodeRecordKey(engineKey);
        return key === undefined
          ? []
          : [{ key, versions: swept.strip(key, decodeMetadata(record)) }];
      });
    }
  }
}

/** Adds the empty leaves that follow each leaf, so that a sparse partition needs few scans. */
function withEmptyLeaves(tree: MerkleTree, leaves: readonly number[]): number[] {
  const all = new Set(leaves);
  // The loop also visits the leaves that it adds.
  for (const leaf of all)
    if (leaf + 1 < leavesPerTree && tree.isLeafEmpty(tree.rangeOf(leaf + 1).first))
      all.add(leaf + 1);
  return [...all];
}

/** Applies the watermark only if that removes a tombstone or an expired value. */
function withoutCollectedValues(versions: Versions, watermark: GcWatermark): Versions {
  const collected = applyWatermark(versions, watermark);
  const { length } = collected.siblings;
  return length === 0 || length < versions.siblings.length ? collected : versions;
}

/** Includes the token, because a copy of a key can be stored under a wrong one. */
function recordIdOf(key: Key): string {
  return `${key.high} ${key.low} ${toMapKey(key)}`;
}

function keysChangedBy(change: (versions: Versions) => Versions, entries: readonly Entry[]): Key[] {
  return entries.filter(({ versions }) => change(versions) !== versions).map(({ key }) => key);
}
