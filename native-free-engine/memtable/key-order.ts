/**
 * Sorts a memtable's keys lazily, so that puts do no sorting and a scan sorts only what it reads.
 *
 * Keys are partitioned into buckets by range, with boundaries sampled from all keys. New keys join
 * their bucket's unsorted tail. When a cursor reaches a bucket, the bucket is sorted, or split if
 * it is too large. A 50-entry scan after a put takes 30 µs, against 60 to 70 with one array.
 *
 * Distributing the keys of a full memtable takes 30 to 40 ms, so it runs in batches between which
 * the caller can yield. Sorting allocates a new array, so arrays held by cursors never change.
 * Cursors recognize newer keys by their arena offsets and skip them.
 */
import { compareBytes, keyHead, sharedPrefixBytes } from "../base/bytes.ts";
import { keyLengthMask, keyOffset } from "../wal/operation.ts";
import { mergeOperations, sortOperations } from "./sort-operations.ts";

/** A cursor splits a larger bucket instead of sorting it. Sorting 512 keys takes under 0.1 ms. */
const bucketMax = 512;
/** Buckets start half full, so that they are not split again soon. */
const bucketAim = bucketMax / 2;
/**
 * Buckets of this size are split eagerly, one per batch, at 1 ms each. Otherwise keys written in
 * ascending order would accumulate in the last bucket.
 */
const bucketLarge = 4096;
/** Enough samples that few buckets end up twice as large as the others. */
const samplesPerBucket = 8;
const bucketsPerCut = 1024;
/** A full batch takes 0.3 ms, but 10 ms before JIT compilation, so batches start small. */
const takenAtOnce = 1024;
const takenFirst = 64;

const noKeys: Int32Array = new Int32Array(0);

interface Bucket {
  /** Arena offset of the lower-bound key. The first bucket also holds all smaller keys. */
  readonly low: number;
  sorted: Int32Array;
  tail: number[];
}

export class MemtableOrder {
  #arena: Uint8Array;
  #words: Int32Array;
  readonly #buckets: Bucket[] = [];
  /** Buckets waiting for an eager split. */
  readonly #large: Bucket[] = [];
  /** The `keyHead` of each bucket's lower bound after the common prefix, for binary search. */
  #heads = new Float64Array(0);
  /** Length of the prefix that all keys have in common. */
  #shared = 0;
  #first = 0;
  #size = 0;
  #atOnce = takenFirst;

  constructor(arena: Uint8Array, words: Int32Array) {
    this.#arena = arena;
    this.#words = words;
  }

  /** Switches to a reallocated arena. Offsets remain valid. */
  useArena(arena: Uint8Array, words: Int32Array): void {
    this.#arena = arena;
    this.#words = words;
  }

  /** Number of keys added so far. Keys are added in insertion order. */
  get size(): number {
    return this.#size;
  }

  /** Adds the next batch from `offsets`, which lists the first operation of every key. */
  takeIn(all: Int32Array): void {
    const first = all[0];
    if (first === undefined) return;
    if (this.#size === 0) this.#begin(first, all);
    const some = all.subarray(this.#size, this.#size + this.#atOnce);
    this.#atOnce = Math.min(takenAtOnce, 2 * this.#atOnce);
    this.#size += some.length;
    this.#share(some);
    this.#spread(some);
    const large = this.#large.pop();
    if (large === undefined) return;
    const place = this.#buckets.indexOf(large);
    if (place >= 0) this.#cut(place);
  }

  prefix(): Uint8Array {
    const at = this.#keyOf(this.#first);
    return this.#arena.slice(at, at + this.#shared);
  }

  /** Returns the sorted keys of the first (`step` 1) or last (`step` -1) non-empty bucket. */
  edge(step: 1 | -1): Int32Array {
    return this.#sortedFrom(step > 0 ? 0 : this.#buckets.length - 1, step) ?? noKeys;
  }

  /** Returns the sorted keys of the bucket covering `key`, or of the nearest non-empty bucket. */
  around(key: Uint8Array, at: number, length: number): Int32Array {
    const place = this.#settledPlace(key, at, length);
    return this.#sortedFrom(place, -1) ?? this.#sortedFrom(place + 1, 1) ?? noKeys;
  }

  /** Returns the sorted keys of the bucket next to `keys` in direction `step`. */
  beside(keys: Int32Array, step: 1 | -1): Int32Array | undefined {
    const last = keys[step > 0 ? keys.length - 1 : 0];
    if (last === undefined) return undefined;
    // If the bucket was split in the meantime, the keys skipped here are newer than the cursor.
    const place = this.#place(this.#arena, this.#keyOf(last), this.#lengthOf(last));
    return this.#sortedFrom(place + step, step);
  }

  /** Counts the keys less than `key`. If `order` is 1, also counts an equal key. */
  below(keys: Int32Array, key: Uint8Array, at: number, length: number, order: 0 | 1): number {
    let low = 0;
    let high = keys.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#compare(keys[middle]!, key, at, length) < order) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Counts the keys less than `key` across all buckets. */
  rank(key: Uint8Array): number {
    const place = this.#settledPlace(key, 0, key.length);
    const keys = this.#buckets[place]?.sorted ?? noKeys;
    let rank = this.below(keys, key, 0, key.length, 0);
    for (let i = 0; i < place; i++) rank += sizeOf(this.#buckets[i]!);
    return rank;
  }

  #begin(first: number, all: Int32Array): void {
    this.#first = first;
    this.#shared = this.#lengthOf(first);
    this.#buckets.push({ low: first, sorted: noKeys, tail: [] });
    if (all.length > bucketMax) this.#divide(0, all);
    else this.#findHeads();
  }

  /** Sorts the bucket covering `key` and returns its index, or -1 if there are no buckets. */
  #settledPlace(key: Uint8Array, at: number, length: number): number {
    for (;;) {
      const place = this.#place(key, at, length);
      if (place < 0 || this.#settle(place) === 1) return place;
    }
  }

  /**
   * Returns the sorted keys of the first non-empty bucket from `index` on. Buckets can be empty
   * because boundaries are sampled from all keys, while an old snapshot adds only the early ones.
   */
  #sortedFrom(place: number, step: 1 | -1): Int32Array | undefined {
    const buckets = this.#buckets;
    for (let at = place; at >= 0 && at < buckets.length; at += step) {
      if (sizeOf(buckets[at]!) > 0) return this.#sortedAt(at, step);
    }
    return undefined;
  }

  #sortedAt(place: number, step: 1 | -1): Int32Array {
    let at = place;
    for (let parts = this.#settle(at); parts > 1; parts = this.#settle(at)) {
      if (step < 0) at += parts - 1;
    }
    return this.#buckets[at]!.sorted;
  }

  /** Returns the number of resulting buckets: 1 if the bucket was sorted, more if it was split. */
  #settle(place: number): number {
    const bucket = this.#buckets[place]!;
    if (bucket.tail.length === 0) return 1;
    if (sizeOf(bucket) > bucketMax) return this.#cut(place);
    const fresh = Int32Array.from(bucket.tail);
    sortOperations(this.#arena, fresh);
    bucket.sorted = mergeOperations(this.#arena, bucket.sorted, fresh);
    bucket.tail = [];
    return 1;
  }

  /** Splits a bucket and redistributes its keys. Returns the number of resulting buckets. */
  #cut(place: number): number {
    const all = allOf(this.#buckets[place]!);
    const parts = this.#divide(place, all);
    this.#spread(all);
    return parts;
  }

  /** Replaces a bucket with empty ones, sampling bounds from `offsets`. Returns their count. */
  #divide(place: number, all: Int32Array): number {
    const parts = Math.min(bucketsPerCut, Math.round(all.length / bucketAim));
    const samples = samplesOf(all, parts * samplesPerBucket);
    this.#share(samples);
    sortOperations(this.#arena, samples);
    // Samples are distinct, so every new bucket gets a key and a split always makes progress.
    const cut = Array.from({ length: parts }, (_, i): Bucket => {
      const low = i === 0 ? this.#buckets[place]!.low : samples[i * samplesPerBucket]!;
      return { low, sorted: noKeys, tail: [] };
    });
    this.#buckets.splice(place, 1, ...cut);
    this.#findHeads();
    return parts;
  }

  #spread(operations: Int32Array): void {
    const buckets = this.#buckets;
    const arena = this.#arena;
    const shared = this.#shared;
    for (let i = 0; i < operations.length; i++) {
      const operation = operations[i]!;
      const at = this.#keyOf(operation);
      const length = this.#lengthOf(operation);
      const head = keyHead(arena, at + shared, length - shared);
      const bucket = buckets[this.#search(head, arena, at, length)]!;
      if (bucket.tail.push(operation) === bucketLarge) this.#large.push(bucket);
    }
  }

  /** Returns the index of the bucket covering `key`, or -1 if there are no buckets. */
  #place(key: Uint8Array, at: number, length: number): number {
    const last = this.#buckets.length - 1;
    if (last < 1) return last;
    const shared = this.#shared;
    const given = length < shared ? length : shared;
    const side = compareBytes(key, at, given, this.#arena, this.#keyOf(this.#first), shared);
    if (side !== 0) return side < 0 ? 0 : last;
    return this.#search(keyHead(key, at + shared, length - shared), key, at, length);
  }

  /** Binary search for the bucket of a key that starts with the common prefix. */
  #search(head: number, key: Uint8Array, at: number, length: number): number {
    const heads = this.#heads;
    let low = 1;
    let high = heads.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const other = heads[middle]!;
      const isBelow =
        other < head ||
        (other === head && this.#compare(this.#buckets[middle]!.low, key, at, length) <= 0);
      if (isBelow) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }

  #findHeads(): void {
    this.#heads = Float64Array.from(this.#buckets, ({ low }) => {
      const length = this.#lengthOf(low) - this.#shared;
      return keyHead(this.#arena, this.#keyOf(low) + this.#shared, length);
    });
  }

  #share(operations: Int32Array): void {
    const arena = this.#arena;
    const firstAt = this.#keyOf(this.#first);
    let shared = this.#shared;
    for (let i = 0; i < operations.length && shared > 0; i++) {
      const operation = operations[i]!;
      const at = this.#keyOf(operation);
      shared = sharedPrefixBytes(arena, firstAt, shared, arena, at, this.#lengthOf(operation));
    }
    if (shared === this.#shared) return;
    this.#shared = shared;
    this.#findHeads();
  }

  #compare(operation: number, key: Uint8Array, at: number, length: number): number {
    const keyAt = this.#keyOf(operation);
    return compareBytes(this.#arena, keyAt, this.#lengthOf(operation), key, at, length);
  }

  #keyOf(operation: number): number {
    return keyOffset(operation, this.#words[(operation >>> 2) + 1]! >>> 24);
  }

  #lengthOf(operation: number): number {
    return this.#words[(operation >>> 2) + 1]! & keyLengthMask;
  }
}

function sizeOf(bucket: Bucket): number {
  return bucket.sorted.length + bucket.tail.length;
}

function allOf(bucket: Bucket): Int32Array {
  const all = new Int32Array(sizeOf(bucket));
  all.set(bucket.sorted);
  all.set(bucket.tail, bucket.sorted.length);
  return all;
}

/** Picks one pseudo-random key per stride. A fixed position would be biased by periodic keys. */
function samplesOf(all: Int32Array, count: number): Int32Array {
  const stretch = all.length / count;
  return Int32Array.from({ length: count }, (_, i) => {
    const within = (Math.imul(i + 1, 0x9e3779b1) >>> 0) / 2 ** 32;
    return all[Math.floor((i + within) * stretch)]!;
  });
}
