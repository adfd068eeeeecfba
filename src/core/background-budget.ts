/**
 * What background work (hints, comparing trees, moving partitions) may take of the node: much
 * while requests are answered promptly, little as soon as they are not (Dynamo, section 6.5). The
 * signs are the node's own: ticks that come late, and answers that take longer than usual.
 */
import type { Millis } from "./base/ids.ts";

const tuning = {
  shareMin: 0.02,
  /** A tick that comes so much too late means that the loop is busy. */
  lateMs: 20,
  /** Grows by this a second while all is well; is halved at each sign of trouble. */
  growth: 0.25,
  /** At most one cut in this time: one stall is one sign. */
  cutMs: 250,
} as const;

export class Budget {
  #share = 1;
  #tickAt: Millis | undefined;
  #dueAt: Millis = 0;
  #cutAt: Millis = 0;

  /** Above 0, at most 1. */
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
