/** Finds the compaction inputs that have expired entirely, and can be deleted without a read. */
import { overlaps } from "../manifest/version.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { KeyRange } from "./job.ts";

/**
 * Returns the sorted runs (newest first) that a compaction must read. An expired table is still
 * read if it overlaps older data that remains, because its entries may have to shadow that data.
 */
export function withoutExpiredTables(
  runs: readonly (readonly TableInfo[])[],
  deeper: readonly KeyRange[],
  isFullyExpired: (table: TableInfo) => boolean,
): TableInfo[][] {
  const older = [...deeper];
  const remaining: TableInfo[][] = [];
  for (const run of runs.toReversed()) {
    const tables = run.filter(
      (table) => !isFullyExpired(table) || older.some((range) => overlaps(table, range)),
    );
    older.push(...tables);
    if (tables.length > 0) remaining.unshift(tables);
  }
  return remaining;
}
