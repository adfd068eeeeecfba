/** Joins the sets of one event-loop turn into a `setMany` per bucket, which a sole member writes in chunks. */

import type { BytesInput, Client } from "../../src/client/api.ts";

interface SetEntry {
  readonly key: BytesInput;
  readonly value: BytesInput;
  readonly expiresAt: number;
}

interface Batch {
  readonly entries: SetEntry[];
  readonly errors: Promise<readonly unknown[]>;
}

export class SetBatcher {
  readonly #client: Client;
  readonly #signal: AbortSignal | undefined;
  /** By bucket. */
  readonly #unsent = new Map<string, Batch>();

  constructor(client: Client, signal: AbortSignal | undefined) {
    this.#client = client;
    this.#signal = signal;
  }

  async set(bucket: string, entry: SetEntry): Promise<void> {
    const { entries, errors } = this.#unsent.get(bucket) ?? this.#startBatch(bucket);
    const index = entries.push(entry) - 1;
    const error = (await errors)[index];
    if (error !== undefined) throw error;
  }

  #startBatch(bucket: string): Batch {
    const entries: SetEntry[] = [];
    const send = async (): Promise<unknown[]> => {
      await new Promise((resolve) => setImmediate(resolve));
      this.#unsent.delete(bucket);
      const results = await this.#client.bucket(bucket).setMany(entries, { signal: this.#signal });
      return results.map((result) => (result.ok ? undefined : result.error));
    };
    const batch = { entries, errors: send() };
    this.#unsent.set(bucket, batch);
    return batch;
  }
}
