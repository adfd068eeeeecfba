/** Copies the intact blocks of a damaged table into a new table, with their readable values. */
import { tableName, tablePath } from "../base/file-names.ts";
import type { BlobReference } from "../blob/reference.ts";
import type { BlobFormat } from "../blob/writer.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { undefinedIfCorrupt } from "../errors.ts";
import { type BlobReplacement, copyTable } from "../sstable/copy-table.ts";
import { decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { type TableFormat, TableWriter } from "../sstable/writer.ts";
import { referencesIn } from "./blob-checker.ts";
import type { BlobSalvage } from "./salvage-blobs.ts";

const blobFormat: BlobFormat = { valueBytesMin: 1024, compression: "none" };

/** A byte range of a file that could not be read. */
export interface LostRegion {
  /** The file that has an unreadable region. */
  readonly file: string;
  /** The byte offset at which the unreadable region starts. */
  readonly offset: number;
  /** The length of the unreadable region in bytes. */
  readonly bytes: number;
}

export interface CopiedTable {
  /** The new table, or undefined if no block was readable. */
  readonly newTable: TableInfo | undefined;
  readonly lostRegions: readonly LostRegion[];
}

/** Copies the intact blocks of table `job.number` into the new table `job.target`. */
export async function copyIntactBlocks(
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
): Promise<CopiedTable> {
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
  const replaceBlob = (key: Uint8Array, reference: BlobReference): BlobReplacement => {
    const value = blobs.read(reference);
    if (value !== undefined) return blobs.isDamaged(reference.number) ? value : "reference";
    blobs.reportLostValue(key, reference);
    return isLeftover(reference) ? "nothing" : "tombstone";
  };
  const blocks = decodeBlocks(bytes, number, metadata);
  const { output, regions } = await copyTable(blocks, writer, { sequences, replaceBlob });
  const file = tableName(number);
  const lostRegions = regions
    .filter(({ keys }) => keys === undefined)
    .map(({ from, to }) => ({ file, offset: from, bytes: to - from }));
  if (metadata === undefined && job.bytes > bytes.length)
    lostRegions.push({ file, offset: bytes.length, bytes: job.bytes - bytes.length });
  return { newTable: output, lostRegions };
}
