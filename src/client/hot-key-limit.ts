/**
 * Limits the transactions of one client that are in flight on each key. They can wait at their node for
 * seconds, and would otherwise fill the connections and delay the calls on all other keys.
 */
import { toMapKey } from "../core/base/key.ts";
import type { Call } from "./call.ts";
import { inFlightMax } from "./request-window.ts";

const transactionsPerKeyMax = 0.4 * inFlightMax;

interface KeyUse {
  admittedCount: number;
  /** Oldest first. */
  waiting: Set<Call> | undefined;
}

export class HotKeyLimit {
  readonly #start: (call: Call) => void;
  /** By the result of `toMapKey`. */
  readonly #keys = new Map<string, KeyUse>();
  readonly #admitted = new Map<Call, ReadonlySet<string>>();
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
    const names = new Set(command.operations.map(({ key }) => toMapKey(key)));
    for (const name of names) {
      const use = this.#keys.get(name);
      if (use?.admittedCount !== transactionsPerKeyMax) continue;
      use.waiting ??= new Set();
      this.#waiting.set(call, use.waiting.add(call));
      return false;
    }
    for (const name of names) {
      const use = this.#keys.get(name);
      if (use === undefined) this.#keys.set(name, { admittedCount: 1, waiting: undefined });
      else use.admittedCount += 1;
    }
    this.#admitted.set(call, names);
    return true;
  }

  delete(call: Call): void {
    if (call.request.command.kind !== "atomic") return;
    const names = this.#admitted.get(call) ?? [];
    this.#admitted.delete(call);
    this.#stopWaiting(call);
    for (const name of names) this.#keys.get(name)!.admittedCount -= 1;
    for (const name of names) {
      const use = this.#keys.get(name)!;
      for (const next of use.waiting ?? []) {
        if (use.admittedCount === transactionsPerKeyMax) break;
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
