/**
 * Tracks the open scans, which are closed together with the engine. It uses an array with reusable
 * slots, because adding to and deleting from a `Set` took a seventh of the time of a one-entry scan.
 */
import type { CallMemory } from "../base/call-memory.ts";

/** A scan, or a raw cursor that belongs to no scan. */
interface OpenScan {
  close(): Promise<void> | void;
}

/** The memory of an open scan that has a few cursors. */
const scanBytes = 6 << 10;

export class ScanRegistry {
  readonly #slots: (OpenScan | undefined)[] = [];
  readonly #freeSlots: number[] = [];
  readonly #callMemory: CallMemory | undefined;

  constructor(callMemory: CallMemory | undefined) {
    this.#callMemory = callMemory;
  }

  get size(): number {
    return this.#slots.length - this.#freeSlots.length;
  }

  /** Returns the scan's slot, which must be passed to `remove` exactly once. */
  add(scan: OpenScan): number {
    const slot = this.#freeSlots.pop() ?? this.#slots.length;
    this.#slots[slot] = scan;
    this.#callMemory?.add(scanBytes);
    return slot;
  }

  remove(slot: number): void {
    this.#slots[slot] = undefined;
    this.#freeSlots.push(slot);
    this.#callMemory?.add(-scanBytes);
  }

  list(): OpenScan[] {
    return this.#slots.filter((scan) => scan !== undefined);
  }
}
