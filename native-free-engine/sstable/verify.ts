/** Verifies a table's checksums, key and version order, hash tags, index, filter and properties. */
import { compare } from "../base/bytes.ts";
import { kindExpiring, kindTombstone } from "../base/cursor.ts";
import { tableName } from "../base/file-names.ts";
import { hash32 } from "../base/hash.ts";
import { corruptionError } from "../errors.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockReader } from "./block-reader.ts";
import { mayContain } from "./bloom-filter.ts";
import { codecDeflate } from "./format.ts";
import type { TableMetadata } from "./metadata.ts";

const stepBytes = 256 << 10;
const emptyKey = new Uint8Array(0);

/** Totals to compare with the table properties of the same names. */
interface Counts {
  entries: number;
  tombstones: number;
  keys: number;
  keyBytes: number;
  valueBytes: number;
  firstExpiry: number;
  rawBytes: number;
  deflatedBlocks: number;
  blocks: number;
}

/** Throws CORRUPTION on the first problem. Yields about every 256 KiB. */
export function* verifyTable(
  metadata: TableMetadata,
  reader: BlockReader,
  number: number,
): Generator<void, { entries: number }> {
  const counts: Counts = {
    entries: 0,
    tombstones: 0,
    keys: 0,
    keyBytes: 0,
    valueBytes: 0,
    firstExpiry: 0,
    rawBytes: 0,
    deflatedBlocks: 0,
    blocks: 0,
  };
  const verifier = new BlockVerifier(metadata, reader, counts);
  for (let first = 0; first < reader.count; ) {
    let end = first + 1;
    while (end < reader.count && reader.offsets[end + 1]! - reader.offsets[first]! <= stepBytes) {
      end++;
    }
    const range = reader.readRange(first, end);
    for (let block = first; block < end; block++) verifier.block(range, block);
    first = end;
    yield;
  }
  const { properties } = metadata;
  // Every block was valid, so report a mismatch at the offset of the table metadata.
  const offset = metadata.offsets.at(-1);
  const mismatchError = (problem: string) =>
    corruptionError(
      { file: tableName(number), ...(offset === undefined ? {} : { offset }) },
      problem,
    );
  for (const name of Object.keys(counts) as (keyof Counts)[]) {
    if (counts[name] === properties[name]) continue;
    throw mismatchError(
      `property ${name} is ${properties[name]}, but the blocks give ${counts[name]}`,
    );
  }
  if (metadata.filter.keys !== counts.keys)
    throw mismatchError("the Bloom filter's key count does not match the table");
  if (compare(metadata.index.key(0), properties.smallest) !== 0)
    throw mismatchError("smallest key does not match the table properties");
  if (compare(verifier.lastKey, properties.largest) !== 0)
    throw mismatchError("largest key does not match the table properties");
  return { entries: counts.entries };
}

class BlockVerifier {
  lastKey: Uint8Array = emptyKey;
  readonly #metadata: TableMetadata;
  readonly #reader: BlockReader;
  readonly #counts: Counts;
  readonly #columns = new BlockColumns();
  #lastSequence = 0;

  constructor(metadata: TableMetadata, reader: BlockReader, counts: Counts) {
    this.#metadata = metadata;
    this.#reader = reader;
    this.#counts = counts;
  }

  block(range: Parameters<BlockReader["unpack"]>[0], block: number): void {
    const columns = this.#columns;
    const counts = this.#counts;
    const body = this.#reader.unpack(range, block);
    const problem = columns.decode(body.bytes, body.at, body.end, 0);
    if (problem !== undefined) throw this.#reader.corruptionError(block, problem);
    counts.blocks++;
    counts.rawBytes += body.end - body.at;
    if (this.#reader.codecOf(range, block) === codecDeflate) counts.deflatedBlocks++;
    for (let i = 0; i < columns.n; i++) {
      const key = copyKey(columns, i);
      if (i === 0 && compare(key, this.#metadata.index.key(block)) !== 0) {
        throw this.#reader.corruptionError(block, "the block's first key does not match the index");
      }
      const order = counts.entries === 0 ? 1 : compare(key, this.lastKey);
      const sequence = columns.sequence[i]!;
      if (order < 0) throw this.#reader.corruptionError(block, `key ${i} is not in order`);
      if (order === 0 && (i === 0 || sequence >= this.#lastSequence)) {
        throw this.#reader.corruptionError(block, `version ${i} is not in order`);
      }
      if (order > 0) counts.keys++;
      this.#checkHash(block, key, columns.tag(body.at, i));
      this.#countEntry(columns, i, key.length);
      this.lastKey = key;
      this.#lastSequence = sequence;
    }
  }

  #checkHash(block: number, key: Uint8Array, tag: number): void {
    const { filter, hashSeed } = this.#metadata;
    const hash = hash32(key, 0, key.length, hashSeed);
    if (tag !== hash >>> 24)
      throw this.#reader.corruptionError(block, "an entry's hash tag does not match its key");
    if (!mayContain(filter.bits, filter.bitCount, filter.probes, hash)) {
      throw this.#reader.corruptionError(block, "a stored key is missing from the Bloom filter");
    }
  }

  #countEntry(columns: BlockColumns, i: number, keyLength: number): void {
    const counts = this.#counts;
    const kind = columns.kind[i]!;
    const expiry = columns.expiry[i]!;
    counts.entries++;
    counts.keyBytes += keyLength;
    counts.valueBytes += columns.valueLength[i]!;
    if (kind === kindTombstone) counts.tombstones++;
    if (kind === kindExpiring && (counts.firstExpiry === 0 || expiry < counts.firstExpiry)) {
      counts.firstExpiry = expiry;
    }
  }
}

function copyKey(columns: BlockColumns, i: number): Uint8Array {
  const { bytes, prefixAt, prefixLength } = columns;
  const key = new Uint8Array(prefixLength + columns.suffixLength[i]!);
  const at = columns.suffixAt[i]!;
  for (let j = 0; j < prefixLength; j++) key[j] = bytes[prefixAt + j]!;
  for (let j = prefixLength; j < key.length; j++) key[j] = bytes[at + j - prefixLength]!;
  return key;
}
