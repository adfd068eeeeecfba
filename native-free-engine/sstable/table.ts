/**
 * An open SSTable: point lookups, cursors and verification. The index and Bloom filter stay in
 * memory; blocks are read through the cache. Releasing the last reference closes the file.
 */
import type { Cursor } from "../base/cursor.ts";
import type { EntrySample } from "../base/entry-sample.ts";
import { tableName } from "../base/file-names.ts";
import { absent, type LookupResult, needsDisk, present } from "../base/lookup-result.ts";
import type { DiskFile } from "../env/disk.ts";
import { corruptionError } from "../errors.ts";
import { estimateBlobBytes } from "./blob-estimate.ts";
import { malformed, packedBit, searchBlock } from "./block.ts";
import type { BlockBody } from "./block-body.ts";
import type { BlockCache } from "./block-cache.ts";
import type { KeySpan } from "./block-columns.ts";
import { BlockReader, type BlockReaderOptions } from "./block-reader.ts";
import { BlockStream, type BlockStreamOptions } from "./block-stream.ts";
import { mayContain } from "./bloom-filter.ts";
import { FirstKeyIndex } from "./first-key-index.ts";
import {
  type CloneableMetadata,
  openTableFile,
  readMetadata,
  readMetadataAsync,
  type TableMetadata,
  tableReadError,
} from "./metadata.ts";
import { unpackLookupResult } from "./packed-block.ts";
import { sampleTable } from "./sample.ts";
import { TableCursor, type TableCursorOptions } from "./table-cursor.ts";
import type { TableInfo } from "./table-info.ts";
import { verifyTable } from "./verify.ts";

export interface TableOptions extends Omit<BlockReaderOptions, "number" | "metadataBytes"> {
  readonly info: TableInfo;
  readonly hashSeed: number;
}

/**
 * After this many consecutive lookups have found their key, `find` bypasses the Bloom filter until
 * one does not. The filter's probes are CPU cache misses that only help for absent keys. At worst,
 * the bypass adds one block read per 32 successful lookups.
 */
const hitsBeforeFilterBypass = 32;
/** Memory per block besides the stored metadata: three offsets, a key head and a cache slot. */
const decodedBytesPerBlock = 22;

export class Table {
  readonly info: TableInfo;
  readonly #metadata: TableMetadata;
  readonly #reader: BlockReader;
  readonly #cache: BlockCache;
  readonly #filterBits: Uint8Array;
  readonly #filterBitCount: number;
  readonly #filterProbeCount: number;
  #consecutiveHits = 0;

  private constructor(options: TableOptions, metadata: TableMetadata, file?: DiskFile) {
    checkAgainstManifest(metadata, options);
    const { disk, path, info, cache, readLatency } = options;
    const metadataBytes =
      metadata.bytes - metadata.offsets.at(-1)! + decodedBytesPerBlock * metadata.index.count;
    const readerOptions = { disk, path, number: info.number, cache, readLatency, metadataBytes };
    this.info = info;
    this.#metadata = metadata;
    this.#reader = new BlockReader(readerOptions, metadata.offsets, file);
    this.#cache = options.cache;
    this.#filterBits = metadata.filter.bits;
    this.#filterBitCount = metadata.filter.bitCount;
    this.#filterProbeCount = metadata.filter.probes;
  }

  /** Opens a table file and checks the table metadata against the manifest entry. */
  static open(options: TableOptions): Table {
    const { disk, path, info, readLatency } = options;
    const file = openTableFile(disk, path, info.number);
    try {
      return new Table(options, readMetadata(file, info.number, readLatency), file);
    } catch (cause) {
      file.closeSync();
      throw tableReadError(info.number, 0, cause);
    }
  }

  static async openAsync(options: TableOptions): Promise<Table> {
    const { disk, path, info, readLatency } = options;
    const file = openTableFile(disk, path, info.number);
    try {
      return new Table(options, await readMetadataAsync(file, info.number, readLatency), file);
    } catch (cause) {
      file.closeSync();
      throw tableReadError(info.number, 0, cause);
    }
  }

  /** Creates a `Table` from the metadata of a newly written file. The first read opens the file. */
  static fromMetadata(options: TableOptions, cloned: CloneableMetadata): Table {
    const { offsets, filter, properties, hashSeed, footerAt, bytes } = cloned;
    const index = new FirstKeyIndex(cloned.index);
    return new Table(options, { index, offsets, filter, properties, hashSeed, footerAt, bytes });
  }

  /**
   * Looks up the newest version of a key at or below `sequence`, including tombstones, and fills
   * `found`. Returns `needsDisk` if the block is not cached and `mayRead` is false.
   */
  find(
    key: Uint8Array,
    at: number,
    length: number,
    hash: number,
    sequence: number,
    found: LookupResult,
    mayRead: boolean,
  ): number {
    const hits = this.#consecutiveHits;
    this.#consecutiveHits = 0;
    if (hits < hitsBeforeFilterBypass && !this.mayContain(hash)) {
      this.#cache.filterSkips++;
      return absent;
    }
    const block = this.#metadata.index.floor(key, at, length);
    if (block < 0) return absent;
    const reader = this.#reader;
    if (!reader.fetchSync(block, mayRead)) return needsDisk;
    const { bytes, end } = reader;
    const status = searchBlock(bytes, reader.at, end, key, at, length, hash, sequence, found);
    if (status === malformed)
      throw reader.corruptionError(block, "an entry extends past the end of its block");
    if (status === absent) return absent;
    this.#consecutiveHits = Math.min(hits + 1, hitsBeforeFilterBypass);
    if (found.kind >= packedBit) this.#decompressValue(found, reader, block);
    return present;
  }

  /** Like `find`, but reads asynchronously. `key` must not change until the promise settles. */
  async findAsync(
    key: Uint8Array,
    at: number,
    length: number,
    hash: number,
    sequence: number,
    found: LookupResult,
  ): Promise<number> {
    if (!this.mayContain(hash)) {
      this.#cache.filterSkips++;
      return absent;
    }
    const block = this.#metadata.index.floor(key, at, length);
    if (block < 0) return absent;
    const reader = this.#reader;
    const body = reader.fetchSync(block, false)
      ? copyCurrentBody(reader)
      : await reader.fetchAsync(block);
    const { bytes, end } = body;
    const status = searchBlock(bytes, body.at, end, key, at, length, hash, sequence, found);
    if (status === malformed)
      throw reader.corruptionError(block, "an entry extends past the end of its block");
    if (status === present && found.kind >= packedBit) {
      this.#decompressValue(found, body, block);
      // Copy the value: another lookup may reuse the buffer before the caller resumes.
      found.bytes = found.bytes.slice(found.at, found.at + found.length);
      found.at = 0;
    }
    return status;
  }

  #decompressValue(found: LookupResult, { bytes, at }: BlockBody, block: number): void {
    if (unpackLookupResult(found, bytes, at)) return;
    throw this.#reader.corruptionError(block, "cannot decompress value");
  }

  /** Whether the table contains overwritten versions that were kept for snapshots. */
  get hasShadowedVersions(): boolean {
    return this.#metadata.properties.entries > this.#metadata.properties.keys;
  }

  mayContain(hash: number): boolean {
    return mayContain(this.#filterBits, this.#filterBitCount, this.#filterProbeCount, hash);
  }

  /** Returns a cursor over all versions. The table stays open until the cursor is closed. */
  cursor(options: TableCursorOptions): Cursor {
    return new TableCursor(this.#reader, this.#metadata.index, options);
  }

  /** Streams a key range for compaction. The table stays open until the stream is closed. */
  streamBlocks(options: BlockStreamOptions): BlockStream {
    return new BlockStream(this.#reader, this.#metadata.index, options);
  }

  /** Returns the key at about `fraction` (0 to 1) of the way through the table. */
  keyAtFraction(fraction: number): Uint8Array {
    const { index } = this.#metadata;
    return index.key(Math.min(index.count - 1, Math.floor(fraction * index.count)));
  }

  approximateOffsetOf(key: Uint8Array, at: number, length: number): number {
    const block = this.#metadata.index.floor(key, at, length);
    return block < 0 ? 0 : this.#metadata.offsets[block]!;
  }

  /** Estimates the size of the blob records that the keys in `span` refer to. May read blocks. */
  approximateBlobBytes(span: KeySpan): number {
    return estimateBlobBytes(this.#metadata, this.#reader, span);
  }

  /** Loads the next part of the table into the block cache. See `BlockReader.preload`. */
  preload(fromBlock: number, buffer: Uint8Array): Promise<number | undefined> {
    return this.#reader.preload(fromBlock, buffer);
  }

  sample(): Promise<EntrySample[]> {
    return sampleTable(this.#reader, this.#metadata.properties.samplePlaces);
  }

  /** Reads and verifies the whole table. Throws CORRUPTION on the first problem. */
  verify(): { entries: number } {
    return verifyTable(this.#metadata, this.#reader, this.info.number);
  }

  retain(): void {
    this.#reader.retain();
  }

  release(): void {
    this.#reader.release();
  }
}

/** Copies the fetched block, because the cache may evict it before an async caller resumes. */
function copyCurrentBody(reader: BlockReader) {
  return { bytes: reader.bytes.slice(reader.at, reader.end), at: 0, end: reader.end - reader.at };
}

export function checkAgainstManifest(metadata: TableMetadata, options: TableOptions): void {
  const { info, hashSeed } = options;
  const mismatchError = (problem: string) =>
    corruptionError({ file: tableName(info.number), offset: metadata.footerAt }, problem);
  if (metadata.hashSeed !== hashSeed) {
    throw mismatchError("hash seed mismatch: the table belongs to another database");
  }
  if (metadata.bytes !== info.bytes) {
    const problem = `the table has ${metadata.bytes} bytes, but the manifest records ${info.bytes}`;
    throw mismatchError(problem);
  }
  const { entries, maxSequence } = metadata.properties;
  if (entries !== info.entries || maxSequence !== info.maxSequence) {
    throw mismatchError("the table's entry count or sequence range does not match the manifest");
  }
}
