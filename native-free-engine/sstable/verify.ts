/** Verifies a table's checksums, key and version order, hash tags, index, filter and properties. */
import { compare } from "../base/bytes.ts";
import { isBlobReference, isExpiring, kindTombstone } from "../base/cursor.ts";
import { tableName } from "../base/file-names.ts";
import { hash32 } from "../base/hash.ts";
import { readReference } from "../blob/reference.ts";
import { corruptionError } from "../errors.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockRange, BlockReader } from "./block-reader.ts";
import { importFilter } from "./bloom-filter.ts";
import { codecDeflate } from "./format.ts";
import type { TableMetadata } from "./metadata.ts";
import { emptyTableCounts } from "./properties.ts";

/** Throws CORRUPTION on the first problem. */
export function verifyTable(metadata: TableMetadata, reader: BlockReader, number: number) {
  const { offsets, properties } = metadata;
  const verifier = new BlockVerifier(metadata, reader);
  for (const [first, end] of reader.chunks()) {
    const range = reader.readRange(first, end);
    for (let block = first; block < end; block++) verifier.verifyBlock(range, block);
  }
  const { counts } = verifier;
  // Every block is valid, so any remaining mismatch is reported as an error in the table metadata.
  const location = { file: tableName(number), offset: offsets.at(-1)! };
  const mismatchError = (problem: string) => corruptionError(location, problem);
  for (const name of Object.keys(counts) as (keyof typeof counts)[]) {
    if (counts[name] === properties[name]) continue;
    throw mismatchError(
      `table property ${name} is ${properties[name]}, but the actual value is ${counts[name]}`,
    );
  }
  const { blobFiles = [] } = properties;
  const { referencedBytesByFile: actual } = verifier;
  const isRight = blobFiles.every((file) => actual.get(file.number) === file.referencedBytes);
  if (!isRight || blobFiles.length !== actual.size)
    throw mismatchError("table property blobFiles does not match the table's blob references");
  if (metadata.filter.keys !== counts.keys)
    throw mismatchError("the Bloom filter's key count does not match the table");
  if (compare(metadata.index.key(0), properties.smallest) !== 0)
    throw mismatchError("smallest key does not match the table properties");
  if (compare(verifier.lastKey, properties.largest) !== 0)
    throw mismatchError("largest key does not match the table properties");
  return { entries: counts.entries };
}

class BlockVerifier {
  lastKey: Uint8Array = new Uint8Array(0);
  readonly counts = emptyTableCounts();
  readonly referencedBytesByFile = new Map<number, number>();
  readonly #metadata: TableMetadata;
  readonly #reader: BlockReader;
  readonly #decodedBlock = new BlockColumns();
  readonly #filterHas: (hash: number) => boolean;
  #lastSequence = 0;

  constructor(metadata: TableMetadata, reader: BlockReader) {
    this.#metadata = metadata;
    this.#reader = reader;
    this.#filterHas = importFilter(metadata.filter);
  }

  verifyBlock(range: BlockRange, block: number): void {
    const columns = this.#decodedBlock;
    const { counts } = this;
    const body = this.#reader.decompressBlock(range, block);
    const problem = columns.decode(body.bytes, body.at, body.end, 0);
    if (problem !== undefined) throw this.#reader.corruptionError(block, problem);
    counts.blocks++;
    counts.rawBytes += body.end - body.at;
    if (this.#reader.codecOf(range, block) === codecDeflate) counts.deflatedBlocks++;
    for (let i = 0; i < columns.entryCount; i++) {
      const key = columns.key(i);
      if (i === 0 && compare(key, this.#metadata.index.key(block)) !== 0) {
        throw this.#reader.corruptionError(block, "the block's first key does not match the index");
      }
      const order = counts.entries === 0 ? 1 : compare(key, this.lastKey);
      const sequence = columns.sequence[i]!;
      if (order < 0)
        throw this.#reader.corruptionError(block, `the key of block entry ${i} is not in order`);
      if (order === 0 && (i === 0 || sequence >= this.#lastSequence)) {
        throw this.#reader.corruptionError(
          block,
          `the sequence number of block entry ${i} is not in order`,
        );
      }
      if (order > 0) counts.keys++;
      this.#checkHashTagAndFilter(block, key, columns.hashTag(body.at, i));
      this.#countEntry(columns, i, key.length);
      this.lastKey = key;
      this.#lastSequence = sequence;
    }
  }

  #checkHashTagAndFilter(block: number, key: Uint8Array, tag: number): void {
    const { hashSeed } = this.#metadata;
    const hash = hash32(key, 0, key.length, hashSeed);
    if (tag !== hash >>> 24)
      throw this.#reader.corruptionError(block, "an entry's hash tag does not match its key");
    if (!this.#filterHas(hash)) {
      throw this.#reader.corruptionError(block, "a stored key is missing from the Bloom filter");
    }
  }

  #countEntry(columns: BlockColumns, i: number, keyLength: number): void {
    const { counts } = this;
    const kind = columns.kind[i]!;
    const expiry = columns.expiry[i]!;
    counts.entries++;
    counts.keyBytes += keyLength;
    counts.valueBytes += columns.valueLength[i]!;
    if (kind === kindTombstone) counts.tombstones++;
    if (isBlobReference(kind)) {
      const { number, recordBytes } = readReference(columns.bytes, columns.valueAt[i]!);
      const before = this.referencedBytesByFile.get(number) ?? 0;
      this.referencedBytesByFile.set(number, before + recordBytes);
    }
    if (isExpiring(kind) && (counts.firstExpiry === 0 || expiry < counts.firstExpiry)) {
      counts.firstExpiry = expiry;
    }
  }
}
