/**
 * Collects the engine writes of several records, and sends them as one synced batch. Separate writes of
 * one event-loop turn usually share a WAL record too, but a memtable switch or a full disk can split them.
 */

import type { BatchOperation, Engine, WriteOptions } from "../../../native-free-engine/index.ts";
import { copyToSlab } from "../../model/base/slab.ts";

export class AtomicWrite {
  readonly #operations: BatchOperation[] = [];
  readonly #result = Promise.withResolvers<void>();
  /** The batch may use the reserved disk space only if each of its writes may. */
  #usesReserve = true;

  /** Returns the promise of the whole batch. */
  batch(operations: readonly BatchOperation[], options?: WriteOptions): Promise<void> {
    // The encoders of keys and records reuse their buffers.
    for (const one of operations) {
      const key = copyToSlab(one.key as Uint8Array);
      if (one.type === "del") this.#operations.push({ type: "del", key });
      else this.#operations.push({ type: "put", key, value: copyToSlab(one.value as Uint8Array) });
    }
    this.#usesReserve &&=
      options?.useReservedSpace ?? operations.every(({ type }) => type === "del");
    return this.#result.promise;
  }

  send(engine: Engine): void {
    if (this.#operations.length === 0) return;
    const options = { sync: true, useReservedSpace: this.#usesReserve };
    engine.batch(this.#operations, options).then(this.#result.resolve, this.#result.reject);
  }

  /** Fails the collected writes. */
  abort(error: unknown): void {
    if (this.#operations.length > 0) this.#result.reject(error);
  }
}
