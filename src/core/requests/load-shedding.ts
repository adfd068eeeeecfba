/**
 * Estimates a new request's queueing delay from queue length and throughput (Little's law). Without
 * load shedding, an overloaded node misses every deadline, and client retries keep it overloaded
 * after the original load has gone.
 */
import type { Millis } from "../base/ids.ts";

/** Minimum window for measuring throughput, since requests complete in bursts. */
const spanMs = 250;
/** A longer gap between ticks marks the node as busy for `busyMs`. */
const lateMs = 100;
const busyMs = 1_000;
/** Never shed below this queue length, since a few slow requests do not indicate overload. */
const waitingFree = 64;
/** Fraction of its deadline that a request may spend queued. */
const waitShare = 0.5;

export class Pace {
  #since: Millis | undefined;
  #answers = 0;
  #msEach = 0;
  #tickAt: Millis | undefined;
  #busyUntil: Millis = 0;

  tick(now: Millis): void {
    if (this.#tickAt !== undefined && now - this.#tickAt > lateMs) this.#busyUntil = now + busyMs;
    this.#tickAt = now;
  }

  /** Resets the window when the queue empties, so that idle time does not lower the throughput. */
  idle(): void {
    this.#since = undefined;
  }

  answered(now: Millis): void {
    if (this.#since === undefined) {
      this.#since = now;
      this.#answers = 0;
      return;
    }
    this.#answers += 1;
    const ms = now - this.#since;
    if (ms < spanMs) return;
    this.#msEach = ms / this.#answers;
    this.#since = now;
    this.#answers = 0;
  }

  /**
   * Whether a new request would queue for too much of its deadline. Always false if the node is not
   * busy: the queue is then waiting for an unresponsive peer and will drain all at once.
   */
  isTooSlow(now: Millis, waiting: number, deadlineMs: Millis): boolean {
    if (now >= this.#busyUntil || waiting < waitingFree) return false;
    return waiting * this.#msEach > waitShare * deadlineMs;
  }
}
