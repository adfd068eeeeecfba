/**
 * Limits the transactions of one client that are in flight on each key. They can wait at their node for
 * seconds, and would otherwise fill the connections and delay the calls on all other keys. Those with large
 * values also count against one common key, by their size.
 */
import { toMapKey } from "../core/base/key.ts";
import { valueBytesIn } from "../core/updates/atomic.ts";
import type { Call } from "./call.ts";
import { inFlightMax } from "./request-window.ts";

const transactionsPerKeyMax = 0.4 * inFlightMax;
/** Values of this size count as one transaction, which allows about 6 MiB. */
const bytesPerTransaction = 16 << 10;
/** No key has this name. */
const largeValuesName = "";

interface KeyUse {
  admittedCount: number;
  /** Oldest first. */
  waiting: Set<Call> | undefined;
}

export class HotKeyLimit {
  readonly #start: (call: Call) => void;
  /** By the result of `toMapKey`. */
  readonly #keys = new Map<string, KeyUse>();
  /** What each call has added to `admittedCount`, by key. */
  readonly #admitted = new Map<Call, ReadonlyMap<string, number>>();
  readonly #waiting = new Map<Call, Set<Call>>();

  /** `start` gets each call that is admitted after a wait. */
  constructor(start: (call: Call) => void) {
    this.#start = start;
  }

  isWaiting(call: Call): boolean {
    return this.#waiting.size > 0 && this.#waiting.has(call);
  }

  /** Returns false if the call must wait. */
  admit(call: Call): boolean {
    const { command } = call.request;
    if (command.kind !== "atomic") return true;
    const counts = new Map<string, number>();
    for (const { key } of command.operations) counts.set(toMapKey(key), 1);
    const size = Math.floor(valueBytesIn(command.operations) / bytesPerTransaction);
    if (size > 0) counts.set(largeValuesName, size);
    for (const name of counts.keys()) {
      const use = this.#keys.get(name);
      if (use === undefined || use.admittedCount < transactionsPerKeyMax) continue;
      use.waiting ??= new Set();
      this.#waiting.set(call, use.waiting.add(call));
      return false;
    }
    for (const [name, count] of counts) {
      const use = this.#keys.get(name);
      if (use === undefined) this.#keys.set(name, { admittedCount: count, waiting: undefined });
      else use.admittedCount += count;
    }
    this.#admitted.set(call, counts);
    return true;
  }

  delete(call: Call): void {
    if (call.request.command.kind !== "atomic") return;
    const counts = this.#admitted.get(call) ?? [];
    this.#admitted.delete(call);
    this.#stopWaiting(call);
    for (const [name, count] of counts) this.#keys.get(name)!.admittedCount -= count;
    for (const [name] of counts) {
      const use = this.#keys.get(name)!;
      for (const next of use.waiting ?? []) {
        if (use.admittedCount >= transactionsPerKeyMax) break;
        this.#stopWaiting(next);
        if (this.admit(next)) this.#start(next);
      }
      if (use.admittedCount === 0) this.#keys.delete(name);
    }
  }

  #stopWaiting(call: Call): void {
    this.#waiting.get(call)?.delete(call);
    this.#waiting.delete(call);
  }
}
