/**
 * The clocks of a simulated machine: a wall clock with offset, jumps and drift, and a monotonic
 * clock. Both keep running across process restarts.
 */
import type { Clock } from "../../native-free-engine/env/clock.ts";
import type { Timeline } from "./timeline.ts";

export class MachineClock {
  readonly #timeline: Timeline;
  #aheadMs = 0;
  /** Drift accumulated before the last call of `drift`. */
  #gainedMs = 0;
  #gain = 0;
  #since = 0;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  /** Unix time in milliseconds. */
  wall(): number {
    return this.elapsed() + this.#aheadMs;
  }

  elapsed(): number {
    return this.#timeline.now + this.#gained();
  }

  set(aheadMs: number): void {
    this.#aheadMs = aheadMs;
  }

  leap(byMs: number): void {
    this.#aheadMs += byMs;
  }

  /** Sets the drift rate. A negative rate makes the clocks run slow. */
  drift(partsPerMillion: number): void {
    this.#gainedMs = this.#gained();
    this.#since = this.#timeline.now;
    this.#gain = partsPerMillion / 1e6;
  }

  #gained(): number {
    return this.#gainedMs + (this.#timeline.now - this.#since) * this.#gain;
  }
}

/** The engine's `Clock` for one process, in virtual time. */
export class EngineClock implements Clock {
  readonly #timeline: Timeline;
  readonly #machine: MachineClock;
  /** Each reading adds 1 ns, so that rate limits and event-loop budgets see time pass. */
  #looks = 0;
  /** Set on a crash. Pending sleeps then never resolve. */
  isStopped = false;

  constructor(timeline: Timeline, machine: MachineClock) {
    this.#timeline = timeline;
    this.#machine = machine;
  }

  now(): number {
    return Math.floor(this.#machine.wall());
  }

  elapsed(): number {
    this.#looks += 1;
    return this.#machine.elapsed() + this.#looks * 1e-6;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        if (!this.isStopped) resolve();
      };
      // Each timeline event represents one event-loop turn.
      if (ms <= 0) this.#timeline.afterTurn(wake);
      else this.#timeline.after(ms, wake);
    });
  }
}
