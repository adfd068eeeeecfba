/**
 * Keeps the blob values of point reads in the block cache, verified and decompressed. Each value
 * can use one slot of a hash table. While a value is cached, others that hash to its slot are not.
 * Values of deleted blob files are never requested again, and leave the cache by eviction.
 */
import { copyRangeForCaller } from "../base/copy-out.ts";
import type { BlobReference } from "../blob/reference.ts";
import type { BlockCache } from "../sstable/block-cache.ts";

/** Cache bytes per slot. A cache full of 2 KiB values then uses at most a quarter of the slots. */
const cacheBytesPerSlot = 512;
const noSlots = new Int32Array(0);

export class BlobCache {
  readonly #cache: BlockCache;
  readonly #slotShift: number;
  /** Cache addresses, as for the blocks of a table. Allocated at the first miss. */
  #slots = noSlots;
  /** The file number and offset of the value in each slot. */
  #owners = new Float64Array(0);

  constructor(cache: BlockCache) {
    this.#cache = cache;
    this.#slotShift = Math.clz32(Math.max(1, cache.bytesMax / cacheBytesPerSlot));
  }

  /** Returns a copy of the value, or undefined if it is not cached. */
  get(reference: BlobReference): Uint8Array | undefined {
    if (this.#slots === noSlots) return undefined;
    const index = this.#indexOf(reference);
    const slot = this.#slots[index]!;
    if (slot <= 0 || !this.#isOwner(index, reference)) return undefined;
    const cache = this.#cache;
    cache.hits++;
    return copyRangeForCaller(cache.bytesAt(slot), cache.offsetAt(slot), cache.touch(slot));
  }

  /** Records a miss, and caches a copy of the value if the block cache admits it. */
  onRead(reference: BlobReference, value: Uint8Array): void {
    const cache = this.#cache;
    cache.misses++;
    if (this.#slots === noSlots) {
      this.#slots = new Int32Array(2 ** (32 - this.#slotShift));
      this.#owners = new Float64Array(2 * this.#slots.length);
    }
    const index = this.#indexOf(reference);
    if (this.#slots[index]! > 0) return;
    // An earlier miss of another value in this slot must not count towards admission.
    if (!this.#isOwner(index, reference)) this.#slots[index] = 0;
    this.#owners[2 * index] = reference.number;
    this.#owners[2 * index + 1] = reference.offset;
    if (cache.shouldAdmit(this.#slots, index))
      cache.insert(this.#slots, index, value, 0, value.length);
  }

  #isOwner(index: number, { number, offset }: BlobReference): boolean {
    return this.#owners[2 * index] === number && this.#owners[2 * index + 1] === offset;
  }

  #indexOf({ number, offset }: BlobReference): number {
    const mixed = Math.imul(number, 0x85ebca77) ^ offset;
    return Math.imul(mixed ^ (mixed >>> 15), 0x9e3779b1) >>> this.#slotShift;
  }
}
