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
  /** By name: settles when all updates queued so far have ended. */
  readonly #last = new Map<string, Promise<void>>();
  readonly #aborts = new AbortWatch<() => void>((go) => go());

  take<T>(turn: Turn, act: () => Promise<T>): Promise<T> {
    const { name } = turn;
    const before = this.#last.get(name);
    const result = before === undefined ? act() : this.#wait(turn, before).then(act);
    // An update that gives up waiting must not let its successor overtake `before`.
    const last = Promise.allSettled([before, result]).then(() => {
      if (this.#last.get(name) === last) this.#last.delete(name);
    });
    this.#last.set(name, last);
    return result;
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

  /** Until the time has passed, the signal is aborted, or `sooner` is fulfilled. */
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
