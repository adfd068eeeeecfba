/**
 * Sorts memtable operations by key, then newest first. Each operation gets a 64-bit sort key: 40
 * bits of its key and a 24-bit index. A BigUint64Array sorts these in 115 ns per entry, compared
 * with 426 ns for a comparator. Ties are then sorted by full key.
 *
 * Sort keys omit the bits that are equal in all keys, so 40 bits can cover ten decimal digits. This
 * saves 40% of the time to sort 131,000 decimal keys.
 */

import { assert } from "../base/assert.ts";
import { compareBytes, sharedPrefixBytes } from "../base/bytes.ts";
import { keyLengthMask, keyOffset } from "../wal/operation.ts";

/** Low bits of a sort key that hold the entry's position in the unsorted array. */
const indexBits = 24;
/** With at least this many keys, sort keys are built only from the bits that vary between keys. */
const bitSelectionKeysMin = 4096;
/** Groups of tied keys up to this size use insertion sort, which avoids comparator calls. */
const insertionSortMax = 16;
const indexMask = (1 << indexBits) - 1;

/** Returns a 32-bit view of the arena, for reading operation headers. */
export function wordView(arena: Uint8Array): Int32Array {
  return new Int32Array(arena.buffer, arena.byteOffset, arena.length >>> 2);
}

/** Sorts `offsets` in place by the key stored at each offset, then newest first. */
export function sortOperations(arena: Uint8Array, offsets: Int32Array): void {
  const count = offsets.length;
  if (count < 2) return;
  assert(count <= indexMask, "the operation count must fit in 24 bits");
  const words = wordView(arena);
  const skip = commonPrefixLength(arena, words, offsets);
  const packed = new Uint32Array(2 * count);
  const differing =
    count < bitSelectionKeysMin ? undefined : differingBits(arena, words, offsets, skip);
  if (differing === undefined) packLeadingKeyBytes(packed, arena, words, offsets, skip);
  else packVaryingKeyBits(packed, arena, words, offsets, selectSortKeyBits(differing, skip));
  new BigUint64Array(packed.buffer).sort();
  const sorted = new Int32Array(count);
  for (let i = 0; i < count; i++) sorted[i] = offsets[packed[2 * i]! & indexMask]!;
  sortTies(arena, words, packed, sorted);
  offsets.set(sorted);
}

function packLeadingKeyBytes(
  packed: Uint32Array,
  arena: Uint8Array,
  words: Int32Array,
  offsets: Int32Array,
  skip: number,
): void {
  for (let i = 0; i < offsets.length; i++) {
    const operation = offsets[i]!;
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const length = (kindAndKey & keyLengthMask) - skip;
    const at = keyOffset(operation, kindAndKey >>> 24) + skip;
    const b0 = length > 0 ? arena[at]! : 0;
    const b1 = length > 1 ? arena[at + 1]! : 0;
    const b2 = length > 2 ? arena[at + 2]! : 0;
    const b3 = length > 3 ? arena[at + 3]! : 0;
    const b4 = length > 4 ? arena[at + 4]! : 0;
    packed[2 * i + 1] = (b0 << 24) | (b1 << 16) | (b2 << 8) | b3;
    packed[2 * i] = (b4 << indexBits) | i;
  }
}

function packVaryingKeyBits(
  packed: Uint32Array,
  arena: Uint8Array,
  words: Int32Array,
  offsets: Int32Array,
  { positions, weights }: VaryingKeyBits,
): void {
  for (let i = 0; i < offsets.length; i++) {
    const operation = offsets[i]!;
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const length = kindAndKey & keyLengthMask;
    const at = keyOffset(operation, kindAndKey >>> 24);
    let bits = 0;
    for (let p = 0; p < positions.length; p++) {
      const position = positions[p]!;
      bits += weights[(p << 8) | (position < length ? arena[at + position]! : 0)]!;
    }
    // Divide instead of shifting: `bits` has 40 bits, and JavaScript shifts truncate to 32.
    packed[2 * i + 1] = bits / 256;
    packed[2 * i] = ((bits % 256) << indexBits) | i;
  }
}

/** Merges two sorted arrays of distinct keys; neither is changed. */
export function mergeOperations(arena: Uint8Array, a: Int32Array, b: Int32Array): Int32Array {
  if (a.length === 0) return b;
  const words = wordView(arena);
  const merged = new Int32Array(a.length + b.length);
  let from = 0;
  for (let j = 0; j < b.length; j++) {
    const at = lowerBound(arena, words, a, from, b[j]!);
    merged.set(a.subarray(from, at), from + j);
    merged[at + j] = b[j]!;
    from = at;
  }
  merged.set(a.subarray(from), from + b.length);
  return merged;
}

export function compareKeys(arena: Uint8Array, words: Int32Array, a: number, b: number): number {
  const aKey = words[(a >>> 2) + 1]!;
  const bKey = words[(b >>> 2) + 1]!;
  const aAt = keyOffset(a, aKey >>> 24);
  const bAt = keyOffset(b, bKey >>> 24);
  return compareBytes(arena, aAt, aKey & keyLengthMask, arena, bAt, bKey & keyLengthMask);
}

/** Returns the index at which `operation` belongs in `sorted`. The search starts at `from`. */
function lowerBound(
  arena: Uint8Array,
  words: Int32Array,
  sorted: Int32Array,
  from: number,
  operation: number,
): number {
  let low = from;
  // Narrow the range by exponential search first, because new keys are often close together.
  let step = 1;
  while (low + step <= sorted.length) {
    if (compareKeys(arena, words, sorted[low + step - 1]!, operation) >= 0) break;
    low += step;
    step *= 2;
  }
  let high = Math.min(sorted.length, low + step);
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compareKeys(arena, words, sorted[middle]!, operation) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function commonPrefixLength(arena: Uint8Array, words: Int32Array, offsets: Int32Array): number {
  const first = offsets[0]!;
  const firstKey = words[(first >>> 2) + 1]!;
  const firstAt = keyOffset(first, firstKey >>> 24);
  let shared = firstKey & keyLengthMask;
  for (let i = 1; i < offsets.length && shared > 0; i++) {
    const operation = offsets[i]!;
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const at = keyOffset(operation, kindAndKey >>> 24);
    const length = kindAndKey & keyLengthMask;
    shared = sharedPrefixBytes(arena, firstAt, shared, arena, at, length);
  }
  return shared;
}

/** Finds each group of operations with equal 40-bit sort keys, and sorts the group by full key. */
function sortTies(
  arena: Uint8Array,
  words: Int32Array,
  packed: Uint32Array,
  sorted: Int32Array,
): void {
  const count = sorted.length;
  const order = (a: number, b: number) => compareKeys(arena, words, a, b) || b - a;
  for (let start = 0; start < count;) {
    let end = start + 1;
    while (end < count && hasSameSortKey(packed, start, end)) end++;
    if (end - start > insertionSortMax) sorted.subarray(start, end).sort(order);
    else if (end - start > 1) insertionSort(arena, words, sorted, start, end);
    start = end;
  }
}

/** Sorts `sorted[start, end)` by key, then newest first. Used for short groups of ties. */
function insertionSort(
  arena: Uint8Array,
  words: Int32Array,
  sorted: Int32Array,
  start: number,
  end: number,
): void {
  for (let i = start + 1; i < end; i++) {
    const operation = sorted[i]!;
    let at = i;
    for (; at > start; at--) {
      const before = sorted[at - 1]!;
      const comparison = compareKeys(arena, words, before, operation);
      if (comparison < 0 || (comparison === 0 && before > operation)) break;
      sorted[at] = before;
    }
    sorted[at] = operation;
  }
}

function hasSameSortKey(packed: Uint32Array, a: number, b: number): boolean {
  if (packed[2 * a + 1] !== packed[2 * b + 1]) return false;
  return packed[2 * a]! >>> indexBits === packed[2 * b]! >>> indexBits;
}

/** A 64-bit sort key holds 40 bits of the user key, followed by the entry's array index. */
const packedKeyBits = 40;
/** Number of key bytes after the common prefix that are searched for bits that vary. */
const examinedBytesMax = 16;
/** If the first 40 bits all vary within this many keys, the remaining keys are not examined. */
const earlyExitKeyCount = 256;

export interface VaryingKeyBits {
  /** Byte positions at which the keys differ from each other, in ascending order. */
  readonly positions: Int32Array;
  /** `weights[256 * i + b]` is added to the sort key if the key has byte `b` at `positions[i]`. */
  readonly weights: Float64Array;
}

/** Chooses the bits for the sort keys: the first 40 bits that differ between keys. */
function selectSortKeyBits(differing: Uint8Array, skip: number): VaryingKeyBits {
  const positions: number[] = [];
  const widths: number[] = [];
  let bitsLeft = packedKeyBits;
  for (let p = 0; p < examinedBytesMax && bitsLeft > 0; p++) {
    const bits = bitCount(differing[p]!);
    if (bits === 0) continue;
    positions.push(p);
    widths.push(Math.min(bits, bitsLeft));
    bitsLeft -= Math.min(bits, bitsLeft);
  }
  const weights = new Float64Array(positions.length << 8);
  let shift = packedKeyBits;
  positions.forEach((position, p) => {
    const width = widths[p]!;
    shift -= width;
    const mask = differing[position]!;
    const dropped = bitCount(mask) - width;
    for (let byte = 0; byte < 256; byte++) {
      weights[(p << 8) | byte] = (extractBits(byte, mask) >>> dropped) * 2 ** shift;
    }
  });
  return { positions: Int32Array.from(positions, (position) => position + skip), weights };
}

/**
 * Returns, for each byte position, a mask of the bits that differ between keys. Returns undefined
 * if a sample of the keys already differs in each of the first 40 bits.
 */
function differingBits(
  arena: Uint8Array,
  words: Int32Array,
  offsets: Int32Array,
  skip: number,
): Uint8Array | undefined {
  const differing = new Uint8Array(examinedBytesMax);
  const first = new Uint8Array(examinedBytesMax);
  const leading = differing.subarray(0, packedKeyBits / 8);
  for (let i = 0; i < offsets.length; i++) {
    if (i === earlyExitKeyCount && leading.every((bits) => bits === 0xff)) return undefined;
    const operation = offsets[i]!;
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const length = (kindAndKey & keyLengthMask) - skip;
    const at = keyOffset(operation, kindAndKey >>> 24) + skip;
    for (let p = 0; p < examinedBytesMax; p++) {
      const byte = p < length ? arena[at + p]! : 0;
      if (i === 0) first[p] = byte;
      differing[p]! |= byte ^ first[p]!;
    }
  }
  return differing;
}

/** Packs the bits of `byte` selected by `mask` into the low bits, like x86 PEXT. */
function extractBits(byte: number, mask: number): number {
  let bits = 0;
  for (let bit = 7; bit >= 0; bit--) {
    if ((mask & (1 << bit)) !== 0) bits = (bits << 1) | ((byte >>> bit) & 1);
  }
  return bits;
}

function bitCount(mask: number): number {
  let bits = 0;
  for (let rest = mask; rest !== 0; rest &= rest - 1) bits++;
  return bits;
}
