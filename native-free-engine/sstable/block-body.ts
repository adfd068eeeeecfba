/**
 * Allocates memory for data blocks. Compactions use pooled read buffers. Cursors use copies in
 * shared 64 KiB buffers (slabs), because allocating a buffer per block costs more than the copy.
 */
import { markAsUntransferable } from "node:worker_threads";

/** A data block without its trailer: `bytes[at, end)`. Its values may still be compressed. */
export interface BlockBody {
  readonly bytes: Uint8Array;
  readonly at: number;
  readonly end: number;
}

const slabBytes = 64 << 10;
let slab: Uint8Array = new Uint8Array(0);
let slabUsedBytes = 0;

/** Reserves `length` uninitialized bytes of memory that is never reused. */
export function allocateBody(length: number): BlockBody {
  // Replace the slab if it is full or detached. A detached buffer has length 0.
  if (slabUsedBytes + length >= slab.length) {
    slab = allocateUninitialized(Math.max(length, slabBytes));
    slabUsedBytes = 0;
  }
  const at = slabUsedBytes;
  slabUsedBytes += length;
  return { bytes: slab, at, end: at + length };
}

/** Copies `bytes[at, end)` to memory that is never reused. */
export function copyBody(bytes: Uint8Array, at: number, end: number): BlockBody {
  const copy = allocateBody(end - at);
  copy.bytes.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, end - at), copy.at);
  return copy;
}

/** Size of one compaction read. */
export const compactionReadBytes = 128 << 10;
/** Maximum idle buffers in the pool. A compaction has few inputs, and each needs one buffer. */
const freeBuffersMax = 32;

/**
 * Reuses compaction read buffers, which saves tens of megabytes between garbage collections. A
 * buffer handed back with `retire` is reused only after `recycleRetired`, because the table writer
 * may still reference values in it.
 */
export class ReadBufferPool {
  readonly #freeBuffers: Uint8Array[] = [];
  #retiredBuffers: Uint8Array[] = [];

  /** Returns a buffer of at least `length` bytes with arbitrary contents. */
  take(length: number): Uint8Array {
    if (length > compactionReadBytes) return allocateUninitialized(length);
    return this.#freeBuffers.pop() ?? allocateUninitialized(compactionReadBytes);
  }

  /** Returns a buffer to the pool. It is not reused until `recycleRetired` is called. */
  retire(bytes: Uint8Array): void {
    if (bytes.length === compactionReadBytes) this.#retiredBuffers.push(bytes);
  }

  /** Allows reuse of the buffers passed to `retire`. The caller must no longer reference them. */
  recycleRetired(): void {
    if (this.#retiredBuffers.length === 0) return;
    for (const bytes of this.#retiredBuffers)
      if (this.#freeBuffers.length < freeBuffersMax) this.#freeBuffers.push(bytes);
    this.#retiredBuffers = [];
  }
}

/**
 * Allocates an uninitialized buffer outside Node's shared pool. It is untransferable, because scans
 * return views of it, and transferring one value would detach all of them.
 */
export function allocateUninitialized(length: number): Uint8Array {
  const { buffer } = Buffer.allocUnsafeSlow(length);
  markAsUntransferable(buffer);
  return new Uint8Array(buffer);
}
