/** Reads a table's blocks sequentially for compaction, 128 KiB at a time, bypassing the cache. */

import { type BlockBody, compactionReadBytes, type ReadBufferPool } from "./block-body.ts";
import type { BlockColumns, KeySpan } from "./block-columns.ts";
import type { BlockRange, BlockReader } from "./block-reader.ts";
import type { KeyIndex } from "./key-index.ts";
import { isPacked, unpackBody } from "./packed-block.ts";

export interface BlockStreamOptions {
  readonly span: KeySpan;
  readonly buffers: ReadBufferPool;
  /** Whether compressed values may be returned without decompression (packed-block.ts). */
  readonly keepsPacked: boolean;
}

export class BlockStream {
  readonly #reader: BlockReader;
  readonly #buffers: ReadBufferPool;
  readonly #span: KeySpan;
  /** Blocks [first, end) overlap the key range. Only the first and last may extend beyond it. */
  readonly #first: number;
  readonly #end: number;
  readonly #keepsPacked: boolean;
  #next: number;
  #range: BlockRange | undefined;
  /** Buffer for decompressed blocks, in use up to `#decompressedEnd`. */
  #unpacked: Uint8Array | undefined;
  #unpackedEnd = 0;

  /** Keeps the table open until `close` is called. */
  constructor(reader: BlockReader, index: KeyIndex, options: BlockStreamOptions) {
    const { span } = options;
    const { low, high } = span;
    this.#reader = reader;
    this.#buffers = options.buffers;
    this.#span = span;
    this.#keepsPacked = options.keepsPacked;
    this.#first = low === undefined ? 0 : Math.max(0, index.floor(low, 0, low.length));
    this.#end = high === undefined ? reader.count : index.floor(high, 0, high.length) + 1;
    this.#next = this.#first;
    reader.retain();
  }

  /**
   * Decodes into `columns` the next block with entries in the key range, or returns false at the
   * end. `skip` is the length of the prefix that all keys of the compaction share.
   */
  read(columns: BlockColumns, skip: number): boolean {
    const reader = this.#reader;
    while (this.#next < this.#end) {
      const block = this.#next++;
      const body = reader.decodeBody(this.#rangeContaining(block), block);
      const isUnpacked = !isPacked(body.bytes, body.at);
      const { bytes, at, end } = isUnpacked ? body : this.#unpack(body, block);
      const problem = columns.decode(bytes, at, end, skip);
      if (problem !== undefined) throw reader.corruptionError(block, problem);
      if (block === this.#first || block === this.#end - 1) columns.restrictTo(this.#span);
      if (columns.from < columns.to) return true;
    }
    return false;
  }

  close(): void {
    this.#retireRange();
    if (this.#unpacked !== undefined) this.#buffers.retire(this.#unpacked);
    this.#unpacked = undefined;
    this.#reader.release();
  }

  #rangeContaining(first: number): BlockRange {
    if (this.#range !== undefined && first < this.#range.end) return this.#range;
    const { offsets } = this.#reader;
    const to = offsets[first]! + compactionReadBytes;
    let end = first + 1;
    while (end < this.#end && offsets[end + 1]! <= to) end++;
    this.#retireRange();
    this.#range = this.#reader.readRange(first, end, this.#buffers);
    return this.#range;
  }

  /** Decompresses a body into a pooled buffer. */
  #unpack(packed: BlockBody, block: number): BlockBody {
    const unpacked = unpackBody(packed.bytes, packed.at, packed.end, this.#keepsPacked);
    if (unpacked === undefined)
      throw this.#reader.corruptionError(block, "cannot decompress the block's values");
    const { length } = unpacked;
    let target = this.#unpacked;
    if (target === undefined || this.#unpackedEnd + length > target.length) {
      if (target !== undefined) this.#buffers.retire(target);
      target = this.#buffers.take(length);
      this.#unpacked = target;
      this.#unpackedEnd = 0;
    }
    const at = this.#unpackedEnd;
    this.#unpackedEnd = at + length;
    target.set(unpacked, at);
    return { bytes: target, at, end: this.#unpackedEnd };
  }

  #retireRange(): void {
    if (this.#range !== undefined) this.#buffers.retire(this.#range.bytes);
    this.#range = undefined;
  }
}
