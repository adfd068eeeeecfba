/** Copies the intact blocks of a damaged table into a new table, with their readable values. */
import { compare } from "../base/bytes.ts";
import { blobBit, isBlobReference, kindTombstone } from "../base/cursor.ts";
import { tableName, tablePath } from "../base/file-names.ts";
import { type BlobReference, readReference } from "../blob/reference.ts";
import type { BlobFormat } from "../blob/writer.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { undefinedIfCorrupt } from "../errors.ts";
import type { BlockColumns } from "../sstable/block-columns.ts";
import { decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { type TableFormat, TableWriter } from "../sstable/writer.ts";
import { referencesIn } from "./blob-checker.ts";
import type { BlobSalvage } from "./salvage-blobs.ts";

const blobFormat: BlobFormat = { valueBytesMin: 1024, compression: "none" };
const emptyValue = new Uint8Array(0);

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
  blobs: BlobSalvage,
  job: {
    readonly number: number;
    readonly target: number;
    readonly format: TableFormat;
    /** The original table's sequence range, if known. */
    readonly sequences: { readonly min: number; readonly max: number } | undefined;
    /** The original file size, or 0 if unknown. */
    readonly bytes: number;
    /** Whether the manifest lists the table, or undefined if there is no intact manifest. */
    readonly isListed: boolean | undefined;
  },
): CopiedTable {
  const { number, target } = job;
  const bytes = readWholeFile(disk, tablePath(directory, number));
  const metadata = undefinedIfCorrupt(() => decodeMetadataFromFile(bytes, number));
  const sequences = job.sequences ?? {
    min: metadata?.properties.minSequence ?? 0,
    max: metadata?.properties.maxSequence ?? 0,
  };
  const path = tablePath(directory, target);
  // Only a table with references gets a blob file, so that a database in format 1 stays in it.
  const hasReferences = referencesIn(bytes, number).next().done !== true;
  const format = { ...job.format, blobs: hasReferences ? blobFormat : undefined };
  const blobFileBytes = (file: number) => blobs.fileBytes(file);
  const writer = new TableWriter({ disk, path, number: target, format, blobFileBytes });
  // A crash can leave obsolete or unfinished tables without their blob files. Other tables or the WAL
  // hold those values, and a tombstone would hide them. An unfinished table has no metadata, and
  // refers past the end of its own blob file.
  const isLeftover = (reference: BlobReference): boolean => {
    if (job.isListed !== undefined) return !job.isListed;
    const isPastEnd = reference.offset + reference.recordBytes > blobs.fileBytes(reference.number);
    return metadata === undefined && reference.number === number && isPastEnd;
  };
  const lostRegions: LostRegion[] = [];
  try {
    let lastKey: Uint8Array | undefined;
    for (const { from, to, columns } of decodeBlocks(bytes, number, metadata)) {
      if (columns !== undefined && isInOrder(columns, lastKey)) {
        copyBlock(columns, writer, blobs, isLeftover);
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

/**
 * Adds a block's entries to the new table. The values of damaged blob files are copied. An unreadable
 * value becomes a tombstone, so that an older value of its key does not reappear.
 */
function copyBlock(
  columns: BlockColumns,
  writer: TableWriter,
  blobs: BlobSalvage,
  isLeftover: (reference: BlobReference) => boolean,
): void {
  for (let i = 0; i < columns.entryCount; i++) {
    const key = columns.key(i);
    const add = (value: Uint8Array, kind: number, expiry = columns.expiry[i]!) =>
      writer.add(key, 0, key.length, value, 0, value.length, kind, columns.sequence[i]!, expiry);
    const [kind, valueAt] = [columns.kind[i]!, columns.valueAt[i]!];
    const stored = columns.bytes.subarray(valueAt, valueAt + columns.valueLength[i]!);
    if (!isBlobReference(kind)) {
      add(stored, kind);
      continue;
    }
    const reference = readReference(stored, 0);
    const value = blobs.read(reference);
    if (value === undefined) {
      blobs.reportLostValue(key, reference);
      if (!isLeftover(reference)) add(emptyValue, kindTombstone, 0);
    } else if (blobs.isDamaged(reference.number)) add(value, kind & ~blobBit);
    else add(stored, kind);
  }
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
