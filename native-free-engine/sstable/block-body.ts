/**
 * Bodies of blocks, and copies of them that outlive what they were read into. Copies share slabs: a
 * buffer for each would cost more than the copying.
 */
import { freshBytes } from "./run-buffers.ts";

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
