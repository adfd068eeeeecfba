/**
 * The timeout of one call, which all its requests share. There are two kinds:
 *
 * - A hard deadline is a `timeoutMs` that the caller gave. It runs in real time from the call.
 * - The default timeout runs on the `CallClock`, and restarts whenever the queue in which the call
 *   waits makes progress.
 *
 * Example: a call waits behind a burst that the cluster takes 20 s to serve. With the default timeout
 * of 5 s it succeeds, because each reply restarts the timeout. With `timeoutMs: 5000` it fails after 5
 * s.
 */
import { performance } from "../../../native-free-engine/base/real-timers.ts";
import type { CallClock } from "./call-clock.ts";

export class Deadline {
  readonly timeoutMs: number;
  /**
   * The last start or restart, on the call clock. A hard deadline does not depend on it, but the calls
   * behind it do.
   */
  startedAt: number;
  /** True once the call has waited for other calls, or for an overloaded node. */
  hasWaited = false;
  readonly #clock: CallClock;
  /** On the `performance.now()` clock. */
  #hardAt: number | undefined;

  constructor(clock: CallClock, now: number, timeoutMs: number, isHard: boolean) {
    this.timeoutMs = timeoutMs;
    this.startedAt = clock.timeAt(now);
    this.#clock = clock;
    this.#hardAt = isHard ? now + timeoutMs : undefined;
  }

  get isHard(): boolean {
    return this.#hardAt !== undefined;
  }

  hasClockOf(other: Deadline): boolean {
    return this.#clock === other.#clock;
  }

  /** Negative after the deadline. */
  remainingMs(now = performance.now()): number {
    if (this.#hardAt !== undefined) return this.#hardAt - now;
    return this.startedAt + this.timeoutMs - this.#clock.timeAt(now);
  }

  /** Records that the calls ahead made progress at `time` of the call clock. Default: now. */
  restart(time = this.#clock.timeAt(performance.now())): void {
    if (time > this.startedAt) this.startedAt = time;
  }

  /** Moves either kind of deadline, to exclude the time in the caller's function. */
  setRemaining(now: number, ms: number): void {
    if (this.#hardAt !== undefined) this.#hardAt = now + ms;
    this.restart(this.#clock.timeAt(now) + ms - this.timeoutMs);
  }
}
