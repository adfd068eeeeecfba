/**
 * Throttles hinted handoff, anti-entropy and transfers when the node is busy (Dynamo, section 6.5).
 * Their share of time grows linearly and is halved when a tick arrives late while the node serves
 * clients. Without clients, the background work would only throttle itself.
 */
import type { Millis } from "./base/ids.ts";

const tuning = {
  shareMin: 0.02,
  /** A tick that is more than this many milliseconds late indicates a busy event loop. */
  lateMs: 20,
  growthPerSecond: 0.25,
  /** Minimum interval between halvings of the background time share, so a stall counts once. */
  decreaseIntervalMs: 250,
  /** The node counts as serving clients for this long after their last request. */
  servingMs: 1_000,
} as const;

export class BackgroundBudget {
  #timeShare = 1;
  #lastTickAt: Millis | undefined;
  #nextTickAt: Millis = 0;
  #lastDecreaseAt: Millis = 0;
  #hasNewRequests = false;
  #servingUntil: Millis = 0;

  /** Records that the node coordinates a client request, or serves one as a replica. */
  onClientRequest(): void {
    this.#hasNewRequests = true;
  }

  isServing(now: Millis): boolean {
    return now < this.#servingUntil;
  }

  /** Returns the fraction of time available to background work, in (0, 1]. */
  share(): number {
    return this.#timeShare;
  }

  tick(now: Millis, everyMs: Millis): void {
    const elapsedMs = this.#lastTickAt === undefined ? 0 : now - this.#lastTickAt;
    const isLate = elapsedMs > 0 && now - this.#nextTickAt > tuning.lateMs;
    this.#lastTickAt = now;
    this.#nextTickAt = now + everyMs;
    if (this.#hasNewRequests) this.#servingUntil = now + tuning.servingMs;
    this.#hasNewRequests = false;
    if (isLate && this.isServing(now)) this.#halveTimeShare(now);
    else
      this.#timeShare = Math.min(1, this.#timeShare + (tuning.growthPerSecond * elapsedMs) / 1_000);
  }

  #halveTimeShare(now: Millis): void {
    if (now - this.#lastDecreaseAt < tuning.decreaseIntervalMs) return;
    this.#lastDecreaseAt = now;
    this.#timeShare = Math.max(tuning.shareMin, this.#timeShare / 2);
  }
}
