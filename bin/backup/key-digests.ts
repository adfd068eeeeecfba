/**
 * A set of keys that stores a 64-bit digest of each, so that millions of long keys fit in memory. `has`
 * finds every added key. It reports another key with a probability of size / 2^64, and a restore then
 * keeps that key instead of deleting it. The salt stops a user from choosing such a key.
 */

import { hash, randomBytes } from "node:crypto";

export class KeyDigests {
  size = 0;
  readonly #salt = randomBytes(16);
  #digests = new BigUint64Array(16);
  #isSorted = true;

  add(key: Uint8Array): void {
    if (this.size === this.#digests.length) {
      const grown = new BigUint64Array(2 * this.size);
      grown.set(this.#digests);
      this.#digests = grown;
    }
    this.#digests[this.size++] = this.#digestOf(key);
    this.#isSorted = false;
  }

  /** Sorts the digests if a key was added since the last call, so add all keys first. */
  has(key: Uint8Array): boolean {
    if (this.size === 0) return false;
    if (!this.#isSorted) this.#digests.subarray(0, this.size).sort();
    this.#isSorted = true;
    const digest = this.#digestOf(key);
    let [low, high] = [0, this.size - 1];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#digests[middle]! < digest) low = middle + 1;
      else high = middle;
    }
    return this.#digests[low] === digest;
  }

  #digestOf(key: Uint8Array): bigint {
    return hash("sha256", Buffer.concat([this.#salt, key]), "buffer").readBigUInt64LE();
  }
}
