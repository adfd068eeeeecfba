/** Loads a database in random key order. Uses batches, the fastest method for every engine. */
import { keyBytes, Shuffle, type Values } from "../lib/keys.ts";
import { batchEntries } from "../lib/workloads.ts";
import { drained, entriesOf } from "./row-runner.ts";
import type { Target } from "./target.ts";

export interface LoadRequest {
  readonly target: Target;
  readonly n: number;
  readonly values: Values;
  /** Called after each batch with the number of entries loaded so far. */
  readonly onBatch?: (entries: number) => void;
}

/** Pause after loading, for the engine's background work. */
const restMs = 1000;

/** Returns the time at which the last flush or compaction ended. */
export async function load({ target, n, values, onBatch }: LoadRequest): Promise<number> {
  const shuffle = new Shuffle(n, 1);
  for (let from = 0; from < n; from += batchEntries) {
    const count = Math.min(batchEntries, n - from);
    await target.batch(entriesOf(from, count, (i) => shuffle.at(i), values));
    onBatch?.(from + count);
  }
  return drained(target, performance.now());
}

export async function loadAndRest(request: LoadRequest): Promise<void> {
  await load(request);
  await rest(request.target);
}

export async function rest(target: Target): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, restMs));
  await drained(target, performance.now());
}

export function givenBytes(n: number, values: Values): number {
  return n * (keyBytes + values.bytes);
}
