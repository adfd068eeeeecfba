/**
 * Scan cursor over one table. After a seek it reads one block through the cache, then reads ahead
 * 2, 4, ... blocks, up to 128 KiB, bypassing the cache. Its buffers are never overwritten, so
 * callers may keep views of values.
 */
import { atEnd, atEntry, blocked, type Cursor } from "../base/cursor.ts";
import { newLookupResult } from "../base/lookup-result.ts";
import type { EngineError } from "../errors.ts";
import { damaged, packedBit } from "./block.ts";
import { addToOwn, type Body, ownBody } from "./block-body.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockReader, Run } from "./block-reader.ts";
import type { KeyIndex } from "./key-index.ts";
import { isPacked, unpackFound } from "./packed-block.ts";

const readAheadBytes = 128 << 10;
/**
 * Columns of closed cursors, kept for reuse. Together with slab copies of cached blocks, this cuts
 * a 10-entry scan from 20 to 14 µs.
 */
const spareColumns: BlockColumns[] = [];
const spareColumnsMax = 256;
/** Placeholder until a cursor decodes its first block. */
const noColumns = new BlockColumns();
const noBytes = new Uint8Array(0);
/** Reused when decompressing a single value. */
const lone = newLookupResult();
const aheadMax = 1 << 16;

/** How to position the cursor within a block. */
type Target = "first" | "last" | "seek" | "below" | "belowOrEqual";

export interface TableCursorOptions {
  /** All keys that will be compared share this many leading bytes. */
  readonly skip: number;
  /** Whether a read may block the event loop now. */
  readonly mayRead: () => boolean;
}

export class TableCursor implements Cursor {
  state = atEnd;
  bytes: Uint8Array = noBytes;
  prefixAt = 0;
  prefixLength = 0;
  suffixAt = 0;
  suffixLength = 0;
  valueAt = 0;
  valueLength = 0;
  kind = 0;
  sequence = 0;
  expiry = 0;
  head = 0;
  readonly #reader: BlockReader;
  readonly #index: KeyIndex;
  readonly #skip: number;
  readonly #mayRead: () => boolean;
  #columns = noColumns;
  #i = 0;
  /** Index of the block in `#columns`, or -1. */
  #block = -1;
  /** Offset of the current block's body if its values are packed, otherwise -1. */
  #packedAt = -1;
  #run: Run | undefined;
  #ahead = 1;
  /** The seek in progress, saved so that `load` can resume it. */
  #goal = 0;
  #target: Target = "first";
  #key: Uint8Array = noBytes;
  #keyAt = 0;
  #keyLength = 0;
  #closed = false;

  constructor(reader: BlockReader, index: KeyIndex, options: TableCursorOptions) {
    this.#reader = reader;
    this.#index = index;
    this.#skip = options.skip;
    this.#mayRead = options.mayRead;
    reader.retain();
  }

  first(): void {
    this.#jump(0, "first");
  }

  last(): void {
    this.#jump(this.#reader.count - 1, "last");
  }

  seek(key: Uint8Array, at: number, length: number): void {
    this.#note(key, at, length);
    this.#jump(Math.max(0, this.#index.floor(key, at, length)), "seek");
  }

  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    this.#note(key, at, length);
    this.#jump(this.#index.floor(key, at, length), orEqual ? "belowOrEqual" : "below");
  }

  next(): void {
    if (this.state !== atEntry) return;
    const i = this.#i + 1;
    if (i < this.#columns.n) {
      if (this.#packedAt >= 0) this.#unpack();
      this.#show(i);
    } else {
      this.#go(this.#block + 1, "first");
    }
  }

  previous(): void {
    if (this.state !== atEntry) return;
    const i = this.#i - 1;
    if (i >= 0) {
      if (this.#packedAt >= 0) this.#unpack();
      this.#show(i);
    } else {
      this.#go(this.#block - 1, "last");
    }
  }

  async load(): Promise<void> {
    while (this.state === blocked && !this.#closed) {
      const block = this.#goal;
      if (this.#ahead === 1) {
        const body = await this.#reader.load(block);
        if (!this.#closed) this.#decode(block, this.#whole(body, block));
      } else {
        const { first, end } = this.#stretch(block);
        const run = await this.#reader.loadRun(first, end);
        if (!this.#closed) this.#run = run;
      }
      this.#ahead = Math.min(2 * this.#ahead, aheadMax);
      this.#go(block, this.#target);
    }
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.state = atEnd;
    this.#run = undefined;
    this.#dropColumns();
    this.#reader.release();
  }

  #note(key: Uint8Array, at: number, length: number): void {
    this.#key = key;
    this.#keyAt = at;
    this.#keyLength = length;
  }

  /** Seeks non-sequentially, which resets read-ahead. */
  #jump(block: number, target: Target): void {
    this.#ahead = 1;
    this.#go(block, target);
  }

  #go(from: number, to: Target): void {
    let block = from;
    let target = to;
    while (!this.#closed && block >= 0 && block < this.#reader.count) {
      this.#goal = block;
      this.#target = target;
      if (!this.#enter(block)) {
        this.#wait();
        return;
      }
      const i = this.#place(target);
      if (i >= 0 && i < this.#columns.n) {
        this.#show(i);
        if (this.kind >= packedBit) this.#showValue(i);
        return;
      }
      block += i < 0 ? -1 : 1;
      target = i < 0 ? "last" : "first";
    }
    this.state = atEnd;
  }

  /** Blocks the cursor until `load`. Copies the seek key, since the caller may reuse its buffer. */
  #wait(): void {
    this.state = blocked;
    if (this.#target === "first" || this.#target === "last") return;
    const at = this.#keyAt;
    this.#note(this.#key.slice(at, at + this.#keyLength), 0, this.#keyLength);
  }

  /** Returns the target's entry index: -1 if it precedes this block, `n` if it follows. */
  #place(target: Target): number {
    const columns = this.#columns;
    if (target === "first") return 0;
    if (target === "last") return columns.n - 1;
    const order = target === "belowOrEqual" ? 1 : 0;
    const bound = columns.lowerBound(this.#key, this.#keyAt, this.#keyLength, order);
    if (bound === damaged) throw this.#damage("an entry extends past the end of its block");
    return target === "seek" ? bound : bound - 1;
  }

  /** Makes `block` the current block. Returns false if that needs an asynchronous read. */
  #enter(block: number): boolean {
    if (block === this.#block) return true;
    const reader = this.#reader;
    const run = this.#run;
    if (run !== undefined && block >= run.first && block < run.end) {
      this.#decode(block, reader.unpack(run, block));
      return true;
    }
    if (reader.use(block, false)) {
      this.#decode(block, this.#own(reader, block));
      return true;
    }
    if (!this.#mayRead()) return false;
    if (this.#ahead === 1) {
      reader.use(block, true);
      this.#decode(block, this.#own(reader, block));
    } else {
      const { first, end } = this.#stretch(block);
      const read = reader.readRun(first, end);
      this.#run = read;
      this.#decode(block, reader.unpack(read, block));
    }
    this.#ahead = Math.min(2 * this.#ahead, aheadMax);
    return true;
  }

  #decode(block: number, body: Body): void {
    this.#block = -1;
    if (this.#columns === noColumns) this.#columns = spareColumns.pop() ?? new BlockColumns();
    const what = this.#columns.open(body.bytes, body.at, body.end, this.#skip);
    if (what !== undefined) throw this.#reader.damage(block, what);
    this.#block = block;
    this.#packedAt = isPacked(body.bytes, body.at) ? body.at : -1;
  }

  #reach(i: number): void {
    const isSought = this.#target !== "first" && this.#target !== "last";
    const what = this.#columns.reach(i, isSought);
    if (what !== undefined) throw this.#damage(what);
  }

  #damage(what: string): EngineError {
    return this.#reader.damage(this.#block, what);
  }

  /**
   * Copies a body out of the cache. After a seek its values stay packed, because often only one
   * entry is read.
   */
  #own(body: Body, block: number): Body {
    const { bytes, at, end } = body;
    const isSought = this.#target !== "first" && this.#target !== "last";
    return isSought || !isPacked(bytes, at) ? ownBody(bytes, at, end) : this.#whole(body, block);
  }

  #showValue(i: number): void {
    const { bytes } = this;
    lone.kind = this.kind;
    lone.at = this.valueAt;
    lone.length = this.valueLength;
    if (!unpackFound(lone, bytes, this.#packedAt)) throw this.#damage("cannot decompress value");
    const at = addToOwn(bytes, lone.bytes, lone.at, lone.length);
    if (at === -1) {
      this.#unpack();
      this.#show(i);
      return;
    }
    this.kind = lone.kind;
    this.valueAt = at;
    this.valueLength = lone.length;
  }

  #unpack(): void {
    const { bytes } = this.#columns;
    const at = this.#packedAt;
    const block = this.#block;
    this.#decode(block, this.#reader.unpackValues({ bytes, at, end: this.#columns.end }, block));
  }

  #whole(body: Body, block: number): Body {
    return isPacked(body.bytes, body.at) ? this.#reader.unpackValues(body, block) : body;
  }

  #dropColumns(): void {
    const columns = this.#columns;
    if (columns === noColumns) return;
    this.#columns = noColumns;
    this.#block = -1;
    columns.clear();
    if (columns.isSmall && spareColumns.length < spareColumnsMax) spareColumns.push(columns);
  }

  /** Returns the block range to read ahead from `block`, in the direction of iteration. */
  #stretch(block: number): { readonly first: number; readonly end: number } {
    const reader = this.#reader;
    const { offsets } = reader;
    let first = block;
    let end = block + 1;
    if (this.#target === "last") {
      const from = offsets[end]! - readAheadBytes;
      while (end - first < this.#ahead && first > 0 && offsets[first - 1]! >= from) {
        if (reader.isCached(first - 1)) break;
        first--;
      }
    } else {
      const to = offsets[first]! + readAheadBytes;
      while (end - first < this.#ahead && end < reader.count && offsets[end + 1]! <= to) {
        if (reader.isCached(end)) break;
        end++;
      }
    }
    return { first, end };
  }

  #show(i: number): void {
    const columns = this.#columns;
    if (i < columns.from || i >= columns.to) this.#reach(i);
    this.#i = i;
    this.bytes = columns.bytes;
    this.prefixAt = columns.prefixAt;
    this.prefixLength = columns.prefixLength;
    this.suffixAt = columns.suffixAt[i]!;
    this.suffixLength = columns.suffixLength[i]!;
    this.valueAt = columns.valueAt[i]!;
    this.valueLength = columns.valueLength[i]!;
    this.kind = columns.kind[i]!;
    this.sequence = columns.sequence[i]!;
    this.expiry = columns.expiry[i]!;
    this.head = columns.head[i]!;
    this.state = atEntry;
  }
}
