/**
 * The clocks of a simulated machine: a wall clock with offset, jumps and drift, and a monotonic
 * clock. Both keep running across process restarts.
 */
import type { Clock } from "../../../native-free-engine/env/clock.ts";
import type { Timeline } from "./timeline.ts";

export class MachineClock {
  readonly #timeline: Timeline;
  #offsetMs = 0;
  /** Drift accumulated before the last call of `drift`. */
  #pastDriftMs = 0;
  #driftRate = 0;
  #rateChangedAt = 0;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  /** Unix time in milliseconds. */
  wall(): number {
    return this.elapsed() + this.#offsetMs;
  }

  elapsed(): number {
    return this.#timeline.now + this.#totalDriftMs();
  }

  setOffset(offsetMs: number): void {
    this.#offsetMs = offsetMs;
  }

  jump(byMs: number): void {
    this.#offsetMs += byMs;
  }

  /** Sets the drift rate. A negative rate makes the clocks run slow. */
  drift(partsPerMillion: number): void {
    this.#pastDriftMs = this.#totalDriftMs();
    this.#rateChangedAt = this.#timeline.now;
    this.#driftRate = partsPerMillion / 1e6;
  }

  #totalDriftMs(): number {
    return this.#pastDriftMs + (this.#timeline.now - this.#rateChangedAt) * this.#driftRate;
  }
}

/** The engine's `Clock` for one process, in virtual time. */
export class EngineClock implements Clock {
  readonly #timeline: Timeline;
  readonly #machine: MachineClock;
  /**
   * Number of calls to `elapsed`. Each call adds 1 ns, so that the engine's rate limits and time
   * budgets make progress within one simulated event.
   */
  #readings = 0;
  /** Set when the process crashes. After that, pending `sleep` calls never resolve. */
  isStopped = false;

  setBackgroundTimer?: NonNullable<Clock["setBackgroundTimer"]>;

  constructor(timeline: Timeline, machine: MachineClock) {
    this.#timeline = timeline;
    this.#machine = machine;
  }

  now(): number {
    return Math.floor(this.#machine.wall());
  }

  elapsed(): number {
    this.#readings += 1;
    return this.#machine.elapsed() + this.#readings * 1e-6;
  }

  enableBackgroundTimers(): void {
    this.setBackgroundTimer = (ms, task) => {
      let isCancelled = false;
      void this.sleep(ms).then(() => (isCancelled ? undefined : task()));
      return () => {
        isCancelled = true;
      };
    };
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        if (!this.isStopped) resolve();
      };
      // A zero sleep yields for one event-loop turn. In the simulator, a turn ends with the current
      // timeline event.
      if (ms <= 0) this.#timeline.afterTurn(wake);
      else this.#timeline.after(ms, wake);
    });
  }
}
