/** Measures event-loop delay while a database is loaded at full speed. */

import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { keyAt, Permutation, ValuePool } from "../../lib/keys.ts";
import type { Metric } from "../../lib/scenario.ts";
import { entriesPerBatch } from "../../lib/workloads.ts";
import { runOperations } from "../drive.ts";
import { buildEntries } from "../row-runner.ts";
import { openTarget } from "../targets/choice.ts";
import type { ScenarioInput } from "./input.ts";

const secondsMax = 120;
/** Sampling interval of the event-loop delay monitor. Subtracted from the reported delays. */
const periodMs = 1;

export async function loop(request: ScenarioInput): Promise<Metric[]> {
  const { engine, n, directory } = request;
  const values = new ValuePool(request.valueBytes);
  const target = await openTarget(engine, { directory, durable: false });
  const shuffle = new Permutation(n, 1);
  const half = Math.floor(n / 2);
  const indexOf = (i: number): number => shuffle.at(i);
  const batches = await measureLoopDelay(half / entriesPerBatch, 1, (i) =>
    target.batch(buildEntries(i * entriesPerBatch, entriesPerBatch, indexOf, values)),
  );
  const puts = await measureLoopDelay(n - half, 128, (i) => {
    const index = indexOf(half + i);
    return target.put(keyAt(index), values.valueAt(index));
  });
  await target.close();
  return [
    { name: "batches of 1,000: delay p99", value: batches.p99, unit: "ms" },
    { name: "batches of 1,000: delay max", value: batches.max, unit: "ms" },
    { name: "puts ×128: delay p99", value: puts.p99, unit: "ms" },
    { name: "puts ×128: delay max", value: puts.max, unit: "ms" },
    { name: "batches of 1,000: rate", value: batches.rate * entriesPerBatch, unit: "/s" },
    { name: "puts ×128: rate", value: puts.rate, unit: "/s" },
  ];
}

async function measureLoopDelay(
  operations: number,
  callers: number,
  operate: (i: number) => unknown,
) {
  const monitor = monitorEventLoopDelay({ resolution: periodMs });
  monitor.enable();
  // The monitor measures the time between its ticks, so let it tick before the workload starts.
  await sleep(5);
  const startedAt = performance.now();
  const limits = { operations: Math.floor(operations), secondsMax, callers, sampleEvery: 1009 };
  const loadResult = await runOperations({ ...limits, operate });
  // Wait for one more monitor tick, which records any delay caused by the last operations.
  await sleep(5);
  monitor.disable();
  const ms = (nanoseconds: number): number => Math.max(0, nanoseconds / 1e6 - periodMs);
  return {
    p99: ms(monitor.percentile(99)),
    max: ms(monitor.max),
    rate: (1000 * loadResult.operations) / (loadResult.endedAt - startedAt),
  };
}
