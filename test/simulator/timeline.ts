/**
 * A discrete-event scheduler. Events run in order of virtual time, then insertion. Microtasks are
 * drained after each event, except after the synchronous events that dominate an idle cluster.
 *
 * Draining uses `process._tickCallback`. Without it, the scheduler yields to the real event loop,
 * which is many times slower. timeline.test.ts covers both modes.
 */

type RunPromises = () => void;

interface Run {
  readonly end: number;
  readonly isDone: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

interface Happening {
  readonly at: number;
  readonly number: number;
  readonly run: () => void;
  readonly isQuiet: boolean;
}

/** Thrown when a run reaches `eventsMax`. */
export class EventLimit extends Error {
  override readonly name = "EventLimit";
}

export class Timeline {
  readonly start: number;
  now: number;
  happened = 0;
  happenedMax = Number.POSITIVE_INFINITY;
  #number = 0;
  #isStirred = false;
  /** A binary heap. */
  readonly #heap: Happening[] = [];
  #turnEnds: (() => void)[] = [];
  readonly #runPromises: RunPromises | undefined;

  constructor(start = 0, promises: "in place" | "turns" = "in place") {
    this.start = start;
    this.#runPromises = promises === "in place" ? promisesInPlace() : undefined;
    this.now = start;
  }

  after(ms: number, run: () => void): void {
    this.#add(ms, run, false);
  }

  /** Like `after`, but drains microtasks only if `run` calls `markAsyncWork`. */
  afterQuietly(ms: number, run: () => void): void {
    this.#add(ms, run, true);
  }

  /** Calls `run` after the current event's microtasks and before the next event. */
  afterTurn(run: () => void): void {
    this.#isStirred = true;
    this.#turnEnds.push(run);
  }

  /** Requests that microtasks be drained before the next event. */
  stir(): void {
    this.#isStirred = true;
  }

  /** Runs events until time `end`, or until `isDone` returns true. */
  runUntil(end: number, isDone: () => boolean = () => false): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#goOn({ end, isDone, resolve, reject });
    });
  }

  /** Continues in a new macrotask, because a microtask cannot drain the microtask queue. */
  #goOn(run: Run): void {
    nextTurn(() => {
      try {
        this.#turned();
        if (this.#advance(run)) run.resolve();
        else this.#goOn(run);
      } catch (error) {
        run.reject(error);
      }
    });
  }

  /** Returns true if the run is done, or false to yield to the real event loop. */
  #advance({ end, isDone }: Run): boolean {
    for (let left = happeningsPerTurn; left > 0; left--) {
      while (this.#isStirred) {
        if (this.#runPromises === undefined) return false;
        this.#runPromises();
        this.#turned();
      }
      if (isDone()) return true;
      const next = this.#heap[0];
      if (next === undefined || next.at > end) {
        this.now = Math.max(this.now, end);
        return true;
      }
      if (this.happened >= this.happenedMax) throw new EventLimit(`event ${this.happened}`);
      this.#pop();
      this.now = Math.max(this.now, next.at);
      this.happened += 1;
      next.run();
      if (!next.isQuiet) this.#isStirred = true;
    }
    return false;
  }

  /** Runs the `afterTurn` callbacks, which may queue more microtasks. */
  #turned(): void {
    const ends = this.#turnEnds;
    this.#isStirred = ends.length > 0;
    if (!this.#isStirred) return;
    this.#turnEnds = [];
    for (const run of ends) run();
  }

  #add(ms: number, run: () => void, isQuiet: boolean): void {
    this.#push({ at: this.now + Math.max(0, ms), number: ++this.#number, run, isQuiet });
  }

  #push(happening: Happening): void {
    const heap = this.#heap;
    let at = heap.push(happening) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!isBefore(happening, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = happening;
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

function isBefore(a: Happening, b: Happening): boolean {
  return a.at !== b.at ? a.at < b.at : a.number < b.number;
}

/** Captured before the determinism guard replaces it. */
const nextTurn = setImmediate;

/** Bounds how long the simulator blocks the real event loop, which the test runner needs. */
const happeningsPerTurn = 4_096;

/** Returns Node's undocumented function that drains microtasks, if it exists. */
function promisesInPlace(): RunPromises | undefined {
  const { _tickCallback: run } = process as { _tickCallback?: RunPromises };
  return typeof run === "function" ? run : undefined;
}
