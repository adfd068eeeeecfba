/**
 * Measures the time to replay a 64 MiB WAL, and to open a large database after a clean close and
 * after a kill. Each phase runs in a separate process.
 */
import { spawnSync } from "node:child_process";
import { openEngine } from "../../../native-free-engine/index.ts";
import { Chance, keyOf, Values } from "../../lib/keys.ts";
import type { Fact, SceneRequest } from "../../lib/scenario.ts";
import { load } from "../load.ts";
import { everwrite } from "../targets/everwrite.ts";

const logBytes = 64 << 20;
/** Larger than the log, so that nothing is flushed before the kill. */
const memtableBytes = 96 << 20;
const replayMostMs = 1000;
const openMostMs = 200;

/** Writes a 64 MiB WAL and leaves the engine open. The process is then killed. */
export async function writeLog({ directory, valueBytes }: SceneRequest): Promise<Fact[]> {
  const values = new Values(valueBytes);
  const engine = await openEngine(directory, { memtableBytes });
  const chance = new Chance(1);
  while (engine.stats().memtableBytes < logBytes) {
    const puts = Array.from({ length: 1000 }, () => chance.below(10_000_000));
    await Promise.all(puts.map((index) => engine.put(keyOf(index), values.of(index))));
  }
  return [];
}

export async function replayLog({ directory, engine }: SceneRequest): Promise<Fact[]> {
  const began = performance.now();
  const opened = await openEngine(directory, { memtableBytes });
  const value = performance.now() - began;
  const { entries } = opened.stats().recovery;
  await opened.close();
  return [
    { engine, name: "log of 64 MiB: open", value, unit: "ms", goal: { most: replayMostMs } },
    { engine, name: "log of 64 MiB: entries", value: entries, unit: "" },
  ];
}

/** Loads n keys and closes the database. */
export async function writeAll(request: SceneRequest): Promise<Fact[]> {
  const { directory, n } = request;
  const target = await everwrite.open({ directory, durable: false });
  await load({ target, n, values: new Values(request.valueBytes) });
  await target.close();
  return [];
}

export async function openClean(request: SceneRequest): Promise<Fact[]> {
  // The first open is reported separately: its fsync waits for the writeback of the load.
  const [open] = await timedOpen(request, "while the kernel still writes them");
  spawnSync("sync");
  const facts = await timedOpen(request, "after a clean close");
  // Leave the engine open. The process is then killed to simulate a crash.
  const engine = await openEngine(request.directory);
  await engine.put("one", "more");
  const { goal: _, ...withoutGoal } = open!;
  return [withoutGoal, ...facts];
}

export function openKilled(request: SceneRequest): Promise<Fact[]> {
  return timedOpen(request, "after a kill");
}

async function timedOpen({ directory, engine, n }: SceneRequest, when: string): Promise<Fact[]> {
  const began = performance.now();
  const opened = await openEngine(directory);
  const openMs = performance.now() - began;
  await opened.get(keyOf(n >> 1));
  const firstGetMs = performance.now() - began;
  await opened.close();
  const name = `${n.toLocaleString("en-US")} keys ${when}`;
  return [
    { engine, name: `${name}: open`, value: openMs, unit: "ms", goal: { most: openMostMs } },
    { engine, name: `${name}: open and first get`, value: firstGetMs, unit: "ms" },
  ];
}
