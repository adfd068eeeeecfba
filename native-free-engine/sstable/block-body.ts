/**
 * Allocates memory for data blocks. Compactions use pooled read buffers. Cursors use copies in
 * shared 64 KiB buffers (slabs), because allocating a buffer per block costs more than the copy.
 */

/** A data block without its trailer: `bytes[at, end)`. Its values may still be compressed. */
export interface BlockBody {
  readonly bytes: Uint8Array;
  readonly at: number;
  readonly end: number;
}

const slabBytes = 64 << 10;
let slab: Uint8Array = new Uint8Array(0);
let slabUsedBytes = 0;

/**
 * Appends `length` bytes to `target`, a shared buffer (slab) returned by `copyBody`. Returns their
 * offset, or -1 if `target` is full or has been replaced by a newer slab.
 */
export function appendToSlab(
  target: Uint8Array,
  bytes: Uint8Array,
  at: number,
  length: number,
): number {
  if (target !== slab || slabUsedBytes + length > slab.length) return -1;
  return copyBody(bytes, at, at + length).at;
}

/** Copies `bytes[at, end)` to memory that is never overwritten. */
export function copyBody(bytes: Uint8Array, at: number, end: number): BlockBody {
  const length = end - at;
  if (slabUsedBytes + length > slab.length) {
    slab = allocateUninitialized(Math.max(length, slabBytes));
    slabUsedBytes = 0;
  }
  const to = slabUsedBytes;
  slab.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length), to);
  slabUsedBytes = to + length;
  return { bytes: slab, at: to, end: to + length };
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

/** Allocates an uninitialized buffer outside Node's shared pool. */
export function allocateUninitialized(length: number): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}
