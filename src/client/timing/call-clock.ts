/**
 * The timer of a client's calls, and the clock of the default timeout. That clock stops while the
 * event loop is blocked or the process is paused, because no reply can be read then.
 */
import {
  clearInterval,
  performance,
  setInterval,
} from "../../../native-free-engine/base/real-timers.ts";

const tickIntervalMs = 5;
/** A longer gap between ticks means that the event loop stalled and replies may be unread. */
export const stallThresholdMs = 2 * tickIntervalMs;
/** Only this much of a gap between two ticks counts. */
const countedGapMsMax = 100;

export class CallClock {
  readonly #listeners: ((now: number) => void)[] = [];
  #timer: NodeJS.Timeout | undefined;
  #userCount = 0;
  #lastTickAt = 0;
  #skippedLastTick = false;
  #pausedMs = 0;

  onTick(listener: (now: number) => void): void {
    this.#listeners.push(listener);
  }

  /** Converts the current `performance.now()` to this clock. */
  timeAt(now: number): number {
    if (this.#timer === undefined) return now - this.#pausedMs;
    return Math.min(now, this.#lastTickAt + countedGapMsMax) - this.#pausedMs;
  }

  /** The timer runs, and keeps the process alive, until each `retain` has had its `release`. */
  retain(now: number): void {
    if (this.#userCount++ > 0) return;
    this.#lastTickAt = now;
    this.#timer = setInterval(() => this.#tick(), tickIntervalMs);
  }

  release(): void {
    if (--this.#userCount > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #tick(): void {
    const now = performance.now();
    const gapMs = now - this.#lastTickAt;
    this.#pausedMs += Math.max(0, gapMs - countedGapMsMax);
    this.#lastTickAt = now;
    // After a stall, skip one tick so that unread replies are not treated as timeouts. Never skip
    // two ticks in a row, or calls in a constantly slow process would never time out.
    this.#skippedLastTick = !this.#skippedLastTick && gapMs > stallThresholdMs;
    if (!this.#skippedLastTick) for (const listener of this.#listeners) listener(now);
  }
}
