/**
 * Block cache for one database, with a size limit and CLOCK eviction. Blocks are verified and
 * inflated before they are cached. Memory is allocated lazily in chunks, because a process may open
 * a thousand databases. A chunk is divided into extents, which are multiples of 512 bytes. An
 * extent is either free or holds one block. Blocks never move. All per-block state is in typed
 * arrays, so that garbage collection takes no longer with a cache of many GiB.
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
import type { CachePolicy } from "../base/memory.ts";

const log2UnitBytes = 9;
const allocationUnitBytes = 1 << log2UnitBytes;
/** Includes the unit's entries in the three arrays of its `Chunk`. */
const allocatedBytesPerUnit = allocationUnitBytes + 3 * Int32Array.BYTES_PER_ELEMENT;
const log2UnitsPerChunk = 14;
const unitsPerChunk = 1 << log2UnitsPerChunk;
const unitIndexMask = unitsPerChunk - 1;
/** Block size used to estimate how many blocks the cache holds; see `shouldAdmit`. */
const typicalBlockBytes = 4 << 10;
/** A cache that was full has room again once its usage falls to this fraction. */
const refillBelowFraction = 7 / 8;
/**
 * An insert gives up after searching this many chunks, and the next one continues from there. A
 * whole pass over a cache of many GiB would block the event loop.
 */
const searchedChunksMax = 32;
const noExtent = -1;
/** The owner ID of a free extent. */
const noOwner = 0;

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
   * Each table has an array of the cache addresses of its blocks. This field gives the ID of that
   * array for each cached block (indexed by offset / 512), so that eviction can clear the address.
   */
  readonly ownerIds: Int32Array;
  /** For each cached block, its index within its table. Indexed by offset / 512. */
  readonly blockIndexes: Int32Array;
}

export class BlockCache {
  readonly bytesMax: number;
  readonly prefetchBytesMax: number;
  hits = 0;
  misses = 0;
  /** Lookups ruled out by a Bloom filter. Counted here because all tables share the cache. */
  filterSkips = 0;
  /** Size of each memory chunk in 512-byte units, including chunks not yet allocated. */
  readonly #chunkSizes: readonly number[];
  readonly #chunks: Chunk[] = [];
  readonly #owners = new SlotArrayRegistry();
  readonly #mayGrow: (usedBytes: number) => boolean;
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

  constructor(bytesMax: number, { prefetchBytesMax, mayGrow }: CachePolicy = {}) {
    assert(bytesMax >= 0 && bytesMax <= cacheBytesMax, "block cache size is out of range");
    this.bytesMax = bytesMax;
    this.prefetchBytesMax = Math.min(bytesMax, prefetchBytesMax ?? bytesMax);
    this.#mayGrow = mayGrow ?? (() => true);
    this.#chunkSizes = computeChunkSizes(Math.floor(bytesMax / allocationUnitBytes));
    this.#chunkCount = this.#chunkSizes.length;
    this.#capacityBytes = bytesMax;
    const chunkUnitsMax = this.#chunkSizes.reduce((max, units) => Math.max(max, units), 0);
    this.#blockBytesMax = Math.floor(chunkUnitsMax / 4) * allocationUnitBytes;
    this.#missesPerAdmissionRound = Math.max(1, Math.floor(bytesMax / typicalBlockBytes));
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  get allocatedBytes(): number {
    return this.#chunks.reduce((sum, { unitCount }) => sum + unitCount * allocatedBytesPerUnit, 0);
  }

  /** Whether blocks can still be inserted without eviction. */
  get hasRoom(): boolean {
    return !this.#hasFilledOnce && this.#chunkSizes.length > 0;
  }

  /** Whether to cache blocks that no read has requested yet. */
  get wantsPrefetch(): boolean {
    return this.hasRoom && this.#usedBytes < this.prefetchBytesMax;
  }

  /** Whether the indexes and filters of the open tables take less than half of the size limit. */
  get hasRoomForMetadata(): boolean {
    return this.#metadataBytes < this.bytesMax / 2;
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

  /**
   * Caches a block, unless it is too large or no extent is found for it. Stores its cache address
   * in `slots[block]`.
   */
  insert(slots: Int32Array, block: number, source: Uint8Array, at: number, length: number): void {
    if (length > this.#blockBytesMax || length === 0 || slots[block]! > 0) return;
    const units = bytesToUnits(length);
    const unit = this.#allocate(units);
    if (unit === noExtent) return;
    const chunk = this.#chunks[this.#clockHandChunk]!;
    const view = new Uint8Array(source.buffer, source.byteOffset + at, length);
    chunk.bytes.set(view, unit << log2UnitBytes);
    chunk.extentStates[unit] = length << 1;
    chunk.ownerIds[unit] = this.#owners.register(slots);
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
    this.#owners.unregister(slots);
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
   * Frees `need` contiguous 512-byte units by CLOCK eviction and returns the index of the first, or
   * `noExtent`. Until the hand wraps around, only free extents are used.
   */
  #allocate(need: number): number {
    for (let searched = 0; searched < searchedChunksMax; searched++) {
      if (this.#clockHandChunk === this.#chunks.length) this.#addChunk();
      const chunk = this.#chunks[this.#clockHandChunk]!;
      const { hasRoom } = this;
      let from = this.#clockHandUnit;
      let to = from;
      while (to < chunk.unitCount && to - from < need) {
        const state = chunk.extentStates[to]!;
        const next = to + bytesToUnits(state >>> 1);
        if (((state & 1) !== 0 || hasRoom) && chunk.ownerIds[to] !== noOwner) {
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
      this.#moveHandToNextChunk();
    }
    return noExtent;
  }

  #moveHandToNextChunk(): void {
    const next = this.#clockHandChunk + 1;
    const wrapsAround =
      next === this.#chunkCount ||
      (next === this.#chunks.length && !this.#mayGrow(this.#usedBytes));
    this.#clockHandChunk = wrapsAround ? 0 : next;
    this.#clockHandUnit = 0;
    if (wrapsAround) this.#hasFilledOnce = true;
  }

  #evictRange(chunk: Chunk, from: number, to: number): void {
    for (let unit = from; unit < to;) {
      const next = unit + bytesToUnits(chunk.extentStates[unit]! >>> 1);
      if (chunk.ownerIds[unit] !== noOwner) this.#evict(chunk, unit);
      unit = next;
    }
  }

  #evict(chunk: Chunk, unit: number): void {
    this.#owners.slotsOf(chunk.ownerIds[unit]!)[chunk.blockIndexes[unit]!] = 0;
    chunk.ownerIds[unit] = noOwner;
    this.#usedBytes -= bytesToUnits(chunk.extentStates[unit]! >>> 1) * allocationUnitBytes;
  }

  #addChunk(): void {
    const unitCount = this.#chunkSizes[this.#chunks.length]!;
    const chunk: Chunk = {
      unitCount,
      bytes: new Uint8Array(unitCount * allocationUnitBytes),
      extentStates: new Int32Array(unitCount),
      ownerIds: new Int32Array(unitCount),
      blockIndexes: new Int32Array(unitCount),
    };
    markFree(chunk, 0, unitCount);
    this.#chunks.push(chunk);
  }
}

/** Assigns a positive ID to each slot array that has cached blocks. IDs are reused. */
class SlotArrayRegistry {
  readonly #ids = new Map<Int32Array, number>();
  /** Indexed by ID. Element 0 is `noOwner`. */
  readonly #slotArrays: (Int32Array | undefined)[] = [undefined];
  readonly #freeIds: number[] = [];

  /** Returns the array's ID. Idempotent. */
  register(slots: Int32Array): number {
    let id = this.#ids.get(slots);
    if (id !== undefined) return id;
    id = this.#freeIds.pop() ?? this.#slotArrays.length;
    this.#ids.set(slots, id);
    this.#slotArrays[id] = slots;
    return id;
  }

  unregister(slots: Int32Array): void {
    const id = this.#ids.get(slots);
    if (id === undefined) return;
    this.#ids.delete(slots);
    this.#slotArrays[id] = undefined;
    this.#freeIds.push(id);
  }

  slotsOf(id: number): Int32Array {
    return this.#slotArrays[id]!;
  }
}

function computeChunkSizes(units: number): number[] {
  const planned: number[] = [];
  for (let left = units; left > 0;) {
    const size = Math.min(left, firstChunkUnits[planned.length] ?? unitsPerChunk);
    planned.push(size);
    left -= size;
  }
  return planned;
}

function markFree(chunk: Chunk, from: number, to: number): void {
  chunk.extentStates[from] = ((to - from) << log2UnitBytes) << 1;
  chunk.ownerIds[from] = noOwner;
}

function bytesToUnits(length: number): number {
  return (length + allocationUnitBytes - 1) >>> log2UnitBytes;
}
