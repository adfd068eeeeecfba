/**
 * How many requests a node may hold of one client: so many, mostly, that it never matters. But
 * where a node has more to do than it can, each request more makes all others wait longer, until
 * none is answered in time and all of its work is in vain, even long after the load has gone. Then
 * it gets fewer, and the rest wait here, where they cost nobody anything.
 *
 * The sign is that even the quickest answer of a while took long (Nichols and Jacobson, Controlling
 * Queue Delay, ACM Queue 10/5, 2012): one alone may be slow for reasons of its own.
 */

/** A node takes so many and some more on one connection (src/server/connections/client-connection.ts). */
export const inFlightMax = 1_000;
const inFlightMin = 64;
const spanMs = 100;
/** Of the time that a call has: an answer that takes more is late, and half of that is the aim. */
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

  /** A request was answered, or given up, after `ms` of the `timeoutMs` that its call has. */
  waited(now: number, ms: number, timeoutMs: number): void {
    // What was sent before the last change tells nothing about it.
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
