/**
 * Combines a client's waiting updates of one key, all of one kind, into one write. Each call gets the
 * result that it would have had if the updates had run one at a time, in call order.
 */
import { setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { AbortWatch } from "./abort-watch.ts";
import type { IncrementOptions } from "./api.ts";
import { abortedError } from "./call.ts";
import type { KeyUpdate } from "./update.ts";
import type { QueuedUpdate, UpdateQueue } from "./update-queue.ts";

/** Describes how one kind of update is combined. */
export interface Combiner<Change, Result> {
  /** The fraction of a batch that the change fills. A change of over 1 is sent alone. */
  shareOf(change: Change): number;
  /** Applies the changes in order, and returns an outcome for each. A rejection fails all of them. */
  write(
    update: KeyUpdate,
    changes: readonly Change[],
    entry: QueuedUpdate,
  ): Promise<readonly PromiseSettledResult<Result>[]>;
}

export interface CombinableCall<Change, Result> {
  readonly combiner: Combiner<Change, Result>;
  readonly change: Change;
  readonly options: IncrementOptions;
  /** The session that must record the write, if any. */
  readonly session: object | undefined;
}

type NewUpdate = (signal: AbortSignal | undefined) => KeyUpdate;

interface Waiter<Change, Result> {
  readonly change: Change;
  readonly signal: AbortSignal | undefined;
  resolve(result: Result): void;
  reject(error: unknown): void;
}

/** Calls are combined only if these options are equal. Each call keeps its own signal. */
const sharedOptions = [
  "r",
  "w",
  "strict",
  "trace",
  "timeoutMs",
  "ttlMs",
  "expiresAt",
  "initialTtlMs",
] as const;

/** `newUpdate` must return an update with the given signal. It is called only to start a batch. */
export function queueCombinable<Change, Result>(
  queue: UpdateQueue,
  name: string,
  call: CombinableCall<Change, Result>,
  newUpdate: NewUpdate,
): Promise<Result> {
  const { signal } = call.options;
  if (signal?.aborted) return Promise.reject(abortedError(signal, "no"));
  const last = queue.lastQueued(name);
  if (last instanceof UpdateBatch && last.accepts(call)) return last.add(call);
  const batch = new UpdateBatch(newUpdate, call);
  const result = batch.add(call);
  queue.run(batch, () => batch.write(last !== undefined)).catch((error) => batch.fail(error));
  return result;
}

class UpdateBatch<Change, Result> implements QueuedUpdate {
  readonly name: string;
  readonly waitMs: number;
  readonly signal = undefined;
  readonly #update: KeyUpdate;
  readonly #first: CombinableCall<Change, Result>;
  readonly #waiters = new Set<Waiter<Change, Result>>();
  /** Stops the write once every caller has aborted, so that it is not repeated after later writes. */
  readonly #abortController: AbortController | undefined;
  #abortWatch: AbortWatch<Waiter<Change, Result>> | undefined;
  /** The sum of the shares of the changes. */
  #filled = 0;
  #isWaiting = true;

  constructor(newUpdate: NewUpdate, first: CombinableCall<Change, Result>) {
    this.#abortController = first.options.signal && new AbortController();
    const update = newUpdate(this.#abortController?.signal);
    const { name, waitMs } = update.queueEntry();
    this.name = name;
    this.waitMs = waitMs;
    this.#update = update;
    this.#first = { ...first, options: { ...first.options } };
  }

  accepts(next: CombinableCall<Change, Result>): boolean {
    const { combiner, session, options } = this.#first;
    return (
      this.#isWaiting &&
      combiner === next.combiner &&
      session === next.session &&
      !options.context &&
      !next.options.context &&
      this.#filled + combiner.shareOf(next.change) <= 1 &&
      sharedOptions.every((name) => options[name] === next.options[name])
    );
  }

  add({ combiner, change, options: { signal } }: CombinableCall<Change, Result>): Promise<Result> {
    this.#filled += combiner.shareOf(change);
    return new Promise((resolve, reject) => {
      const waiter = { change, signal, resolve, reject };
      this.#waiters.add(waiter);
      if (signal === undefined) return;
      this.#abortWatch ??= new AbortWatch((aborted) => this.#abort(aborted));
      this.#abortWatch.add(signal, waiter);
    });
  }

  async write(hasWaited: boolean): Promise<void> {
    // The callers of the previous batch may call again at once. Waiting for them saves every second
    // round trip on a hot key.
    if (hasWaited) await new Promise((resolve) => setImmediate(resolve));
    this.#isWaiting = false;
    const waiters = [...this.#waiters];
    if (waiters.length === 0) return;
    const changes = waiters.map(({ change }) => change);
    const outcomes = await this.#first.combiner.write(this.#update, changes, this);
    for (const [i, outcome] of outcomes.entries()) {
      const waiter = this.#remove(waiters[i]!);
      if (outcome.status === "fulfilled") waiter.resolve(outcome.value);
      else waiter.reject(outcome.reason);
    }
  }

  fail(error: unknown): void {
    this.#isWaiting = false;
    for (const waiter of this.#waiters) this.#remove(waiter).reject(error);
  }

  #abort(waiter: Waiter<Change, Result>): void {
    this.#remove(waiter).reject(abortedError(waiter.signal, this.#isWaiting ? "no" : "maybe"));
    if (!this.#isWaiting && this.#waiters.size === 0) this.#abortController?.abort();
  }

  #remove(waiter: Waiter<Change, Result>): Waiter<Change, Result> {
    if (this.#waiters.delete(waiter) && waiter.signal !== undefined)
      this.#abortWatch?.delete(waiter.signal, waiter);
    return waiter;
  }
}
