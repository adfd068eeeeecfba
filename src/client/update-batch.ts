/**
 * Combines a client's waiting increments of one key into one write of their sum. Each call gets the
 * total that it would have seen if the increments had run one at a time, in call order.
 */
import { setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { AbortWatch } from "./abort-watch.ts";
import type { IncrementOptions } from "./api.ts";
import { abortedError } from "./call.ts";
import type { KeyUpdate } from "./update.ts";
import type { QueuedUpdate, UpdateQueue } from "./update-queue.ts";

export interface Increment {
  readonly by: number;
  readonly options: IncrementOptions;
  /** The session that must record the write, if any. */
  readonly session: object | undefined;
}

type NewUpdate = (signal: AbortSignal | undefined) => KeyUpdate;

interface Waiter {
  readonly by: number;
  readonly signal: AbortSignal | undefined;
  resolve(total: number): void;
  reject(error: unknown): void;
}

/** Calls are combined only if these options are equal. Each call keeps its own signal. */
const sharedOptions = [
  "r",
  "w",
  "strict",
  "timeoutMs",
  "ttlMs",
  "expiresAt",
  "initialTtlMs",
] as const;

/** A larger increment is sent alone, so that its overflow fails no other call. */
const combinedByMax = 2 ** 32;

/** `newUpdate` must return an update with the given signal. It is called only to start a batch. */
export function queueIncrement(
  queue: UpdateQueue,
  name: string,
  increment: Increment,
  newUpdate: NewUpdate,
): Promise<number> {
  const { signal } = increment.options;
  if (signal?.aborted) return Promise.reject(abortedError(signal, "no"));
  const last = queue.lastQueued(name);
  if (last instanceof IncrementBatch && last.accepts(increment)) return last.add(increment);
  const batch = new IncrementBatch(newUpdate, increment);
  const total = batch.add(increment);
  queue.run(batch, () => batch.write(last !== undefined)).catch((error) => batch.fail(error));
  return total;
}

class IncrementBatch implements QueuedUpdate {
  readonly name: string;
  readonly waitMs: number;
  readonly signal = undefined;
  readonly #update: KeyUpdate;
  readonly #first: Increment;
  readonly #waiters = new Set<Waiter>();
  /** Stops the write once every caller has aborted, so that it is not repeated after later writes. */
  readonly #abortController: AbortController | undefined;
  #abortWatch: AbortWatch<Waiter> | undefined;
  /** The sum of the absolute increments, which bounds every partial sum. */
  #magnitude = 0;
  #isWaiting = true;

  constructor(newUpdate: NewUpdate, first: Increment) {
    this.#abortController = first.options.signal && new AbortController();
    const update = newUpdate(this.#abortController?.signal);
    const { name, waitMs } = update.queueEntry();
    this.name = name;
    this.waitMs = waitMs;
    this.#update = update;
    this.#first = { ...first, options: { ...first.options } };
  }

  accepts(next: Increment): boolean {
    const { by, session, options } = this.#first;
    return (
      this.#isWaiting &&
      session === next.session &&
      !options.context &&
      !next.options.context &&
      Math.max(Math.abs(by), Math.abs(next.by)) <= combinedByMax &&
      Number.isSafeInteger(this.#magnitude + Math.abs(next.by)) &&
      sharedOptions.every((name) => options[name] === next.options[name])
    );
  }

  add({ by, options: { signal } }: Increment): Promise<number> {
    this.#magnitude += Math.abs(by);
    return new Promise((resolve, reject) => {
      const waiter = { by, signal, resolve, reject };
      this.#waiters.add(waiter);
      if (signal === undefined) return;
      this.#abortWatch ??= new AbortWatch((aborted) => this.#abort(aborted));
      this.#abortWatch.add(signal, waiter);
    });
  }

  async write(hasWaited: boolean): Promise<void> {
    // The callers of the previous batch may increment again at once. Waiting for them saves every
    // second round trip on a hot key.
    if (hasWaited) await new Promise((resolve) => setImmediate(resolve));
    this.#isWaiting = false;
    const waiters = [...this.#waiters];
    if (waiters.length === 0) return;
    const sum = waiters.reduce((total, { by }) => total + by, 0);
    let total = await this.#update.increment(this, sum);
    const totals = waiters.map(() => 0);
    for (let i = waiters.length - 1; i >= 0; i--) {
      totals[i] = total;
      total -= waiters[i]!.by;
    }
    for (const [i, waiter] of waiters.entries()) this.#remove(waiter).resolve(totals[i]!);
  }

  fail(error: unknown): void {
    this.#isWaiting = false;
    for (const waiter of this.#waiters) this.#remove(waiter).reject(error);
  }

  #abort(waiter: Waiter): void {
    this.#remove(waiter).reject(abortedError(waiter.signal, this.#isWaiting ? "no" : "maybe"));
    if (!this.#isWaiting && this.#waiters.size === 0) this.#abortController?.abort();
  }

  #remove(waiter: Waiter): Waiter {
    if (this.#waiters.delete(waiter) && waiter.signal !== undefined)
      this.#abortWatch?.delete(waiter.signal, waiter);
    return waiter;
  }
}
