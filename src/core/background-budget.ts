/**
 * Throttles hinted handoff, anti-entropy and transfers when the node is busy (Dynamo, section 6.5).
 * Their share of time grows linearly and is halved when a tick arrives late.
 */
import type { Millis } from "./base/ids.ts";

const tuning = {
  shareMin: 0.02,
  /** A tick delayed by more than this indicates a busy event loop. */
  lateMs: 20,
  growthPerSecond: 0.25,
  /** Minimum interval between decreases, so that one stall halves the share only once. */
  decreaseIntervalMs: 250,
} as const;

export class BackgroundBudget {
  #share = 1;
  #lastTickAt: Millis | undefined;
  #nextTickAt: Millis = 0;
  #lastDecreaseAt: Millis = 0;

  /** Returns the fraction of time available to background work, in (0, 1]. */
  share(): number {
    return this.#share;
  }

  tick(now: Millis, everyMs: Millis): void {
    const elapsedMs = this.#lastTickAt === undefined ? 0 : now - this.#lastTickAt;
    const isLate = elapsedMs > 0 && now - this.#nextTickAt > tuning.lateMs;
    this.#lastTickAt = now;
    this.#nextTickAt = now + everyMs;
    if (isLate) this.#decrease(now);
    else this.#share = Math.min(1, this.#share + (tuning.growthPerSecond * elapsedMs) / 1_000);
  }

  #decrease(now: Millis): void {
    if (now - this.#lastDecreaseAt < tuning.decreaseIntervalMs) return;
    this.#lastDecreaseAt = now;
    this.#share = Math.max(tuning.shareMin, this.#share / 2);
  }
}
