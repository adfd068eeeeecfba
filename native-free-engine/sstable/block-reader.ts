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
import { corruptionError, type EngineError } from "../errors.ts";
import { damaged, entriesAt } from "./block.ts";
import { type Body, freshBytes, ownBody, type RunBuffers } from "./block-body.ts";
import type { BlockCache } from "./block-cache.ts";
import { decompress } from "./compression.ts";
import { blockDamage, codecDeflate, codecValues, trailerBytes } from "./format.ts";
import { openTableFile, readFailure } from "./metadata.ts";
import { isPacked, unpackBody } from "./packed-block.ts";

/** While the cache has room, a miss also reads the next blocks, warming it 16 times faster. */
const aroundBytes = 64 << 10;

/** Consecutive blocks [first, end) in their on-disk form. */
export interface Run {
  readonly bytes: Uint8Array;
  readonly first: number;
  readonly end: number;
}

/** Read buffer shared by all tables of a thread. Valid until the next synchronous read. */
const scratch = new Uint8Array(aroundBytes);

export interface BlockReaderOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
  readonly cache: BlockCache;
  /** Receives the duration of each read. */
  readonly pace?: ReadLatencyMonitor | undefined;
}

export class BlockReader {
  readonly count: number;
  readonly offsets: Uint32Array;
  /** The body from the last `fetchSync` is `bytes[at, end)`. */
  bytes: Uint8Array = scratch;
  at = 0;
  end = 0;
  readonly #options: BlockReaderOptions;
  readonly #cache: BlockCache;
  readonly #slots: Int32Array;
  #file: DiskFile | undefined;
  #users = 1;

  /** If `file` is undefined, the first read opens it. */
  constructor(options: BlockReaderOptions, offsets: Uint32Array, file: DiskFile | undefined) {
    this.#options = options;
    this.#cache = options.cache;
    this.#file = file;
    this.offsets = offsets;
    this.count = offsets.length - 1;
    this.#slots = new Int32Array(this.count);
  }

  isCached(block: number): boolean {
    return this.#slots[block]! > 0;
  }

  /**
   * Exposes a block's body as `bytes[at, end)`, valid until the next call on any table. Returns
   * false if the block is not cached and `mayRead` is false.
   */
  use(block: number, mayRead: boolean): boolean {
    const slot = this.#slots[block]!;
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
    this.#keep(this.#readIntoCache(block));
    return true;
  }

  /**
   * Reads an uncached block asynchronously. Returns a private buffer, because the cached copy may
   * be evicted before the caller resumes.
   */
  async load(block: number): Promise<Body> {
    this.#cache.misses++;
    const body = this.bodyOf(await this.loadRun(block, block + 1), block);
    // If the table was closed during the read, its cache entries have already been evicted.
    if (this.#users > 0) this.#insert(block, body);
    return body;
  }

  /** Reads blocks [first, end) into a private buffer, bypassing the cache. */
  readRun(first: number, end: number, buffers?: RunBuffers): Run {
    const at = this.offsets[first]!;
    const length = this.offsets[end]! - at;
    const bytes = buffers?.take(length) ?? freshBytes(length);
    this.#readSync(bytes, length, at);
    return { bytes, first, end };
  }

  async loadRun(first: number, end: number): Promise<Run> {
    const at = this.offsets[first]!;
    const length = this.offsets[end]! - at;
    const bytes = freshBytes(length);
    this.retain();
    try {
      const read = () => readFully(this.#open(), bytes, length, at);
      const { pace } = this.#options;
      const got = await (pace === undefined ? read() : pace.timeAsyncRead(read));
      if (got !== length) throw this.damage(first, "unexpected end of file in a block");
    } catch (cause) {
      throw readFailure(this.#options.number, at, cause);
    } finally {
      this.release();
    }
    return { bytes, first, end };
  }

  /** Verifies and inflates a block. Packed values stay packed, as they do in the cache. */
  bodyOf(run: Run, block: number): Body {
    const { bytes } = run;
    const at = this.offsets[block]! - this.offsets[run.first]!;
    const length = this.offsets[block + 1]! - this.offsets[block]!;
    const seed = locationSeed(this.#options.number, this.offsets[block]!);
    const what = blockDamage(bytes, at, length, seed);
    if (what !== undefined) throw this.damage(block, what);
    const end = at + length - trailerBytes;
    if (isPacked(bytes, at) !== (bytes[end] === codecValues) && bytes[end] !== codecDeflate) {
      throw this.damage(block, "block flags do not match the codec in the trailer");
    }
    if (bytes[end] !== codecDeflate) return this.#approve({ bytes, at, end }, block);
    const raw = decompress(bytes, at, end);
    if (raw === undefined) throw this.damage(block, "cannot decompress block");
    return this.#approve({ bytes: raw, at: 0, end: raw.length }, block);
  }

  /** Verifies and fully decompresses a block. Throws CORRUPTION if it is invalid. */
  unpack(run: Run, block: number): Body {
    const body = this.bodyOf(run, block);
    return isPacked(body.bytes, body.at) ? this.unpackValues(body, block) : body;
  }

  unpackValues({ bytes, at, end }: Body, block: number): Body {
    const whole = unpackBody(bytes, at, end, false);
    if (whole === undefined) throw this.damage(block, "cannot decompress the block's values");
    return ownBody(whole, 0, whole.length);
  }

  codecOf(run: Run, block: number): number {
    return run.bytes[this.offsets[block + 1]! - this.offsets[run.first]! - trailerBytes]!;
  }

  damage(block: number, what: string): EngineError {
    const file = tableName(this.#options.number);
    return corruptionError({ file, offset: this.offsets[block]! }, what);
  }

  retain(): void {
    assert(this.#users > 0, "cannot retain a closed table");
    this.#users++;
  }

  release(): void {
    assert(this.#users > 0, "table released more often than retained");
    this.#users--;
    if (this.#users > 0) return;
    this.#cache.forget(this.#slots);
    this.#file?.closeSync();
    this.#file = undefined;
  }

  #readIntoCache(wanted: number): Body {
    const end = this.#cache.hasRoom ? this.#aroundEnd(wanted) : wanted + 1;
    const at = this.offsets[wanted]!;
    const length = this.offsets[end]! - at;
    if (length > scratch.length) {
      const run = this.readRun(wanted, end);
      return this.#admit(run, wanted);
    }
    this.#readSync(scratch, length, at);
    const run = { bytes: scratch, first: wanted, end };
    for (let block = wanted + 1; block < end; block++) {
      // Corruption in a prefetched block is reported only when that block is requested.
      const seed = locationSeed(this.#options.number, this.offsets[block]!);
      const bytes = this.offsets[block + 1]! - this.offsets[block]!;
      if (blockDamage(scratch, this.offsets[block]! - at, bytes, seed) !== undefined) break;
      this.#admit(run, block);
    }
    return this.#cache.admits(this.#slots, wanted)
      ? this.#admit(run, wanted)
      : this.bodyOf(run, wanted);
  }

  #admit(run: Run, block: number): Body {
    const body = this.bodyOf(run, block);
    this.#insert(block, body);
    return body;
  }

  #insert(block: number, body: Body): void {
    this.#cache.insert(this.#slots, block, body.bytes, body.at, body.end - body.at);
  }

  /** Returns the exclusive end of the block range to prefetch, starting at `block`. */
  #aroundEnd(block: number): number {
    const limit = this.offsets[block]! + aroundBytes;
    let end = block + 1;
    while (end < this.count && this.offsets[end + 1]! <= limit && !this.isCached(end)) end++;
    return end;
  }

  #approve(body: Body, block: number): Body {
    if (entriesAt(body.bytes, body.at, body.end) !== damaged) return body;
    throw this.damage(block, "invalid block header");
  }

  #keep(body: Body): void {
    this.bytes = body.bytes;
    this.at = body.at;
    this.end = body.end;
  }

  #readSync(target: Uint8Array, length: number, position: number): void {
    const { number, pace } = this.#options;
    const begun = pace === undefined ? 0 : pace.beginSyncRead();
    let got = 0;
    try {
      got = readFullySync(this.#open(), target, 0, length, position);
    } catch (cause) {
      throw readFailure(number, position, cause);
    } finally {
      pace?.endSyncRead(begun);
    }
    if (got === length) return;
    throw corruptionError({ file: tableName(number), offset: position }, "unexpected end of file");
  }

  #open(): DiskFile {
    assert(this.#users > 0, "cannot read a closed table");
    const { disk, path, number } = this.#options;
    this.#file ??= openTableFile(disk, path, number);
    return this.#file;
  }
}
