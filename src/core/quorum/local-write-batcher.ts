/**
 * Collects the coordinator's own writes of one event into one `write-batch` store operation. The
 * writes then share the events that report their outcomes.
 */
import type { Millis } from "../base/ids.ts";
import type { StoreOutcome, StoreWork, StoreWorkOf } from "../events.ts";

type StoreCallback = (outcome: StoreOutcome, now: Millis) => void;

export class LocalWriteBatcher {
  readonly #store: (work: StoreWork, callback: StoreCallback) => void;
  #writes: StoreWorkOf<"write">[] = [];
  #callbacks: StoreCallback[] = [];

  constructor(store: (work: StoreWork, callback: StoreCallback) => void) {
    this.#store = store;
  }

  add(write: StoreWorkOf<"write">, callback: StoreCallback): void {
    this.#writes.push(write);
    this.#callbacks.push(callback);
  }

  flush(): void {
    const writes = this.#writes;
    const callbacks = this.#callbacks;
    if (writes.length === 0) return;
    if (writes.length === 1) {
      this.#store(writes.pop()!, callbacks.pop()!);
      return;
    }
    this.#writes = [];
    this.#callbacks = [];
    this.#store({ kind: "write-batch", writes }, (batch, now) => {
      if (batch.kind !== "write-results") for (const callback of callbacks) callback(batch, now);
      else for (const { index, outcome } of batch.results) callbacks[index]!(outcome, now);
    });
  }
}
