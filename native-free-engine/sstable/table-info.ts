/** A table's entry in the manifest. */
import { blobName, tableName } from "../base/file-names.ts";
import type { BlobFileUsage, HasBlobFiles } from "../blob/usage.ts";

export interface TableInfo extends HasBlobFiles {
  /** File number. Tables, WAL files and manifests share one counter. */
  readonly number: number;
  readonly bytes: number;
  /** Uncompressed size of the blocks. Present only if it exceeds `bytes`. */
  readonly rawBytes?: number;
  /** First and last key in the table. */
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
  readonly entries: number;
  readonly tombstones: number;
  /** Range of the sequence numbers that the entries had when they were first written. */
  readonly minSequence: number;
  readonly maxSequence: number;
  /** Earliest expiry among the entries, 0 when none expires. */
  readonly firstExpiry: number;
}

/**
 * A table's size as compaction work. A table that is compressed to under a half counts as half of
 * its uncompressed size, because merge time depends on that size.
 */
export function mergeBytes({ bytes, rawBytes = 0 }: Pick<TableInfo, "bytes" | "rawBytes">): number {
  return Math.max(bytes, rawBytes / 2);
}

/** Returns the blob file that was written together with a table, if there is one. */
function ownBlobFile({ number, blobFiles }: TableInfo): BlobFileUsage | undefined {
  return blobFiles?.find((file) => file.number === number);
}

/** Names of the files that were written for a new table. */
export function writtenFileNames(table: TableInfo): string[] {
  const { number } = table;
  return ownBlobFile(table) ? [tableName(number), blobName(number)] : [tableName(number)];
}

/** Total size of the files that were written for new tables. */
export function writtenBytes(tables: readonly TableInfo[]): number {
  return tables.reduce((sum, table) => sum + table.bytes + (ownBlobFile(table)?.bytes ?? 0), 0);
}
