/** Loads a database in random key order. Uses batches, the fastest method for every engine. */
import { setTimeout as sleep } from "node:timers/promises";
import { Permutation, type ValuePool } from "../lib/keys.ts";
import { entriesPerBatch } from "../lib/workloads.ts";
import { buildEntries, drainBackgroundWork } from "./row-runner.ts";
import type { BenchTarget } from "./target.ts";

export interface DatabaseLoadOptions {
  readonly target: BenchTarget;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly values: ValuePool;
}

/** Pause after loading, so that the engine can finish its background work. */
const defaultPauseMs = 1000;
/** Pause between a load and the `readfirst` workload: 3 s, or less for a small data set. */
export function firstReadPauseMs(n: number): number {
  return Math.min(3000, Math.max(defaultPauseMs, n / 100));
}

/** Writes `n` entries, without waiting for flushes and compactions. */
export async function writeDataset({ target, n, values }: DatabaseLoadOptions): Promise<void> {
  const shuffle = new Permutation(n, 1);
  for (let from = 0; from < n; from += entriesPerBatch) {
    const count = Math.min(entriesPerBatch, n - from);
    await target.batch(buildEntries(from, count, (i) => shuffle.at(i), values));
  }
}

/** Writes `n` entries, and waits for flushes and compactions before and after a pause. */
export async function loadAndQuiesce(
  request: DatabaseLoadOptions,
  pauseMs = defaultPauseMs,
): Promise<void> {
  await writeDataset(request);
  await drainBackgroundWork(request.target, performance.now());
  await sleep(pauseMs);
  await drainBackgroundWork(request.target, performance.now());
}
