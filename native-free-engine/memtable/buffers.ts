/**
 * Allocates and recycles memtable buffers. Reuse avoids page faults. It also saves memory, because
 * a worker thread keeps discarded buffers alive until its next garbage collection.
 */
import { allocateArena } from "../env/arena.ts";
import { fileHeaderBytes } from "../wal/record.ts";

export interface MemtableBuffers {
  /** The start of a SharedArrayBuffer. */
  readonly arena: Uint8Array;
  /** Hash table from a key to the offset of its newest version in `arena`. */
  readonly index: Int32Array;
  /** Offset in `arena` of each distinct key, in insertion order. */
  readonly keys: Int32Array;
}

/** Holds the buffers of flushed memtables, so that later memtables can reuse them. */
export class SpareBuffers {
  #buffers: MemtableBuffers[] = [];

  get count(): number {
    return this.#buffers.length;
  }

  keep(buffers: MemtableBuffers): void {
    this.#buffers.push(buffers);
  }

  take(): MemtableBuffers | undefined {
    return this.#buffers.pop();
  }

  clear(): void {
    this.#buffers = [];
  }
}

/**
 * Past these sizes, the data buffer and the hash index grow to their full size at once. Growing in
 * steps would spend milliseconds on each copy or rehash, whereas unused memory pages cost nothing.
 */
const gradualGrowthBytesMax = 1 << 20;
const gradualGrowthSlotsMax = 1 << 14;

/** Initial memtable size. It is small because a program may open many mostly idle databases. */
const initialArenaBytes = 64 << 10;
const initialIndexSlots = 1 << 10;

/** Allocates a memtable's buffers: at their maximum size if `full` is set, otherwise small. */
export function allocateBuffers(bytesMax: number, full: boolean): MemtableBuffers {
  const bytes = full ? bytesMax : Math.min(bytesMax, initialArenaBytes);
  const slots = full ? indexSlotCountFor(bytesMax) : initialIndexSlots;
  return { arena: allocateArena(arenaBytesFor(bytes)), ...allocateIndex(slots) };
}

/** Sizes an index for a recovered WAL of `bytes` bytes, assuming small entries. */
export function allocateIndexForLog(bytes: number): Omit<MemtableBuffers, "arena"> {
  return allocateIndex(indexSlotCountFor(bytes));
}

/**
 * Allocates a hash index with `slots` slots and a maximum load factor of 5/8. A full memtable of
 * 128-byte entries uses half of the slots, so a limit of 1/2 would trigger a needless 10 ms rehash.
 */
export function allocateIndex(slots: number): Omit<MemtableBuffers, "arena"> {
  return { index: new Int32Array(2 * slots), keys: new Int32Array((slots * 5) / 8) };
}

export function nextArenaBytes(bytes: number, requiredBytes: number, bytesMax: number): number {
  let grown = bytes;
  while (grown < requiredBytes) grown *= 4;
  return arenaBytesFor(grown > gradualGrowthBytesMax ? bytesMax : Math.min(grown, bytesMax));
}

export function nextSlotCount(slots: number, bytesMax: number): number {
  return slots < gradualGrowthSlotsMax
    ? 2 * slots
    : Math.max(2 * slots, indexSlotCountFor(bytesMax));
}

/** Returns `bytes` rounded up to a multiple of 8, but at least the size of the WAL file header. */
export function arenaBytesFor(bytes: number): number {
  return (Math.max(bytes, fileHeaderBytes) + 7) & ~7;
}

/** Returns the hash index size: one slot per 64 memtable bytes, rounded up to a power of two. */
function indexSlotCountFor(bytes: number): number {
  let slots = initialIndexSlots;
  while (slots < bytes >>> 6) slots *= 2;
  return slots;
}
