/** Builds SSTable metadata without real files, for tests of `Version` and the compaction picker. */

import {
  type AddedTable,
  applyEdit,
  emptyVersion,
} from "../../native-free-engine/manifest/version.ts";
import type { TableInfo } from "../../native-free-engine/sstable/table-info.ts";

export function key(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

export function fakeTable(
  number: number,
  smallest: string,
  largest: string,
  fields: Partial<TableInfo> = {},
): TableInfo {
  return {
    number,
    bytes: 1000,
    smallest: key(smallest),
    largest: key(largest),
    entries: 10,
    tombstones: 0,
    minSequence: 8 * number,
    maxSequence: 8 * number + 7,
    firstExpiry: 0,
    ...fields,
  };
}

/** Builds a `Version` in which argument i lists the tables of level i. */
export function versionOf(...levels: readonly (readonly TableInfo[])[]) {
  const added: AddedTable[] = levels.flatMap((tables, level) =>
    tables.map((table) => ({ level, table })),
  );
  return applyEdit(emptyVersion, { added, removed: [] });
}

export function fileNumbers(tables: readonly TableInfo[]): number[] {
  return tables.map((table) => table.number);
}
