/**
 * Lets a client's transaction functions run again one at a time for each key on which they have failed.
 * Otherwise n functions that change one key would make n² runs, because each round has only one winner.
 *
 * Example: 200 functions read a counter at once. One commits, and the others fail its check. They queue
 * for that key, oldest first. In its turn, each reads the counter again and commits.
 */

import { clearTimeout, setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { abortedError } from "../dispatch/call.ts";
import { AbortWatch } from "../timing/abort-watch.ts";
import type { QueuedCall } from "./queued-call.ts";

/** A function may be awaiting another transaction in the same queue, so its turn must end without it. */
const turnMsMax = 1_000;

export interface Turn {
  /** Restarts the turn's time, if it is a turn of this key that has not ended. Returns false otherwise. */
  renew(name: string): boolean;
  /** Idempotent. A commit's time, on the call clock, restarts the default timeouts of the waiting calls. */
  end(committedAt?: number): void;
}

interface Waiter {
  readonly call: QueuedCall;
  readonly queue: Queue;
  /** Without a turn, the wait has timed out. */
  end(outcome: Turn | undefined | Promise<never>): void;
}

interface Queue {
  readonly name: string;
  /** Oldest first. */
  readonly waiters: Waiter[];
  committedAt: number;
}

/** A key has a queue while one of its turns is running. Keys are named by the result of `toMapKey`. */
export class RerunQueues {
  /** When a function last committed in its turn, in any queue. On the call clock. */
  committedAt: number = Number.NEGATIVE_INFINITY;
  readonly #queues = new Map<string, Queue>();
  readonly #aborts = new AbortWatch<Waiter>((waiter) =>
    this.#leave(waiter, Promise.reject(abortedError(waiter.call.signal, "no"))),
  );

  get isEmpty(): boolean {
    return this.#queues.size === 0;
  }

  has(name: string): boolean {
    return this.#queues.has(name);
  }

  /** Resolves with undefined if the call's timeout ends first. */
  async waitForTurn(name: string, call: QueuedCall): Promise<Turn | undefined> {
    const { deadline, signal, sequence } = call;
    if (signal?.aborted) throw abortedError(signal, "no");
    const queue = this.#queues.get(name);
    if (queue === undefined) return this.#startTurn({ name, waiters: [], committedAt: 0 });
    const { promise, resolve } = Promise.withResolvers<Turn | undefined>();
    const waiter: Waiter = { call, queue, end: resolve };
    const checkTimeout = (): void => {
      deadline.restart(queue.committedAt);
      const remainingMs = deadline.remainingMs();
      if (remainingMs > 0) timer = setTimeout(checkTimeout, remainingMs);
      else this.#leave(waiter, undefined);
    };
    let timer = setTimeout(checkTimeout, Math.max(0, deadline.remainingMs()));
    const at = queue.waiters.findLastIndex((one) => one.call.sequence < sequence) + 1;
    queue.waiters.splice(at, 0, waiter);
    if (signal !== undefined) this.#aborts.add(signal, waiter);
    try {
      return await promise;
    } finally {
      clearTimeout(timer);
      deadline.restart(queue.committedAt);
    }
  }

  #leave(waiter: Waiter, outcome: Parameters<Waiter["end"]>[0]): void {
    const { queue, call } = waiter;
    if (queue.waiters[0] === waiter) queue.waiters.shift();
    else queue.waiters.splice(queue.waiters.indexOf(waiter), 1);
    if (call.signal !== undefined) this.#aborts.delete(call.signal, waiter);
    waiter.end(outcome);
  }

  #startTurn(queue: Queue): Turn {
    let hasEnded = false;
    const end = (committedAt?: number): void => {
      if (committedAt !== undefined) this.committedAt = queue.committedAt = committedAt;
      if (hasEnded) return;
      hasEnded = true;
      clearTimeout(timer);
      const [next] = queue.waiters;
      if (next === undefined) this.#queues.delete(queue.name);
      else this.#leave(next, this.#startTurn(queue));
    };
    const timer = setTimeout(() => end(), turnMsMax);
    this.#queues.set(queue.name, queue);
    const renew = (name: string): boolean => {
      if (hasEnded || name !== queue.name) return false;
      timer.refresh();
      return true;
    };
    return { renew, end };
  }
}
