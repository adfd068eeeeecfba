/**
 * Counts the records of an import whose key an earlier record had. Keys are kept as 63-bit hashes in
 * an open-addressing table of at most 16 MiB. Once it is full, each new key evicts another, and the
 * count becomes a lower bound.
 */

import { toMapKey } from "../cli/bytes.ts";

const initialSlots = 1 << 12;
const defaultSlotsMax = 1 << 21;
const loadFactorMax = 0.75;

export class RepeatedKeys {
  count = 0;
  /** False if keys were evicted, so that `count` may be too low. */
  isExact = true;
  readonly #slotsMax: number;
  /** Two words per slot. The second is odd in a used slot, and 0 in an empty one. */
  #table: Int32Array;
  #used = 0;

  /** `slotsMax` must be a power of two. */
  constructor(slotsMax = defaultSlotsMax) {
    this.#slotsMax = slotsMax;
    this.#table = new Int32Array(2 * Math.min(initialSlots, slotsMax));
  }

  /** Records a key. Returns true if it was recorded before. */
  add(bucket: string, key: string | Uint8Array): boolean {
    const isAscii = typeof key === "string" && Buffer.byteLength(key) === key.length;
    const bytes = isAscii ? key : toMapKey(key);
    const text = bucket === "" ? bytes : `${bucket}\u0100${bytes}`;
    let first = 0x811c9dc5;
    let second = text.length;
    for (let i = 0; i < text.length; i++) {
      first = mix(first ^ text.charCodeAt(i), 0x85ebca6b);
      second = mix(second + first, 0xc2b2ae35);
    }
    const isRepeated = !this.#insert(first, second | 1);
    if (isRepeated) this.count += 1;
    return isRepeated;
  }

  /** Returns false if the hash is already in the table. */
  #insert(first: number, second: number): boolean {
    const table = this.#table;
    const mask = table.length - 1;
    const home = (first << 1) & mask;
    let at = home;
    for (; table[at + 1] !== 0; at = (at + 2) & mask) {
      if (table[at] === first && table[at + 1] === second) return false;
    }
    const slots = table.length / 2;
    if (this.#used < slots * loadFactorMax) this.#used += 1;
    else if (slots < this.#slotsMax) {
      this.#grow();
      return this.#insert(first, second);
    } else {
      this.isExact = false;
      // Empty slots must remain, because they end every search.
      if (at === home) return true;
      at = home;
    }
    table[at] = first;
    table[at + 1] = second;
    return true;
  }

  #grow(): void {
    const old = this.#table;
    this.#table = new Int32Array(2 * old.length);
    this.#used = 0;
    for (let at = 0; at < old.length; at += 2) {
      if (old[at + 1] !== 0) this.#insert(old[at]!, old[at + 1]!);
    }
  }
}

function mix(value: number, oddMultiplier: number): number {
  const product = Math.imul(value, oddMultiplier);
  return product ^ (product >>> 15);
}
