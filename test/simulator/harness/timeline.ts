/**
 * A discrete-event scheduler. Events run in order of virtual time, and ties run in insertion order.
 * The scheduler drains the microtask queue after each event. For speed, it skips this step for
 * events scheduled with `afterSync`, which are most of the events in an idle cluster.
 *
 * Draining uses `process._tickCallback`. If that function is missing, the scheduler yields to the
 * real event loop, which is many times slower. timeline.test.ts covers both modes.
 */

type DrainMicrotasks = () => void;

interface Run {
  readonly end: number;
  readonly isDone: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

interface ScheduledEvent {
  readonly at: number;
  readonly sequence: number;
  readonly run: () => void;
  readonly isSync: boolean;
}

/** Thrown when a run reaches `eventsMax`. */
export class EventLimit extends Error {
  override readonly name = "EventLimit";
}

export class Timeline {
  readonly start: number;
  now: number;
  eventCount = 0;
  eventsMax = Number.POSITIVE_INFINITY;
  /** The first unexpected error. Every later `runUntil` rejects with it, so no caller can hide it. */
  failure: { readonly error: unknown } | undefined;
  #sequence = 0;
  #hasAsyncWork = false;
  /** Stays true if a `process.nextTick` callback throws during a drain. */
  #isDraining = false;
  /** Pending events, as a binary min-heap ordered by time and then by insertion order. */
  readonly #heap: ScheduledEvent[] = [];
  #afterTurnCallbacks: (() => void)[] = [];
  readonly #drainMicrotasks: DrainMicrotasks | undefined;

  constructor(start = 0, promises: "in place" | "turns" = "in place") {
    this.start = start;
    this.#drainMicrotasks = promises === "in place" ? findTickCallback() : undefined;
    this.now = start;
  }

  after(ms: number, run: () => void): void {
    this.#add(ms, run, false);
  }

  /** Like `after`, but drains microtasks only if `run` calls `markAsyncWork`. */
  afterSync(ms: number, run: () => void): void {
    this.#add(ms, run, true);
  }

  /** Calls `run` after the current event's microtasks and before the next event. */
  afterTurn(run: () => void): void {
    this.#hasAsyncWork = true;
    this.#afterTurnCallbacks.push(run);
  }

  /** Requests that microtasks be drained before the next event. */
  markAsyncWork(): void {
    this.#hasAsyncWork = true;
  }

  /** Stops the timeline before its next event. */
  fail(error: unknown): void {
    this.failure ??= { error };
  }

  /** Runs events until time `end`, or until `isDone` returns true. */
  runUntil(end: number, isDone: () => boolean = () => false): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#resume({ end, isDone, resolve, reject });
    });
  }

  /** Continues in a new macrotask, because a microtask cannot drain the microtask queue. */
  #resume(run: Run): void {
    realSetImmediate(() => {
      try {
        this.#endTurn();
        if (this.#advance(run)) run.resolve();
        else this.#resume(run);
      } catch (error) {
        this.fail(error);
        run.reject(error);
        // A `nextTick` callback that throws leaves its ID on Node's async hook stack. Only an uncaught
        // exception clears that stack. Otherwise Node aborts the process without printing the error.
        if (this.#isDraining) {
          this.#isDraining = false;
          throw error;
        }
      }
    });
  }

  /**
   * Runs a batch of events. Returns true if the run is done, or false if the caller must yield to
   * the real event loop and call again.
   */
  #advance({ end, isDone }: Run): boolean {
    for (let left = eventsPerTurn; left > 0; left--) {
      while (this.#hasAsyncWork) {
        if (this.#drainMicrotasks === undefined) return false;
        this.#isDraining = true;
        this.#drainMicrotasks();
        this.#isDraining = false;
        this.#endTurn();
      }
      if (this.failure !== undefined) throw this.failure.error;
      if (isDone()) return true;
      const next = this.#heap[0];
      if (next === undefined || next.at > end) {
        this.now = Math.max(this.now, end);
        return true;
      }
      if (this.eventCount >= this.eventsMax) throw new EventLimit(`event ${this.eventCount}`);
      this.#pop();
      this.now = Math.max(this.now, next.at);
      this.eventCount += 1;
      next.run();
      if (!next.isSync) this.#hasAsyncWork = true;
    }
    return false;
  }

  /** Runs the `afterTurn` callbacks, which may queue more microtasks. */
  #endTurn(): void {
    const callbacks = this.#afterTurnCallbacks;
    this.#hasAsyncWork = callbacks.length > 0;
    if (!this.#hasAsyncWork) return;
    this.#afterTurnCallbacks = [];
    for (const run of callbacks) run();
  }

  #add(ms: number, run: () => void, isSync: boolean): void {
    this.#push({ at: this.now + Math.max(0, ms), sequence: ++this.#sequence, run, isSync });
  }

  #push(event: ScheduledEvent): void {
    const heap = this.#heap;
    let at = heap.push(event) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!isBefore(event, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && isBefore(heap[child + 1]!, heap[child]!)) child += 1;
      if (!isBefore(heap[child]!, last)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = last;
  }
}

function isBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.at !== b.at ? a.at < b.at : a.sequence < b.sequence;
}

/** The original `setImmediate`, saved before the determinism guard replaces the global. */
const realSetImmediate = setImmediate;

/**
 * Maximum events to run before yielding to the real event loop, so that the test runner stays
 * responsive.
 */
const eventsPerTurn = 4_096;

/** Returns Node's undocumented function that drains microtasks, if it exists. */
function findTickCallback(): DrainMicrotasks | undefined {
  const { _tickCallback: run } = process as { _tickCallback?: DrainMicrotasks };
  return typeof run === "function" ? run : undefined;
}
