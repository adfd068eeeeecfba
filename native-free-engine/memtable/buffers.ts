/**
 * Allocates and recycles memtable buffers. Reuse avoids page faults, and limits memory because a
 * worker thread retains old arenas until its next GC. Only the index must be zeroed for reuse.
 */
import { fileHeaderBytes } from "../wal/record.ts";

export interface MemtableBuffers {
  readonly arena: SharedArrayBuffer;
  readonly index: Int32Array;
  readonly keys: Int32Array;
}

/** Holds the buffers of one flushed memtable for reuse by the next. */
export class SpareBuffers {
  #kept: MemtableBuffers | undefined;

  get isEmpty(): boolean {
    return this.#kept === undefined;
  }

  keep(buffers: MemtableBuffers): void {
    this.#kept ??= buffers;
  }

  take(): MemtableBuffers | undefined {
    const kept = this.#kept;
    this.#kept = undefined;
    return kept;
  }
}

/**
 * Above these sizes, buffers grow straight to their maximum. Each large copy or rehash takes
 * several milliseconds, whereas untouched pages cost nothing.
 */
const stepArenaBytes = 1 << 20;
const stepIndexSlots = 1 << 14;

/** Arenas start small, because a program may open a thousand databases and write to few. */
const firstArenaBytes = 64 << 10;
const firstIndexSlots = 1 << 10;

/** Allocates the maximum size if `full` is set, otherwise the initial size. */
export function newBuffers(size: {
  readonly bytesMax: number;
  readonly full: boolean;
}): MemtableBuffers {
  const bytes = size.full ? size.bytesMax : Math.min(size.bytesMax, firstArenaBytes);
  const slots = size.full ? slotsFor(size.bytesMax) : firstIndexSlots;
  return { arena: new SharedArrayBuffer(arenaBytesFor(bytes)), ...indexOf(slots) };
}

/** Sizes an index for a recovered WAL of `bytes` bytes, assuming small entries. */
export function indexForLog(bytes: number): Omit<MemtableBuffers, "arena"> {
  return indexOf(slotsFor(bytes));
}

/**
 * The maximum load factor is 5/8. At 1/2, an arena filled with 128-byte entries would trigger a
 * rehash of 10 ms or more on its last write.
 */
export function indexOf(slots: number): Omit<MemtableBuffers, "arena"> {
  return { index: new Int32Array(2 * slots), keys: new Int32Array((slots * 5) / 8) };
}

export function grownArena(bytes: number, need: number, bytesMax: number): number {
  let grown = bytes;
  while (grown < need) grown *= 4;
  return arenaBytesFor(grown > stepArenaBytes ? bytesMax : Math.min(grown, bytesMax));
}

export function grownSlots(slots: number, bytesMax: number): number {
  return slots < stepIndexSlots ? 2 * slots : Math.max(2 * slots, slotsFor(bytesMax));
}

/** Rounds up to a multiple of 8 that fits at least the file header. */
export function arenaBytesFor(bytes: number): number {
  return (Math.max(bytes, fileHeaderBytes) + 7) & ~7;
}

/** Returns one slot per 64 arena bytes, rounded up to a power of two. */
function slotsFor(bytes: number): number {
  let slots = firstIndexSlots;
  while (slots < bytes >>> 6) slots *= 2;
  return slots;
}
