/**
 * Prevents callers from starving the event loop. In-memory results resolve as microtasks, so `for
 * (;;) await engine.get(key)` would never let a timer fire. After 1 ms of work in one event-loop
 * turn, promises are deferred to the next turn.
 */
import type { Clock } from "./clock.ts";

const turnMs = 1;
/** Reading the clock costs as much as a small get, so it is not read on every call. */
const unitsPerLook = 16;
const restMs = 2;

export class Turn {
  readonly #clock: Clock;
  #watching = false;
  #late = false;
  #startedAt = 0;
  #units = 0;
  #waiting: (() => void)[] = [];
  /** Callers blocked in `waitForBudget`. */
  #queue: (() => void)[] = [];
  /** Resolves when the most recent caller of `throttle` may continue. */
  #rested: Promise<void> = Promise.resolve();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Monotonic time of the first work in the most recent event-loop turn that had any. */
  get startedAt(): number {
    return this.#startedAt;
  }

  /** Records `units` of work (1 per small call). Returns true if this turn's budget is spent. */
  isOver(units: number): boolean {
    if (!this.#watching) this.#watch();
    this.#units += units;
    if (this.#units < unitsPerLook) return this.#late;
    this.#units = 0;
    this.#late = this.#clock.elapsed() - this.#startedAt > turnMs;
    return this.#late;
  }

  /** Runs `action` on the next event-loop turn, in FIFO order. */
  onNext(action: () => void): void {
    if (!this.#watching) this.#watch();
    this.#waiting.push(action);
  }

  later<T>(value: T): Promise<T> {
    return new Promise((resolve) => this.onNext(() => resolve(value)));
  }

  /**
   * Delays the start of work that produces a large result. From the next turn on, waiters resume
   * one at a time, each after the previous one has delivered its result, while the budget lasts.
   */
  admission(): Promise<void> {
    return new Promise((resolve) => {
      if (!this.#watching) this.#watch();
      this.#queue.push(resolve);
    });
  }

  /** Paces low-priority work: callers resume one at a time, `throttleDelayMs` apart. */
  rest(): Promise<void> {
    this.#rested = this.#rested.then(() => this.#clock.sleep(restMs));
    return this.#rested;
  }

  async #admit(): Promise<void> {
    let admitted = 0;
    for (const begin of this.#queue) {
      if (admitted > 0 && this.isOver(0)) break;
      begin();
      admitted += 1;
      // Yield three microtasks, so that the waiter and then its caller can run.
      await undefined;
      await undefined;
      await undefined;
    }
    this.#queue = this.#queue.slice(admitted);
    if (this.#queue.length > 0 && !this.#watching) this.#watch();
  }

  #watch(): void {
    this.#watching = true;
    this.#startedAt = this.#clock.elapsed();
    // The clock never rejects, and the actions only resolve promises.
    void this.#clock.sleep(0).then(() => {
      this.#watching = false;
      this.#late = false;
      this.#units = 0;
      const actions = this.#waiting;
      this.#waiting = [];
      for (const action of actions) action();
      if (this.#queue.length > 0) void this.#admit();
    });
  }
}
