/**
 * Estimates a new request's queueing delay from queue length and throughput (Little's law). Without
 * load shedding, an overloaded node misses every deadline, and client retries keep it overloaded
 * after the original load has gone.
 */
import type { Millis } from "../base/ids.ts";

/** Minimum window for measuring throughput, since requests complete in bursts. */
const throughputWindowMs = 250;
/** If timer ticks are further apart than this, the event loop counts as busy for `busyPeriodMs`. */
const tickGapMsMax = 100;
const busyPeriodMs = 1_000;
/** Minimum queue length for load shedding. A few slow requests do not indicate overload. */
const queueLengthMin = 64;
/** Fraction of its deadline that a request may spend queued. */
const queueTimeFractionMax = 0.5;
const noWindow = { ms: 0, completions: 0 };

export class LoadShedder {
  #windowStart: Millis | undefined;
  #completionsInWindow = 0;
  /** The last whole window since the queue was empty. */
  #previous = noWindow;
  #msPerRequest = 0;
  #lastTickAt: Millis | undefined;
  #busyUntil: Millis = 0;

  tick(now: Millis): void {
    if (this.#lastTickAt !== undefined && now - this.#lastTickAt > tickGapMsMax)
      this.#busyUntil = now + busyPeriodMs;
    this.#lastTickAt = now;
  }

  /** Restarts the throughput measurement when the queue empties, to exclude idle time. */
  onIdle(): void {
    this.#windowStart = undefined;
    this.#previous = noWindow;
  }

  recordCompletion(now: Millis): void {
    if (this.#windowStart === undefined) {
      this.#windowStart = now;
      this.#completionsInWindow = 0;
      return;
    }
    this.#completionsInWindow += 1;
    const ms = now - this.#windowStart;
    // After a slow sync, a window ends with the first request of a burst. The others must count too.
    const totalMs = this.#previous.ms + ms;
    if (totalMs >= throughputWindowMs)
      this.#msPerRequest = totalMs / (this.#previous.completions + this.#completionsInWindow);
    if (ms < throughputWindowMs) return;
    this.#previous = { ms, completions: this.#completionsInWindow };
    this.#windowStart = now;
    this.#completionsInWindow = 0;
  }

  /**
   * Whether a new request would spend too much of its timeout in the queue. Always false if the
   * event loop is not busy, because the queued requests are then only waiting for an unresponsive
   * peer.
   */
  shouldShed(now: Millis, waiting: number, deadlineMs: Millis): boolean {
    if (now >= this.#busyUntil || waiting < queueLengthMin) return false;
    return waiting * this.#msPerRequest > queueTimeFractionMax * deadlineMs;
  }
}
