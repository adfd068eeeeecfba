/**
 * Writes operations to an engine in order, with a bounded number of batches in flight.
 * `counts.imported` is the number of acknowledged operations.
 */

import type { BatchOperation, Engine } from "../../native-free-engine/index.ts";

const batchOperationsMax = 1000;
/** A batch is sent once its keys and values total this many bytes (characters for strings). */
const batchLengthMax = 4 << 20;
const batchesInFlightMax = 4;

export class BatchWriter {
  readonly #engine: Engine;
  readonly #counts: { imported: number };
  readonly #batchesInFlight = new Set<Promise<void>>();
  #pendingOperations: BatchOperation[] = [];
  #pendingDataLength = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(engine: Engine, counts: { imported: number }) {
    this.#engine = engine;
    this.#counts = counts;
  }

  /** Queues an operation. Returns true if the caller must await `waitForCapacity` next. */
  add(operation: BatchOperation): boolean {
    this.#pendingOperations.push(operation);
    this.#pendingDataLength += operation.key.length;
    if (operation.type === "put") this.#pendingDataLength += operation.value.length;
    if (
      this.#pendingOperations.length < batchOperationsMax &&
      this.#pendingDataLength < batchLengthMax
    )
      return false;
    this.#sendBatch();
    return this.#batchesInFlight.size >= batchesInFlightMax || this.#failure !== undefined;
  }

  /** Waits until another batch may be sent. Rejects if an earlier batch failed. */
  async waitForCapacity(): Promise<void> {
    while (this.#batchesInFlight.size >= batchesInFlightMax)
      await Promise.race(this.#batchesInFlight);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  async finish(): Promise<void> {
    if (this.#pendingOperations.length > 0 && this.#failure === undefined) this.#sendBatch();
    await Promise.all(this.#batchesInFlight);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  #sendBatch(): void {
    const operations = this.#pendingOperations;
    this.#pendingOperations = [];
    this.#pendingDataLength = 0;
    const written = this.#engine.batch(operations).then(
      () => {
        this.#counts.imported += operations.length;
      },
      (error: unknown) => {
        this.#failure ??= { error };
      },
    );
    this.#batchesInFlight.add(written);
    void written.then(() => this.#batchesInFlight.delete(written));
  }
}
