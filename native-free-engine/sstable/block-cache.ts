/**
 * Block cache for one database, with a size limit and CLOCK eviction. Blocks are verified and
 * inflated before they are cached. Memory is allocated lazily in chunks, because a process may open
 * a thousand databases. A chunk is divided into extents, which are multiples of 512 bytes. An
 * extent is either free or holds one block. Blocks never move.
 *
 * Each table has an array with one slot per block, so a cache hit costs two array loads. A positive
 * slot is the block's address in the cache (see `bytesAt`). A slot is 0 if the block is not cached,
 * and negative if `shouldAdmit` rejected the block. Cached bytes are valid until the next `insert`.
 *
 * The indexes and Bloom filters of open tables are not evicted, and take about 2.5 bytes per key.
 * Once they outgrow half of the size limit, the cache gives up half of its chunks to offset them.
 */
import { assert } from "../base/assert.ts";
import { cacheBytesMax } from "../base/limits.ts";

const log2UnitBytes = 9;
const allocationUnitBytes = 1 << log2UnitBytes;
const log2UnitsPerChunk = 14;
const unitsPerChunk = 1 << log2UnitsPerChunk;
const unitIndexMask = unitsPerChunk - 1;
/** Block size used to estimate how many blocks the cache holds; see `shouldAdmit`. */
const typicalBlockBytes = 4 << 10;
/** A cache that was full has room again once its usage falls to this fraction. */
const refillBelowFraction = 7 / 8;

/** The first two memory chunks are only 512 KiB and 2 MiB, to keep small databases cheap. */
const firstChunkUnits = [(512 << 10) >>> log2UnitBytes, (2 << 20) >>> log2UnitBytes];

interface Chunk {
  readonly unitCount: number;
  readonly bytes: Uint8Array;
  /**
   * State of each extent (a block or a free range), indexed by its first 512-byte unit. The value
   * is `byte length << 1 | referenced bit`.
   */
  readonly extentStates: Int32Array;
  /**
   * Each table has an array of the cache addresses of its blocks. This field points from a cached
   * block (indexed by offset / 512) back to that array, so that eviction can clear the address.
   */
  readonly ownerSlotArrays: (Int32Array | undefined)[];
  /** For each cached block, its index within its table. Indexed by offset / 512. */
  readonly blockIndexes: Int32Array;
}

export class BlockCache {
  readonly bytesMax: number;
  hits = 0;
  misses = 0;
  /** Lookups ruled out by a Bloom filter. Counted here because all tables share the cache. */
  filterSkips = 0;
  /** Size of each memory chunk in 512-byte units, including chunks not yet allocated. */
  readonly #chunkSizes: readonly number[];
  readonly #chunks: Chunk[] = [];
  /** Larger blocks are not cached, because they would evict too many others. */
  readonly #blockBytesMax: number;
  readonly #missesPerAdmissionRound: number;
  /** Number of chunks that may be used. */
  #chunkCount: number;
  #capacityBytes: number;
  #metadataBytes = 0;
  #usedBytes = 0;
  #clockHandChunk = 0;
  #clockHandUnit = 0;
  #hasFilledOnce = false;

  constructor(bytesMax: number) {
    assert(bytesMax >= 0 && bytesMax <= cacheBytesMax, "block cache size is out of range");
    this.bytesMax = bytesMax;
    this.#chunkSizes = computeChunkSizes(Math.floor(bytesMax / allocationUnitBytes));
    this.#chunkCount = this.#chunkSizes.length;
    this.#capacityBytes = bytesMax;
    this.#blockBytesMax = Math.floor(Math.max(0, ...this.#chunkSizes) / 4) * allocationUnitBytes;
    this.#missesPerAdmissionRound = Math.max(1, Math.floor(bytesMax / typicalBlockBytes));
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  /** Whether blocks can still be inserted without eviction. */
  get hasRoom(): boolean {
    return !this.#hasFilledOnce && this.#chunkSizes.length > 0;
  }

  /**
   * Decides whether to cache a block after a miss. A full cache admits a block only on its second
   * recent miss, so one-off reads do not evict hot blocks. For a cache of N blocks, "recent" means
   * within the last N to 2N cache misses. With ten million keys, this policy cuts get time by 5%,
   * or by 11% with a Zipfian distribution.
   */
  shouldAdmit(slots: Int32Array, block: number): boolean {
    if (this.hasRoom) return true;
    const round = 1 + Math.floor(this.misses / this.#missesPerAdmissionRound);
    const previousSlot = slots[block]!;
    slots[block] = -round;
    return previousSlot < 0 && round + previousSlot <= 1;
  }

  /**
   * Returns the memory chunk that holds a cached block. `slot` is the block's address: the chunk
   * index in the high bits and the offset / 512 in the low bits, plus 1 because 0 means uncached.
   */
  bytesAt(slot: number): Uint8Array {
    return this.#chunks[(slot - 1) >>> log2UnitsPerChunk]!.bytes;
  }

  /** Returns the byte offset of a cached block within its memory chunk. */
  offsetAt(slot: number): number {
    return ((slot - 1) & unitIndexMask) << log2UnitBytes;
  }

  /** Marks a cached block as recently used. Returns the block's length in bytes. */
  touch(slot: number): number {
    const states = this.#chunks[(slot - 1) >>> log2UnitsPerChunk]!.extentStates;
    const unit = (slot - 1) & unitIndexMask;
    const state = states[unit]!;
    if ((state & 1) === 0) states[unit] = state | 1;
    return state >>> 1;
  }

  /** Caches a block, unless it is too large. Stores its cache address in `slots[block]`. */
  insert(slots: Int32Array, block: number, source: Uint8Array, at: number, length: number): void {
    if (length > this.#blockBytesMax || length === 0 || slots[block]! > 0) return;
    const units = bytesToUnits(length);
    const unit = this.#allocate(units);
    const chunk = this.#chunks[this.#clockHandChunk]!;
    const view = new Uint8Array(source.buffer, source.byteOffset + at, length);
    chunk.bytes.set(view, unit << log2UnitBytes);
    chunk.extentStates[unit] = length << 1;
    chunk.ownerSlotArrays[unit] = slots;
    chunk.blockIndexes[unit] = block;
    slots[block] = ((this.#clockHandChunk << log2UnitsPerChunk) | unit) + 1;
    this.#usedBytes += units * allocationUnitBytes;
  }

  evictTable(slots: Int32Array): void {
    for (const slot of slots) {
      if (slot <= 0) continue;
      const chunk = this.#chunks[(slot - 1) >>> log2UnitsPerChunk]!;
      this.#evict(chunk, (slot - 1) & unitIndexMask);
    }
    if (this.#usedBytes > refillBelowFraction * this.#capacityBytes) return;
    // Compactions have freed much of the cache. Refill it from its start, so that prefetching
    // resumes and allocated chunks are reused before new ones are added.
    this.#clockHandChunk = 0;
    this.#clockHandUnit = 0;
    this.#hasFilledOnce = false;
  }

  /** Accounts for the index and filter of a table. `bytes` is negative when the table closes. */
  addMetadataBytes(bytes: number): void {
    this.#metadataBytes += bytes;
    // The thresholds are far apart, so that compactions do not free and allocate chunks repeatedly.
    if (this.#metadataBytes > this.bytesMax / 2) this.#resize(this.bytesMax / 2);
    else if (this.#metadataBytes < this.bytesMax / 4) this.#resize(this.bytesMax);
  }

  /** Keeps the fewest chunks that hold `bytes`, and evicts the blocks of the others. */
  #resize(bytes: number): void {
    this.#chunkCount = 0;
    this.#capacityBytes = 0;
    while (this.#capacityBytes < bytes && this.#chunkCount < this.#chunkSizes.length)
      this.#capacityBytes += this.#chunkSizes[this.#chunkCount++]! * allocationUnitBytes;
    for (const chunk of this.#chunks.splice(this.#chunkCount))
      this.#evictRange(chunk, 0, chunk.unitCount);
    if (this.#clockHandChunk < this.#chunkCount) return;
    this.#clockHandChunk = 0;
    this.#clockHandUnit = 0;
  }

  /**
   * Frees `need` contiguous 512-byte units by CLOCK eviction and returns the index of the first.
   * Until the hand wraps around, only free extents are used. The loop ends because the next pass
   * over the cache clears every referenced bit.
   */
  #allocate(need: number): number {
    for (;;) {
      if (this.#clockHandChunk === this.#chunks.length) this.#addChunk();
      const chunk = this.#chunks[this.#clockHandChunk]!;
      const { hasRoom } = this;
      let from = this.#clockHandUnit;
      let to = from;
      while (to < chunk.unitCount && to - from < need) {
        const state = chunk.extentStates[to]!;
        const next = to + bytesToUnits(state >>> 1);
        if (((state & 1) !== 0 || hasRoom) && chunk.ownerSlotArrays[to] !== undefined) {
          if (!hasRoom) chunk.extentStates[to] = state & ~1;
          from = next;
        }
        to = next;
      }
      if (to - from >= need) {
        this.#evictRange(chunk, from, to);
        if (to - from > need) markFree(chunk, from + need, to);
        this.#clockHandUnit = from + need;
        return from;
      }
      this.#clockHandUnit = 0;
      this.#clockHandChunk = (this.#clockHandChunk + 1) % this.#chunkCount;
      if (this.#clockHandChunk === 0) this.#hasFilledOnce = true;
    }
  }

  #evictRange(chunk: Chunk, from: number, to: number): void {
    for (let unit = from; unit < to; ) {
      const next = unit + bytesToUnits(chunk.extentStates[unit]! >>> 1);
      if (chunk.ownerSlotArrays[unit] !== undefined) this.#evict(chunk, unit);
      unit = next;
    }
  }

  #evict(chunk: Chunk, unit: number): void {
    chunk.ownerSlotArrays[unit]![chunk.blockIndexes[unit]!] = 0;
    chunk.ownerSlotArrays[unit] = undefined;
    this.#usedBytes -= bytesToUnits(chunk.extentStates[unit]! >>> 1) * allocationUnitBytes;
  }

  #addChunk(): void {
    const unitCount = this.#chunkSizes[this.#chunks.length]!;
    const chunk: Chunk = {
      unitCount,
      bytes: new Uint8Array(unitCount * allocationUnitBytes),
      extentStates: new Int32Array(unitCount),
      ownerSlotArrays: new Array<Int32Array | undefined>(unitCount).fill(undefined),
      blockIndexes: new Int32Array(unitCount),
    };
    markFree(chunk, 0, unitCount);
    this.#chunks.push(chunk);
  }
}

function computeChunkSizes(units: number): number[] {
  const planned: number[] = [];
  for (let left = units; left > 0; ) {
    const size = Math.min(left, firstChunkUnits[planned.length] ?? unitsPerChunk);
    planned.push(size);
    left -= size;
  }
  return planned;
}

function markFree(chunk: Chunk, from: number, to: number): void {
  chunk.extentStates[from] = ((to - from) << log2UnitBytes) << 1;
  chunk.ownerSlotArrays[from] = undefined;
}

function bytesToUnits(length: number): number {
  return (length + allocationUnitBytes - 1) >>> log2UnitBytes;
}
