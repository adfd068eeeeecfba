/**
 * Pooled memory for the blocks that one scan seeks into. A seek copies a block per level but often
 * returns a single value, so allocating new memory for those blocks would dominate a short scan.
 * Another scan reuses the memory after `release`, so values must be copied out of it.
 */
import { allocateUninitialized, type BlockBody } from "./block-body.ts";

const arenaBytes = 32 << 10;
const pooledBuffersMax = 64;
const pool: Uint8Array[] = [];

export class SeekArena {
  #bytes: Uint8Array | undefined;
  #usedBytes = 0;

  /** Copies `source[at, end)` into the arena. Returns undefined if it does not fit. */
  copy(source: Uint8Array, at: number, end: number): BlockBody | undefined {
    const to = this.#usedBytes;
    const length = end - at;
    if (to + length > arenaBytes) return undefined;
    this.#bytes ??= pool.pop() ?? allocateUninitialized(arenaBytes);
    this.#bytes.set(new Uint8Array(source.buffer, source.byteOffset + at, length), to);
    this.#usedBytes = to + length;
    return { bytes: this.#bytes, at: to, end: to + length };
  }

  owns(bytes: Uint8Array): boolean {
    return bytes === this.#bytes;
  }

  /** Returns the memory to the pool. Every cursor that uses the arena must be closed. */
  release(): void {
    if (this.#bytes !== undefined && pool.length < pooledBuffersMax) pool.push(this.#bytes);
    this.#bytes = undefined;
    this.#usedBytes = 0;
  }
}
