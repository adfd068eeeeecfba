/**
 * Throttles hinted handoff, anti-entropy and transfers when the node is busy (Dynamo, section 6.5).
 * Their share of time grows linearly and is halved when a tick arrives late.
 */
import type { Millis } from "./base/ids.ts";

const tuning = {
  shareMin: 0.02,
  /** A tick delayed by more than this indicates a busy event loop. */
  lateMs: 20,
  growth: 0.25,
  /** Minimum interval between decreases, so that one stall halves the share only once. */
  cutMs: 250,
} as const;

export class Budget {
  #share = 1;
  #tickAt: Millis | undefined;
  #dueAt: Millis = 0;
  #cutAt: Millis = 0;

  /** Returns the fraction of time available to background work, in (0, 1]. */
  share(): number {
    return this.#share;
  }

  tick(now: Millis, everyMs: Millis): void {
    const gap = this.#tickAt === undefined ? 0 : now - this.#tickAt;
    const isLate = gap > 0 && now - this.#dueAt > tuning.lateMs;
    this.#tickAt = now;
    this.#dueAt = now + everyMs;
    if (isLate) this.#cut(now);
    else this.#share = Math.min(1, this.#share + (tuning.growth * gap) / 1_000);
  }

  #cut(now: Millis): void {
    if (now - this.#cutAt < tuning.cutMs) return;
    this.#cutAt = now;
    this.#share = Math.max(tuning.shareMin, this.#share / 2);
  }
}
