/**
 * Chooses the partitions that share a stream in key order.
 *
 * A node stores its records in key order, so a stream of one partition takes a point read for each record.
 * If the data exceeds the source's cache, those are random disk reads. A stream in key order instead scans
 * all the source's records once, and sends those of a group of partitions. It omits tombstones, which
 * anti-entropy copies afterwards.
 */

import { groupBy } from "../../model/base/group-by.ts";
import type { NodeId, Partition } from "../../model/base/ids.ts";

/** A point read costs about as much as passing this many records in a scan, even if its block is in the page cache. */
const scannedPerPointRead = 8;

/**
 * Returns disjoint groups of the `wanted` partitions. One source has all partitions of a group, and the group
 * is large enough for a scan of that source to pay off. Up to `streamCount` groups get an even share.
 */
export function planGroups(
  wanted: readonly Partition[],
  sourcesOf: (partition: Partition) => readonly NodeId[],
  owners: readonly (readonly NodeId[])[],
  streamCount: number,
): Partition[][] {
  const groups: Partition[][] = [];
  const used = new Set<NodeId>();
  for (let left = wanted; ;) {
    const bySource = groupBy(left, (one) => sourcesOf(one).filter((node) => !used.has(node)));
    const [best] = [...bySource].sort(([, a], [, b]) => b.length - a.length);
    if (best === undefined) return groups;
    const [source, available] = best;
    used.add(source);
    const ownedCount = owners.filter((row) => row.includes(source)).length;
    const sizeMin = Math.max(2, ownedCount / scannedPerPointRead);
    if (available.length < sizeMin) continue;
    const shareCount = Math.min(bySource.size, Math.max(1, streamCount - groups.length));
    const share = Math.ceil(left.length / shareCount);
    const group = share >= 2 * sizeMin ? available.slice(0, share) : available;
    groups.push(group);
    left = [...new Set(left).difference(new Set(group))];
  }
}
