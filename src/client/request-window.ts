/**
 * An adaptive limit on the in-flight requests of one connection. Without it, an overloaded node's
 * queue grows until every request times out, even after the load drops. Excess calls wait in the
 * client instead.
 *
 * As in CoDel (Nichols and Jacobson, Controlling Queue Delay, ACM Queue 10/5, 2012), the signal is
 * the minimum latency of an interval, because one slow reply does not indicate a queue.
 */

/** Slightly below the server's limit per connection, `clientLimits.inFlightMax`. */
export const inFlightMax = 1_000;
const inFlightMin = 64;
const spanMs = 100;
/** A reply is late if it takes more than this fraction of the call's timeout. */
const lateShare = 0.25;
const aimedShare = lateShare / 2;
const growth = 1.25;

export function isLate(ms: number, timeoutMs: number): boolean {
  return ms > lateShare * timeoutMs;
}

export class Window {
  #size = inFlightMax;
  #since = 0;
  #leastShare = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#size;
  }

  /** Records a request that succeeded or timed out after `ms`. */
  waited(now: number, ms: number, timeoutMs: number): void {
    // Requests sent before the last resize do not show its effect.
    if (now - ms < this.#since) return;
    this.#leastShare = Math.min(this.#leastShare, ms / timeoutMs);
    if (now - this.#since < spanMs) return;
    this.#size = Math.max(inFlightMin, Math.min(inFlightMax, Math.ceil(this.#size * this.#factor)));
    this.#since = now;
    this.#leastShare = Number.POSITIVE_INFINITY;
  }

  get #factor(): number {
    if (this.#leastShare > lateShare) return aimedShare / this.#leastShare;
    return this.#leastShare < aimedShare ? growth : 1;
  }
}
