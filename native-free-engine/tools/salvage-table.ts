/**
 * Copies the intact blocks of a damaged table into a new table. If the index is corrupt, the file
 * is scanned for block trailers. A trailer stores only the uncompressed length, so a compressed
 * block can be found only if it directly follows an intact block or starts the file.
 */

import { compare, readU32 } from "../base/bytes.ts";
import { tableName, tablePath } from "../base/file-names.ts";
import { locationSeed } from "../base/hash.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { undefinedIfCorrupt } from "../errors.ts";
import { BlockColumns } from "../sstable/block-columns.ts";
import { decompress } from "../sstable/compression.ts";
import { codecNone, codecValues, trailerBytes, validateBlock } from "../sstable/format.ts";
import { decodeMetadataFromFile, type TableMetadata } from "../sstable/metadata.ts";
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

/** A byte range that holds either one block with its trailer, or unrecognized data. */
export type TableRegion = { readonly from: number; readonly to: number; readonly isBlock: boolean };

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
    const copier = new BlockCopier(writer, bytes);
    for (const { from, to, isBlock } of tableRegions(bytes, number, metadata)) {
      const seed = locationSeed(number, from);
      const isIntact = isBlock && validateBlock(bytes, from, to - from, seed) === undefined;
      if (isIntact && copier.copyBlock(from, to)) continue;
      lostRegions.push({ file: tableName(number), offset: from, bytes: to - from });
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

/** Lists a table's blocks from its index, unverified. Without an index, scans the file instead. */
export function* tableRegions(
  bytes: Uint8Array,
  number: number,
  metadata: TableMetadata | undefined,
): Generator<TableRegion> {
  if (metadata === undefined) {
    yield* scanForBlocks(bytes, number);
    return;
  }
  const { offsets } = metadata;
  for (let i = 0; i + 1 < offsets.length; i++) {
    yield { from: offsets[i]!, to: offsets[i + 1]!, isBlock: true };
  }
}

/**
 * Finds blocks without the index, by testing each file offset for a valid block trailer. Gives up
 * after it has checksummed `searchBytesMax` bytes without finding a block.
 */
export function* scanForBlocks(
  bytes: Uint8Array,
  number: number,
  searchBytesMax = Number.POSITIVE_INFINITY,
): Generator<TableRegion> {
  let start = 0;
  let searchedBytes = 0;
  for (let end = 1; end + trailerBytes <= bytes.length; end++) {
    const codec = bytes[end]!;
    if (codec > codecValues) continue;
    const from = codec === codecNone ? end - readU32(bytes, end + 1) : start;
    const to = end + trailerBytes;
    if (from < start || from >= end) continue;
    searchedBytes += to - from;
    if (searchedBytes > searchBytesMax) break;
    if (validateBlock(bytes, from, to - from, locationSeed(number, from)) !== undefined) continue;
    if (from > start) yield { from: start, to: from, isBlock: false };
    yield { from, to, isBlock: true };
    start = to;
    searchedBytes = 0;
    end = to;
  }
  if (start < bytes.length) yield { from: start, to: bytes.length, isBlock: false };
}

/** Copies blocks to a table writer in file order, rejecting blocks with out-of-order keys. */
class BlockCopier {
  readonly #writer: TableWriter;
  readonly #bytes: Uint8Array;
  readonly #columns = new BlockColumns();
  #lastKey: Uint8Array | undefined;

  constructor(writer: TableWriter, bytes: Uint8Array) {
    this.#writer = writer;
    this.#bytes = bytes;
  }

  /** Copies the block at bytes [from, to). Returns false if it is malformed or out of order. */
  copyBlock(from: number, to: number): boolean {
    const body = decompress(this.#bytes, from, to - trailerBytes);
    const columns = this.#columns;
    if (body === undefined || columns.decode(body, 0, body.length, 0) !== undefined) return false;
    const keys = Array.from({ length: columns.entryCount }, (_, i) => columns.key(i));
    if (!this.#isInOrder(keys)) return false;
    for (const [i, key] of keys.entries()) {
      const { valueAt, valueLength, kind, sequence, expiry } = columns;
      const at = valueAt[i]!;
      const length = valueLength[i]!;
      this.#writer.add(key, 0, key.length, body, at, length, kind[i]!, sequence[i]!, expiry[i]!);
    }
    this.#lastKey = keys.at(-1);
    return true;
  }

  #isInOrder(keys: readonly Uint8Array[]): boolean {
    let previous = this.#lastKey;
    for (const [i, key] of keys.entries()) {
      const order = previous === undefined ? -1 : compare(previous, key);
      const { sequence } = this.#columns;
      if (order > 0 || (order === 0 && (i === 0 || sequence[i]! >= sequence[i - 1]!))) return false;
      previous = key;
    }
    return true;
  }
}
