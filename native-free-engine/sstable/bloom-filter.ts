/**
 * Per-table Bloom filter. The bloom-filters package sizes and verifies filters, using the engine's
 * key hash because its default hash takes 9 µs per key. The engine sets and probes the bits
 * itself. Compared with the package's `add` and `has`, that raises the rate of a load by 25 %, of a
 * compaction by 32 %, of gets by 23 %, and of gets of absent keys by 35 %.
 *
 * On disk: u32 bits | u32 probes | u32 keys | bit array. Bit i is `1 << (i & 7)` of byte `i >> 3`.
 */
import type { BloomFilter, Hashing } from "bloom-filters";
import { optimalFilterSize } from "bloom-filters/dist/formulas.js";
import { assert } from "../base/assert.ts";
import { readU32, writeU32 } from "../base/bytes.ts";
import { rethrowLoadFailure } from "../base/lazy-package.ts";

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

/** The format of the package's `saveAsJSON` and `fromJSON`. `content` is the bits in base64. */
interface ExportedFilter {
  readonly type: "BloomFilter";
  readonly _seed: number;
  readonly _size: number;
  readonly _nbHashes: number;
  readonly _filter: { readonly size: number; readonly content: string };
}

let loaded: { readonly Filter: typeof BloomFilter; readonly hashing: Hashing } | undefined;

/** Loads bloom-filters. Await this before `importFilter`. */
export async function loadFilterPackage(): Promise<void> {
  if (loaded !== undefined) return;
  // Importing only these modules takes 27 ms instead of 87. Bundlers need literal paths. Depending
  // on the module loader, a class is either the default export or nested inside it.
  const [{ default: filterFile }, { default: hashingFile }] = await Promise.all([
    import("bloom-filters/dist/bloom/bloom-filter.js"),
    import("bloom-filters/dist/hashing/hashing.js"),
  ]).catch(rethrowLoadFailure);
  const BaseHashing: typeof Hashing = "default" in hashingFile ? hashingFile.default : hashingFile;
  class TableHashing extends BaseHashing {
    override getIndexes(element: Buffer, size: number, count: number): number[] {
      return probePositions(element.readUInt32LE(0), size, count);
    }
  }
  const Filter = "default" in filterFile ? filterFile.default : filterFile;
  loaded ??= { Filter, hashing: new TableHashing() };
}

const elementBuffer = Buffer.alloc(4);

/** Encodes a key hash for the package. The result is valid until the next call. */
function toElement(hash: number): Buffer {
  elementBuffer.writeInt32LE(hash | 0);
  return elementBuffer;
}

/** Builds a filter from the first `keys` elements of `hashes`. */
export function buildFilter(hashes: Int32Array, keys: number): TableFilter {
  const bitCount = optimalFilterSize(Math.max(1, keys), falsePositiveRate) >>> 0;
  // The number of probes that minimizes false positives.
  const probes = Math.ceil((bitCount / Math.max(1, keys)) * Math.LN2);
  const bits = new Uint8Array(Math.ceil(bitCount / 8));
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

/** Copies a stored filter into the package, and returns its `has` method for key hashes. */
export function importFilter({ bits, bitCount, probes }: TableFilter): (hash: number) => boolean {
  const exported: ExportedFilter = {
    type: "BloomFilter",
    _seed: 0,
    _size: bitCount,
    _nbHashes: probes,
    _filter: { size: bitCount, content: Buffer.from(bits).toString("base64") },
  };
  assert(loaded !== undefined, "loadFilterPackage was not awaited in this thread");
  // The package declares the parameter with the type of the global `JSON` object.
  const filter: BloomFilter = loaded.Filter.fromJSON(exported as unknown as JSON);
  // The package's README documents this assignment as the way to use a custom hash function.
  filter._hashing = loaded.hashing;
  return (hash) => filter.has(toElement(hash));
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
  const bits = new Array<number>(count);
  const step = probeStep(hash);
  for (let p = 0, next = hash; p < count; p++, next = (next + step) >>> 0) bits[p] = next % size;
  return bits;
}
