/**
 * The event loop of a simulated process. Work takes CPU time, and events wait for it. As in Node, a
 * turn runs the events that were waiting at its start, then the immediates, and then sends its output.
 */
import type { Timeline } from "./timeline.ts";

type Action = () => void;

export class EventLoop {
  /** The total CPU time so far. */
  cpuMs = 0;
  /** The CPU time of one unit of cpu-costs.ts. With 0, nothing waits. */
  #msPerUnit: number;
  readonly #timeline: Timeline;
  readonly #whenRunning: (action: Action) => void;
  /** The rest of the current phase of the turn, in reverse order. */
  #phase: Action[] = [];
  #hasRunImmediates = false;
  readonly #waiting: Action[] = [];
  readonly #immediates: Action[] = [];
  readonly #output: Action[] = [];
  #busyUntil = 0;
  #isScheduled = false;
  /** The value of `cpuMs` at the start of the previous turn, and of the current one. */
  #turnStarts: readonly [number, number] = [0, 0];
  /** The timeline's event in which the process last ran. */
  #lastEvent = -1;

  /** `whenRunning` defers an action while the process is paused. */
  constructor(timeline: Timeline, msPerUnit: number, whenRunning = (action: Action) => action()) {
    this.#timeline = timeline;
    this.#msPerUnit = msPerUnit;
    this.#whenRunning = whenRunning;
  }

  get hasCosts(): boolean {
    return this.#msPerUnit > 0;
  }

  get hasWaitingEvents(): boolean {
    return this.#phase.length + this.#waiting.length > 0;
  }

  /** The CPU time of the current and the previous turn. A timer that runs now may be late by as much. */
  get recentCpuMs(): number {
    return this.cpuMs - this.#turnStarts[0];
  }

  charge(units: number): void {
    const ms = units * this.#msPerUnit;
    this.cpuMs += ms;
    this.#busyUntil = Math.max(this.#busyUntil, this.#timeline.now) + ms;
  }

  /** Runs an event. One that the current event or its microtasks cause does not wait. */
  run(action: Action): void {
    const { now, eventCount } = this.#timeline;
    const isIdle = !this.#isScheduled && now >= this.#busyUntil;
    if (isIdle || this.#lastEvent === eventCount) this.#enter(action);
    else this.#enqueue(this.#waiting, action);
  }

  setImmediate(action: Action): void {
    this.#enqueue(this.#immediates, action);
  }

  /** Calls `transmit` at the end of the turn. */
  send(transmit: Action): void {
    this.#enqueue(this.#output, transmit);
  }

  flushOutput(): void {
    // The loop includes output that a callback adds.
    for (const transmit of this.#output) transmit();
    this.#output.length = 0;
  }

  /** Runs everything that waits, so that a stopping process can finish its disk operations. */
  close(): void {
    this.#msPerUnit = 0;
    for (const queue of [this.#phase.reverse(), this.#immediates, this.#waiting])
      for (const action of queue.splice(0)) action();
  }

  #enter(action: Action): void {
    this.#lastEvent = this.#timeline.eventCount;
    action();
  }

  #enqueue(queue: Action[], action: Action): void {
    if (!this.hasCosts) return void action();
    queue.push(action);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // The microtasks of the current event may charge more.
    this.#timeline.afterTurn(() =>
      this.#timeline.afterSync(this.#busyUntil - this.#timeline.now, () =>
        this.#whenRunning(() => this.#step()),
      ),
    );
  }

  #step(): void {
    const next = this.#timeline.now >= this.#busyUntil ? this.#takeNext() : undefined;
    this.#isScheduled = false;
    if (next !== undefined) {
      this.#timeline.markAsyncWork();
      this.#enter(next);
    }
    if (this.hasWaitingEvents || this.#immediates.length + this.#output.length > 0)
      this.#schedule();
  }

  #takeNext(): Action | undefined {
    if (this.#phase.length === 0 && !this.#hasRunImmediates) {
      this.#hasRunImmediates = true;
      this.#phase = this.#immediates.splice(0).reverse();
    }
    if (this.#phase.length === 0) {
      this.flushOutput();
      this.#turnStarts = [this.#turnStarts[1], this.cpuMs];
      this.#hasRunImmediates = false;
      this.#phase = this.#waiting.splice(0).reverse();
    }
    return this.#phase.pop();
  }
}
