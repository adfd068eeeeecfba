/**
 * Spreads reads over equally fast replicas by time. All reads that start in the same millisecond
 * choose the same replica, so they share one frame and wake one peer.
 */
import type { Millis } from "../base/ids.ts";
import type { Key } from "../base/key.ts";

export class ReadRotation {
  #millisecond = -1;
  #rotation = 0;

  /** Returns a pseudo-random number: the hash of the first key read in this millisecond. */
  at(now: Millis, key: Key): number {
    const millisecond = Math.floor(now);
    if (millisecond !== this.#millisecond) {
      this.#millisecond = millisecond;
      this.#rotation = key.low;
    }
    return this.#rotation;
  }
}
