/**
 * Sorts a memtable's keys lazily, so that puts do no sorting and a scan sorts only what it reads.
 *
 * Keys are partitioned into buckets by range. The boundaries are sampled from all keys. A new key
 * is appended to its bucket unsorted. When a cursor reaches a bucket, the bucket is sorted, or
 * split if it is too large. A 50-entry scan after a put takes 30 µs, compared with 60 to 70 µs
 * without buckets.
 *
 * Assigning all keys of a full memtable to buckets takes 30 to 40 ms, so the work is done in
 * batches. Sorting allocates a new array, so arrays held by cursors never change. A cursor skips
 * keys written after it was opened, which it recognizes by their arena offsets.
 */
import { compareBytes, keyHead, sharedPrefixBytes } from "../base/bytes.ts";
import { keyLengthMask, keyOffset } from "../wal/operation.ts";
import { mergeOperations, sortOperations } from "./sort-operations.ts";

/** Maximum keys to sort at once, which takes under 0.1 ms. A larger bucket is split first. */
const bucketKeysMax = 512;
/** Buckets start half full, so that they are not split again soon. */
const bucketKeysTarget = bucketKeysMax / 2;
/**
 * A bucket with this many unsorted keys is split even if no scan has reached it. Otherwise keys
 * written in ascending order would all collect in the last bucket. The split takes 1 ms.
 */
const eagerSplitKeys = 4096;
/** Keys sampled per bucket to choose boundaries. More samples give more even bucket sizes. */
const samplesPerBucket = 8;
const bucketsPerSplitMax = 1024;
/**
 * Maximum keys assigned to buckets in one batch. A full batch takes 0.3 ms, but 10 ms before V8 has
 * optimized the code, so the first batches are smaller.
 */
const batchKeysMax = 1024;
const initialBatchKeys = 64;

const noKeys: Int32Array = new Int32Array(0);

/** The memtable's keys in one key range. They are sorted when a scan reaches the range. */
interface Bucket {
  /** Memtable offset of the key that starts this range. The first bucket has no lower limit. */
  readonly lowerBoundOffset: number;
  sortedOffsets: Int32Array;
  unsortedOffsets: number[];
  /**
   * The six bytes after the common prefix of each sorted key, as a number, or 0 until a seek has
   * read the key. Keys are scattered over the arena, so reading one usually misses the CPU cache.
   */
  keyHeads: Float64Array | undefined;
}

interface BucketPosition {
  readonly keys: Int32Array;
  readonly countBelow: number;
}

/** A sorted view of a memtable. Keys are grouped into ranges (buckets), each sorted on demand. */
export class MemtableOrder {
  #arena: Uint8Array;
  #arenaWords: Int32Array;
  readonly #buckets: Bucket[] = [];
  /** Buckets with too many unsorted keys. Each `addBatch` call splits one of them. */
  readonly #oversizedBuckets: Bucket[] = [];
  /** Six bytes of each bucket's lower-bound key, packed into a number for fast binary search. */
  #lowerBoundKeyHeads = new Float64Array(0);
  /** Length of the prefix that all keys have in common. */
  #prefixLength = 0;
  #prefixCopy = new Uint8Array(0);
  /** Offset of the memtable's oldest entry. The common prefix is read from its key. */
  #firstOperationOffset = 0;
  #keyCount = 0;
  #batchSize = initialBatchKeys;

  constructor(arena: Uint8Array, words: Int32Array) {
    this.#arena = arena;
    this.#arenaWords = words;
  }

  /** Switches to the memtable's new buffer after the memtable has grown. Offsets remain valid. */
  useArena(arena: Uint8Array, words: Int32Array): void {
    this.#arena = arena;
    this.#arenaWords = words;
  }

  /** Number of keys that have been assigned to buckets. */
  get size(): number {
    return this.#keyCount;
  }

  /** Assigns the next batch of keys to buckets. `offsets` lists all keys in insertion order. */
  addBatch(offsets: Int32Array): void {
    const first = offsets[0];
    if (first === undefined) return;
    if (this.#keyCount === 0) this.#initBuckets(first, offsets);
    const batch = offsets.subarray(this.#keyCount, this.#keyCount + this.#batchSize);
    this.#batchSize = Math.min(batchKeysMax, 2 * this.#batchSize);
    this.#keyCount += batch.length;
    this.#updateCommonPrefix(batch);
    this.#assignToBuckets(batch);
    const oversized = this.#oversizedBuckets.pop();
    if (oversized === undefined) return;
    const index = this.#buckets.indexOf(oversized);
    if (index >= 0) this.#split(index);
  }

  /** Returns the prefix that all keys have in common. The caller must not modify it. */
  commonPrefix(): Uint8Array {
    if (this.#prefixCopy.length !== this.#prefixLength) {
      const at = this.#keyOffset(this.#firstOperationOffset);
      this.#prefixCopy = this.#arena.slice(at, at + this.#prefixLength);
    }
    return this.#prefixCopy;
  }

  /** Returns the sorted keys of the first (`step` 1) or last (`step` -1) non-empty bucket. */
  firstBucket(step: 1 | -1): Int32Array {
    return this.#nextBucketKeys(step > 0 ? 0 : this.#buckets.length - 1, step) ?? noKeys;
  }

  /**
   * Returns the sorted keys of the bucket covering `key`, or of the nearest non-empty bucket, and
   * how many of them are less than `key`. If `order` is 1, also counts an equal key.
   */
  seek(key: Uint8Array, at: number, length: number, order: 0 | 1): BucketPosition {
    const index = this.#findAndSortBucket(key, at, length);
    const bucket = this.#buckets[index];
    if (bucket !== undefined && bucket.sortedOffsets.length > 0) {
      const countBelow = this.#countBelow(bucket, key, at, length, order);
      return { keys: bucket.sortedOffsets, countBelow };
    }
    const lowerKeys = this.#nextBucketKeys(index, -1);
    if (lowerKeys !== undefined) return { keys: lowerKeys, countBelow: lowerKeys.length };
    return { keys: this.#nextBucketKeys(index + 1, 1) ?? noKeys, countBelow: 0 };
  }

  /** Returns the sorted keys of the bucket after (`step` 1) or before (`step` -1) `keys`. */
  adjacentBucket(keys: Int32Array, step: 1 | -1): Int32Array | undefined {
    const last = keys[step > 0 ? keys.length - 1 : 0];
    if (last === undefined) return undefined;
    // Look up the bucket by key, because it may have been split since `keys` was returned. This may
    // skip keys written after the cursor was opened, but the cursor must not see those anyway.
    const index = this.#findBucket(this.#arena, this.#keyOffset(last), this.#keyLength(last));
    return this.#nextBucketKeys(index + step, step);
  }

  /** Counts a bucket's sorted keys less than `key`. If `order` is 1, also counts an equal key. */
  #countBelow(bucket: Bucket, key: Uint8Array, at: number, length: number, order: 0 | 1): number {
    const keys = bucket.sortedOffsets;
    const prefixOrder = this.#compareWithPrefix(key, at, length);
    if (prefixOrder !== 0) return prefixOrder < 0 ? 0 : keys.length;
    const head = keyHead(key, at + this.#prefixLength, length - this.#prefixLength);
    bucket.keyHeads ??= new Float64Array(keys.length);
    const heads = bucket.keyHeads;
    let low = 0;
    let high = keys.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (heads[middle] === 0) heads[middle] = this.#keyHead(keys[middle]!);
      const comparison = heads[middle]! - head || this.#compare(keys[middle]!, key, at, length);
      if (comparison < order) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Returns 0 if `key` starts with the common prefix. Otherwise compares `key` with the prefix. */
  #compareWithPrefix(key: Uint8Array, at: number, length: number): number {
    const prefix = this.commonPrefix();
    return compareBytes(key, at, Math.min(length, prefix.length), prefix, 0, prefix.length);
  }

  #initBuckets(first: number, offsets: Int32Array): void {
    this.#firstOperationOffset = first;
    this.#prefixLength = this.#keyLength(first);
    this.#buckets.push(emptyBucket(first));
    if (offsets.length > bucketKeysMax) this.#createBuckets(0, offsets);
    else this.#rebuildKeyHeads();
  }

  /** Sorts the bucket covering `key` and returns its index, or -1 if there are no buckets. */
  #findAndSortBucket(key: Uint8Array, at: number, length: number): number {
    for (;;) {
      const index = this.#findBucket(key, at, length);
      if (index < 0 || this.#sortOrSplitBucket(index) === 1) return index;
    }
  }

  /**
   * Returns the sorted keys of the first non-empty bucket from `index` in direction `step`. A
   * bucket can be empty, because its boundary may be a key that has not been added yet.
   */
  #nextBucketKeys(index: number, step: 1 | -1): Int32Array | undefined {
    const buckets = this.#buckets;
    for (let at = index; at >= 0 && at < buckets.length; at += step) {
      if (bucketSize(buckets[at]!) > 0) return this.#sortedBucketKeys(at, step);
    }
    return undefined;
  }

  #sortedBucketKeys(index: number, step: 1 | -1): Int32Array {
    let at = index;
    for (let count = this.#sortOrSplitBucket(at); count > 1; count = this.#sortOrSplitBucket(at)) {
      if (step < 0) at += count - 1;
    }
    return this.#buckets[at]!.sortedOffsets;
  }

  /** Sorts a bucket, or splits it if it is too large. Returns the number of resulting buckets. */
  #sortOrSplitBucket(index: number): number {
    const bucket = this.#buckets[index]!;
    if (bucket.unsortedOffsets.length === 0) return 1;
    if (bucketSize(bucket) > bucketKeysMax) return this.#split(index);
    const newKeys = Int32Array.from(bucket.unsortedOffsets);
    sortOperations(this.#arena, newKeys);
    bucket.sortedOffsets = mergeOperations(this.#arena, bucket.sortedOffsets, newKeys);
    bucket.unsortedOffsets = [];
    bucket.keyHeads = undefined;
    return 1;
  }

  /** Splits a bucket and redistributes its keys. Returns the number of resulting buckets. */
  #split(index: number): number {
    const offsets = bucketKeys(this.#buckets[index]!);
    const bucketCount = this.#createBuckets(index, offsets);
    this.#assignToBuckets(offsets);
    return bucketCount;
  }

  /**
   * Replaces a bucket with several empty buckets, and returns the new buckets' count. The
   * boundaries are sampled from the keys in `offsets`.
   */
  #createBuckets(index: number, offsets: Int32Array): number {
    const bucketCount = Math.min(bucketsPerSplitMax, Math.round(offsets.length / bucketKeysTarget));
    const samples = sampleKeys(offsets, bucketCount * samplesPerBucket);
    this.#updateCommonPrefix(samples);
    sortOperations(this.#arena, samples);
    // The boundaries are distinct keys, so each new bucket is smaller than the original.
    const newBuckets = Array.from({ length: bucketCount }, (_, i): Bucket => {
      const lowerBoundOffset =
        i === 0 ? this.#buckets[index]!.lowerBoundOffset : samples[i * samplesPerBucket]!;
      return emptyBucket(lowerBoundOffset);
    });
    this.#buckets.splice(index, 1, ...newBuckets);
    this.#rebuildKeyHeads();
    return bucketCount;
  }

  #assignToBuckets(operations: Int32Array): void {
    const buckets = this.#buckets;
    const arena = this.#arena;
    const prefixLength = this.#prefixLength;
    for (let i = 0; i < operations.length; i++) {
      const operation = operations[i]!;
      const at = this.#keyOffset(operation);
      const length = this.#keyLength(operation);
      const head = keyHead(arena, at + prefixLength, length - prefixLength);
      const bucket = buckets[this.#searchBuckets(head, arena, at, length)]!;
      if (bucket.unsortedOffsets.push(operation) === eagerSplitKeys)
        this.#oversizedBuckets.push(bucket);
    }
  }

  /** Returns the index of the bucket covering `key`, or -1 if there are no buckets. */
  #findBucket(key: Uint8Array, at: number, length: number): number {
    const last = this.#buckets.length - 1;
    if (last < 1) return last;
    const prefixLength = this.#prefixLength;
    const comparison = this.#compareWithPrefix(key, at, length);
    if (comparison !== 0) return comparison < 0 ? 0 : last;
    return this.#searchBuckets(
      keyHead(key, at + prefixLength, length - prefixLength),
      key,
      at,
      length,
    );
  }

  /** Finds the bucket of `key` by binary search. `key` must start with the common prefix. */
  #searchBuckets(head: number, key: Uint8Array, at: number, length: number): number {
    const heads = this.#lowerBoundKeyHeads;
    let low = 1;
    let high = heads.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const other = heads[middle]!;
      const isBelow =
        other < head ||
        (other === head &&
          this.#compare(this.#buckets[middle]!.lowerBoundOffset, key, at, length) <= 0);
      if (isBelow) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }

  #rebuildKeyHeads(): void {
    this.#lowerBoundKeyHeads = Float64Array.from(this.#buckets, ({ lowerBoundOffset }) =>
      this.#keyHead(lowerBoundOffset),
    );
  }

  #keyHead(operation: number): number {
    const length = this.#keyLength(operation) - this.#prefixLength;
    return keyHead(this.#arena, this.#keyOffset(operation) + this.#prefixLength, length);
  }

  #updateCommonPrefix(operations: Int32Array): void {
    const arena = this.#arena;
    const firstAt = this.#keyOffset(this.#firstOperationOffset);
    let prefixLength = this.#prefixLength;
    for (let i = 0; i < operations.length && prefixLength > 0; i++) {
      const operation = operations[i]!;
      const at = this.#keyOffset(operation);
      const length = this.#keyLength(operation);
      prefixLength = sharedPrefixBytes(arena, firstAt, prefixLength, arena, at, length);
    }
    if (prefixLength === this.#prefixLength) return;
    this.#prefixLength = prefixLength;
    for (const bucket of this.#buckets) bucket.keyHeads = undefined;
    this.#rebuildKeyHeads();
  }

  #compare(operation: number, key: Uint8Array, at: number, length: number): number {
    const keyAt = this.#keyOffset(operation);
    return compareBytes(this.#arena, keyAt, this.#keyLength(operation), key, at, length);
  }

  #keyOffset(operation: number): number {
    return keyOffset(operation, this.#arenaWords[(operation >>> 2) + 1]! >>> 24);
  }

  #keyLength(operation: number): number {
    return this.#arenaWords[(operation >>> 2) + 1]! & keyLengthMask;
  }
}

function emptyBucket(lowerBoundOffset: number): Bucket {
  return { lowerBoundOffset, sortedOffsets: noKeys, unsortedOffsets: [], keyHeads: undefined };
}

function bucketSize(bucket: Bucket): number {
  return bucket.sortedOffsets.length + bucket.unsortedOffsets.length;
}

function bucketKeys(bucket: Bucket): Int32Array {
  const offsets = new Int32Array(bucketSize(bucket));
  offsets.set(bucket.sortedOffsets);
  offsets.set(bucket.unsortedOffsets, bucket.sortedOffsets.length);
  return offsets;
}

/**
 * Samples `count` keys, one from a pseudo-random position in each equal part of `offsets`. Fixed
 * positions would give a biased sample if keys are written in a repeating pattern.
 */
function sampleKeys(offsets: Int32Array, count: number): Int32Array {
  const stride = offsets.length / count;
  return Int32Array.from({ length: count }, (_, i) => {
    const jitter = (Math.imul(i + 1, 0x9e3779b1) >>> 0) / 2 ** 32;
    return offsets[Math.floor((i + jitter) * stride)]!;
  });
}
