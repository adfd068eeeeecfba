/**
 * Writes operations to an engine in order, with a bounded number of batches in flight.
 * `counts.imported` is the number of acknowledged operations.
 */

import type { BatchOperation, Engine } from "../../native-free-engine/index.ts";

const batchOperations = 1000;
const batchCharacters = 4 << 20;
const batchesInFlight = 4;

export class BatchWriter {
  readonly #engine: Engine;
  readonly #counts: { imported: number };
  readonly #inFlight = new Set<Promise<void>>();
  #operations: BatchOperation[] = [];
  #characters = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(engine: Engine, counts: { imported: number }) {
    this.#engine = engine;
    this.#counts = counts;
  }

  /** Queues an operation. Returns true if the caller must await `waitForCapacity` next. */
  add(operation: BatchOperation): boolean {
    this.#operations.push(operation);
    this.#characters += operation.key.length;
    if (operation.type === "put") this.#characters += operation.value.length;
    if (this.#operations.length < batchOperations && this.#characters < batchCharacters)
      return false;
    this.#send();
    return this.#inFlight.size >= batchesInFlight || this.#failure !== undefined;
  }

  /** Waits until another batch may be sent. Rejects if an earlier batch failed. */
  async waitForCapacity(): Promise<void> {
    while (this.#inFlight.size >= batchesInFlight) await Promise.race(this.#inFlight);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  async finish(): Promise<void> {
    if (this.#operations.length > 0 && this.#failure === undefined) this.#send();
    await Promise.all(this.#inFlight);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  #send(): void {
    const operations = this.#operations;
    this.#operations = [];
    this.#characters = 0;
    const written = this.#engine.batch(operations).then(
      () => {
        this.#counts.imported += operations.length;
      },
      (error: unknown) => {
        this.#failure ??= { error };
      },
    );
    this.#inFlight.add(written);
    void written.then(() => this.#inFlight.delete(written));
  }
}
