/** Limits the bytes per second of a backup or restore. */

import { setTimeout } from "node:timers/promises";

/** The caller may run this far ahead of the rate, and makes up at most this much delay. */
const sliceMs = 50;
/** Longer waits are split, because a timer accepts at most 2^31 ms. */
const sleepMsMax = 60_000;

export class RateLimiter {
  readonly #bytesPerMs: number;
  readonly #signal: AbortSignal;
  /** The time at which the bytes so far are within the rate. */
  #readyAt = 0;

  constructor(bytesPerSecond: number, signal: AbortSignal) {
    this.#bytesPerMs = bytesPerSecond / 1_000;
    this.#signal = signal;
  }

  /** Counts keys and values. Returns true if the caller must await `wait`. */
  add(parts: readonly (string | Uint8Array)[]): boolean {
    const bytes = parts.reduce((sum, part) => sum + Buffer.byteLength(part), 0);
    const now = performance.now();
    this.#readyAt = Math.max(this.#readyAt, now - sliceMs) + bytes / this.#bytesPerMs;
    return this.#readyAt - now > sliceMs;
  }

  /** Rejects if the signal aborts. */
  async wait(): Promise<void> {
    for (let ms = this.#readyAt - performance.now(); ms > 0; ms -= sleepMsMax)
      await setTimeout(Math.min(ms, sleepMsMax), undefined, { signal: this.#signal });
  }
}
