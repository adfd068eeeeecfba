/**
 * Serializes one client's updates of a key. Concurrent updates would create siblings, and two
 * changes to a CRDT under the same writer name would merge into one.
 */
import { ClusterError } from "../errors.ts";
import { AbortWatch } from "./abort-watch.ts";
import { abortedBy } from "./call.ts";

interface Turn {
  readonly name: string;
  /** The longest wait for earlier updates of the key. */
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
}

export class Turns {
  /** By key. `drained` settles when all updates queued so far have ended. */
  readonly #queues = new Map<string, { size: number; drained: Promise<void> }>();
  readonly #aborts = new AbortWatch<() => void>((go) => go());

  /** Whether an update of the key is running or waiting. */
  isBusy(name: string): boolean {
    return this.#queues.has(name);
  }

  async take<T>(turn: Turn, act: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(turn.name) ?? { size: 0, drained: Promise.resolve() };
    this.#queues.set(turn.name, queue);
    const result = queue.size++ === 0 ? act() : this.#wait(turn, queue.drained).then(act);
    // An update that gives up waiting must not let its successor overtake earlier updates.
    queue.drained = Promise.allSettled([queue.drained, result]).then(() => undefined);
    try {
      return await result;
    } finally {
      if (--queue.size === 0) this.#queues.delete(turn.name);
    }
  }

  async #wait({ waitMs, signal }: Turn, before: Promise<void>): Promise<void> {
    let isFree = false;
    const freed = before.then(() => {
      isFree = true;
    });
    await this.pause(waitMs, signal, freed);
    if (isFree) return;
    if (signal?.aborted) throw abortedBy(signal, "no");
    const problem = `earlier updates of this key took more than ${Math.round(waitMs)} ms`;
    throw new ClusterError("OVERLOADED", `${problem}; start fewer at once, or raise timeoutMs`);
  }

  /** Resolves after `ms`, or earlier if `signal` aborts or `wakeUp` resolves. */
  pause(ms: number, signal: AbortSignal | undefined, sooner?: Promise<void>): Promise<void> {
    if (signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const go = (): void => {
        clearTimeout(timer);
        if (signal !== undefined) this.#aborts.delete(signal, go);
        resolve();
      };
      const timer = setTimeout(go, ms);
      if (signal !== undefined) this.#aborts.add(signal, go);
      void sooner?.then(go);
    });
  }
}
