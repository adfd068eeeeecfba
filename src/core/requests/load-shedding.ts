/**
 * How long one more request would wait here, by how many wait and how fast answers leave (Little's
 * law). A node that takes more than it can answer in time answers nothing in time: all of its work
 * is in vain, and stays so after the load has gone, because clients ask again.
 */
import type { Millis } from "../base/ids.ts";

/** Answers are counted over at least so long: they come in bursts. */
const spanMs = 250;
/** Ticks so far apart say that the node has too much to do; that counts for so long. */
const lateMs = 100;
const busyMs = 1_000;
/** So many may always wait: a few slow ones say nothing of others. */
const waitingFree = 64;
/** Of the time that a request has, so much may pass with waiting. */
const waitShare = 0.5;

export class Pace {
  /** When the first of the counted answers left; those after it are counted. */
  #since: Millis | undefined;
  #answers = 0;
  #msEach = 0;
  #tickAt: Millis | undefined;
  #busyUntil: Millis = 0;

  tick(now: Millis): void {
    if (this.#tickAt !== undefined && now - this.#tickAt > lateMs) this.#busyUntil = now + busyMs;
    this.#tickAt = now;
  }

  /** Nothing waits any more: idle time is not slow. */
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
   * Whether a request that has `deadlineMs` would wait too long behind so many others. Not where
   * the node has time: then they wait for a peer that may be dead, and will all end together.
   */
  isTooSlow(now: Millis, waiting: number, deadlineMs: Millis): boolean {
    if (now >= this.#busyUntil || waiting < waitingFree) return false;
    return waiting * this.#msEach > waitShare * deadlineMs;
  }
}
