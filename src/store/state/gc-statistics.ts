/**
 * Per-partition statistics that let tombstone GC avoid full scans: each actor's newest counter, key
 * counts, and the Merkle leaves to sweep. The startup scan and every write update them.
 */

import { leafMapBytes, leavesPerTree, MerkleTree } from "../../core/anti-entropy/merkle.ts";
import type { Actor, Millis, Partition } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import { collectableTimesOf, hasCausalMetadata } from "../../model/versions/gc-watermark.ts";
import { lockSiblingOf } from "../../model/versions/locks.ts";
import { responseExpiryOf } from "../../model/versions/response-expiry.ts";
import { prunerDefaults } from "../../model/versions/vector-pruner.ts";
import { isDeleted, type Versions } from "../../model/versions/versions.ts";
import { BucketCounts, type SavedBucketCounts } from "./bucket-counts.ts";
import { BucketDigests } from "./bucket-digests.ts";
import type { SavedExpiryTimes } from "./expiry-times.ts";
import { NewestWrites } from "./newest-writes.ts";

class PartitionGcStats {
  keyCount = 0;
  /** Number of keys, including tombstones, with version history that tombstone GC could remove. */
  collectableKeyCount = 0;
  tombstoneCount = 0;
  /** Number of keys whose version vector is long enough to be pruned. */
  longVectorCount = 0;
  markedLeafCount = 0;
  /** Whether the GC watermark has not been applied to every record, as after a stop in a sweep. */
  needsSweep = false;
  /** The earliest time at which GC can remove an expired sibling, or 0 for never. */
  earliestExpiryAt: Millis = 0;
  /** The latest such time of any key. */
  latestExpiryAt: Millis = 0;
}

export type GcKeyCounts = Pick<
  PartitionGcStats,
  "keyCount" | "collectableKeyCount" | "tombstoneCount" | "longVectorCount"
>;

export interface SavedGcStatistics {
  readonly byPartition: readonly (PartitionGcStats & {
    /** Releases up to 0.5.0 saved no time. */
    readonly newestCounters: readonly (readonly [Actor, counter: number, time?: Millis])[];
  })[];
  /** The bitmap of all partitions, in base64. */
  readonly markedLeaves: string;
  readonly buckets: SavedBucketCounts;
  readonly expiries: SavedExpiryTimes;
  readonly bucketDigests: readonly number[];
}

export class GcStatistics {
  readonly buckets = new BucketCounts();
  readonly bucketDigests = new BucketDigests();
  readonly newestWrites: NewestWrites;
  readonly #byPartition: readonly PartitionGcStats[];
  readonly #leafLayout: MerkleTree;
  /**
   * One bit per Merkle leaf of every partition, set if the leaf may contain data for tombstone GC
   * to remove. Every write sets a bit, so a single compact bitmap saves CPU cache misses.
   */
  readonly #markedLeaves: Uint8Array;

  constructor(partitions: number) {
    this.#byPartition = Array.from({ length: partitions }, () => new PartitionGcStats());
    this.newestWrites = new NewestWrites(partitions);
    this.#markedLeaves = new Uint8Array(partitions * leafMapBytes);
    // This tree only maps keys to Merkle leaves. The mapping is the same in every partition.
    this.#leafLayout = new MerkleTree({ partition: 0, partitions });
  }

  /** Counts a write. See `BucketCounts.recordChange`. */
  recordChange(
    key: Key,
    before: Versions | undefined,
    after: Versions | undefined,
    isOwnToken?: boolean,
  ): void {
    const partition = partitionOf(key, this.#byPartition.length);
    const stats = this.#byPartition[partition];
    if (stats === undefined) return;
    this.buckets.recordChange(partition, key, before, after, isOwnToken);
    if (before !== undefined) {
      this.bucketDigests.toggle(key, before);
      adjustKeyCounts(stats, before, -1);
    }
    if (after === undefined) return;
    this.bucketDigests.toggle(key, after);
    adjustKeyCounts(stats, after, 1);
    const newest = this.newestWrites;
    // The startup scan finds most vector entries without their times, but a retry needs only the IDs.
    const operationAt = before === undefined ? latestOperationAt(after) : 0;
    for (const entry of after.vector) newest.record(partition, entry, entry.time || operationAt);
    for (const dot of after.dots) newest.record(partition, dot, operationAt);
    for (const { dot, time } of after.siblings) newest.record(partition, dot, time);
    this.markIfCollectable(key, after);
  }

  addKeyCounts(partition: Partition, counts: GcKeyCounts): void {
    const stats = this.#byPartition[partition]!;
    stats.keyCount += counts.keyCount;
    stats.collectableKeyCount += counts.collectableKeyCount;
    stats.tombstoneCount += counts.tombstoneCount;
    stats.longVectorCount += counts.longVectorCount;
  }

  get(partition: Partition): Readonly<PartitionGcStats> {
    const stats = this.#byPartition[partition];
    if (stats === undefined) throw new RangeError(`partition ${partition} is out of range`);
    return stats;
  }

  /**
   * Returns the Merkle leaves (key ranges) marked for tombstone GC, and clears the marks. Call
   * `markIfCollectable` for each key that GC does not rewrite, or later GC passes may skip the key.
   */
  takeMarkedLeaves(partition: Partition): readonly number[] {
    const stats = this.#byPartition[partition];
    if (stats === undefined) return [];
    const marked: number[] = [];
    const start = partition * leafMapBytes;
    const bitmap = this.#markedLeaves.subarray(start, start + leafMapBytes);
    for (let leaf = 0; leaf < leavesPerTree; leaf++) {
      if ((bitmap[leaf >> 3]! & (1 << (leaf & 7))) !== 0) marked.push(leaf);
    }
    bitmap.fill(0);
    stats.markedLeafCount = 0;
    stats.earliestExpiryAt = 0;
    stats.latestExpiryAt = 0;
    return marked;
  }

  /** Marks the key's Merkle leaf for GC if the key has causal metadata or an expiry time. */
  markIfCollectable(key: Key, versions: Versions): void {
    const partition = partitionOf(key, this.#byPartition.length);
    const stats = this.#byPartition[partition];
    if (stats === undefined) return;
    const removableAt = earliestCollectableAt(versions);
    if (hasCausalMetadata(versions) || removableAt > 0)
      this.#markLeaf(partition, this.#leafLayout.leafOf(key));
    if (removableAt === 0) return;
    stats.latestExpiryAt = Math.max(stats.latestExpiryAt, removableAt);
    if (stats.earliestExpiryAt === 0 || removableAt < stats.earliestExpiryAt)
      stats.earliestExpiryAt = removableAt;
  }

  markLeavesForGc(partition: Partition, leaves: readonly number[]): void {
    for (const leaf of leaves) this.#markLeaf(partition, leaf);
  }

  setNeedsSweep(partition: Partition, needsSweep: boolean): void {
    this.#byPartition[partition]!.needsSweep = needsSweep;
  }

  save(): SavedGcStatistics {
    return {
      byPartition: this.#byPartition.map((counts, partition) => ({
        ...counts,
        newestCounters: [...this.newestWrites.of(partition)].map(([actor, { counter, time }]) => [
          actor,
          counter,
          time,
        ]),
      })),
      markedLeaves: Buffer.from(this.#markedLeaves).toString("base64"),
      buckets: this.buckets.save(),
      expiries: this.buckets.expiries.save(),
      bucketDigests: this.bucketDigests.save(),
    };
  }

  load(
    { byPartition, markedLeaves, buckets, expiries, bucketDigests }: SavedGcStatistics,
    now: Millis,
  ): void {
    byPartition.forEach(({ newestCounters, ...counts }, partition) => {
      Object.assign(this.#byPartition[partition]!, counts);
      for (const [actor, counter, time = now] of newestCounters)
        this.newestWrites.record(partition, { actor, counter }, time);
    });
    this.#markedLeaves.set(Buffer.from(markedLeaves, "base64"));
    this.buckets.load(buckets);
    this.buckets.expiries.load(expiries);
    this.bucketDigests.load(bucketDigests);
  }

  #markLeaf(partition: Partition, leaf: number): void {
    const at = partition * leafMapBytes + (leaf >> 3);
    const bit = 1 << (leaf & 7);
    if ((this.#markedLeaves[at]! & bit) !== 0) return;
    this.#markedLeaves[at]! |= bit;
    this.#byPartition[partition]!.markedLeafCount += 1;
  }
}

function latestOperationAt({ operations, siblings }: Versions): Millis {
  let latest = operations[0]?.at ?? 0;
  for (const { operation } of siblings) latest = Math.max(latest, operation?.at ?? 0);
  return latest;
}

export function adjustKeyCounts(stats: GcKeyCounts, versions: Versions, delta: number): void {
  stats.keyCount += delta;
  if (hasCausalMetadata(versions)) stats.collectableKeyCount += delta;
  if (isDeleted(versions)) stats.tombstoneCount += delta;
  if (versions.vector.length > prunerDefaults.entriesMax) stats.longVectorCount += delta;
}

/** Returns the earliest time at which GC can remove an expired sibling or response, or 0 for never. */
function earliestCollectableAt(versions: Versions): Millis {
  if (isLastingValue(versions) || lockSiblingOf(versions) !== undefined) return 0;
  const collectableAt = collectableTimesOf(versions.siblings);
  let first = responseExpiryOf(versions);
  for (const sibling of versions.siblings) {
    const end = collectableAt(sibling);
    if (end > 0 && (first === 0 || end < first)) first = end;
  }
  return first;
}

/** Most records have one plain value without an expiry time. */
function isLastingValue({ siblings }: Versions): boolean {
  const only = siblings.length === 1 ? siblings[0] : undefined;
  return only?.expiresAt === 0 && only.role === undefined && only.field === undefined;
}
