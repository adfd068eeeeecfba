/**
 * Virtual clock for the engine's model test. Wall time controls TTL expiry, and only the test
 * changes it. Monotonic time advances on every call to `elapsed`, and on every event-loop turn
 * while a sleep is pending. Sleeps therefore finish in order, without real delays.
 */
import type { AdvanceableClock } from "./memory-disk/disk.ts";

/** Time added per event-loop turn while a sleep is pending. */
const turnMs = 2;

interface Sleeper {
  readonly until: number;
  readonly wake: () => void;
}

export class ModelClock implements AdvanceableClock {
  /** Time added per call to `elapsed`. */
  stepMs = 0.02;
  #wall = 1_700_000_000_000;
  #elapsed = 0;
  #sleepers: Sleeper[] = [];
  #isPumping = false;
  readonly #backgroundTimers = new Set<{ until: number; task: () => Promise<void> }>();

  now(): number {
    return this.#wall;
  }

  elapsed(): number {
    this.#elapsed += this.stepMs;
    return this.#elapsed;
  }

  /** Advances monotonic time, to simulate a blocking disk read. */
  advance(ms: number): void {
    this.#elapsed += ms;
  }

  advanceWall(ms: number): void {
    this.#wall += ms;
  }

  sleep(ms: number): Promise<void> {
    if (ms <= 0) return new Promise((resolve) => setImmediate(resolve));
    return new Promise((wake) => {
      this.#sleepers.push({ until: this.#elapsed + ms, wake });
      if (!this.#isPumping) this.#pump();
    });
  }

  /** Background timers fire only in `runFor` and `runDueTimers`. */
  setBackgroundTimer(ms: number, task: () => Promise<void>): () => void {
    const timer = { until: this.#elapsed + ms, task };
    this.#backgroundTimers.add(timer);
    return () => this.#backgroundTimers.delete(timer);
  }

  /** Advances wall and monotonic time second by second, and waits for the due background tasks. */
  async runFor(seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second++) {
      this.advance(1000);
      this.advanceWall(1000);
      await this.runDueTimers();
      await this.sleep(0);
    }
  }

  async runDueTimers(): Promise<void> {
    for (const timer of [...this.#backgroundTimers]) {
      if (timer.until <= this.#elapsed && this.#backgroundTimers.delete(timer)) await timer.task();
    }
  }

  #pump(): void {
    this.#isPumping = true;
    setImmediate(() => {
      this.#elapsed += turnMs;
      const due = this.#sleepers.filter((sleeper) => sleeper.until <= this.#elapsed);
      this.#sleepers = this.#sleepers.filter((sleeper) => sleeper.until > this.#elapsed);
      for (const sleeper of due.sort((a, b) => a.until - b.until)) sleeper.wake();
      this.#isPumping = false;
      if (this.#sleepers.length > 0) this.#pump();
    });
  }
}
