/** A sorted, size-limited set of disjoint key ranges in which every key is deleted or expired. */
import { compare, compareBytes, successorKey } from "../base/bytes.ts";

/** The keys in [low, high). None of them is live. */
export interface EmptyRange {
  readonly low: Uint8Array;
  readonly high: Uint8Array;
  /** The latest expiry time in the range, or 0. The range is not empty before this time. */
  readonly expiry: number;
}

interface StoredRange extends EmptyRange {
  /** Value of `useCounter` at the last use, for LRU eviction. */
  lastUse: number;
  /** Number of consecutive puts that raised `low`, and that lowered `high`. */
  readonly ascendingSplits: number;
  readonly descendingSplits: number;
}

/** Memory limit of a set, which fits about 8,000 ranges with short keys. */
const bytesMax = 4 << 20;
const rangeOverheadBytes = 480;
/**
 * After this many puts in key order, a range shrinks instead of splitting. Otherwise the gaps
 * between the keys of a sequential load would evict all other ranges.
 */
const sequentialSplitsMax = 64;

let useCounter = 0;

export class EmptyRangeSet {
  #ranges: StoredRange[] = [];
  #bytes = 0;
  /** Another set may use the `#ranges` array, so it must be copied before a change. */
  #isShared = false;

  get size(): number {
    return this.#ranges.length;
  }

  /** Returns a copy-on-write copy in constant time. */
  clone(): EmptyRangeSet {
    const copy = new EmptyRangeSet();
    copy.#ranges = this.#ranges;
    copy.#bytes = this.#bytes;
    copy.#isShared = true;
    this.#isShared = true;
    return copy;
  }

  /** Returns the range that contains `key`, if that range is empty at `time`. */
  find(key: Uint8Array, time: number): EmptyRange | undefined {
    const range = this.#ranges[this.#firstEndingAfter(key, 0, key.length)];
    if (range === undefined || range.expiry > time || compare(range.low, key) > 0) return undefined;
    range.lastUse = ++useCounter;
    return range;
  }

  /**
   * Adds a range that is empty at `time`, and merges it with the ranges that it overlaps. It replaces
   * those that are not empty yet: after the clock is set back, their expiry would disable it too.
   */
  add({ low, high, expiry }: EmptyRange, time = Number.POSITIVE_INFINITY): void {
    const lastUse = ++useCounter;
    const merged = { low, high, expiry, lastUse, ascendingSplits: 0, descendingSplits: 0 };
    const from = this.#firstEndingAfter(low, 0, low.length);
    let to = from;
    for (; to < this.#ranges.length; to++) {
      const other = this.#ranges[to]!;
      if (compare(other.low, high) > 0) break;
      if (other.expiry > time) continue;
      if (compare(other.low, low) < 0) merged.low = other.low;
      if (compare(other.high, high) > 0) merged.high = other.high;
      merged.expiry = Math.max(merged.expiry, other.expiry);
    }
    this.#replace(from, to - from, [merged]);
  }

  /** Removes one key from the set by splitting the range that contains it. */
  removeKey(bytes: Uint8Array, at: number, length: number): void {
    const index = this.#firstEndingAfter(bytes, at, length);
    const range = this.#ranges[index];
    if (range === undefined) return;
    const order = compareBytes(range.low, 0, range.low.length, bytes, at, length);
    if (order > 0) return;
    const key = bytes.slice(at, at + length);
    const nextKey = successorKey(key);
    const parts: StoredRange[] = [];
    if (order < 0 && range.ascendingSplits < sequentialSplitsMax) {
      const descendingSplits = range.descendingSplits + 1;
      parts.push({ ...range, high: key, ascendingSplits: 0, descendingSplits });
    }
    if (compare(nextKey, range.high) < 0 && range.descendingSplits < sequentialSplitsMax) {
      const ascendingSplits = range.ascendingSplits + 1;
      parts.push({ ...range, low: nextKey, ascendingSplits, descendingSplits: 0 });
    }
    this.#replace(index, 1, parts);
  }

  /** Returns the index of the first range whose `high` is greater than the key. */
  #firstEndingAfter(key: Uint8Array, at: number, length: number): number {
    let from = 0;
    let to = this.#ranges.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      const { high } = this.#ranges[middle]!;
      if (compareBytes(high, 0, high.length, key, at, length) <= 0) from = middle + 1;
      else to = middle;
    }
    return from;
  }

  #replace(index: number, count: number, added: readonly StoredRange[]): void {
    if (this.#isShared) this.#ranges = this.#ranges.slice();
    this.#isShared = false;
    const removed = this.#ranges.splice(index, count, ...added);
    this.#bytes += totalBytes(added) - totalBytes(removed);
    if (this.#bytes > bytesMax) this.#evict();
  }

  /** Drops the least recently used ranges, at least half of the set. */
  #evict(): void {
    const uses = Float64Array.from(this.#ranges, ({ lastUse }) => lastUse).sort();
    const median = uses[uses.length >>> 1]!;
    this.#ranges = this.#ranges.filter(({ lastUse }) => lastUse > median);
    this.#bytes = totalBytes(this.#ranges);
  }
}

function totalBytes(ranges: readonly EmptyRange[]): number {
  return ranges.reduce(
    (sum, { low, high }) => sum + low.length + high.length + rangeOverheadBytes,
    0,
  );
}
