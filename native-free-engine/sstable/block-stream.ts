/** Reads a table's blocks sequentially for compaction, 128 KiB at a time, bypassing the cache. */

import { type BlockBody, compactionReadBytes, type ReadBufferPool } from "./block-body.ts";
import type { BlockColumns, KeySpan } from "./block-columns.ts";
import type { BlockRange, BlockReader } from "./block-reader.ts";
import type { FirstKeyIndex } from "./first-key-index.ts";
import { hasCompressedValues, unpackBody } from "./packed-block.ts";

export interface BlockStreamOptions {
  readonly keyRange: KeySpan;
  readonly buffers: ReadBufferPool;
  /** Whether compressed values may be returned without decompression (packed-block.ts). */
  readonly keepsValuesCompressed: boolean;
}

export class BlockStream {
  readonly #reader: BlockReader;
  readonly #buffers: ReadBufferPool;
  readonly #keyRange: KeySpan;
  /** The range of blocks to read. Only the first and last may hold keys outside `#keyRange`. */
  readonly #firstBlock: number;
  readonly #endBlock: number;
  readonly #keepsValuesCompressed: boolean;
  #nextBlock: number;
  #bufferedBlocks: BlockRange | undefined;
  /** Buffer for decompressed blocks, in use up to `#decompressedEnd`. */
  #decompressedBuffer: Uint8Array | undefined;
  #decompressedEnd = 0;

  /** Keeps the table open until `close` is called. */
  constructor(reader: BlockReader, index: FirstKeyIndex, options: BlockStreamOptions) {
    const { keyRange } = options;
    const { low, high } = keyRange;
    this.#reader = reader;
    this.#buffers = options.buffers;
    this.#keyRange = keyRange;
    this.#keepsValuesCompressed = options.keepsValuesCompressed;
    this.#firstBlock = low === undefined ? 0 : Math.max(0, index.floor(low, 0, low.length));
    this.#endBlock = high === undefined ? reader.blockCount : index.floor(high, 0, high.length) + 1;
    this.#nextBlock = this.#firstBlock;
    reader.retain();
  }

  /**
   * Finds the next block that has entries in the key range, and decodes it into `columns`. Returns
   * false at the end. `skip` is the length of the prefix that all keys of the compaction share.
   */
  read(columns: BlockColumns, skip: number): boolean {
    const reader = this.#reader;
    while (this.#nextBlock < this.#endBlock) {
      const block = this.#nextBlock++;
      const body = reader.decodeBody(this.#loadBlocksFrom(block), block);
      const isUnpacked = !hasCompressedValues(body.bytes, body.at);
      const { bytes, at, end } = isUnpacked ? body : this.#decompress(body, block);
      const problem = columns.decode(bytes, at, end, skip);
      if (problem !== undefined) throw reader.corruptionError(block, problem);
      if (block === this.#firstBlock || block === this.#endBlock - 1)
        columns.restrictTo(this.#keyRange);
      if (columns.from < columns.to) return true;
    }
    return false;
  }

  close(): void {
    this.#releaseReadBuffer();
    if (this.#decompressedBuffer !== undefined) this.#buffers.retire(this.#decompressedBuffer);
    this.#decompressedBuffer = undefined;
    this.#reader.release();
  }

  /** Returns the buffered blocks, reading from disk if the block at index `first` is not buffered. */
  #loadBlocksFrom(first: number): BlockRange {
    if (this.#bufferedBlocks !== undefined && first < this.#bufferedBlocks.end)
      return this.#bufferedBlocks;
    const { blockOffsets } = this.#reader;
    const to = blockOffsets[first]! + compactionReadBytes;
    let end = first + 1;
    while (end < this.#endBlock && blockOffsets[end + 1]! <= to) end++;
    this.#releaseReadBuffer();
    this.#bufferedBlocks = this.#reader.readRange(first, end, this.#buffers);
    return this.#bufferedBlocks;
  }

  /** Decompresses a block's values into a pooled buffer. */
  #decompress(packed: BlockBody, block: number): BlockBody {
    const unpacked = unpackBody(packed.bytes, packed.at, packed.end, this.#keepsValuesCompressed);
    if (unpacked === undefined)
      throw this.#reader.corruptionError(block, "cannot decompress the block's values");
    const { length } = unpacked;
    let target = this.#decompressedBuffer;
    if (target === undefined || this.#decompressedEnd + length > target.length) {
      if (target !== undefined) this.#buffers.retire(target);
      target = this.#buffers.take(length);
      this.#decompressedBuffer = target;
      this.#decompressedEnd = 0;
    }
    const at = this.#decompressedEnd;
    this.#decompressedEnd = at + length;
    target.set(unpacked, at);
    return { bytes: target, at, end: this.#decompressedEnd };
  }

  #releaseReadBuffer(): void {
    if (this.#bufferedBlocks !== undefined) this.#buffers.retire(this.#bufferedBlocks.bytes);
    this.#bufferedBlocks = undefined;
  }
}
