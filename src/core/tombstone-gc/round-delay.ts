/**
 * Paces GC rounds by their cost. The sweep after a round reads every Merkle leaf with a write since
 * the last sweep, and rewrites each small record to remove about 15 bytes of metadata. A round
 * that frees little therefore waits in proportion to the size of its sweep.
 */
import type { PartitionGcState } from "../events.ts";

/** Bytes that a node sweeps per GC interval if it has only metadata to remove. */
const metadataBytesPerInterval = 32 << 20;
/** The same if it has tombstones to remove. */
const tombstoneBytesPerInterval = 2 * 2 ** 30;
/** Each tombstone justifies this much of a sweep without a delay. */
const bytesPerTombstone = 16 << 10;
/** One day, with the default interval. */
const intervalsMax = 144;

/**
 * Returns how many GC intervals a partition without expired values waits for its next round.
 * `partitionCount` is the number of partitions that share the node's budget.
 */
export function roundDelayIntervals(state: PartitionGcState, partitionCount: number): number {
  const { partition, tombstones, sweepBytes = 0, hasLongVectors } = state;
  // A busy key needs a new watermark to prune its vector.
  if (hasLongVectors) return 0;
  const bytes = (sweepBytes - tombstones * bytesPerTombstone) * partitionCount;
  const intervals = bytes / (tombstones > 0 ? tombstoneBytesPerInterval : metadataBytesPerInterval);
  if (intervals < 1) return 0;
  // Multiples of the golden ratio spread any set of partitions over the second half of the delay.
  return Math.min(intervals, intervalsMax) * (1 - ((partition * 0.618034) % 1) / 2);
}
