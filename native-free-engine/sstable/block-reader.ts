/**
 * Reads a table's data blocks through the block cache. Checksums are verified before a block is
 * cached or returned. The file is reference counted, so that an in-flight read never uses a closed
 * and reassigned descriptor.
 */
import { assert } from "../base/assert.ts";
import { tableName } from "../base/file-names.ts";
import { locationSeed } from "../base/hash.ts";
import { type Disk, type DiskFile, readFully, readFullySync } from "../env/disk.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { corruptionError, EngineError } from "../errors.ts";
import { firstEntryOffset, malformed } from "./block.ts";
import {
  allocateUninitialized,
  type BlockBody,
  copyBody,
  type ReadBufferPool,
} from "./block-body.ts";
import type { BlockCache } from "./block-cache.ts";
import { decompress } from "./compression.ts";
import { codecDeflate, codecValues, trailerBytes, validateBlock } from "./format.ts";
import { openTableFile, tableReadError } from "./metadata.ts";
import { hasCompressedValues, unpackBody } from "./packed-block.ts";

/** While the cache wants prefetching, each miss reads this many bytes (about 16 blocks). */
const prefetchBytes = 64 << 10;
const chunkBytes = 256 << 10;

/** Consecutive blocks [first, end) in their on-disk form. */
export interface BlockRange {
  readonly bytes: Uint8Array;
  readonly first: number;
  readonly end: number;
}

/** Read buffer shared by all tables in a thread. Each synchronous read may overwrite it. */
const sharedReadBuffer = new Uint8Array(prefetchBytes);

export interface BlockReaderOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
  readonly cache: BlockCache;
  /** Memory of the table's index and filter, which the cache counts until the table closes. */
  readonly metadataBytes?: number;
  /** Receives the duration of each read. */
  readonly readLatency?: ReadLatencyMonitor | undefined;
}

export class BlockReader {
  readonly blockCount: number;
  readonly blockOffsets: Uint32Array;
  /** After `fetchSync`, the fetched block is in `bytes[at, end)`. */
  bytes: Uint8Array = sharedReadBuffer;
  at = 0;
  end = 0;
  readonly #options: BlockReaderOptions;
  readonly #cache: BlockCache;
  readonly #cacheSlotByBlock: Int32Array;
  #file: DiskFile | undefined;
  #refCount = 1;

  /** If `file` is undefined, the first read opens the table file. */
  constructor(options: BlockReaderOptions, blockOffsets: Uint32Array, file: DiskFile | undefined) {
    this.#options = options;
    this.#cache = options.cache;
    this.#file = file;
    this.blockOffsets = blockOffsets;
    this.blockCount = blockOffsets.length - 1;
    this.#cacheSlotByBlock = new Int32Array(this.blockCount);
    this.#cache.addMetadataBytes(options.metadataBytes ?? 0);
  }

  isCached(block: number): boolean {
    return this.#cacheSlotByBlock[block]! > 0;
  }

  /**
   * Fetches a block into `bytes[at, end)`. The next read from any table may overwrite those bytes.
   * Returns false if the block is not cached and `mayRead` is false.
   */
  fetchSync(block: number, mayRead: boolean): boolean {
    const slot = this.#cacheSlotByBlock[block]!;
    const cache = this.#cache;
    if (slot > 0) {
      cache.hits++;
      this.bytes = cache.bytesAt(slot);
      this.at = cache.offsetAt(slot);
      this.end = this.at + cache.touch(slot);
      return true;
    }
    if (!mayRead) return false;
    cache.misses++;
    const body = this.#readIntoCache(block);
    this.bytes = body.bytes;
    this.at = body.at;
    this.end = body.end;
    return true;
  }

  /**
   * Reads an uncached block asynchronously. Returns a private buffer, because the cached copy may
   * be evicted before the caller resumes.
   */
  async fetchAsync(block: number): Promise<BlockBody> {
    this.#cache.misses++;
    const body = this.decodeBody(await this.readRangeAsync(block, block + 1), block);
    // Do not cache the block if the table was closed during the read.
    if (this.#refCount > 0) this.#insertIntoCache(block, body);
    return body;
  }

  /**
   * Caches the next uncached blocks at or after block `from`, with one read into `buffer`. Returns
   * the block at which to continue, or undefined if no uncached block remains.
   */
  async preload(from: number, buffer: Uint8Array): Promise<number | undefined> {
    let first = from;
    while (first < this.blockCount && this.isCached(first)) first++;
    if (first === this.blockCount) return undefined;
    const range = await this.readRangeAsync(first, this.#prefetchEnd(first, buffer.length), buffer);
    // Do not cache the blocks if the table was closed during the read.
    if (this.#refCount > 0) this.#cachePrefetched(range, first);
    return range.end;
  }

  /** Splits the table into ranges of blocks [first, end) for a sequential read. */
  *chunks(): Generator<[first: number, end: number]> {
    for (let first = 0, end = 1; first < this.blockCount; first = end++) {
      const limit = this.blockOffsets[first]! + chunkBytes;
      while (end < this.blockCount && this.blockOffsets[end + 1]! <= limit) end++;
      yield [first, end];
    }
  }

  /** Reads blocks [first, end) into a private buffer, bypassing the cache. */
  readRange(first: number, end: number, buffers?: ReadBufferPool): BlockRange {
    const at = this.blockOffsets[first]!;
    const length = this.blockOffsets[end]! - at;
    const bytes = buffers?.take(length) ?? allocateUninitialized(length);
    this.#readSync(bytes, length, at);
    return { bytes, first, end };
  }

  /** Like `readRange`, but asynchronous. Reads into `buffer` if the blocks fit. */
  async readRangeAsync(first: number, end: number, buffer?: Uint8Array): Promise<BlockRange> {
    const at = this.blockOffsets[first]!;
    const length = this.blockOffsets[end]! - at;
    const bytes = buffer && length <= buffer.length ? buffer : allocateUninitialized(length);
    this.retain();
    try {
      const read = () => readFully(this.#open(), bytes, length, at);
      const bytesRead = await (this.#options.readLatency?.timeAsyncRead(read) ?? read());
      if (bytesRead !== length)
        throw this.corruptionError(first, "unexpected end of file in a block");
    } catch (cause) {
      throw tableReadError(this.#options.number, at, cause);
    } finally {
      this.release();
    }
    return { bytes, first, end };
  }

  /** Throws CORRUPTION unless a block's checksum and trailer are valid. */
  validate(range: BlockRange, block: number): void {
    const offset = this.blockOffsets[block]!;
    const at = offset - this.blockOffsets[range.first]!;
    const seed = locationSeed(this.#options.number, offset);
    const problem = validateBlock(range.bytes, at, this.blockOffsets[block + 1]! - offset, seed);
    if (problem !== undefined) throw this.corruptionError(block, problem);
  }

  /** Verifies a block and inflates it if needed. Individually compressed values stay compressed. */
  decodeBody(range: BlockRange, block: number): BlockBody {
    this.validate(range, block);
    const { bytes } = range;
    const start = this.blockOffsets[range.first]!;
    const at = this.blockOffsets[block]! - start;
    const end = this.blockOffsets[block + 1]! - start - trailerBytes;
    if (
      hasCompressedValues(bytes, at) !== (bytes[end] === codecValues) &&
      bytes[end] !== codecDeflate
    ) {
      throw this.corruptionError(block, "block flags do not match the codec in the trailer");
    }
    if (bytes[end] !== codecDeflate) return this.#checkHeader({ bytes, at, end }, block);
    const raw = decompress(bytes, at, end);
    if (raw === undefined) throw this.corruptionError(block, "cannot decompress block");
    return this.#checkHeader({ bytes: raw, at: 0, end: raw.length }, block);
  }

  /** Verifies and fully decompresses a block. Throws CORRUPTION if it is invalid. */
  decompressBlock(range: BlockRange, block: number): BlockBody {
    const body = this.decodeBody(range, block);
    return hasCompressedValues(body.bytes, body.at) ? this.decompressValues(body, block) : body;
  }

  decompressValues({ bytes, at, end }: BlockBody, block: number): BlockBody {
    const unpacked = unpackBody(bytes, at, end, false);
    if (unpacked === undefined)
      throw this.corruptionError(block, "cannot decompress the block's values");
    return copyBody(unpacked, 0, unpacked.length);
  }

  codecOf(range: BlockRange, block: number): number {
    return range.bytes[
      this.blockOffsets[block + 1]! - this.blockOffsets[range.first]! - trailerBytes
    ]!;
  }

  corruptionError(block: number, problem: string): EngineError {
    const file = tableName(this.#options.number);
    return corruptionError({ file, offset: this.blockOffsets[block]! }, problem);
  }

  retain(): void {
    assert(this.#refCount > 0, "cannot retain a closed table");
    this.#refCount++;
  }

  release(): void {
    assert(this.#refCount > 0, "table released more often than retained");
    this.#refCount--;
    if (this.#refCount > 0) return;
    this.#cache.evictTable(this.#cacheSlotByBlock);
    this.#cache.addMetadataBytes(-(this.#options.metadataBytes ?? 0));
    this.#file?.closeSync();
    this.#file = undefined;
  }

  #readIntoCache(wanted: number): BlockBody {
    const end = this.#cache.wantsPrefetch ? this.#prefetchEnd(wanted, prefetchBytes) : wanted + 1;
    const at = this.blockOffsets[wanted]!;
    const length = this.blockOffsets[end]! - at;
    if (length > sharedReadBuffer.length)
      return this.#decodeAndCache(this.readRange(wanted, end), wanted);
    this.#readSync(sharedReadBuffer, length, at);
    const range = { bytes: sharedReadBuffer, first: wanted, end };
    this.#cachePrefetched(range, wanted + 1);
    return this.#cache.shouldAdmit(this.#cacheSlotByBlock, wanted)
      ? this.#decodeAndCache(range, wanted)
      : this.decodeBody(range, wanted);
  }

  /** Caches the blocks of `range` that start at block `from`, while the cache wants them. */
  #cachePrefetched(range: BlockRange, from: number): void {
    try {
      for (let block = from; block < range.end && this.#cache.wantsPrefetch; block++)
        this.#decodeAndCache(range, block);
    } catch (error) {
      // Corruption in a prefetched block is reported only when that block is requested.
      if (!(error instanceof EngineError && error.code === "CORRUPTION")) throw error;
    }
  }

  #decodeAndCache(range: BlockRange, block: number): BlockBody {
    const body = this.decodeBody(range, block);
    this.#insertIntoCache(block, body);
    return body;
  }

  #insertIntoCache(block: number, body: BlockBody): void {
    this.#cache.insert(this.#cacheSlotByBlock, block, body.bytes, body.at, body.end - body.at);
  }

  /** Returns the exclusive end of the block range to prefetch, starting at `block`. */
  #prefetchEnd(block: number, bytesMax: number): number {
    const limit = this.blockOffsets[block]! + bytesMax;
    let end = block + 1;
    while (end < this.blockCount && this.blockOffsets[end + 1]! <= limit && !this.isCached(end))
      end++;
    return end;
  }

  #checkHeader(body: BlockBody, block: number): BlockBody {
    if (firstEntryOffset(body.bytes, body.at, body.end) !== malformed) return body;
    throw this.corruptionError(block, "invalid block header");
  }

  #readSync(target: Uint8Array, length: number, position: number): void {
    const { number, readLatency } = this.#options;
    const startTime = readLatency === undefined ? 0 : readLatency.beginSyncRead();
    let bytesRead = 0;
    try {
      bytesRead = readFullySync(this.#open(), target, 0, length, position);
    } catch (cause) {
      throw tableReadError(number, position, cause);
    } finally {
      readLatency?.endSyncRead(startTime);
    }
    if (bytesRead === length) return;
    throw corruptionError({ file: tableName(number), offset: position }, "unexpected end of file");
  }

  #open(): DiskFile {
    assert(this.#refCount > 0, "cannot read a closed table");
    const { disk, path, number } = this.#options;
    this.#file ??= openTableFile(disk, path, number);
    return this.#file;
  }
}
