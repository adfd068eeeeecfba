/**
 * Per-table Bloom filter. The bloom-filters package computes the filter size. The engine uses its
 * own hash function, because the package's hash takes 9 µs per key. The engine also sets and probes
 * the bits itself, in 17 ns per key instead of 193. A test checks that the engine and the package
 * set the same bits. Only threads that build tables load the package. They import just the Bloom
 * filter module, which takes 27 ms instead of 87.
 *
 * On disk: u32 bits | u32 probes | u32 keys | bit array. Bit i is `1 << (i & 7)` of byte `i >> 3`.
 */
import type { BloomFilter } from "bloom-filters";
import { assert } from "../base/assert.ts";
import { readU32, writeU32 } from "../base/bytes.ts";
import { hash32 } from "../base/hash.ts";

export const filterHeaderBytes = 12;
export const falsePositiveRate = 0.01;
/**
 * Maximum number of hash probes per key. A stored filter with more probes is treated as corrupt.
 */
const probesMax = 32;

export interface TableFilter {
  readonly bits: Uint8Array;
  readonly bitCount: number;
  readonly probes: number;
  readonly keys: number;
}

let filterClass: typeof BloomFilter | undefined;

/** Loads the bloom-filters package. Each thread must await this before it builds a table. */
export async function loadFilterPackage(): Promise<void> {
  if (filterClass !== undefined) return;
  // Bundlers need the import path to be a string literal. Depending on the module loader, the class
  // is either the default export or nested inside it.
  const { default: file } = await import("bloom-filters/dist/bloom/bloom-filter.js");
  filterClass = "default" in file ? file.default : file;
}

/**
 * Creates an empty `BloomFilter` (npm bloom-filters) for `keys` keys, using the engine's hash.
 * `buildFilter` fills its bit array directly. Tests use it as the reference implementation.
 */
export function createPackageFilter(keys: number, hashSeed: number): BloomFilter {
  assert(filterClass !== undefined, "loadFilterPackage was not awaited in this thread");
  const filter = filterClass.create(Math.max(1, keys), falsePositiveRate);
  filter._hashing.getIndexes = (element, size, count) => {
    const bytes = new Uint8Array(Buffer.from(element as Buffer));
    return probePositions(hash32(bytes, 0, bytes.length, hashSeed), size, count);
  };
  return filter;
}

/** Builds a filter from the first `keys` elements of `hashes`. */
export function buildFilter(hashes: Int32Array, keys: number, hashSeed: number): TableFilter {
  const filter = createPackageFilter(keys, hashSeed);
  const bits = filter._filter.array;
  const bitCount = filter.size >>> 0;
  const probes = filter._nbHashes;
  for (let i = 0; i < keys; i++) {
    let hash = hashes[i]! >>> 0;
    const step = probeStep(hash);
    for (let p = 0; p < probes; p++) {
      const bit = hash % bitCount;
      bits[bit >>> 3]! |= 1 << (bit & 7);
      hash = (hash + step) >>> 0;
    }
  }
  return { bits, bitCount, probes, keys };
}

/** Returns false only if the key is definitely absent. */
export function mayContain(
  bits: Uint8Array,
  bitCount: number,
  probes: number,
  hash: number,
): boolean {
  const size = bitCount >>> 0;
  let next = hash >>> 0;
  const step = probeStep(next);
  for (let p = 0; p < probes; p++) {
    const bit = next % size;
    if ((bits[bit >>> 3]! & (1 << (bit & 7))) === 0) return false;
    next = (next + step) >>> 0;
  }
  return true;
}

export function writeFilter(bytes: Uint8Array, at: number, filter: TableFilter): void {
  writeU32(bytes, at, filter.bitCount);
  writeU32(bytes, at + 4, filter.probes);
  writeU32(bytes, at + 8, filter.keys);
  bytes.set(filter.bits, at + filterHeaderBytes);
}

/** Decodes a filter without copying, or returns an error message. */
export function readFilter(bytes: Uint8Array, at: number, length: number): TableFilter | string {
  if (length < filterHeaderBytes) return `Bloom filter of ${length} bytes is too short`;
  const bitCount = readU32(bytes, at);
  const probes = readU32(bytes, at + 4);
  if (bitCount === 0 || Math.ceil(bitCount / 8) !== length - filterHeaderBytes) {
    return `Bloom filter size (${length} bytes) does not match its bit count (${bitCount})`;
  }
  if (probes === 0 || probes > probesMax)
    return `Bloom filter has ${probes} probes, expected 1 to ${probesMax}`;
  const from = bytes.byteOffset + at + filterHeaderBytes;
  const bits = new Uint8Array(bytes.buffer, from, length - filterHeaderBytes);
  return { bits, bitCount, probes, keys: readU32(bytes, at + 8) };
}

/** Distance between the probes of one key. Odd, so that it is never 0. */
function probeStep(hash: number): number {
  const mixed = Math.imul(hash, 0x9e3779b1);
  return ((mixed << 15) | (mixed >>> 17) | 1) >>> 0;
}

/** Returns the filter bits for one key, in the form that the bloom-filters package expects. */
function probePositions(hash: number, size: number, count: number): number[] {
  const bits: number[] = [];
  const step = probeStep(hash);
  for (let p = 0, next = hash; p < count; p++, next = (next + step) >>> 0) bits.push(next % size);
  return bits;
}
