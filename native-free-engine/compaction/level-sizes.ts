/**
 * Target sizes of the levels, and the scores and write pressure that follow from them. Targets are
 * dynamic: each level's target is a tenth of the next one's, counted up from the size of the data.
 * The deepest level therefore holds about 90% of the table bytes at any database size.
 */

import { levelCount } from "../base/limits.ts";
import { totalReferencedBytes } from "../blob/usage.ts";
import { liveBlobFiles, sublevelsOf, totalTableBytes, type Version } from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import type { TableInfo } from "../sstable/table-info.ts";

/**
 * If more than this fraction of a table's entries are tombstones, the table counts as twice its
 * size, so that it is compacted sooner.
 */
const heavyTombstoneRatio = 0.3;
/**
 * Compaction debt is the number of bytes by which the levels exceed their target sizes. Write
 * stalls start when the debt is 2 times `baseBytes`, and peak at 8 times.
 */
const debtSlowdownMultiple = 2;
const debtMaxStallMultiple = 8;

/**
 * Returns the level that level 0 is compacted into: the first non-empty one, or an empty level above
 * it if its target exceeds `baseBytes`. Returns 0 if that level would be above level 1.
 *
 * The target counts with its share of the blobs here. Flushes of large values write small tables,
 * and merging a few of those into a base level of `baseBytes` would cost more than the values did.
 */
export function baseLevel(version: Version, limits: LevelLimits): number {
  const first = version.levels.findIndex((tables, level) => level > 0 && tables.length > 0);
  if (first === -1) return 1;
  const targets = targetLevelBytes(version, limits);
  const blobBytes = totalReferencedBytes(liveBlobFiles(version));
  const factor = 1 + blobBytes / totalTableBytes(version.levels.flat());
  const lastSmall = targets.findLastIndex((bytes) => factor * bytes <= limits.baseBytes);
  return Math.max(0, Math.min(first, lastSmall));
}

/** Returns the deepest non-empty level, or 0 if no level below level 0 has a table. */
export function deepestLevel({ levels }: Version): number {
  return Math.max(
    0,
    levels.findLastIndex((tables) => tables.length > 0),
  );
}

/**
 * Returns each level's size relative to its target. A score of 1 or more triggers compaction. The
 * deepest level scores 0, because its size determines the targets.
 */
export function compactionScores(version: Version, limits: LevelLimits): number[] {
  const targets = targetLevelBytes(version, limits);
  const deepest = deepestLevel(version);
  return version.levels.map((tables, level) => {
    if (level === 0) return level0Backlog(version) / limits.l0Trigger;
    if (level >= deepest) return 0;
    return tables.reduce((sum, table) => sum + tombstoneWeightedBytes(table), 0) / targets[level]!;
  });
}

/**
 * Returns the number of flushes that still have a table in level 0, which is at least the number of
 * sublevels. The tables of one flush have the same sequence range.
 */
export function level0Backlog({ levels }: Version): number {
  const level0 = levels[0]!;
  const flushes = new Set(level0.map((table) => table.minSequence)).size;
  // A table that was rebuilt without its metadata has no sequence range.
  return flushes === level0.length ? flushes : Math.max(flushes, sublevelsOf(level0).length);
}

/**
 * Returns the write stall intensity, from 0 (none) to 1 (maximum), based on the level 0 backlog
 * (including pending flushes) and on the compaction debt of deeper levels.
 */
export function writePressure(
  version: Version,
  limits: LevelLimits,
  waitingFlushes: number,
): number {
  const backlog = level0Backlog(version);
  const excess = backlog < limits.l0SlowAt ? 0 : backlog + waitingFlushes - limits.l0SlowAt;
  const level0Pressure = excess / (limits.l0StopAt - limits.l0SlowAt);
  const targets = targetLevelBytes(version, limits);
  let debtBytes = 0;
  for (let level = deepestLevel(version) - 1; level > 0; level--) {
    debtBytes += Math.max(0, totalTableBytes(version.levels[level]!) - targets[level]!);
  }
  const debt =
    (debtBytes / limits.baseBytes - debtSlowdownMultiple) /
    (debtMaxStallMultiple - debtSlowdownMultiple);
  return Math.min(1, Math.max(0, level0Pressure, debt));
}

/** Whether every level can move down by one, to make level 1 empty. */
export function canAddLevel(version: Version): boolean {
  return deepestLevel(version) < levelCount - 1;
}

export function isTombstoneHeavy(table: TableInfo): boolean {
  return table.tombstones > heavyTombstoneRatio * table.entries;
}

export function tombstoneWeightedBytes(table: TableInfo): number {
  return isTombstoneHeavy(table) ? 2 * table.bytes : table.bytes;
}

/** Returns the target size of each level down to the deepest non-empty one. */
function targetLevelBytes(version: Version, { growth }: LevelLimits): number[] {
  const deepest = deepestLevel(version);
  const largestBytes = Math.max(...version.levels.slice(1).map(totalTableBytes));
  return Array.from({ length: deepest + 1 }, (_, at) => largestBytes / growth ** (deepest - at));
}
