/** Reads a table's blocks sequentially for compaction, 128 KiB at a time, bypassing the cache. */

import { type Body, type RunBuffers, runBytes } from "./block-body.ts";
import type { BlockColumns, KeySpan } from "./block-columns.ts";
import type { BlockReader, Run } from "./block-reader.ts";
import type { KeyIndex } from "./key-index.ts";
import { isPacked, unpackBody } from "./packed-block.ts";

export interface BlockStreamOptions {
  readonly span: KeySpan;
  readonly buffers: RunBuffers;
  /** Whether packed values may be passed on without decompression (packed-block.ts). */
  readonly keepsPacked: boolean;
}

export class BlockStream {
  readonly #reader: BlockReader;
  readonly #buffers: RunBuffers;
  readonly #span: KeySpan;
  /** Blocks [first, end) overlap the key range. Only the first and last may extend beyond it. */
  readonly #first: number;
  readonly #end: number;
  readonly #keepsPacked: boolean;
  #next: number;
  #run: Run | undefined;
  /** Buffer for decompressed bodies, filled up to `#unpackedEnd`. */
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
   * Decodes the next block with entries in the key range, or returns false at the end. Key heads
   * omit the first `skip` bytes.
   */
  read(columns: BlockColumns, skip: number): boolean {
    const reader = this.#reader;
    while (this.#next < this.#end) {
      const block = this.#next++;
      const body = reader.bodyOf(this.#runWith(block), block);
      const isWhole = !isPacked(body.bytes, body.at);
      const { bytes, at, end } = isWhole ? body : this.#unpack(body, block);
      const what = columns.decode(bytes, at, end, skip);
      if (what !== undefined) throw reader.damage(block, what);
      if (block === this.#first || block === this.#end - 1) columns.narrow(this.#span);
      if (columns.from < columns.to) return true;
    }
    return false;
  }

  close(): void {
    this.#rest();
    if (this.#unpacked !== undefined) this.#buffers.rest(this.#unpacked);
    this.#unpacked = undefined;
    this.#reader.release();
  }

  #runWith(first: number): Run {
    if (this.#run !== undefined && first < this.#run.end) return this.#run;
    const { offsets } = this.#reader;
    const to = offsets[first]! + runBytes;
    let end = first + 1;
    while (end < this.#end && offsets[end + 1]! <= to) end++;
    this.#rest();
    this.#run = this.#reader.readRun(first, end, this.#buffers);
    return this.#run;
  }

  /** Decompresses a body into a pooled buffer. */
  #unpack(packed: Body, block: number): Body {
    const whole = unpackBody(packed.bytes, packed.at, packed.end, this.#keepsPacked);
    if (whole === undefined)
      throw this.#reader.damage(block, "cannot decompress the block's values");
    const { length } = whole;
    let target = this.#unpacked;
    if (target === undefined || this.#unpackedEnd + length > target.length) {
      if (target !== undefined) this.#buffers.rest(target);
      target = this.#buffers.take(length);
      this.#unpacked = target;
      this.#unpackedEnd = 0;
    }
    const at = this.#unpackedEnd;
    this.#unpackedEnd = at + length;
    target.set(whole, at);
    return { bytes: target, at, end: this.#unpackedEnd };
  }

  #rest(): void {
    if (this.#run !== undefined) this.#buffers.rest(this.#run.bytes);
    this.#run = undefined;
  }
}
