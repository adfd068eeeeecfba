/**
 * Combines a client's waiting writes of one key and one kind into one request. Each call gets the
 * result that it would have had if the writes had run one at a time, in call order. A `Combiner`
 * defines this for one kind of write.
 *
 * Example: a counter is 0, and a program calls increment(k, 1), increment(k, 2) and increment(k, 3)
 * without awaiting them. The first is sent at once, and returns 1. The other two wait for it, and are
 * then sent as one increment of 5. The reply has the total 6, so they return 3 and 6.
 */

import type { Update } from "../../model/updates/update.ts";
import type { Conditions, IncrementOptions, Stored } from "../api.ts";
import { abortedError } from "../dispatch/call.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { AbortWatch } from "../timing/abort-watch.ts";
import type { UpdateTarget } from "./update.ts";

export type UpdateOptions = IncrementOptions & Conditions;

/** Describes one kind of write: how the executor runs it alone, and how waiting calls are combined. */
export interface Combiner<Change, Result> {
  /** The memory that a waiting change holds. */
  bytesOf(change: Change): number;
  updateOf(change: Change, options: UpdateOptions): Update;
  /** `count` is that of `UpdateResult`. */
  readonly resultOf: (stored: Stored, count: number, update: Update) => Result;
  /** Returns a function that adds a later change to the batch of `first`, or returns false. */
  startBatch(
    first: CombinableTask<Change, Result>,
  ): (next: CombinableTask<Change, Result>) => boolean;
  /** Applies the changes in order, and returns an outcome for each. A rejection fails all of them. */
  write(
    tasks: readonly CombinableTask<Change, Result>[],
    call: QueuedCall,
  ): Promise<readonly PromiseSettledResult<Result>[]>;
}

/** Calls are combined only if these options are equal. Each call keeps its own signal. */
const sharedOptions = ["r", "w", "strict", "trace", "timeoutMs"] as const;
const changeOptions = ["ttlMs", "expiresAt", "initialTtlMs", "ifPresent"] as const;
/** Limits the time for which one batch blocks the event loop. */
const batchSizeMax = 16_384;

export class CombinableTask<Change, Result> implements Task<Result> {
  readonly isInternal = true;
  readonly target: UpdateTarget;
  readonly change: Change;
  readonly options: UpdateOptions;
  readonly #combiner: Combiner<Change, Result>;

  constructor(
    target: UpdateTarget,
    combiner: Combiner<Change, Result>,
    change: Change,
    options: IncrementOptions,
  ) {
    this.target = target;
    this.change = change;
    this.options = options;
    this.#combiner = combiner;
  }

  run(first: QueuedCall): Promise<Result> {
    // No call can be behind one that starts at once.
    if (!first.deadline.hasWaited) return this.#combiner.write([this], first).then(firstResultOf);
    const tasks: CombinableTask<Change, Result>[] = [this];
    const add = this.#combiner.startBatch(this);
    const calls = this.target.deps.queue.takeBatch(first, ({ task, deadline }) => {
      if (tasks.length === batchSizeMax || deadline.isHard !== first.deadline.isHard) return false;
      return this.#mayShareRequest(task) && add(task) && tasks.push(task) > 0;
    });
    if (calls.length === 1) return this.#combiner.write(tasks, first).then(firstResultOf);
    return this.#writeBatch(tasks, calls);
  }

  #mayShareRequest(task: Task): task is CombinableTask<Change, Result> {
    return (
      task instanceof CombinableTask &&
      task.#combiner === this.#combiner &&
      task.target.session === this.target.session &&
      sharedOptions.every((name) => task.options[name] === this.options[name])
    );
  }

  async #writeBatch(
    tasks: readonly CombinableTask<Change, Result>[],
    calls: readonly QueuedCall[],
  ): Promise<Result> {
    const { queue } = this.target.deps;
    const { signal, stop } = watchAborts(calls);
    calls[0]!.signal = signal;
    const outcomes = await this.#combiner
      .write(tasks, calls[0]!)
      .catch((reason: unknown) => calls.map(() => ({ status: "rejected", reason }) as const));
    stop();
    for (const [i, outcome] of outcomes.entries()) {
      if (outcome.status === "fulfilled") queue.succeed(calls[i]!, outcome.value);
      else queue.fail(calls[i]!, outcome.reason);
    }
    return firstResultOf(outcomes);
  }
}

/** Builds a `startBatch` for changes that each fill a fraction of it. One of over 1 is sent alone. */
export function batchByShare<Change, Result>(
  shareOf: (change: Change) => number,
): Combiner<Change, Result>["startBatch"] {
  return (first) => {
    let filled = shareOf(first.change);
    return ({ change, options }) => {
      filled += shareOf(change);
      if (filled > 1 || first.options.context || options.context) return false;
      return changeOptions.every((name) => options[name] === first.options[name]);
    };
  };
}

function firstResultOf<Result>(outcomes: readonly PromiseSettledResult<Result>[]): Result {
  const first = outcomes[0]!;
  if (first.status === "rejected") throw first.reason;
  return first.value;
}

/**
 * Rejects each call when its signal aborts. The request stops once all have, so that it is not repeated
 * after later writes. Returns the request's signal, and a function that removes the listeners.
 */
export function watchAborts(calls: readonly QueuedCall[]): {
  signal: AbortSignal | undefined;
  stop(): void;
} {
  const signals = calls.map(({ signal }) => signal);
  if (signals.every((signal) => signal === signals[0]))
    return { signal: signals[0], stop: () => {} };
  const controller = new AbortController();
  let remaining = calls.length;
  const aborts = new AbortWatch<number>((i) => {
    calls[i]!.reject(abortedError(signals[i], calls[i]!.access === "read" ? "no" : "maybe"));
    if (--remaining === 0) controller.abort();
  });
  for (const [i, signal] of signals.entries()) if (signal) aborts.add(signal, i);
  const stop = (): void => {
    for (const [i, signal] of signals.entries()) if (signal) aborts.delete(signal, i);
  };
  return { signal: controller.signal, stop };
}
