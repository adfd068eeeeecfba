/**
 * Orders tables by age when there is no usable manifest. For two tables with overlapping keys:
 * - If their sequence ranges are disjoint, the table with the later range is newer.
 * - Otherwise the table created in the lower-numbered level is assumed to be newer. Within a level,
 *   the higher file number is newer. This guess can be wrong if a table was moved down twice
 *   without a rewrite, so the result sets `isOrderInferred`.
 *
 * Example: tables 12 and 15 both hold key k. If table 12 has sequence numbers 500 to 900, and table
 * 15 has 100 to 400, table 12 is newer despite its lower file number. If table 15 has 100 to 700
 * instead, the ranges overlap, and the table that was created in the lower-numbered level is taken
 * as newer.
 */
import { compare } from "../base/bytes.ts";
import { overlaps } from "../manifest/version.ts";
import type { TableInfo } from "../sstable/table-info.ts";

/** A table and the properties from which salvage infers its age. */
export interface TableAge {
  readonly info: TableInfo;
  /** The original file number, even if salvage has copied the table. */
  readonly number: number;
  /** The level in which the table was created. */
  readonly level: number;
  /** False if the table metadata is corrupt. The level and sequence range are then unknown. */
  readonly hasMetadata: boolean;
}

export interface AgeOrder {
  /** Sorted runs of disjoint tables, newest run first. */
  readonly runs: readonly (readonly TableInfo[])[];
  /** Whether the order of any two tables was guessed from their levels and file numbers. */
  readonly isOrderInferred: boolean;
}

export function orderByAge(tables: readonly TableAge[]): AgeOrder {
  const count = tables.length;
  const sorted = [...tables].sort(compareByLevelAndNumber);
  const newerCounts = new Int32Array(count);
  const older: number[][] = sorted.map(() => []);
  let isOrderInferred = false;
  for (let i = 0; i < count; i++) {
    for (let j = i + 1; j < count; j++) {
      const a = sorted[i]!;
      const b = sorted[j]!;
      if (!overlaps(a.info, b.info)) continue;
      const sequenceOrder = compareBySequence(a, b);
      if (sequenceOrder === 0) isOrderInferred = true;
      const [first, second] = sequenceOrder < 0 ? [j, i] : [i, j];
      older[first]!.push(second);
      newerCounts[second]! += 1;
    }
  }
  const order: TableAge[] = [];
  const taken = new Set<number>();
  while (order.length < count) {
    // Sort topologically, newest table first. Break a cycle by taking the first remaining table.
    const ready = sorted.findIndex((_, i) => !taken.has(i) && newerCounts[i] === 0);
    const next = ready === -1 ? sorted.findIndex((_, i) => !taken.has(i)) : ready;
    taken.add(next);
    order.push(sorted[next]!);
    for (const i of older[next]!) newerCounts[i]! -= 1;
  }
  return { runs: groupIntoRuns(order.map(({ info }) => info)), isOrderInferred };
}

/** Groups consecutive disjoint tables into runs, because fewer runs merge faster. */
function groupIntoRuns(newestFirst: readonly TableInfo[]): TableInfo[][] {
  const runs: TableInfo[][] = [];
  for (const table of newestFirst) {
    const last = runs.at(-1);
    if (last !== undefined && !last.some((other) => overlaps(other, table))) last.push(table);
    else runs.push([table]);
  }
  for (const run of runs) run.sort((a, b) => compare(a.smallest, b.smallest));
  return runs;
}

/** Compares sequence ranges. Returns 1 if `a` is newer, -1 if `b` is newer, or 0 if unknown. */
function compareBySequence(a: TableAge, b: TableAge): number {
  if (!a.hasMetadata || !b.hasMetadata) return 0;
  if (a.info.minSequence >= b.info.maxSequence) return 1;
  return b.info.minSequence >= a.info.maxSequence ? -1 : 0;
}

function compareByLevelAndNumber(a: TableAge, b: TableAge): number {
  if (a.hasMetadata && b.hasMetadata && a.level !== b.level) return a.level - b.level;
  return b.number - a.number;
}
