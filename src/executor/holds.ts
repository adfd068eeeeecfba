/**
 * Orders the commands that must wait. A waiting command holds its keys: it joins the FIFO queue of each, and
 * runs only when it is first in all of them. It joins all queues in one step, so commands cannot deadlock.
 */

import type { Key } from "../model/base/key.ts";
import { KeyTable } from "../model/base/key-table.ts";

export interface Holder {
  /** Distinct keys. */
  readonly keys: readonly Key[];
}

export class Holds<T extends Holder> {
  /** A Set keeps the order of insertion, and removes its first entry without a copy. */
  readonly #queues = new KeyTable<Set<T>>();

  has(key: Key): boolean {
    return !this.#queues.isEmpty && this.#queues.get(key) !== undefined;
  }

  /** Whether no earlier holder has one of the keys. */
  mayRun(holder: T): boolean {
    if (this.#queues.isEmpty) return true;
    return holder.keys.every((key) => (firstOf(this.#queues.get(key)) ?? holder) === holder);
  }

  /** Does nothing if the holder has its keys already. */
  add(holder: T): void {
    for (const key of holder.keys) {
      const queue = this.#queues.get(key);
      if (queue === undefined) this.#queues.set(key, new Set([holder]));
      else queue.add(holder);
    }
  }

  /** Returns the holders that may run now. */
  remove(holder: T): T[] {
    if (this.#queues.isEmpty) return [];
    const next = new Set<T>();
    for (const key of holder.keys) {
      const queue = this.#queues.get(key);
      if (!queue?.delete(holder)) continue;
      if (queue.size === 0) this.#queues.delete(key);
      else next.add(firstOf(queue)!);
    }
    return [...next].filter((one) => this.mayRun(one));
  }
}

function firstOf<T>(queue: Set<T> | undefined): T | undefined {
  return queue?.values().next().value;
}
