/**
 * Keeps the blob values of point reads in the block cache, verified and decompressed. Each value
 * can use one slot in each of a few hash tables. A value whose slots all hold others is not cached.
 * Values of deleted blob files are never requested again, and leave the cache by eviction.
 *
 * A cache of up to 128 MiB has one table. A larger cache adds tables as it fills, because rehashing
 * millions of entries would block the event loop.
 */
import type { BlobReference } from "../blob/reference.ts";
import type { BlockCache } from "../sstable/block-cache.ts";

/** Cache bytes per slot. A cache full of 2 KiB values then uses at most a quarter of the slots. */
const cacheBytesPerSlot = 512;
const firstTableSlotsMax = 1 << 18;

export class BlobCache {
  readonly #cache: BlockCache;
  /** Largest first. Empty until the first miss. */
  readonly #tables: SlotTable[] = [];
  #slotCount = 0;

  constructor(cache: BlockCache) {
    this.#cache = cache;
  }

  /** Returns a view of the value, which the next insert may overwrite, or undefined if it is not cached. */
  borrow(reference: BlobReference): Uint8Array | undefined {
    const slot = this.#find(reference);
    if (slot === 0) return undefined;
    const cache = this.#cache;
    cache.hits++;
    const at = cache.offsetAt(slot);
    return cache.bytesAt(slot).subarray(at, at + cache.touch(slot));
  }

  /** Records a miss, and caches a copy of the value if the block cache admits it. */
  onRead(reference: BlobReference, value: Uint8Array): void {
    const cache = this.#cache;
    cache.misses++;
    // A concurrent read may have cached the value.
    if (this.#find(reference) !== 0) return;
    if (this.#slotCount === 0 || cache.usedBytes > cacheBytesPerSlot * this.#slotCount)
      this.#addTable();
    for (const table of this.#tables) {
      const index = table.indexOf(reference);
      if (table.slots[index]! > 0) continue;
      table.assign(index, reference);
      if (cache.shouldAdmit(table.slots, index))
        cache.insert(table.slots, index, value, 0, value.length);
      return;
    }
  }

  /** Returns the value's cache address, or 0. */
  #find(reference: BlobReference): number {
    for (const table of this.#tables) {
      const index = table.indexOf(reference);
      const slot = table.slots[index]!;
      if (slot > 0 && table.isOwner(index, reference)) return slot;
    }
    return 0;
  }

  /** Adds the first table, or doubles the number of slots. */
  #addTable(): void {
    const fitting = 2 ** (32 - Math.clz32(Math.max(1, this.#cache.bytesMax / cacheBytesPerSlot)));
    const slotCount = this.#slotCount || Math.min(firstTableSlotsMax, fitting);
    this.#tables.unshift(new SlotTable(slotCount));
    this.#slotCount += slotCount;
  }
}

/** A direct-mapped hash table from blob references to cache addresses. */
class SlotTable {
  /** Cache addresses, as for the blocks of a table. */
  readonly slots: Int32Array;
  /** The file number and offset of the value in each slot. */
  readonly #owners: Float64Array;
  readonly #hashShift: number;

  /** `slotCount` is a power of two, at least 2. */
  constructor(slotCount: number) {
    this.slots = new Int32Array(slotCount);
    this.#owners = new Float64Array(2 * slotCount);
    this.#hashShift = Math.clz32(slotCount - 1);
  }

  indexOf({ number, offset }: BlobReference): number {
    const mixed = Math.imul(number, 0x85ebca77) ^ offset;
    return Math.imul(mixed ^ (mixed >>> 15), 0x9e3779b1) >>> this.#hashShift;
  }

  isOwner(index: number, { number, offset }: BlobReference): boolean {
    return this.#owners[2 * index] === number && this.#owners[2 * index + 1] === offset;
  }

  assign(index: number, reference: BlobReference): void {
    // An earlier miss of another value in this slot must not count towards admission.
    if (!this.isOwner(index, reference)) this.slots[index] = 0;
    this.#owners[2 * index] = reference.number;
    this.#owners[2 * index + 1] = reference.offset;
  }
}
