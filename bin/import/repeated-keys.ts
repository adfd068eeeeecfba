/**
 * Counts the records of an import whose key an earlier record had. Keys are kept as 63-bit hashes in
 * an open-addressing table of at most 24 MiB, each with a checksum of its record. Once the table is
 * full, each new key evicts another, and the count becomes a lower bound.
 */

import { toMapKey } from "../cli/bytes.ts";

const initialSlots = 1 << 12;
const defaultSlotsMax = 1 << 21;
const loadFactorMax = 0.75;

/** Whether an earlier record had the key, and if so, whether it had the same checksum. */
type Occurrence = "first" | "identical" | "different";

export class RepeatedKeys {
  count = 0;
  /** False if keys were evicted, so that `count` may be too low. */
  isExact = true;
  readonly #slotsMax: number;
  /** Two words per slot. The second is odd in a used slot, and 0 in an empty one. */
  #table: Int32Array;
  /** One word per slot. */
  #checksums: Int32Array;
  #used = 0;

  /** `slotsMax` must be a power of two. */
  constructor(slotsMax = defaultSlotsMax) {
    this.#slotsMax = slotsMax;
    this.#table = new Int32Array(2 * Math.min(initialSlots, slotsMax));
    this.#checksums = new Int32Array(this.#table.length / 2);
  }

  add(bucket: string, key: string | Uint8Array, checksum: number): Occurrence {
    const bytes = toMapKey(key);
    const text = bucket === "" ? bytes : `${bucket}\u0100${bytes}`;
    let first = 0x811c9dc5;
    let second = text.length;
    for (let i = 0; i < text.length; i++) {
      first = mix(first ^ text.charCodeAt(i), 0x85ebca6b);
      second = mix(second + first, 0xc2b2ae35);
    }
    const occurrence = this.#insert(first, second | 1, checksum | 0);
    if (occurrence !== "first") this.count += 1;
    return occurrence;
  }

  #insert(first: number, second: number, checksum: number): Occurrence {
    const table = this.#table;
    const mask = table.length - 1;
    const home = (first << 1) & mask;
    let at = home;
    for (; table[at + 1] !== 0; at = (at + 2) & mask) {
      if (table[at] === first && table[at + 1] === second)
        return this.#checksums[at / 2] === checksum ? "identical" : "different";
    }
    const slots = table.length / 2;
    if (this.#used < slots * loadFactorMax) this.#used += 1;
    else if (slots < this.#slotsMax) {
      this.#grow();
      return this.#insert(first, second, checksum);
    } else {
      this.isExact = false;
      // Empty slots must remain, because they end every search.
      if (at === home) return "first";
      at = home;
    }
    table[at] = first;
    table[at + 1] = second;
    this.#checksums[at / 2] = checksum;
    return "first";
  }

  #grow(): void {
    const [old, checksums] = [this.#table, this.#checksums];
    this.#checksums = new Int32Array(old.length);
    this.#table = new Int32Array(2 * old.length);
    this.#used = 0;
    for (let at = 0; at < old.length; at += 2) {
      if (old[at + 1] !== 0) this.#insert(old[at]!, old[at + 1]!, checksums[at / 2]!);
    }
  }
}

function mix(value: number, oddMultiplier: number): number {
  const product = Math.imul(value, oddMultiplier);
  return product ^ (product >>> 15);
}
