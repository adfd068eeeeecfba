/**
 * Copies the intact blocks of a damaged table into a new table. If the index is corrupt, blocks are
 * located by their trailers. An uncompressed block's trailer gives its start; a compressed block
 * can only be found if it begins where the last intact block ends.
 */

import { compare, readU32 } from "../base/bytes.ts";
import { pathIn, tableName } from "../base/file-names.ts";
import { locationSeed } from "../base/hash.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { isEngineError } from "../errors.ts";
import { BlockColumns } from "../sstable/block-columns.ts";
import { decompress } from "../sstable/compression.ts";
import { blockDamage, codecNone, codecValues, trailerBytes } from "../sstable/format.ts";
import { decodeWholeTable, type Tail } from "../sstable/metadata.ts";
import type { TableMeta } from "../sstable/table-info.ts";
import { type TableShape, TableWriter } from "../sstable/writer.ts";

/** A byte range of a file that could not be read. */
export interface LostStretch {
  readonly file: string;
  readonly offset: number;
  readonly bytes: number;
}

export interface CopiedTable {
  /** Undefined if no block was readable. */
  readonly built: TableMeta | undefined;
  readonly lost: readonly LostStretch[];
}

/** A byte range that holds either one block with its trailer, or unrecognized data. */
export type Stretch = { readonly from: number; readonly to: number; readonly isBlock: boolean };

/** Copies the intact blocks of table `job.number` into the new table `job.target`. */
export function copyReadable(
  disk: Disk,
  directory: string,
  job: {
    readonly number: number;
    readonly target: number;
    readonly shape: TableShape;
    /** The original table's sequence range, if known. */
    readonly sequences: { readonly min: number; readonly max: number } | undefined;
    /** The original file size, or 0 if unknown. */
    readonly bytes: number;
  },
): CopiedTable {
  const { number, target, shape } = job;
  const { bytes, tail } = readTable(disk, directory, number);
  const sequences = job.sequences ?? {
    min: tail?.properties.minSequence ?? 0,
    max: tail?.properties.maxSequence ?? 0,
  };
  const path = pathIn(directory, tableName(target));
  const writer = new TableWriter({ disk, path, number: target, shape });
  const lost: LostStretch[] = [];
  try {
    const copy = new BlockCopy(writer, bytes);
    for (const { from, to, isBlock } of stretchesOf(bytes, number, tail)) {
      if (isBlock && copy.block(from, to)) continue;
      lost.push({ file: tableName(number), offset: from, bytes: to - from });
    }
    if (tail === undefined && job.bytes > bytes.length) {
      const offset = bytes.length;
      lost.push({ file: tableName(number), offset, bytes: job.bytes - offset });
    }
    if (writer.entries > 0) return { built: writer.finish(sequences).meta, lost };
  } catch (error) {
    writer.abandon();
    throw error;
  }
  writer.abandon();
  return { built: undefined, lost };
}

function readTable(
  disk: Disk,
  directory: string,
  number: number,
): { readonly bytes: Uint8Array; readonly tail: Tail | undefined } {
  const bytes = readWholeFile(disk, pathIn(directory, tableName(number)));
  return { bytes, tail: tailOf(() => decodeWholeTable(bytes, { number })) };
}

function tailOf(read: () => Tail): Tail | undefined {
  try {
    return read();
  } catch (error) {
    if (isEngineError(error, "CORRUPTION")) return undefined;
    throw error;
  }
}

function* stretchesOf(
  bytes: Uint8Array,
  number: number,
  tail: Tail | undefined,
): Generator<Stretch> {
  if (tail === undefined) {
    yield* searchBlocks(bytes, number);
    return;
  }
  const { offsets } = tail;
  for (let i = 0; i + 1 < offsets.length; i++) {
    const from = offsets[i]!;
    const to = offsets[i + 1]!;
    const what = blockDamage(bytes, from, to - from, locationSeed(number, from));
    yield { from, to, isBlock: what === undefined };
  }
}

/** Finds blocks by their trailers. The region after the last block includes the table metadata. */
export function* searchBlocks(bytes: Uint8Array, number: number): Generator<Stretch> {
  let start = 0;
  for (let end = 1; end + trailerBytes <= bytes.length; end++) {
    const codec = bytes[end]!;
    if (codec > codecValues) continue;
    const from = codec === codecNone ? end - readU32(bytes, end + 1) : start;
    const to = end + trailerBytes;
    if (from < start || from >= end) continue;
    if (blockDamage(bytes, from, to - from, locationSeed(number, from)) !== undefined) continue;
    if (from > start) yield { from: start, to: from, isBlock: false };
    yield { from, to, isBlock: true };
    start = to;
    end = to;
  }
  if (start < bytes.length) yield { from: start, to: bytes.length, isBlock: false };
}

/** Copies blocks to a table writer in file order, rejecting blocks with out-of-order keys. */
class BlockCopy {
  readonly #writer: TableWriter;
  readonly #bytes: Uint8Array;
  readonly #columns = new BlockColumns();
  #last: Uint8Array | undefined;

  constructor(writer: TableWriter, bytes: Uint8Array) {
    this.#writer = writer;
    this.#bytes = bytes;
  }

  /** Returns false if the block is malformed despite a valid checksum. */
  block(from: number, to: number): boolean {
    const body = decompress(this.#bytes, from, to - trailerBytes);
    const columns = this.#columns;
    if (body === undefined || columns.decode(body, 0, body.length, 0) !== undefined) return false;
    const keys = Array.from({ length: columns.n }, (_, i) => this.#key(i));
    if (!this.#ascend(keys)) return false;
    for (const [i, key] of keys.entries()) {
      const { valueAt, valueLength, kind, sequence, expiry } = columns;
      this.#writer.addParts(
        key,
        0,
        key.length,
        body,
        valueAt[i]!,
        valueLength[i]!,
        kind[i]!,
        sequence[i]!,
        expiry[i]!,
      );
    }
    this.#last = keys.at(-1);
    return true;
  }

  #key(i: number): Uint8Array {
    const { bytes, prefixAt, prefixLength } = this.#columns;
    const suffixAt = this.#columns.suffixAt[i]!;
    const suffixEnd = suffixAt + this.#columns.suffixLength[i]!;
    const key = new Uint8Array(prefixLength + suffixEnd - suffixAt);
    key.set(bytes.subarray(prefixAt, prefixAt + prefixLength));
    key.set(bytes.subarray(suffixAt, suffixEnd), prefixLength);
    return key;
  }

  #ascend(keys: readonly Uint8Array[]): boolean {
    let before = this.#last;
    for (const [i, key] of keys.entries()) {
      const side = before === undefined ? -1 : compare(before, key);
      const { sequence } = this.#columns;
      if (side > 0 || (side === 0 && (i === 0 || sequence[i]! >= sequence[i - 1]!))) return false;
      before = key;
    }
    return true;
  }
}
