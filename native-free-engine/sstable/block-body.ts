/**
 * Bodies of blocks, and copies of them that outlive what they were read into. Copies share slabs: a
 * buffer for each would cost more than the copying.
 */

/** The body of a block: `bytes[at, end)`. Its values may be packed (packed-block.ts). */
export interface Body {
  readonly bytes: Uint8Array;
  readonly at: number;
  readonly end: number;
}

const slabBytes = 64 << 10;
let slab: Uint8Array = new Uint8Array(0);
let slabEnd = 0;

/**
 * Puts `length` bytes where others were copied to, behind them; returns where, or -1 if there is no
 * room or the last copies went elsewhere.
 */
export function addToOwn(own: Uint8Array, bytes: Uint8Array, at: number, length: number): number {
  if (own !== slab || slabEnd + length > slab.length) return -1;
  return ownBody(bytes, at, at + length).at;
}

/** A private copy of `bytes[at, end)`. */
export function ownBody(bytes: Uint8Array, at: number, end: number): Body {
  const length = end - at;
  if (slabEnd + length > slab.length) {
    slab = freshBytes(Math.max(length, slabBytes));
    slabEnd = 0;
  }
  const to = slabEnd;
  slab.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length), to);
  slabEnd = to + length;
  return { bytes: slab, at: to, end: to + length };
}

/**
 * Buffers that a merge reads its runs into, used again and again: fresh ones of 128 KiB each wait
 * for the garbage collector of the thread by tens of megabytes. What a cursor is done with may
 * still be looked at, since values are copied only when their block is written: so it rests here
 * until the merge says that nothing from before is needed any more.
 */

/** What is read at once. */
export const runBytes = 128 << 10;
/** A merge has few sources, and each has one run. */
const freeMax = 32;

export class RunBuffers {
  readonly #free: Uint8Array[] = [];
  #resting: Uint8Array[] = [];

  /** At least that many bytes; what they say is old. */
  take(length: number): Uint8Array {
    if (length > runBytes) return freshBytes(length);
    return this.#free.pop() ?? freshBytes(runBytes);
  }

  rest(bytes: Uint8Array): void {
    if (bytes.length === runBytes) this.#resting.push(bytes);
  }

  /** Nothing points into what rests. */
  reuse(): void {
    if (this.#resting.length === 0) return;
    for (const bytes of this.#resting) if (this.#free.length < freeMax) this.#free.push(bytes);
    this.#resting = [];
  }
}

/** Not zeroed, because a read fills it; and of its own, never of Node's shared pool. */
export function freshBytes(length: number): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}
