/** Loads a database in random key order. Uses batches, the fastest method for every engine. */
import { keyBytes, Permutation, type ValuePool } from "../lib/keys.ts";
import { entriesPerBatch } from "../lib/workloads.ts";
import { buildEntries, drainBackgroundWork } from "./row-runner.ts";
import type { BenchTarget } from "./target.ts";

export interface DatabaseLoadOptions {
  readonly target: BenchTarget;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly values: ValuePool;
  /** Called after each batch with the number of entries loaded so far. */
  readonly onBatch?: (entries: number) => void;
}

/** Pause after loading, so that the engine can finish its background work. */
const defaultPauseMs = 1000;
/** Pause between a load and the `readfirst` workload: 3 s, or less for a small data set. */
export function firstReadPauseMs(n: number): number {
  return Math.min(3000, Math.max(defaultPauseMs, n / 100));
}

/** Writes `n` entries and waits for flushes and compactions. Returns the completion timestamp. */
export async function loadDatabase(request: DatabaseLoadOptions): Promise<number> {
  await writeDataset(request);
  return drainBackgroundWork(request.target, performance.now());
}

/** Writes `n` entries, without waiting for flushes and compactions. */
export async function writeDataset({
  target,
  n,
  values,
  onBatch,
}: DatabaseLoadOptions): Promise<void> {
  const shuffle = new Permutation(n, 1);
  for (let from = 0; from < n; from += entriesPerBatch) {
    const count = Math.min(entriesPerBatch, n - from);
    await target.batch(buildEntries(from, count, (i) => shuffle.at(i), values));
    onBatch?.(from + count);
  }
}

export async function loadAndQuiesce(
  request: DatabaseLoadOptions,
  pauseMs = defaultPauseMs,
): Promise<void> {
  await loadDatabase(request);
  await quiesce(request.target, pauseMs);
}

export async function quiesce(target: BenchTarget, pauseMs = defaultPauseMs): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, pauseMs));
  await drainBackgroundWork(target, performance.now());
}

export function datasetBytes(n: number, values: ValuePool): number {
  return n * (keyBytes + values.bytes);
}
