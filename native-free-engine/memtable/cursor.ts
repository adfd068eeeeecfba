/** A memtable cursor. It returns the newest visible version of each key and never blocks. */
import { keyHead } from "../base/bytes.ts";
import { atEnd, atEntry, type Cursor } from "../base/cursor.ts";
import { newLookupResult } from "../base/lookup-result.ts";
import { keyLengthMask, keyOffset } from "../wal/operation.ts";
import type { MemtableOrder } from "./key-order.ts";
import type { Memtable } from "./memtable.ts";

const noKeys: Int32Array = new Int32Array(0);

export class MemtableCursor implements Cursor {
  state = atEnd;
  bytes: Uint8Array;
  viewableBuffer = undefined;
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
  readonly #memtable: Memtable;
  readonly #arenaWords: Int32Array;
  readonly #keyOrder: MemtableOrder;
  readonly #visibleEndOffset: number;
  readonly #commonPrefixLength: number;
  readonly #entry = newLookupResult();
  /** Memtable offsets of the keys in the current bucket (a small key range), in key order. */
  #bucketKeys = noKeys;
  #indexInBucket = 0;

  /**
   * The cursor sees only operations below memtable offset `limit`. `skip` is the length of the
   * prefix that all keys of the scan share.
   */
  constructor(memtable: Memtable, options: { readonly limit: number; readonly skip: number }) {
    this.#memtable = memtable;
    this.bytes = memtable.arena;
    this.#arenaWords = memtable.arenaWords;
    this.#keyOrder = memtable.order(options.limit);
    this.#visibleEndOffset = options.limit;
    this.#commonPrefixLength = options.skip;
  }

  first(): void {
    this.#bucketKeys = this.#keyOrder.firstBucket(1);
    this.#moveToVisible(0, 1);
  }

  last(): void {
    this.#bucketKeys = this.#keyOrder.firstBucket(-1);
    this.#moveToVisible(this.#bucketKeys.length - 1, -1);
  }

  seek(key: Uint8Array, at: number, length: number): void {
    const { keys, countBelow } = this.#keyOrder.seek(key, at, length, 0);
    this.#bucketKeys = keys;
    this.#moveToVisible(countBelow, 1);
  }

  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    const { keys, countBelow } = this.#keyOrder.seek(key, at, length, orEqual ? 1 : 0);
    this.#bucketKeys = keys;
    this.#moveToVisible(countBelow - 1, -1);
  }

  next(): void {
    this.#moveToVisible(this.#indexInBucket + 1, 1);
  }

  previous(): void {
    this.#moveToVisible(this.#indexInBucket - 1, -1);
  }

  load(): Promise<void> {
    return Promise.resolve();
  }

  close(): void {
    this.state = atEnd;
    this.#bucketKeys = noKeys;
  }

  /** Moves to the first visible key, starting at index `from` and advancing by `step`. */
  #moveToVisible(from: number, step: 1 | -1): void {
    let keys = this.#bucketKeys;
    for (let i = from; ; i += step) {
      if (i < 0 || i >= keys.length) {
        const adjacent = this.#keyOrder.adjacentBucket(keys, step);
        if (adjacent === undefined) break;
        keys = adjacent;
        this.#bucketKeys = keys;
        i = step > 0 ? 0 : keys.length - 1;
      }
      const at = this.#memtable.newestVersion(keys[i]!, this.#visibleEndOffset);
      if (at === 0) continue;
      this.#indexInBucket = i;
      this.#loadEntry(at);
      return;
    }
    this.state = atEnd;
  }

  #loadEntry(at: number): void {
    const entry = this.#entry;
    this.#memtable.readEntry(at, entry);
    const kindAndKey = this.#arenaWords[(at >>> 2) + 1]!;
    this.suffixAt = keyOffset(at, entry.kind);
    this.suffixLength = kindAndKey & keyLengthMask;
    this.valueAt = entry.at;
    this.valueLength = entry.length;
    this.kind = entry.kind;
    this.expiry = entry.expiry;
    this.sequence = entry.sequence;
    this.head = keyHead(
      this.bytes,
      this.suffixAt + this.#commonPrefixLength,
      this.suffixLength - this.#commonPrefixLength,
    );
    this.state = atEntry;
  }
}
