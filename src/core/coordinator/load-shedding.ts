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

export class LoadShedder {
  #windowStart: Millis | undefined;
  #completionsInWindow = 0;
  /** The length of the last whole window, or 0 if the queue has been empty since. */
  #previousMs: Millis = 0;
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
    this.#previousMs = 0;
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
    if (this.#previousMs > 0) {
      const msPerRequest = (this.#previousMs + ms) / this.#completionsInWindow;
      this.#msPerRequest = Math.min(this.#msPerRequest, msPerRequest);
    }
    if (ms < throughputWindowMs) return;
    this.#msPerRequest = ms / this.#completionsInWindow;
    this.#previousMs = ms;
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
