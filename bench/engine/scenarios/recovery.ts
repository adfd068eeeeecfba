/**
 * Measures the time to replay a 64 MiB WAL, and to open a large database after a clean close and
 * after a kill. Each phase runs in a separate process.
 */
import { spawnSync } from "node:child_process";
import { openEngine } from "../../../native-free-engine/index.ts";
import { keyAt, ValuePool, Xorshift32 } from "../../lib/keys.ts";
import type { BenchMetric, ScenarioInput } from "../../lib/scenario.ts";
import { loadDatabase } from "../load.ts";
import { everwrite } from "../targets/everwrite.ts";

const logBytes = 64 << 20;
/** The memtable is larger than the 64 MiB WAL, so that nothing is flushed before the kill. */
const memtableBytes = 96 << 20;
const replayMsMax = 1000;
const openMsMax = 200;

/** Writes a 64 MiB WAL and leaves the engine open. The process is then killed. */
export async function writeLog({ directory, valueBytes }: ScenarioInput): Promise<BenchMetric[]> {
  const values = new ValuePool(valueBytes);
  const engine = await openEngine(directory, { memtableBytes });
  const random = new Xorshift32(1);
  while (engine.stats().memtableBytes < logBytes) {
    const puts = Array.from({ length: 1000 }, () => random.below(10_000_000));
    await Promise.all(puts.map((index) => engine.put(keyAt(index), values.valueAt(index))));
  }
  return [];
}

export async function replayLog({ directory, engine }: ScenarioInput): Promise<BenchMetric[]> {
  const startedAt = performance.now();
  const opened = await openEngine(directory, { memtableBytes });
  const value = performance.now() - startedAt;
  const { entries } = opened.stats().recovery;
  await opened.close();
  return [
    { engine, name: "log of 64 MiB: open", value, unit: "ms", goal: { most: replayMsMax } },
    { engine, name: "log of 64 MiB: entries", value: entries, unit: "" },
  ];
}

/** Loads n keys and closes the database. */
export async function writeAll(request: ScenarioInput): Promise<BenchMetric[]> {
  const { directory, n } = request;
  const target = await everwrite.open({ directory, durable: false });
  await loadDatabase({ target, n, values: new ValuePool(request.valueBytes) });
  await target.close();
  return [];
}

/** Measures the time to open a database that was closed cleanly. */
export async function openClean(request: ScenarioInput): Promise<BenchMetric[]> {
  // Report the first open separately. Its fsync must wait for the dirty pages left by `writeAll`.
  const [open] = await timedOpen(request, "while the kernel still writes them");
  spawnSync("sync");
  const facts = await timedOpen(request, "after a clean close");
  // Leave the engine open. The process is then killed to simulate a crash.
  const engine = await openEngine(request.directory);
  await engine.put("one", "more");
  const { goal: _, ...withoutGoal } = open!;
  return [withoutGoal, ...facts];
}

/** Measures the time to open a database after its process was killed. */
export function openKilled(request: ScenarioInput): Promise<BenchMetric[]> {
  return timedOpen(request, "after a kill");
}

async function timedOpen(
  { directory, engine, n }: ScenarioInput,
  when: string,
): Promise<BenchMetric[]> {
  const startedAt = performance.now();
  const opened = await openEngine(directory);
  const openMs = performance.now() - startedAt;
  await opened.get(keyAt(n >> 1));
  const firstGetMs = performance.now() - startedAt;
  await opened.close();
  const name = `${n.toLocaleString("en-US")} keys ${when}`;
  return [
    { engine, name: `${name}: open`, value: openMs, unit: "ms", goal: { most: openMsMax } },
    { engine, name: `${name}: open and first get`, value: firstGetMs, unit: "ms" },
  ];
}
