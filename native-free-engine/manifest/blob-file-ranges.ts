/**
 * After a random load, nearly every table refers to nearly every blob file. A manifest with all these
 * lists would grow with the square of the data, so engine format 3 records only the range of a long
 * list. The list itself is in the table's properties.
 */

import { blobName, blobPath, parseFileName, tablePath } from "../base/file-names.ts";
import { type BlobFileUsage, blobUsage, type HasBlobFiles } from "../blob/usage.ts";
import { byNumber } from "../blob/usage-update.ts";
import type { Disk } from "../env/disk.ts";
import { hasCode, isTransientError } from "../errors.ts";
import { readTableProperties } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { isUnrelatedFile } from "./file-evidence.ts";
import type { ManifestState } from "./version.ts";

/** The longest list that a manifest of format 3 holds. 256 blob files are 4 GiB by default. */
export const listedBlobFilesMaxDefault = 256;

/** The lowest and the highest number of the blob files that a table refers to. */
export type BlobFileRange = readonly [first: number, last: number];

/** A table as the manifest records it. */
export interface RecordedTable extends TableInfo {
  readonly blobFileRange?: BlobFileRange;
}

/** Replaces each range with the table's list of blob files. */
export function resolveBlobFileRanges(
  disk: Disk,
  directory: string,
  state: ManifestState,
): ManifestState {
  const recorded: readonly (readonly RecordedTable[])[] = state.version.levels;
  if (recorded.flat().every(({ blobFileRange }) => blobFileRange === undefined)) return state;
  const read = recorded.map((tables) =>
    tables.map((table): RecordedTable => {
      const { blobFileRange: range, ...info } = table;
      const blobs = range && readBlobFiles(disk, directory, table.number, state.hashSeed, range);
      return blobs === undefined ? table : { ...info, ...blobs };
    }),
  );
  const levels = read.map((tables) =>
    tables.map(({ blobFileRange: range, ...info }): TableInfo => {
      const blobFiles = range && assumeBlobFiles(disk, directory, range, read.flat());
      return blobFiles?.length ? { ...info, blobFiles } : info;
    }),
  );
  return { ...state, version: { ...state.version, levels }, hasBlobFileRanges: true };
}

/** Returns undefined for an unreadable table. Whatever uses the table later reports the error. */
function readBlobFiles(
  disk: Disk,
  directory: string,
  number: number,
  hashSeed: number,
  [first, last]: BlobFileRange,
): HasBlobFiles | undefined {
  try {
    const found = readTableProperties(disk, tablePath(directory, number), number);
    const { blobFiles, blobRawBytes } = found.properties;
    if (blobFiles === undefined || found.hashSeed !== hashSeed) return undefined;
    if (blobFiles[0]!.number < first || blobFiles.at(-1)!.number > last) return undefined;
    return { blobFiles, ...(blobRawBytes !== undefined && { blobRawBytes }) };
  } catch (error) {
    if (isTransientError(error)) throw error;
    return undefined;
  }
}

/**
 * An unreadable table counts as the user of all that the other tables do not use in its range. Its
 * values then stay on disk for a repair.
 */
function assumeBlobFiles(
  disk: Disk,
  directory: string,
  [first, last]: BlobFileRange,
  tables: readonly TableInfo[],
): BlobFileUsage[] {
  const known = blobUsage(tables);
  const files: BlobFileUsage[] = [];
  for (const { kind, number } of disk.listSync(directory).map(parseFileName)) {
    if (kind !== "blob" || number < first || number > last) continue;
    const others = known.get(number);
    if (others === undefined && isUnrelatedFile(disk, directory, blobName(number))) continue;
    const bytes = others?.bytes ?? fileBytes(disk, blobPath(directory, number));
    const referencedBytes = Math.max(1, bytes - (others?.referencedBytes ?? 0));
    if (bytes > 0) files.push({ number, bytes, referencedBytes });
  }
  return files.sort(byNumber);
}

/** Returns 0 for a file that a running engine has just deleted. */
function fileBytes(disk: Disk, path: string): number {
  try {
    const file = disk.openSync(path, "read");
    try {
      return file.bytesSync();
    } finally {
      file.closeSync();
    }
  } catch (error) {
    if (hasCode(error, "ENOENT")) return 0;
    throw error;
  }
}
