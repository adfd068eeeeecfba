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
  bytesOf,
  overlapping,
  overlapSpan,
  overlaps,
  type RemovedTable,
  type Version,
} from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import type { TableMeta } from "../sstable/table-info.ts";
import type { KeyRange } from "./job.ts";

/** Round-robin state: per level, the key at which the next search starts. */
export interface PickState {
  readonly cursors: (Uint8Array | undefined)[];
}

export type Plan =
  | {
      readonly kind: "merge";
      readonly from: number;
      readonly to: number;
      /** Newest first. */
      readonly runs: readonly (readonly TableMeta[])[];
      readonly removed: readonly RemovedTable[];
      readonly deeper: readonly KeyRange[];
    }
  | {
      readonly kind: "move";
      readonly from: number;
      readonly to: number;
      readonly table: TableMeta;
    };

/** Above this tombstone ratio a table's size counts double, since compacting it frees space. */
const tombstoneShare = 0.3;
/** Input limit for one step of a manual compaction. A step always takes at least one table. */
const stepBytesMax = 256 << 20;
/**
 * Compaction debt (bytes over the level targets) at which write stalls start and peak, in multiples
 * of level 1's target size.
 */
const debtSlowAt = 8;
const debtStopAt = 32;

export interface RangeState {
  readonly now: number;
  /** A file number allocated when the manual compaction began. Lower numbers predate it. */
  readonly before: number;
  /** Whether a table contains overwritten versions that were kept for snapshots. */
  readonly holdsOld?: (table: TableMeta) => boolean;
}

/** Whether to rewrite a table instead of moving it, because a rewrite may drop entries. */
type MustRead = (version: Version, to: number, table: TableMeta) => boolean;

/** Plans a compaction of the level with the highest score of at least 1. Updates `state`. */
export function pickCompaction(
  version: Version,
  limits: LevelLimits,
  state: PickState,
): Plan | undefined {
  let urgent = -1;
  let highest = 0;
  for (let level = 0; level < levelCount - 1; level++) {
    const score = scoreOf(version, level, limits);
    if (score < 1 || score <= highest) continue;
    urgent = level;
    highest = score;
  }
  if (urgent === -1) return undefined;
  return urgent === 0 ? pickFresh(version, version.levels[0]!) : pickFrom(version, urgent, state);
}

/** A level's size relative to its target. A score of 1 or more triggers compaction. */
export function scoreOf(version: Version, level: number, limits: LevelLimits): number {
  const tables = version.levels[level]!;
  if (level === 0) return tables.length / limits.l0Trigger;
  let bytes = 0;
  for (const table of tables) bytes += weightOf(table);
  return bytes / targetBytes(level, limits);
}

/**
 * Plans a compaction for an idle database. Empties level 0 first, because each of its tables slows
 * every read, then merges tombstone-heavy tables into the tables below them.
 */
export function pickIdle(version: Version): Plan | undefined {
  const fresh = version.levels[0]!;
  if (fresh.length > 0) return pickFresh(version, fresh);
  for (let level = 1; level < levelCount - 1; level++) {
    const below = version.levels[level + 1]!;
    if (below.length === 0) continue;
    const useful = version.levels[level]!.find((table) => {
      if (!isDense(table)) return false;
      const [from, to] = overlapSpan(below, table);
      return from < to;
    });
    if (useful !== undefined) return descend(version, level, [useful]);
  }
  return undefined;
}

/**
 * Plans the next step of a manual range compaction, or returns undefined when it is done. Tables in
 * the range move down level by level. Bottom-level tables are rewritten once if that may drop
 * entries. In level 0 and the bottom level, tables created after the start are ignored, so the
 * compaction terminates under concurrent writes.
 */
export function pickRange(
  version: Version,
  bounds: { readonly low: Uint8Array | undefined; readonly high: Uint8Array | undefined },
  state: RangeState,
): Plan | undefined {
  const mayLose: MustRead = (_version, _to, table) =>
    table.tombstones > 0 || table.firstExpiry > 0 || state.holdsOld?.(table) === true;
  const within = { smallest: bounds.low, largest: bounds.high };
  const fresh = version.levels[0]!.filter((table) => table.number < state.before);
  if (fresh.some((table) => overlaps(table, within))) {
    const inside = fresh.findLast((table) => overlaps(table, within))!;
    return pickFresh(version, fresh, inside, mayLose);
  }
  const touched = version.levels.map((tables, level) =>
    level === 0 ? [] : overlapping(tables, within.smallest, within.largest),
  );
  const highest = touched.findIndex((tables) => tables.length > 0);
  const lowest = touched.findLastIndex((tables) => tables.length > 0);
  if (highest === -1) return undefined;
  if (highest < lowest) {
    const step = firstStep(touched[highest]!, version.levels[highest + 1]!);
    return descend(version, highest, step, mayLose);
  }
  const stale = touched[lowest]!.find(
    (table) =>
      table.number < state.before &&
      (table.tombstones > 0 ||
        (table.firstExpiry > 0 && table.firstExpiry <= state.now) ||
        state.holdsOld?.(table) === true),
  );
  return stale === undefined ? undefined : merge(version, lowest, lowest, [[stale]], []);
}

/**
 * Returns the write stall intensity, from 0 (none) to 1 (maximum), based on the level 0 table count
 * (including pending flushes) and on the compaction debt of deeper levels.
 */
export function pressure(version: Version, limits: LevelLimits, waitingFlushes: number): number {
  const fresh = version.levels[0]!.length;
  const excess = fresh < limits.l0SlowAt ? 0 : fresh + waitingFlushes - limits.l0SlowAt;
  const length = excess / (limits.l0StopAt - limits.l0SlowAt);
  let debtBytes = 0;
  for (let level = 1; level < levelCount - 1; level++) {
    debtBytes += Math.max(0, bytesOf(version.levels[level]!) - targetBytes(level, limits));
  }
  const debt = (debtBytes / limits.baseBytes - debtSlowAt) / (debtStopAt - debtSlowAt);
  return Math.min(1, Math.max(0, length, debt));
}

/**
 * Plans a compaction of `first` (default: the oldest table) and all level 0 tables that overlap it
 * transitively. `level0` is ordered newest first and may omit only the newest tables.
 */
function pickFresh(
  version: Version,
  fresh: readonly TableMeta[],
  first = fresh.at(-1)!,
  mustRead: MustRead = wouldLose,
): Plan {
  const group = connectedWith(fresh, first);
  const below = version.levels[1]!;
  const { smallest, largest } = hull(group);
  const reached = overlapping(below, smallest, largest);
  const alone = group.length === 1 && reached.length === 0;
  if (alone && !mustRead(version, 1, first)) return { kind: "move", from: 0, to: 1, table: first };
  const runs = group.map((table) => [table]);
  return merge(version, 0, 1, runs, reached);
}

/** Picks the table with the lowest overlap ratio with the next level. Ties go round-robin. */
function pickFrom(version: Version, level: number, state: PickState): Plan {
  const tables = version.levels[level]!;
  const overlapBytes = bytesBelow(tables, version.levels[level + 1]!);
  const cursor = state.cursors[level];
  const [start] =
    cursor === undefined ? [0] : overlapSpan(tables, { smallest: cursor, largest: undefined });
  let best = -1;
  let least = Number.POSITIVE_INFINITY;
  for (let i = 0; i < tables.length; i++) {
    const at = (start + i) % tables.length;
    const ratio = overlapBytes[at]! / Math.max(1, weightOf(tables[at]!));
    if (ratio >= least) continue;
    least = ratio;
    best = at;
  }
  const table = tables[best]!;
  state.cursors[level] = tables[(best + 1) % tables.length]!.smallest;
  return descend(version, level, [table]);
}

/** Plans a trivial move of adjacent tables to the next level if possible, or else a merge. */
function descend(
  version: Version,
  level: number,
  tables: readonly TableMeta[],
  mustRead: MustRead = wouldLose,
): Plan {
  const { smallest, largest } = hull(tables);
  const reached = overlapping(version.levels[level + 1]!, smallest, largest);
  const table = tables[0]!;
  if (tables.length === 1 && reached.length === 0 && !mustRead(version, level + 1, table)) {
    return { kind: "move", from: level, to: level + 1, table };
  }
  return merge(version, level, level + 1, [tables], reached);
}

function merge(
  version: Version,
  from: number,
  to: number,
  upper: readonly (readonly TableMeta[])[],
  reached: readonly TableMeta[],
): Plan {
  const above = upper.flat();
  return {
    kind: "merge",
    from,
    to,
    runs: reached.length === 0 ? upper : [...upper, reached],
    removed: [
      ...above.map(({ number }) => ({ level: from, number })),
      ...reached.map(({ number }) => ({ level: to, number })),
    ],
    deeper: rangesBelow(version, to, hull([...above, ...reached])),
  };
}

/** True for a tombstone-heavy table with no data below it. A move would keep the tombstones. */
function wouldLose(version: Version, to: number, table: TableMeta): boolean {
  return isDense(table) && rangesBelow(version, to, table).length === 0;
}

/** Returns `first` and all tables that overlap it transitively, newest first. */
function connectedWith(fresh: readonly TableMeta[], first: TableMeta): readonly TableMeta[] {
  let group: readonly TableMeta[] = [first];
  for (;;) {
    // The group's key ranges have no gaps, so testing against their union is exact.
    const reach = hull(group);
    const wider = fresh.filter((table) => overlaps(table, reach));
    if (wider.length === group.length) return wider;
    group = wider;
  }
}

/** Returns the leading tables that fit in `stepBytesMax`, counting their next-level overlap. */
function firstStep(
  tables: readonly TableMeta[],
  below: readonly TableMeta[],
): readonly TableMeta[] {
  const overlapBytes = bytesBelow(tables, below);
  // A table without overlap is taken alone, to allow a trivial move.
  if (overlapBytes[0] === 0) return tables.slice(0, 1);
  let bytes = 0;
  let end = 0;
  while (end < tables.length && overlapBytes[end]! > 0) {
    bytes += tables[end]!.bytes + overlapBytes[end]!;
    if (end > 0 && bytes > stepBytesMax) break;
    end += 1;
  }
  return tables.slice(0, end);
}

/** For each table, the total size of the tables that it overlaps in the next level. */
function bytesBelow(tables: readonly TableMeta[], below: readonly TableMeta[]): Float64Array {
  const sums = new Float64Array(tables.length);
  let at = 0;
  for (let i = 0; i < tables.length; i++) {
    const { smallest, largest } = tables[i]!;
    while (at < below.length && compare(below[at]!.largest, smallest) < 0) at += 1;
    // The last overlapping table may also overlap `tables[i + 1]`, so `at` does not pass it.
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
    .flatMap((below) => overlapping(below, bounds.smallest, bounds.largest))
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

function hull(tables: readonly TableMeta[]): KeyRange {
  let { smallest, largest } = tables[0]!;
  for (const table of tables) {
    if (compare(table.smallest, smallest) < 0) smallest = table.smallest;
    if (compare(table.largest, largest) > 0) largest = table.largest;
  }
  return { smallest, largest };
}

function isDense(table: TableMeta): boolean {
  return table.tombstones > tombstoneShare * table.entries;
}

function weightOf(table: TableMeta): number {
  return isDense(table) ? 2 * table.bytes : table.bytes;
}

function targetBytes(level: number, limits: LevelLimits): number {
  return limits.baseBytes * limits.growth ** (level - 1);
}
