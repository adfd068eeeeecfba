/**
 * Size limits of a compaction, and the split keys that keep compactions within them. A job starts a
 * new output table at each split key. The keys divide the next level into partitions of limited
 * size, so each output table overlaps only a part of that level, even if the keys are random.
 */

import { compare } from "../base/bytes.ts";
import { overlapIndexRange } from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import { mergeBytes, type TableInfo } from "../sstable/table-info.ts";

/** Limits, as multiples of `tableBytes`. A partition can double before it exceeds the first. */
const tablesPerInputLevelMax = 8;
const tablesPerPartitionMax = 4;
/** Each table of a flush costs an fdatasync. Partitions grow larger to stay within this number. */
export const flushTablesMax = 32;

/** Limit on the `mergeBytes` that one compaction reads from each of its two levels. */
export function inputBytesMax({ tableBytes }: LevelLimits): number {
  return tablesPerInputLevelMax * tableBytes;
}

export function totalMergeBytes(tables: readonly TableInfo[]): number {
  return tables.reduce((sum, table) => sum + mergeBytes(table), 0);
}

/** Limit on the `mergeBytes` of the level 0 inputs, given those that they overlap in the base level. */
export function level0InputBytesMax(overlapBytes: number, limits: LevelLimits): number {
  return Math.max(inputBytesMax(limits) - overlapBytes, tablesPerPartitionMax * limits.tableBytes);
}

export function exceedsPartition(tables: readonly TableInfo[], limits: LevelLimits): boolean {
  return totalMergeBytes(tables) > tablesPerPartitionMax * limits.tableBytes;
}

/** Returns the keys that divide `tables`, which must be sorted and disjoint, into partitions. */
export function partitionKeys(tables: readonly TableInfo[], limits: LevelLimits): Uint8Array[] {
  return divideEvenly(tables, tablesPerPartitionMax * limits.tableBytes);
}

/**
 * Returns the keys at which the next flush splits its output. `base` is the level that level 0 is
 * compacted into. Keeps the `previous` keys where possible, because a compaction must take every
 * older level 0 table that overlaps its inputs. With other boundaries in each flush, that would be
 * most of level 0.
 */
export function flushSplitKeys(
  previous: readonly Uint8Array[],
  level0: readonly TableInfo[],
  base: readonly TableInfo[],
  limits: LevelLimits,
): Uint8Array[] {
  const baseBytes = totalMergeBytes(base);
  // The base level may grow by all of level 0 before the new tables are compacted.
  const shareOfBase = baseBytes / Math.max(1, baseBytes + totalMergeBytes(level0));
  const preferredBytes = tablesPerPartitionMax * limits.tableBytes * shareOfBase;
  for (let bytesMax = preferredBytes; ; bytesMax *= 2) {
    const keys = repartition(previous, base, bytesMax);
    if (keys.length < flushTablesMax) return keys;
  }
}

/** Divides each partition above `bytesMax`, and joins neighbours that total half of it or less. */
function repartition(
  previous: readonly Uint8Array[],
  tables: readonly TableInfo[],
  bytesMax: number,
): Uint8Array[] {
  // A table that contains a split key counts towards the partition that starts at the key.
  const starts = previous.map((smallest) => overlapIndexRange(tables, { smallest })[0]);
  const keys: Uint8Array[] = [];
  let from = 0;
  for (let i = 0; i <= previous.length; i++) {
    const key = previous[i];
    if (key !== undefined && totalMergeBytes(tables.slice(from, starts[i + 1])) <= bytesMax / 2)
      continue;
    keys.push(...divideEvenly(tables.slice(from, starts[i]), bytesMax));
    if (key !== undefined) keys.push(key);
    from = starts[i] ?? tables.length;
  }
  return keys;
}

/** Returns the first keys of the tables that start a group of about `bytesMax` or less. */
function divideEvenly(tables: readonly TableInfo[], bytesMax: number): Uint8Array[] {
  const total = totalMergeBytes(tables);
  const groupBytes = total / Math.ceil(total / bytesMax);
  const keys: Uint8Array[] = [];
  let bytes = 0;
  for (const table of tables) {
    if (bytes > 0 && bytes + mergeBytes(table) / 2 > groupBytes) {
      keys.push(table.smallest);
      bytes = 0;
    }
    bytes += mergeBytes(table);
  }
  return total <= bytesMax ? [] : keys;
}

/** Returns the distinct `keys` that have a key of `range` on both sides, in ascending order. */
export function keysInside(
  keys: readonly Uint8Array[],
  range: Pick<TableInfo, "smallest" | "largest">,
): Uint8Array[] {
  return keys
    .filter((key) => compare(range.smallest, key) < 0 && compare(key, range.largest) <= 0)
    .sort(compare)
    .filter((key, i, sorted) => i === 0 || compare(sorted[i - 1]!, key) !== 0);
}
