/**
 * Prevents callers from starving the event loop. In-memory results resolve as microtasks, so a loop
 * around `await engine.get(key)` would never let a timer fire. After 1 ms of work in one event-loop
 * turn, the engine defers further results to the next turn.
 */
import type { Clock } from "./clock.ts";

const budgetPerTurnMs = 1;
/**
 * Number of work units between clock reads. One unit is a small call, such as a get. Reading the
 * clock costs as much as one unit.
 */
const unitsPerClockCheck = 16;
/** Each 4 KiB that a call copies counts as one more work unit. */
export const log2BytesPerWorkUnit = 12;
const throttleDelayMs = 2;

export class EventLoopBudget {
  readonly #clock: Pick<Clock, "elapsed" | "sleep">;
  #hasWorkedThisTurn = false;
  #isBudgetSpent = false;
  #turnStartedAt = 0;
  #unitsSinceClockCheck = 0;
  #nextTurnActions: (() => void)[] = [];
  /** Callers blocked in `waitForBudget`. */
  #waiters: (() => void)[] = [];
  /** Resolves when the most recent caller of `throttle` may continue. */
  #throttleChain: Promise<void> = Promise.resolve();

  constructor(clock: Pick<Clock, "elapsed" | "sleep">) {
    this.#clock = clock;
  }

  /** Monotonic time at which the engine began work in its most recent event-loop turn. */
  get startedAt(): number {
    return this.#turnStartedAt;
  }

  /**
   * Returns true once the engine has worked for 1 ms in this event-loop turn. `units` estimates the
   * work since the last call (one get() is 1), and only determines how often the clock is read.
   */
  shouldYield(units: number): boolean {
    if (!this.#hasWorkedThisTurn) this.#startTurn();
    this.#unitsSinceClockCheck += units;
    if (this.#unitsSinceClockCheck < unitsPerClockCheck) return this.#isBudgetSpent;
    this.#unitsSinceClockCheck = 0;
    this.#isBudgetSpent = this.#clock.elapsed() - this.#turnStartedAt > budgetPerTurnMs;
    return this.#isBudgetSpent;
  }

  /** Runs `action` on the next event-loop turn, in FIFO order. */
  onNextTurn(action: () => void): void {
    if (!this.#hasWorkedThisTurn) this.#startTurn();
    this.#nextTurnActions.push(action);
  }

  resolveNextTurn<T>(value: T): Promise<T> {
    return new Promise((resolve) => this.onNextTurn(() => resolve(value)));
  }

  /**
   * Waits for a later event-loop turn that has time budget left. Call this before producing a large
   * result. Waiting callers resume one at a time, so that their results do not pile up in memory.
   */
  waitForBudget(): Promise<void> {
    return new Promise((resolve) => {
      if (!this.#hasWorkedThisTurn) this.#startTurn();
      this.#waiters.push(resolve);
    });
  }

  /** Paces low-priority work: callers resume one at a time, `throttleDelayMs` apart. */
  throttle(): Promise<void> {
    this.#throttleChain = this.#throttleChain.then(() => this.#clock.sleep(throttleDelayMs));
    return this.#throttleChain;
  }

  async #resumeWaiters(): Promise<void> {
    let resumed = 0;
    for (const resume of this.#waiters) {
      if (resumed > 0 && this.shouldYield(0)) break;
      resume();
      resumed += 1;
      // Let the resumed caller run before checking the time budget again. Allow three microtasks.
      await undefined;
      await undefined;
      await undefined;
    }
    this.#waiters = this.#waiters.slice(resumed);
    if (this.#waiters.length > 0 && !this.#hasWorkedThisTurn) this.#startTurn();
  }

  #startTurn(): void {
    this.#hasWorkedThisTurn = true;
    this.#turnStartedAt = this.#clock.elapsed();
    // No rejection handler is needed: `sleep` never rejects and the actions cannot throw.
    void this.#clock.sleep(0).then(() => {
      this.#hasWorkedThisTurn = false;
      this.#isBudgetSpent = false;
      this.#unitsSinceClockCheck = 0;
      const actions = this.#nextTurnActions;
      this.#nextTurnActions = [];
      for (const action of actions) action();
      if (this.#waiters.length > 0) void this.#resumeWaiters();
    });
  }
}
