/**
 * Runs a client's updates of the same key one at a time. Concurrent updates would create siblings,
 * and one of two concurrent CRDT changes under the same writer name would be lost.
 */

import { clearTimeout, setTimeout } from "../../native-free-engine/base/real-timers.ts";
import { ClusterError } from "../errors.ts";
import { AbortWatch } from "./abort-watch.ts";
import { abortedError } from "./call.ts";

export interface QueuedUpdate {
  /** Identifies the bucket and key to update. */
  readonly name: string;
  /** How long this update may wait for earlier updates of the same key. */
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
}

export class UpdateQueue {
  /** The queue of each key. `drained` resolves when all updates queued so far have ended. */
  readonly #queues = new Map<
    string,
    { size: number; drained: Promise<void>; last: QueuedUpdate; onQueued?: () => void }
  >();
  readonly #abortWatch = new AbortWatch<() => void>((wake) => wake());

  /** Resolves when another update of the key is queued. Only the running update may call it. */
  nextQueued(name: string): Promise<void> {
    return new Promise((resolve) => {
      const queue = this.#queues.get(name);
      if (queue !== undefined) queue.onQueued = resolve;
    });
  }

  /** Returns the most recently queued update of the key, unless the key's queue is empty. */
  lastQueued(name: string): QueuedUpdate | undefined {
    return this.#queues.get(name)?.last;
  }

  async run<T>(update: QueuedUpdate, action: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(update.name) ?? {
      size: 0,
      drained: Promise.resolve(),
      last: update,
    };
    queue.last = update;
    queue.onQueued?.();
    this.#queues.set(update.name, queue);
    const result =
      queue.size++ === 0 ? action() : this.#waitForTurn(update, queue.drained).then(action);
    // The next update waits for all earlier updates too, because this update may time out or abort
    // while they are still running.
    const { drained } = queue;
    const waitForEarlier = () => drained;
    queue.drained = result.then(waitForEarlier, waitForEarlier);
    try {
      return await result;
    } finally {
      if (--queue.size === 0) this.#queues.delete(update.name);
    }
  }

  async #waitForTurn({ waitMs, signal }: QueuedUpdate, predecessors: Promise<void>): Promise<void> {
    let isFree = false;
    const freed = predecessors.then(() => {
      isFree = true;
    });
    await this.sleep(waitMs, signal, freed);
    if (isFree) return;
    if (signal?.aborted) throw abortedError(signal, "no");
    const problem = `earlier updates of this key took more than ${Math.round(waitMs)} ms`;
    throw new ClusterError(
      "OVERLOADED",
      `${problem}; start fewer at once, or raise timeoutMs. ` +
        "An update function must not write its own key",
    );
  }

  /** Resolves after `ms`, or earlier if `signal` aborts or `wakeUp` resolves. */
  sleep(ms: number, signal: AbortSignal | undefined, wakeUp?: Promise<void>): Promise<void> {
    if (signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        if (signal !== undefined) this.#abortWatch.delete(signal, wake);
        resolve();
      };
      const timer = setTimeout(wake, ms);
      if (signal !== undefined) this.#abortWatch.add(signal, wake);
      void wakeUp?.then(wake);
    });
  }
}
