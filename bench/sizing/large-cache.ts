/**
 * `bench sizing large-cache [MIB]` fills a block cache of the given size from a database that is
 * 10 % larger, and verifies every read. Prints the CPU time, memory and longest garbage collection
 * of each phase.
 */

import { PerformanceObserver } from "node:perf_hooks";
import { setImmediate } from "node:timers/promises";
import { type Engine, openEngine } from "../../native-free-engine/index.ts";
import { keyAt } from "../lib/keys.ts";
import { randomValues, type ValueSource } from "../lib/shapes.ts";
import { below, cpuMicros, type Measurement, toMiB } from "./measurement.ts";

const [valueBytes, batchKeys, sampleCount] = [4096, 1000, 100_000];

type Phase = readonly [name: string, reads: number, indexOf: (read: number) => number];

export async function measureLargeCache({
  directory,
  print,
  size: cacheMiB = 5 << 10,
}: Measurement): Promise<void> {
  const cacheBytes = cacheMiB * 2 ** 20;
  const keyCount = Math.ceil((1.1 * cacheBytes) / valueBytes);
  const fittingCount = Math.floor(0.8 * keyCount);
  const values = randomValues(valueBytes);
  const runPhases = async (options: { cacheBytes?: number }, phases: Phase[]): Promise<void> => {
    const db = await openEngine(directory, { readOnly: true, ...options });
    try {
      for (const phase of phases) print(await measurePhase(db, values, phase));
    } finally {
      await db.close();
    }
  };
  await load(directory, keyCount, values);
  await runPhases({}, [["default cache, random gets", sampleCount, () => below(fittingCount)]]);
  await runPhases({ cacheBytes }, [
    ["first gets", Math.min(batchKeys, fittingCount), (read) => read],
    ["filling", fittingCount, (read) => read],
    ["random gets of those keys", sampleCount, () => below(fittingCount)],
    ["other keys", keyCount - fittingCount, (read) => fittingCount + read],
    ["random gets of all keys", sampleCount, () => below(keyCount)],
  ]);
}

async function load(directory: string, keyCount: number, values: ValueSource): Promise<void> {
  const db = await openEngine(directory, { compression: "none" });
  try {
    for (let from = 0; from < keyCount; from += batchKeys) {
      const indexes = Array.from({ length: batchKeys }, (_, i) => from + i);
      await db.putMany(indexes.map((index) => [keyAt(index), values.valueAt(index, 0)]));
    }
    await db.flush();
  } finally {
    await db.close();
  }
}

async function measurePhase(
  db: Engine,
  values: ValueSource,
  [name, reads, indexOf]: Phase,
): Promise<string> {
  let gcMsMax = 0;
  const observer = new PerformanceObserver((list) => {
    for (const { duration } of list.getEntries()) gcMsMax = Math.max(gcMsMax, duration);
  });
  observer.observe({ entryTypes: ["gc"] });
  const missesBefore = db.stats().cacheMisses;
  let read = 0;
  const micros = await cpuMicros(reads, async () => {
    const index = indexOf(read++);
    const value = await db.get(keyAt(index));
    if (value === undefined || Buffer.compare(value, values.valueAt(index, 0)) !== 0)
      throw new Error(`key ${index} has a wrong value`);
  });
  // Node reports a collection in one turn of the event loop, and calls observers in the next.
  for (let turn = 0; turn < 2; turn++) await setImmediate();
  observer.disconnect();
  const { cacheMisses, cacheBytes } = db.stats();
  const { rss, heapUsed } = process.memoryUsage();
  const figures = [
    `${micros.toFixed(1)} µs of CPU a get`,
    `${((cacheMisses - missesBefore) / reads).toFixed(2)} misses a get`,
    `cache ${toMiB(cacheBytes)} MiB`,
    `RSS ${toMiB(rss)} MiB`,
    `heap ${toMiB(heapUsed)} MiB`,
    `longest GC ${gcMsMax.toFixed(0)} ms`,
  ];
  return `${name}: ${figures.join(", ")}`;
}
