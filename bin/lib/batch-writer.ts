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
  readonly #done: { imported: number };
  readonly #flying = new Set<Promise<void>>();
  #operations: BatchOperation[] = [];
  #characters = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(engine: Engine, done: { imported: number }) {
    this.#engine = engine;
    this.#done = done;
  }

  /** Returns true if the caller must await `waitForCapacity` before adding more. */
  add(operation: BatchOperation): boolean {
    this.#operations.push(operation);
    this.#characters += operation.key.length;
    if (operation.type === "put") this.#characters += operation.value.length;
    if (this.#operations.length < batchOperations && this.#characters < batchCharacters)
      return false;
    this.#send();
    return this.#flying.size >= batchesInFlight || this.#failure !== undefined;
  }

  /** Rejects if an earlier batch failed. */
  async settled(): Promise<void> {
    while (this.#flying.size >= batchesInFlight) await Promise.race(this.#flying);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  async finish(): Promise<void> {
    if (this.#operations.length > 0 && this.#failure === undefined) this.#send();
    await Promise.all(this.#flying);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  #send(): void {
    const operations = this.#operations;
    this.#operations = [];
    this.#characters = 0;
    const written = this.#engine.batch(operations).then(
      () => {
        this.#done.imported += operations.length;
      },
      (error: unknown) => {
        this.#failure ??= { error };
      },
    );
    this.#flying.add(written);
    void written.then(() => this.#flying.delete(written));
  }
}
