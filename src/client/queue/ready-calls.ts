/**
 * The calls of one lane that wait only for room in a request window. The oldest and the newest start in
 * turn, so a new call passes a burst, and no call starves.
 */
import type { QueuedCall } from "./queued-call.ts";

interface List {
  oldest?: QueuedCall | undefined;
  newest?: QueuedCall | undefined;
}

export class ReadyCalls {
  size = 0;
  /** A burst keeps adding calls that were blocked, or that its functions make. They must not hide a new one. */
  readonly #lists: readonly [fresh: List, followUps: List] = [{}, {}];
  #turn = 0;

  add(call: QueuedCall, isFollowUp: boolean): void {
    const list = this.#lists[isFollowUp ? 1 : 0];
    call.older = list.newest;
    if (list.newest === undefined) list.oldest = call;
    else list.newest.newer = call;
    list.newest = call;
    this.size += 1;
  }

  delete(call: QueuedCall): void {
    const { older, newer } = call;
    if (older !== undefined) older.newer = newer;
    if (newer !== undefined) newer.older = older;
    for (const list of this.#lists) {
      if (list.oldest === call) list.oldest = newer;
      if (list.newest === call) list.newest = older;
    }
    call.older = call.newer = undefined;
    this.size -= 1;
  }

  /** Chooses the call to start. It stays until `delete`. */
  next(): QueuedCall | undefined {
    while (this.size > 0) {
      this.#turn = (this.#turn + 1) % 4;
      const list = this.#lists[this.#turn < 2 ? 0 : 1];
      const call = this.#turn % 2 === 1 ? list.oldest : list.newest;
      if (call !== undefined) return call;
    }
    return undefined;
  }
}
