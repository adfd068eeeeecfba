/**
 * Plans leveled compactions. Invariants:
 * - Among overlapping level 0 tables, an older table leaves level 0 no later than a newer one.
 * - A compaction includes every output-level table that overlaps its inputs.
 * - A trivial move (no rewrite) requires that the table overlaps nothing in the output level.
 * - A compaction reads at most `inputBytesMax` from each level. A table that overlaps more than
 *   that is first split into narrower tables.
 *
 * A sorted run is a list of tables in key order that do not overlap. Each level below level 0 is
 * one sorted run. The base level is the level into which level 0 is compacted. Split keys are the
 * keys at which a flush or compaction starts a new output table.
 *
 * Example: level 0 has table 7, with keys a to m, and the newer table 9, with keys k to z. Both
 * hold key k. If table 9 left level 0 alone, reads would find the older version of k first. So
 * table 7 leaves first, or both leave in one compaction. A compaction of both also includes each
 * table of the base level that overlaps the keys a to z.
 */

import { compare } from "../base/bytes.ts";
import { levelCount } from "../base/limits.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import {
  overlapIndexRange,
  overlappingTables,
  overlaps,
  type RemovedTable,
  sortedRunsOf,
  sublevelsOf,
  type Version,
  type VersionEdit,
} from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { KeyRange } from "./job.ts";
import {
  baseLevel,
  canAddLevel,
  compactionScores,
  deepestLevel,
  isTombstoneHeavy,
  tombstoneWeightedBytes,
} from "./level-sizes.ts";
import {
  inputBytesMax,
  keysInside,
  level0InputBytesMax,
  partitionKeys,
  totalMergeBytes,
} from "./split-keys.ts";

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
      /** The key range of all inputs. */
      readonly range: KeyRange;
      /** Key ranges of the tables below the output level. Tombstones in these ranges are kept. */
      readonly deeper: readonly KeyRange[];
      /** Keys that limit the overlap of each output table with the next level. */
      readonly splitKeys: readonly Uint8Array[];
      /** Blob files whose live values the merge should relocate. */
      readonly blobTargets?: readonly BlobFileUsage[];
    }
  | {
      /** Changes the level of tables without rewriting them. */
      readonly kind: "move";
      readonly from: number;
      readonly to: number;
      readonly edit: VersionEdit;
    };

/** Whether to rewrite `table` to drop obsolete entries, instead of moving it to the next level. */
type RewritePredicate = (table: TableInfo) => boolean;

interface Level0Options {
  /** The tables that may be compacted, newest first. Must include every table older than one. */
  readonly candidates?: readonly TableInfo[];
  /** Tables to include even if they do not overlap the other inputs. */
  readonly batch?: ReadonlySet<TableInfo>;
  readonly shouldRewrite?: RewritePredicate;
}

/** Plans a compaction of the highest-scoring level, if its score is 1 or more. Updates `state`. */
export function pickCompaction(
  version: Version,
  limits: LevelLimits,
  state: PickState,
): CompactionPlan | undefined {
  const scores = compactionScores(version, limits);
  const highest = Math.max(...scores);
  return highest < 1 ? undefined : pickFromLevel(version, limits, scores.indexOf(highest), state);
}

/**
 * Plans a step towards fewer sorted runs: a compaction of the first non-empty level. Returns
 * undefined if one level below level 0 holds all tables.
 */
export function pickNewestRun(version: Version, limits: LevelLimits): CompactionPlan | undefined {
  const level = version.levels.findIndex((tables) => tables.length > 0);
  if (level !== 0 && sortedRunsOf(version).length <= 1) return undefined;
  return pickFromLevel(version, limits, level, { cursors: [] });
}

/** Plans a merge of a tombstone-heavy table into the tables below it. */
export function pickTombstoneCompaction(
  version: Version,
  limits: LevelLimits,
): CompactionPlan | undefined {
  for (let level = 1; level < levelCount - 1; level++) {
    const below = version.levels[level + 1]!;
    const candidate = version.levels[level]!.find(
      (table) => isTombstoneHeavy(table) && overlappingTables(below, table).length > 0,
    );
    if (candidate !== undefined) return planIntoNextLevel(version, limits, level, [candidate]);
  }
  return undefined;
}

/**
 * Plans the next step in compacting `table` into the next level. Returns undefined once the table,
 * and any tables that it was split into, have left `level`. Parts that overlap none of `ranges` stay.
 */
export function planPushDown(
  version: Version,
  limits: LevelLimits,
  level: number,
  table: TableInfo,
  ranges: readonly KeyRange[] = [table],
): CompactionPlan | undefined {
  const tables = version.levels[level]!;
  if (level === 0) return tables.includes(table) ? planLevel0(version, limits, table) : undefined;
  if (level >= deepestLevel(version)) return undefined;
  const part = overlappingTables(tables, table).find(
    (each) => each.maxSequence === table.maxSequence && ranges.some((r) => overlaps(each, r)),
  );
  return part && planIntoNextLevel(version, limits, level, [part]);
}

/**
 * Plans the next step in rewriting `table` to drop obsolete entries, unless the table has been
 * removed. Includes tables of `batch` from its level, to share the fixed cost of a compaction. Level
 * 0 tables go to the base level, because new file numbers would make them the newest of level 0.
 */
export function planRewrite(
  version: Version,
  limits: LevelLimits,
  table: TableInfo,
  batch: ReadonlySet<TableInfo>,
): CompactionPlan | undefined {
  const level = version.levels.findIndex((tables) => tables.includes(table));
  if (level === -1) return undefined;
  if (level === 0) return planLevel0(version, limits, table, { batch, shouldRewrite: () => true });
  const tables = version.levels[level]!;
  const inputs = [table];
  for (const next of tables.slice(tables.indexOf(table) + 1)) {
    if (!batch.has(next) || totalMergeBytes([...inputs, next]) > inputBytesMax(limits)) break;
    inputs.push(next);
  }
  return planInPlace(version, limits, level, inputs);
}

/**
 * Plans the next step in moving `target` out of level 0. If older tables overlap it, the step may
 * compact only those.
 */
export function planLevel0(
  version: Version,
  limits: LevelLimits,
  target: TableInfo,
  { candidates = version.levels[0]!, batch, shouldRewrite }: Level0Options = {},
): CompactionPlan {
  const first = withOlderOverlaps(candidates, target).at(-1)!;
  let to = baseLevel(version, limits);
  // A table that was flushed without split keys cannot be split within level 0, because that would
  // change its age. It goes to an empty level above the base level, which splits it.
  if (to > 0 && needsSplit(first, version.levels[to]!, limits)) to -= 1;
  if (to === 0 && canAddLevel(version)) return planAddLevel(version);
  to = Math.max(1, to);
  const inputs = growLevel0Inputs(candidates, first, version.levels[to]!, limits, batch);
  return planMoveOrMerge(version, limits, 0, to, sublevelsOf(inputs), shouldRewrite);
}

/** Plans a compaction of adjacent `tables` into the next level, or a split that must precede it. */
export function planIntoNextLevel(
  version: Version,
  limits: LevelLimits,
  level: number,
  tables: SortedTables,
  shouldRewrite?: RewritePredicate,
): CompactionPlan {
  return needsSplit(boundingRange(tables), version.levels[level + 1]!, limits)
    ? planInPlace(version, limits, level, tables)
    : planMoveOrMerge(version, limits, level, level + 1, [tables], shouldRewrite);
}

/** Plans a rewrite of adjacent `tables` within their level. */
export function planInPlace(
  version: Version,
  limits: LevelLimits,
  level: number,
  tables: SortedTables,
): CompactionPlan {
  return planMerge(version, limits, level, level, [tables], []);
}

function pickFromLevel(
  version: Version,
  limits: LevelLimits,
  level: number,
  state: PickState,
): CompactionPlan {
  return level === 0
    ? planLevel0(version, limits, version.levels[0]!.at(-1)!)
    : planIntoNextLevel(version, limits, level, [pickMinOverlap(version, level, state)]);
}

/** Picks the table with the lowest ratio of next-level overlap to size. Ties go round-robin. */
function pickMinOverlap(version: Version, level: number, state: PickState): TableInfo {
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
  state.cursors[level] = tables[(best + 1) % tables.length]!.smallest;
  return tables[best]!;
}

/**
 * Starts with `first`, which must overlap no older table. Adds overlapping tables, oldest first,
 * while the compaction stays within its limits. Returns the tables newest first.
 */
function growLevel0Inputs(
  candidates: readonly TableInfo[],
  first: TableInfo,
  base: SortedTables,
  limits: LevelLimits,
  batch: ReadonlySet<TableInfo> | undefined,
): TableInfo[] {
  const overlapBytes = (range: KeyRange) => totalMergeBytes(overlappingTables(base, range));
  const overlapBytesMax = Math.max(inputBytesMax(limits), overlapBytes(first));
  let inputs = new Set([first]);
  let range: KeyRange = first;
  for (const table of candidates.toReversed()) {
    if (inputs.has(table) || !(overlaps(table, range) || batch?.has(table) === true)) continue;
    const grown = [...new Set([...inputs, ...withOlderOverlaps(candidates, table)])];
    const grownRange = boundingRange(grown);
    const grownOverlap = overlapBytes(grownRange);
    if (grownOverlap > overlapBytesMax) continue;
    if (totalMergeBytes(grown) > level0InputBytesMax(grownOverlap, limits)) continue;
    inputs = new Set(grown);
    range = grownRange;
  }
  return candidates.filter((table) => inputs.has(table));
}

/** Returns `newest` and the older tables that overlap it transitively, newest first. */
function withOlderOverlaps(level0: readonly TableInfo[], newest: TableInfo): TableInfo[] {
  const group = [newest];
  let range: KeyRange = newest;
  for (const table of level0.slice(level0.indexOf(newest) + 1)) {
    if (!overlaps(table, range)) continue;
    group.push(table);
    range = boundingRange([range, table]);
  }
  return group;
}

/** Whether `range` overlaps too much of `below`, and split keys can divide it. */
function needsSplit(range: KeyRange, below: SortedTables, limits: LevelLimits): boolean {
  const overlapped = overlappingTables(below, range);
  return overlapped.length > 1 && totalMergeBytes(overlapped) > inputBytesMax(limits);
}

/** Plans a move of every level but level 0 to the next one, which makes level 1 empty. */
function planAddLevel({ levels }: Version): CompactionPlan {
  const tables = levels.flatMap((each, level) =>
    level === 0 ? [] : each.map((table) => ({ level, table })),
  );
  const added = tables.map(({ level, table }) => ({ level: level + 1, table }));
  const removed = tables.map(({ level, table }) => ({ level, number: table.number }));
  return { kind: "move", from: 1, to: 2, edit: { added, removed } };
}

/** Plans a trivial move if possible, or else a merge. */
function planMoveOrMerge(
  version: Version,
  limits: LevelLimits,
  from: number,
  to: number,
  runs: readonly SortedTables[],
  shouldRewrite: RewritePredicate = (table) => wouldDropTombstones(version, to, table),
): CompactionPlan {
  const tables = runs.flat();
  const overlapped = overlappingTables(version.levels[to]!, boundingRange(tables));
  const table = tables[0]!;
  if (tables.length > 1 || overlapped.length > 0 || shouldRewrite(table))
    return planMerge(version, limits, from, to, runs, overlapped);
  const edit = { added: [{ level: to, table }], removed: [{ level: from, number: table.number }] };
  return { kind: "move", from, to, edit };
}

function planMerge(
  version: Version,
  limits: LevelLimits,
  from: number,
  to: number,
  upper: readonly SortedTables[],
  overlapped: readonly TableInfo[],
): CompactionPlan {
  const above = upper.flat();
  const range = boundingRange([...above, ...overlapped]);
  const grandparents = overlappingTables(version.levels[to + 1] ?? [], range);
  return {
    kind: "merge",
    from,
    to,
    runs: overlapped.length === 0 ? upper : [...upper, overlapped],
    removed: [
      ...above.map(({ number }) => ({ level: from, number })),
      ...overlapped.map(({ number }) => ({ level: to, number })),
    ],
    range,
    deeper: rangesBelow(version, to, range),
    splitKeys: keysInside(partitionKeys(grandparents, limits), range),
  };
}

/**
 * Whether `table` has many tombstones and overlaps nothing below level `to`. Rewriting such a table
 * drops its tombstones, whereas a trivial move would keep them.
 */
function wouldDropTombstones(version: Version, to: number, table: TableInfo): boolean {
  return isTombstoneHeavy(table) && rangesBelow(version, to, table).length === 0;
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
  // Without its tombstone, a key that was deleted in a lost range would count as lost again.
  const lost = (version.lostKeys ?? [])
    .flatMap(({ ranges }) => ranges)
    .map(({ gte, lt }) => ({ smallest: gte, largest: lt }));
  const tables = version.levels
    .slice(level + 1)
    .flatMap((below): readonly KeyRange[] => overlappingTables(below, bounds))
    .concat(lost)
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

function boundingRange(tables: readonly KeyRange[]): KeyRange {
  let { smallest, largest } = tables[0]!;
  for (const table of tables) {
    if (compare(table.smallest, smallest) < 0) smallest = table.smallest;
    if (compare(table.largest, largest) > 0) largest = table.largest;
  }
  return { smallest, largest };
}
