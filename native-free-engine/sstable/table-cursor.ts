/**
 * Scan cursor over one table. After a seek it reads one block through the cache, then reads ahead
 * 2, 4, ... blocks, up to 128 KiB, bypassing the cache. It works on private copies of blocks, which
 * stay valid until the scan closes. Copies outside the `SeekArena` are never reused, so the
 * application may keep views of their values.
 */
import { markAsUntransferable } from "node:worker_threads";
import { checkAttached } from "../base/copy-out.ts";
import { atEnd, atEntry, blocked, type Cursor } from "../base/cursor.ts";
import { newLookupResult } from "../base/lookup-result.ts";
import type { EngineError } from "../errors.ts";
import { malformed, packedBit } from "./block.ts";
import { appendToSlab, type BlockBody, copyBody } from "./block-body.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockRange, BlockReader } from "./block-reader.ts";
import type { KeyIndex } from "./key-index.ts";
import { hasCompressedValues, unpackLookupResult } from "./packed-block.ts";
import type { SeekArena } from "./seek-arena.ts";

const readAheadBytes = 128 << 10;
/**
 * Block decoders from closed cursors, kept for reuse. Together with the shared buffers in
 * block-body.ts, this pool cuts a 10-entry scan from 20 to 14 µs.
 */
const decoderPool: BlockColumns[] = [];
const pooledDecodersMax = 256;
/** Placeholder until a cursor decodes its first block. */
const noDecodedBlock = new BlockColumns();
const noBytes = new Uint8Array(0);
/** Reused when decompressing a single value. */
const scratchValue = newLookupResult();
const readAheadBlocksMax = 1 << 16;

/** How to position the cursor within a block. */
type SeekTarget = "first" | "last" | "seek" | "below" | "belowOrEqual";

export interface TableCursorOptions {
  /** All keys that will be compared share this many leading bytes. */
  readonly commonPrefixLength: number;
  /** Whether a read may block the event loop now. */
  readonly allowsSyncRead: () => boolean;
  /** Holds the blocks that seeks copy from the cache. Without it, they use new memory. */
  readonly arena?: SeekArena;
}

export class TableCursor implements Cursor {
  state = atEnd;
  bytes: Uint8Array = noBytes;
  viewableBuffer: ArrayBufferLike | undefined;
  /** Offset in `bytes` of the key's prefix. A key is stored as a shared prefix and a suffix. */
  prefixAt = 0;
  prefixLength = 0;
  suffixAt = 0;
  suffixLength = 0;
  valueAt = 0;
  valueLength = 0;
  kind = 0;
  sequence = 0;
  expiry = 0;
  /** The six key bytes after the scan's common prefix, as a number for fast comparison. */
  head = 0;
  readonly #reader: BlockReader;
  readonly #index: KeyIndex;
  readonly #commonPrefixLength: number;
  readonly #allowsSyncRead: () => boolean;
  readonly #arena: SeekArena | undefined;
  #decodedBlock = noDecodedBlock;
  #entryIndex = 0;
  /** Index of the current block within the table, or -1 if no block is loaded. */
  #blockIndex = -1;
  /** Offset of the current block in the buffer, or -1 if the block has no compressed values. */
  #compressedBodyOffset = -1;
  #readAheadBuffer: BlockRange | undefined;
  #readAheadBlocks = 1;
  /** The block that the current seek goes to, saved so that `load` can resume the seek. */
  #targetBlock = 0;
  #seekTarget: SeekTarget = "first";
  #seekKey: Uint8Array = noBytes;
  #seekKeyOffset = 0;
  #seekKeyLength = 0;
  #closed = false;

  constructor(reader: BlockReader, index: KeyIndex, options: TableCursorOptions) {
    this.#reader = reader;
    this.#index = index;
    this.#commonPrefixLength = options.commonPrefixLength;
    this.#allowsSyncRead = options.allowsSyncRead;
    this.#arena = options.arena;
    reader.retain();
  }

  first(): void {
    this.#seekToBlock(0, "first");
  }

  last(): void {
    this.#seekToBlock(this.#reader.blockCount - 1, "last");
  }

  seek(key: Uint8Array, at: number, length: number): void {
    this.#setSeekKey(key, at, length);
    this.#seekToBlock(Math.max(0, this.#index.floor(key, at, length)), "seek");
  }

  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    this.#setSeekKey(key, at, length);
    this.#seekToBlock(this.#index.floor(key, at, length), orEqual ? "belowOrEqual" : "below");
  }

  next(): void {
    if (this.state !== atEntry) return;
    const i = this.#entryIndex + 1;
    if (i < this.#decodedBlock.entryCount) {
      if (this.#compressedBodyOffset >= 0) this.#decompressCurrentBlock();
      this.#setCurrentEntry(i);
    } else {
      this.#moveTo(this.#blockIndex + 1, "first");
    }
  }

  previous(): void {
    if (this.state !== atEntry) return;
    const i = this.#entryIndex - 1;
    if (i >= 0) {
      if (this.#compressedBodyOffset >= 0) this.#decompressCurrentBlock();
      this.#setCurrentEntry(i);
    } else {
      this.#moveTo(this.#blockIndex - 1, "last");
    }
  }

  /** Does the disk reads that the last move is waiting for, then completes the move. */
  async load(): Promise<void> {
    while (this.state === blocked && !this.#closed) {
      const block = this.#targetBlock;
      if (this.#readAheadBlocks === 1) {
        const body = await this.#reader.fetchAsync(block);
        if (!this.#closed) this.#decode(block, this.#ensureDecompressed(body, block));
      } else {
        const { first, end } = this.#readAheadRange(block);
        const range = await this.#reader.readRangeAsync(first, end);
        if (!this.#closed) this.#readAheadBuffer = range;
      }
      this.#readAheadBlocks = Math.min(2 * this.#readAheadBlocks, readAheadBlocksMax);
      this.#moveTo(block, this.#seekTarget);
    }
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.state = atEnd;
    this.#readAheadBuffer = undefined;
    this.#releaseDecodedBlock();
    this.#reader.release();
  }

  #setSeekKey(key: Uint8Array, at: number, length: number): void {
    this.#seekKey = key;
    this.#seekKeyOffset = at;
    this.#seekKeyLength = length;
  }

  /** Jumps to `block` and resets read-ahead to one block. */
  #seekToBlock(block: number, target: SeekTarget): void {
    // The application may have modified values that it received, so do not read them again.
    if (this.viewableBuffer !== undefined) this.#blockIndex = -1;
    this.#readAheadBuffer = undefined;
    this.#readAheadBlocks = 1;
    this.#moveTo(block, target);
  }

  #moveTo(from: number, to: SeekTarget): void {
    let block = from;
    let target = to;
    while (!this.#closed && block >= 0 && block < this.#reader.blockCount) {
      this.#targetBlock = block;
      this.#seekTarget = target;
      if (!this.#tryLoadBlock(block)) {
        this.#suspendSeek();
        return;
      }
      const i = this.#findEntryIndex(target);
      if (i >= 0 && i < this.#decodedBlock.entryCount) {
        this.#setCurrentEntry(i);
        if (this.kind >= packedBit) this.#decompressCurrentValue(i);
        return;
      }
      block += i < 0 ? -1 : 1;
      target = i < 0 ? "last" : "first";
    }
    this.state = atEnd;
  }

  /**
   * Suspends a seek until `load` is called. Copies the key, because the caller may overwrite it.
   */
  #suspendSeek(): void {
    this.state = blocked;
    if (this.#seekTarget === "first" || this.#seekTarget === "last") return;
    const at = this.#seekKeyOffset;
    this.#setSeekKey(this.#seekKey.slice(at, at + this.#seekKeyLength), 0, this.#seekKeyLength);
  }

  /**
   * Returns the index of the entry that the seek should stop at. Returns -1 if the target is before
   * this block, or the entry count if the target is after this block.
   */
  #findEntryIndex(target: SeekTarget): number {
    const columns = this.#decodedBlock;
    if (target === "first") return 0;
    if (target === "last") return columns.entryCount - 1;
    const order = target === "belowOrEqual" ? 1 : 0;
    const bound = columns.lowerBound(
      this.#seekKey,
      this.#seekKeyOffset,
      this.#seekKeyLength,
      order,
    );
    if (bound === malformed)
      throw this.#corruptionError("an entry extends past the end of its block");
    return target === "seek" ? bound : bound - 1;
  }

  /** Makes `block` the current block. Returns false if that needs an asynchronous read. */
  #tryLoadBlock(block: number): boolean {
    if (block === this.#blockIndex) return true;
    const reader = this.#reader;
    const range = this.#readAheadBuffer;
    if (range !== undefined && block >= range.first && block < range.end) {
      checkAttached(range.bytes, 1);
      this.#decode(block, reader.decompressBlock(range, block));
      return true;
    }
    if (reader.fetchSync(block, false)) {
      this.#decode(block, this.#copyFromCache(reader, block));
      return true;
    }
    if (!this.#allowsSyncRead()) return false;
    if (this.#readAheadBlocks === 1) {
      reader.fetchSync(block, true);
      this.#decode(block, this.#copyFromCache(reader, block));
    } else {
      const { first, end } = this.#readAheadRange(block);
      const read = reader.readRange(first, end);
      this.#readAheadBuffer = read;
      this.#decode(block, reader.decompressBlock(read, block));
    }
    this.#readAheadBlocks = Math.min(2 * this.#readAheadBlocks, readAheadBlocksMax);
    return true;
  }

  #decode(block: number, body: BlockBody): void {
    this.#blockIndex = -1;
    if (this.#decodedBlock === noDecodedBlock)
      this.#decodedBlock = decoderPool.pop() ?? new BlockColumns();
    const problem = this.#decodedBlock.open(
      body.bytes,
      body.at,
      body.end,
      this.#commonPrefixLength,
    );
    if (problem !== undefined) throw this.#reader.corruptionError(block, problem);
    this.#blockIndex = block;
    this.#compressedBodyOffset = hasCompressedValues(body.bytes, body.at) ? body.at : -1;
    if (body.bytes !== this.bytes) this.#setBytes(body.bytes);
  }

  #setBytes(bytes: Uint8Array): void {
    this.bytes = bytes;
    this.viewableBuffer = undefined;
    if (this.#arena?.owns(bytes) || bytes.byteOffset !== 0) return;
    this.viewableBuffer = bytes.buffer;
    markAsUntransferable(this.viewableBuffer);
  }

  #decodeFrom(i: number): void {
    checkAttached(this.bytes, 1);
    const isSeek = this.#seekTarget !== "first" && this.#seekTarget !== "last";
    const problem = this.#decodedBlock.decodeFrom(i, isSeek);
    if (problem !== undefined) throw this.#corruptionError(problem);
  }

  #corruptionError(problem: string): EngineError {
    return this.#reader.corruptionError(this.#blockIndex, problem);
  }

  /**
   * Copies a cached block. A seek leaves the values compressed, as it often reads only one value.
   */
  #copyFromCache(body: BlockBody, block: number): BlockBody {
    const { bytes, at, end } = body;
    const isSeek = this.#seekTarget !== "first" && this.#seekTarget !== "last";
    if (isSeek) return this.#arena?.copy(bytes, at, end) ?? copyBody(bytes, at, end);
    return hasCompressedValues(bytes, at)
      ? this.#reader.decompressValues(body, block)
      : copyBody(bytes, at, end);
  }

  #decompressCurrentValue(i: number): void {
    const { bytes } = this;
    scratchValue.kind = this.kind;
    scratchValue.at = this.valueAt;
    scratchValue.length = this.valueLength;
    if (!unpackLookupResult(scratchValue, bytes, this.#compressedBodyOffset))
      throw this.#corruptionError("cannot decompress value");
    const { bytes: value, at: from, length } = scratchValue;
    const at = this.#arena?.owns(bytes)
      ? (this.#arena.copy(value, from, from + length)?.at ?? -1)
      : appendToSlab(bytes, value, from, length);
    if (at === -1) {
      this.#decompressCurrentBlock();
      this.#setCurrentEntry(i);
      return;
    }
    this.kind = scratchValue.kind;
    this.valueAt = at;
    this.valueLength = scratchValue.length;
  }

  #decompressCurrentBlock(): void {
    const { bytes } = this.#decodedBlock;
    checkAttached(bytes, 1);
    const at = this.#compressedBodyOffset;
    const block = this.#blockIndex;
    this.#decode(
      block,
      this.#reader.decompressValues({ bytes, at, end: this.#decodedBlock.end }, block),
    );
  }

  #ensureDecompressed(body: BlockBody, block: number): BlockBody {
    return hasCompressedValues(body.bytes, body.at)
      ? this.#reader.decompressValues(body, block)
      : body;
  }

  #releaseDecodedBlock(): void {
    const columns = this.#decodedBlock;
    if (columns === noDecodedBlock) return;
    this.#decodedBlock = noDecodedBlock;
    this.#blockIndex = -1;
    columns.clear();
    if (columns.isReusable && decoderPool.length < pooledDecodersMax) decoderPool.push(columns);
  }

  /** Returns the block range to read ahead from `block`, in the direction of iteration. */
  #readAheadRange(block: number): { readonly first: number; readonly end: number } {
    const reader = this.#reader;
    const { blockOffsets } = reader;
    let first = block;
    let end = block + 1;
    if (this.#seekTarget === "last") {
      const from = blockOffsets[end]! - readAheadBytes;
      while (end - first < this.#readAheadBlocks && first > 0 && blockOffsets[first - 1]! >= from) {
        if (reader.isCached(first - 1)) break;
        first--;
      }
    } else {
      const to = blockOffsets[first]! + readAheadBytes;
      while (
        end - first < this.#readAheadBlocks &&
        end < reader.blockCount &&
        blockOffsets[end + 1]! <= to
      ) {
        if (reader.isCached(end)) break;
        end++;
      }
    }
    return { first, end };
  }

  #setCurrentEntry(i: number): void {
    const columns = this.#decodedBlock;
    if (i < columns.from || i >= columns.to) this.#decodeFrom(i);
    this.#entryIndex = i;
    this.prefixAt = columns.prefixAt;
    this.prefixLength = columns.prefixLength;
    this.suffixAt = columns.suffixAt[i]!;
    this.suffixLength = columns.suffixLength[i]!;
    this.valueAt = columns.valueAt[i]!;
    this.valueLength = columns.valueLength[i]!;
    this.kind = columns.kind[i]!;
    this.sequence = columns.sequence[i]!;
    this.expiry = columns.expiry[i]!;
    this.head = columns.keyHeads[i]!;
    this.state = atEntry;
  }
}
