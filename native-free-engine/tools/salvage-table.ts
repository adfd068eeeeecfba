/** Copies the intact blocks of a damaged table into a new table. */
import { compare } from "../base/bytes.ts";
import { tableName, tablePath } from "../base/file-names.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { undefinedIfCorrupt } from "../errors.ts";
import type { BlockColumns } from "../sstable/block-columns.ts";
import { copyEntries, decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { type TableFormat, TableWriter } from "../sstable/writer.ts";

/** A byte range of a file that could not be read. */
export interface LostRegion {
  readonly file: string;
  readonly offset: number;
  readonly bytes: number;
}

export interface CopiedTable {
  /** The new table, or undefined if no block was readable. */
  readonly newTable: TableInfo | undefined;
  readonly lostRegions: readonly LostRegion[];
}

/** Copies the intact blocks of table `job.number` into the new table `job.target`. */
export function copyIntactBlocks(
  disk: Disk,
  directory: string,
  job: {
    readonly number: number;
    readonly target: number;
    readonly format: TableFormat;
    /** The original table's sequence range, if known. */
    readonly sequences: { readonly min: number; readonly max: number } | undefined;
    /** The original file size, or 0 if unknown. */
    readonly bytes: number;
  },
): CopiedTable {
  const { number, target, format } = job;
  const bytes = readWholeFile(disk, tablePath(directory, number));
  const metadata = undefinedIfCorrupt(() => decodeMetadataFromFile(bytes, number));
  const sequences = job.sequences ?? {
    min: metadata?.properties.minSequence ?? 0,
    max: metadata?.properties.maxSequence ?? 0,
  };
  const path = tablePath(directory, target);
  const writer = new TableWriter({ disk, path, number: target, format });
  const lostRegions: LostRegion[] = [];
  try {
    let lastKey: Uint8Array | undefined;
    for (const { from, to, columns } of decodeBlocks(bytes, number, metadata)) {
      if (columns !== undefined && isInOrder(columns, lastKey)) {
        copyEntries(columns, writer);
        lastKey = columns.key(columns.entryCount - 1);
      } else lostRegions.push({ file: tableName(number), offset: from, bytes: to - from });
    }
    if (metadata === undefined && job.bytes > bytes.length) {
      const offset = bytes.length;
      lostRegions.push({ file: tableName(number), offset, bytes: job.bytes - offset });
    }
    if (writer.entryCount > 0) return { newTable: writer.finish(sequences).info, lostRegions };
  } catch (error) {
    writer.abandon();
    throw error;
  }
  writer.abandon();
  return { newTable: undefined, lostRegions };
}

/** Whether a block's entries are sorted, and follow `lastKey` of the previous block. */
function isInOrder(columns: BlockColumns, lastKey: Uint8Array | undefined): boolean {
  const { entryCount, sequence } = columns;
  let previous = lastKey;
  for (let i = 0; i < entryCount; i++) {
    const key = columns.key(i);
    const order = previous === undefined ? -1 : compare(previous, key);
    if (order > 0 || (order === 0 && (i === 0 || sequence[i]! >= sequence[i - 1]!))) return false;
    previous = key;
  }
  return true;
}
