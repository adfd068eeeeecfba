/**
 * An adaptive limit on the in-flight requests of one connection. Without it, an overloaded node's
 * queue grows until every request times out, even after the load drops. Excess calls wait in the
 * client instead.
 *
 * As in CoDel (Nichols and Jacobson, Controlling Queue Delay, ACM Queue 10/5, 2012), the signal is
 * the minimum latency of an interval, because one slow reply does not indicate a queue.
 */

/** Maximum in-flight requests per connection. It is just below the server's limit of 1,024. */
export const inFlightMax = 1_000;
const inFlightMin = 64;
const resizeIntervalMs = 100;
/** A reply is late if it takes more than this fraction of the call's timeout. */
const lateFraction = 0.25;
/** The latency that the in-flight limit aims for, as a fraction of the call's timeout. */
const targetFraction = lateFraction / 2;
const growthFactor = 1.25;

export function isLate(ms: number, timeoutMs: number): boolean {
  return ms > lateFraction * timeoutMs;
}

export class RequestWindow {
  #size = inFlightMax;
  #intervalStart = 0;
  /** The lowest ratio of latency to timeout among the requests of the current interval. */
  #minTimeoutFraction = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#size;
  }

  /** Records a request that succeeded or timed out after `ms`. */
  record(now: number, ms: number, timeoutMs: number): void {
    // Ignore requests sent before the limit last changed: their latency reflects the old limit.
    if (now - ms < this.#intervalStart) return;
    this.#minTimeoutFraction = Math.min(this.#minTimeoutFraction, ms / timeoutMs);
    if (now - this.#intervalStart < resizeIntervalMs) return;
    const size = Math.ceil(this.#size * this.#resizeFactor);
    this.#size = Math.max(inFlightMin, Math.min(inFlightMax, size));
    this.#intervalStart = now;
    this.#minTimeoutFraction = Number.POSITIVE_INFINITY;
  }

  get #resizeFactor(): number {
    if (this.#minTimeoutFraction > lateFraction) return targetFraction / this.#minTimeoutFraction;
    return this.#minTimeoutFraction < targetFraction ? growthFactor : 1;
  }
}
