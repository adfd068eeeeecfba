/**
 * Picks the next leveled compaction. Level 0 is compacted when it has enough tables. A deeper level
 * is compacted when it exceeds its target size, which grows tenfold per level. Invariants:
 * - Among overlapping level 0 tables, an older table leaves level 0 no later than a newer one.
 * - A compaction includes every output-level table that overlaps its inputs.
 * - A trivial move (no rewrite) requires that the table overlaps nothing in the output level.
 */

import { compare } from "../base/bytes.ts";
import { levelCount } from "../base/limits.ts";
import {
  overlapIndexRange,
  overlappingTables,
  overlaps,
  type RemovedTable,
  totalTableBytes,
  type Version,
} from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { KeyRange } from "./job.ts";

/** Disjoint tables in key order. */
type SortedTables = readonly TableInfo[];

/** For each level, the key at which the round-robin search for a table to compact resumes. */
export interface PickState {
  readonly cursors: (Uint8Array | undefined)[];
}

export type CompactionPlan =
  | {
      readonly kind: "merge";
      readonly from: number;
      readonly to: number;
      /** The sorted runs to merge, newest first. */
      readonly runs: readonly SortedTables[];
      readonly removed: readonly RemovedTable[];
      /** Key ranges of the tables below the output level. Tombstones in these ranges are kept. */
      readonly deeper: readonly KeyRange[];
    }
  | {
      readonly kind: "move";
      readonly from: number;
      readonly to: number;
      readonly table: TableInfo;
    };

/**
 * If more than this fraction of a table's entries are tombstones, the picker counts the table as
 * twice its size, so that the table is compacted sooner.
 */
const heavyTombstoneRatio = 0.3;
/** Maximum input bytes for one step of a manual compaction. A single table may exceed the limit. */
const manualStepBytesMax = 256 << 20;
/**
 * Compaction debt is the number of bytes by which the levels exceed their target sizes. Write
 * stalls start when the debt is 8 times the target size of level 1, and peak at 32 times.
 */
const debtSlowdownMultiple = 8;
const debtMaxStallMultiple = 32;

export interface ManualCompactionState {
  readonly now: number;
  /** Tables with a file number below this value existed when the manual compaction began. */
  readonly before: number;
  /** Whether a table contains overwritten versions that were kept for snapshots. */
  readonly hasShadowedVersions?: (table: TableInfo) => boolean;
}

/** Whether to rewrite `table` to drop obsolete entries, instead of moving it to level `to`. */
type RewritePredicate = (version: Version, to: number, table: TableInfo) => boolean;

/** Plans a compaction of the highest-scoring level, if its score is 1 or more. Updates `state`. */
export function pickCompaction(
  version: Version,
  limits: LevelLimits,
  state: PickState,
): CompactionPlan | undefined {
  let bestLevel = -1;
  let highest = 0;
  for (let level = 0; level < levelCount - 1; level++) {
    const score = compactionScore(version, level, limits);
    if (score < 1 || score <= highest) continue;
    bestLevel = level;
    highest = score;
  }
  if (bestLevel === -1) return undefined;
  return bestLevel === 0
    ? pickLevel0(version, version.levels[0]!)
    : pickMinOverlap(version, bestLevel, state);
}

/** A level's size relative to its target. A score of 1 or more triggers compaction. */
export function compactionScore(version: Version, level: number, limits: LevelLimits): number {
  const tables = version.levels[level]!;
  if (level === 0) return tables.length / limits.l0Trigger;
  let bytes = 0;
  for (const table of tables) bytes += tombstoneWeightedBytes(table);
  return bytes / targetLevelBytes(level, limits);
}

/**
 * Plans a compaction for an idle database. Empties level 0 first, because each of its tables slows
 * every read, then merges tombstone-heavy tables into the tables below them.
 */
export function pickIdleCompaction(version: Version): CompactionPlan | undefined {
  const level0 = version.levels[0]!;
  if (level0.length > 0) return pickLevel0(version, level0);
  for (let level = 1; level < levelCount - 1; level++) {
    const below = version.levels[level + 1]!;
    const candidate = version.levels[level]!.find(
      (table) => isTombstoneHeavy(table) && overlappingTables(below, table).length > 0,
    );
    if (candidate !== undefined) return planIntoNextLevel(version, level, [[candidate]]);
  }
  return undefined;
}

/**
 * Plans the next step of a manual range compaction, or returns undefined if no step remains. Tables
 * in the range move down level by level. A bottom-level table is rewritten once if the rewrite may
 * drop entries. Level 0 and bottom-level tables are ignored if they were created after the
 * compaction began, so concurrent writes cannot keep it running forever.
 */
export function pickRangeCompaction(
  version: Version,
  bounds: { readonly low: Uint8Array | undefined; readonly high: Uint8Array | undefined },
  state: ManualCompactionState,
): CompactionPlan | undefined {
  const mayDropEntries: RewritePredicate = (_version, _to, table) =>
    table.tombstones > 0 || table.firstExpiry > 0 || state.hasShadowedVersions?.(table) === true;
  const within = { smallest: bounds.low, largest: bounds.high };
  const level0 = version.levels[0]!.filter((table) => table.number < state.before);
  const oldest = level0.findLast((table) => overlaps(table, within));
  if (oldest !== undefined) return pickLevel0(version, level0, oldest, mayDropEntries);
  const touched = version.levels.map((tables, level) =>
    level === 0 ? [] : overlappingTables(tables, within),
  );
  const highest = touched.findIndex((tables) => tables.length > 0);
  const lowest = touched.findLastIndex((tables) => tables.length > 0);
  if (highest === -1) return undefined;
  if (highest < lowest) {
    const step = nextManualStepInputs(touched[highest]!, version.levels[highest + 1]!);
    return planIntoNextLevel(version, highest, [step], mayDropEntries);
  }
  const stale = touched[lowest]!.find(
    (table) =>
      table.number < state.before &&
      (table.tombstones > 0 ||
        (table.firstExpiry > 0 && table.firstExpiry <= state.now) ||
        state.hasShadowedVersions?.(table) === true),
  );
  return stale === undefined ? undefined : planMerge(version, lowest, lowest, [[stale]], []);
}

/** Plans a compaction of `table` into the next level, unless the table has left `level`. */
export function planPushDown(
  version: Version,
  level: number,
  table: TableInfo,
): CompactionPlan | undefined {
  const tables = version.levels[level]!;
  if (!tables.includes(table)) return undefined;
  return level === 0
    ? pickLevel0(version, tables, table)
    : planIntoNextLevel(version, level, [[table]]);
}

/**
 * Plans a rewrite of `table` to drop obsolete entries, unless the table has been removed. Includes
 * the tables of `batch` that follow it in its level, to share the fixed cost of a compaction. Level
 * 0 tables go to level 1, because new file numbers would make them the newest tables of level 0.
 */
export function planRewrite(
  version: Version,
  table: TableInfo,
  batch: ReadonlySet<TableInfo>,
): CompactionPlan | undefined {
  const level = version.levels.findIndex((tables) => tables.includes(table));
  if (level === -1) return undefined;
  const tables = version.levels[level]!;
  const inputs = [table];
  let bytes = table.bytes;
  for (const next of tables.slice(tables.indexOf(table) + 1)) {
    bytes += next.bytes;
    if (!batch.has(next) || bytes > manualStepBytesMax) break;
    inputs.push(next);
  }
  if (level > 0) return planMerge(version, level, level, [inputs], []);
  const runs = transitiveOverlaps(tables, inputs).map((each) => [each]);
  return planIntoNextLevel(version, 0, runs, () => true);
}

/**
 * Returns the write stall intensity, from 0 (none) to 1 (maximum), based on the level 0 table count
 * (including pending flushes) and on the compaction debt of deeper levels.
 */
export function writePressure(
  version: Version,
  limits: LevelLimits,
  waitingFlushes: number,
): number {
  const level0 = version.levels[0]!.length;
  const excess = level0 < limits.l0SlowAt ? 0 : level0 + waitingFlushes - limits.l0SlowAt;
  const level0Pressure = excess / (limits.l0StopAt - limits.l0SlowAt);
  let debtBytes = 0;
  for (let level = 1; level < levelCount - 1; level++) {
    debtBytes += Math.max(
      0,
      totalTableBytes(version.levels[level]!) - targetLevelBytes(level, limits),
    );
  }
  const debt =
    (debtBytes / limits.baseBytes - debtSlowdownMultiple) /
    (debtMaxStallMultiple - debtSlowdownMultiple);
  return Math.min(1, Math.max(0, level0Pressure, debt));
}

/**
 * Plans a compaction of `first` (default: the oldest table) and all level 0 tables that overlap it
 * transitively. `level0` lists the candidates, newest first. It must include every table older than
 * a candidate, or newer data could move below older data.
 */
function pickLevel0(
  version: Version,
  level0: readonly TableInfo[],
  first = level0.at(-1)!,
  shouldRewrite: RewritePredicate = wouldDropTombstones,
): CompactionPlan {
  const runs = transitiveOverlaps(level0, [first]).map((table) => [table]);
  return planIntoNextLevel(version, 0, runs, shouldRewrite);
}

/** Picks the table with the lowest ratio of next-level overlap to size. Ties go round-robin. */
function pickMinOverlap(version: Version, level: number, state: PickState): CompactionPlan {
  const tables = version.levels[level]!;
  const overlapBytes = nextLevelOverlapBytes(tables, version.levels[level + 1]!);
  const [start] = overlapIndexRange(tables, { smallest: state.cursors[level] });
  let best = -1;
  let bestRatio = Number.POSITIVE_INFINITY;
  for (let i = 0; i < tables.length; i++) {
    const at = (start + i) % tables.length;
    const ratio = overlapBytes[at]! / Math.max(1, tombstoneWeightedBytes(tables[at]!));
    if (ratio >= bestRatio) continue;
    bestRatio = ratio;
    best = at;
  }
  const table = tables[best]!;
  state.cursors[level] = tables[(best + 1) % tables.length]!.smallest;
  return planIntoNextLevel(version, level, [[table]]);
}

/** Plans a trivial move to the next level if possible, or else a merge. */
function planIntoNextLevel(
  version: Version,
  level: number,
  runs: readonly SortedTables[],
  shouldRewrite: RewritePredicate = wouldDropTombstones,
): CompactionPlan {
  const tables = runs.flat();
  const overlapped = overlappingTables(version.levels[level + 1]!, boundingRange(tables));
  const table = tables[0]!;
  if (tables.length === 1 && overlapped.length === 0 && !shouldRewrite(version, level + 1, table)) {
    return { kind: "move", from: level, to: level + 1, table };
  }
  return planMerge(version, level, level + 1, runs, overlapped);
}

function planMerge(
  version: Version,
  from: number,
  to: number,
  upper: readonly SortedTables[],
  overlapped: readonly TableInfo[],
): CompactionPlan {
  const above = upper.flat();
  return {
    kind: "merge",
    from,
    to,
    runs: overlapped.length === 0 ? upper : [...upper, overlapped],
    removed: [
      ...above.map(({ number }) => ({ level: from, number })),
      ...overlapped.map(({ number }) => ({ level: to, number })),
    ],
    deeper: rangesBelow(version, to, boundingRange([...above, ...overlapped])),
  };
}

/**
 * Whether `table` has many tombstones and overlaps nothing below level `to`. Rewriting such a table
 * drops its tombstones, whereas a trivial move would keep them.
 */
function wouldDropTombstones(version: Version, to: number, table: TableInfo): boolean {
  return isTombstoneHeavy(table) && rangesBelow(version, to, table).length === 0;
}

/** Returns `initial` and all tables that overlap its key range transitively, newest first. */
function transitiveOverlaps(
  level0: readonly TableInfo[],
  initial: readonly TableInfo[],
): readonly TableInfo[] {
  let group = initial;
  for (;;) {
    // The group covers one contiguous key range, so a table that overlaps the range joins the
    // group.
    const groupRange = boundingRange(group);
    const wider = level0.filter((table) => overlaps(table, groupRange));
    if (wider.length === group.length) return wider;
    group = wider;
  }
}

/** Selects tables for one manual compaction step, which reads up to `manualStepBytesMax`. */
function nextManualStepInputs(tables: SortedTables, below: SortedTables): readonly TableInfo[] {
  const overlapBytes = nextLevelOverlapBytes(tables, below);
  // If the first table overlaps nothing in the next level, select it alone for a trivial move.
  if (overlapBytes[0] === 0) return tables.slice(0, 1);
  let bytes = 0;
  let end = 0;
  while (end < tables.length && overlapBytes[end]! > 0) {
    bytes += tables[end]!.bytes + overlapBytes[end]!;
    if (end > 0 && bytes > manualStepBytesMax) break;
    end += 1;
  }
  return tables.slice(0, end);
}

/** For each table, the total size of the tables that it overlaps in the next level. */
function nextLevelOverlapBytes(tables: SortedTables, below: SortedTables): Float64Array {
  const sums = new Float64Array(tables.length);
  let at = 0;
  for (let i = 0; i < tables.length; i++) {
    const { smallest, largest } = tables[i]!;
    while (at < below.length && compare(below[at]!.largest, smallest) < 0) at += 1;
    // Leave `at` on the last overlapping table, because that table may overlap `tables[i + 1]` too.
    for (let next = at; next < below.length; next++) {
      if (compare(below[next]!.smallest, largest) > 0) break;
      sums[i]! += below[next]!.bytes;
      at = next;
    }
  }
  return sums;
}

/** Returns the sorted, coalesced key ranges of the tables below `level` that overlap `bounds`. */
function rangesBelow(version: Version, level: number, bounds: KeyRange): readonly KeyRange[] {
  const tables = version.levels
    .slice(level + 1)
    .flatMap((below) => overlappingTables(below, bounds))
    .sort((a, b) => compare(a.smallest, b.smallest));
  const joined: { smallest: Uint8Array; largest: Uint8Array }[] = [];
  for (const { smallest, largest } of tables) {
    const last = joined.at(-1);
    if (last === undefined || compare(last.largest, smallest) < 0) {
      joined.push({ smallest, largest });
    } else if (compare(last.largest, largest) < 0) {
      last.largest = largest;
    }
  }
  return joined;
}

function boundingRange(tables: readonly TableInfo[]): KeyRange {
  let { smallest, largest } = tables[0]!;
  for (const table of tables) {
    if (compare(table.smallest, smallest) < 0) smallest = table.smallest;
    if (compare(table.largest, largest) > 0) largest = table.largest;
  }
  return { smallest, largest };
}

function isTombstoneHeavy(table: TableInfo): boolean {
  return table.tombstones > heavyTombstoneRatio * table.entries;
}

function tombstoneWeightedBytes(table: TableInfo): number {
  return isTombstoneHeavy(table) ? 2 * table.bytes : table.bytes;
}

function targetLevelBytes(level: number, limits: LevelLimits): number {
  return limits.baseBytes * limits.growth ** (level - 1);
}
