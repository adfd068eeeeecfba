/**
 * Measures data sets that are larger than the cache. `large` runs in one process. `capacity` loads
 * in one process and reads in another, to measure the time to open the database.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { latencySampleInterval } from "../../lib/latency.ts";
import {
  diskBytes,
  mebibyte,
  peakBytes,
  sampleResources,
  writtenBytesSince,
} from "../../lib/resources.ts";
import type { Metric } from "../../lib/scenario.ts";
import { runOperations } from "../drive.ts";
import { drainBackgroundWork } from "../row-runner.ts";
import { entriesPerScan, ShapeDriver, type ShapeOperation } from "../shape-driver.ts";
import type { BenchTarget } from "../target.ts";
import { openTarget } from "../targets/choice.ts";
import type { ScenarioInput } from "./input.ts";

const overwriteCallers = 128;
const warmUpSeconds = 0.3;
/** Uniform gets fill the cache for this many times the length of a row. */
const cacheFillRows = 3;
/** The no-op baseline has no background work or cache, so a short measurement is enough. */
const noopSeconds = 0.2;

type Row = readonly [name: string, value: number | undefined, unit: string];

/** Yields before each row after the load, so that the engines take turns. */
export async function* large(request: ScenarioInput): AsyncGenerator<void, Metric[]> {
  const { engine, directory, n } = request;
  const isNoop = engine.kind === "no-op";
  const seconds = isNoop ? noopSeconds : request.seconds;
  const driver = createShapeDriver(request);
  const target = await openTarget(engine, { directory, durable: false });
  const before = sampleResources();
  const dataBytes = await driver.load(target);
  const load: Row = ["load", (1000 * n) / (performance.now() - before.sampledAt), "/s"];
  if (!isNoop) await sleep(1000 * request.pauseSeconds);
  const diskAtFirstRead = diskBytes(directory);
  const reads = yield* measureReads(driver, target, seconds);
  const wait = await measureDrain(target);
  const written = writtenBytesSince(before);
  const diskAfterDrain = diskBytes(directory);
  yield;
  const overwrites = { operate: () => driver.overwrite(target) };
  const overwriteRate = await measureRate(overwrites, overwriteCallers, seconds);
  const rates: Row[] = [load, ...reads, [`overwrite ×${overwriteCallers}`, overwriteRate, "/s"]];
  const costs: Row[] = [
    ["disk / data", diskAtFirstRead / dataBytes, "×"],
    ["disk / data, after compactions", diskAfterDrain / dataBytes, "×"],
    ["bytes written / data", written === undefined ? undefined : written / dataBytes, "×"],
    ["compaction wait after the reads", wait, "s"],
    ["peak memory", peakBytes() / mebibyte, "MiB"],
  ];
  await target.close();
  return toMetrics(isNoop ? rates : [...rates, ...costs]);
}

/** Loads the data set, waits for compactions and closes the database. */
export async function capacityLoad(request: ScenarioInput): Promise<Metric[]> {
  const { engine, directory, n } = request;
  const driver = createShapeDriver(request);
  const target = await openTarget(engine, { directory, durable: false });
  const before = sampleResources();
  const dataBytes = await driver.load(target);
  const rate = (1000 * n) / (performance.now() - before.sampledAt);
  const wait = await measureDrain(target);
  await target.close();
  const written = writtenBytesSince(before);
  return toMetrics([
    ["load", rate, "/s"],
    ["compaction wait after the load", wait, "s"],
    ["disk / data", diskBytes(directory) / dataBytes, "×"],
    ["bytes written / data", written === undefined ? undefined : written / dataBytes, "×"],
    ["peak memory while loading", peakBytes() / mebibyte, "MiB"],
  ]);
}

/** Opens the database that `capacityLoad` left, and reads from it. */
export async function* capacityRead(request: ScenarioInput): AsyncGenerator<void, Metric[]> {
  const { engine, directory, seconds } = request;
  const driver = createShapeDriver(request);
  const startedAt = performance.now();
  const target = await openTarget(engine, { directory, durable: false });
  const openMs = performance.now() - startedAt;
  await driver.get(target);
  const firstGetMs = performance.now() - startedAt;
  const reads = yield* measureReads(driver, target, seconds);
  await target.close();
  return toMetrics([
    ["open", openMs, "ms"],
    ["open and first get", firstGetMs, "ms"],
    ...reads,
    ["peak memory while reading", peakBytes() / mebibyte, "MiB"],
  ]);
}

export function createShapeDriver({ engine, shape, n }: ScenarioInput): ShapeDriver {
  if (shape === undefined) throw new Error("the scenario needs a shape");
  return new ShapeDriver({ shape, n, skipVerification: engine.kind === "no-op" });
}

async function* measureReads(
  driver: ShapeDriver,
  target: BenchTarget,
  seconds: number,
): AsyncGenerator<void, Row[]> {
  const operations: [string, ShapeOperation][] = [
    ["uniform get", driver.gets(target, "uniform")],
    ["skewed get", driver.gets(target, "skewed")],
    [`scan of ${entriesPerScan} entries`, { operate: () => driver.scan(target) }],
  ];
  await measureRate(driver.gets(target, "uniform"), 1, cacheFillRows * seconds);
  const rows: Row[] = [];
  for (const [name, operation] of operations) {
    yield;
    await measureRate(operation, 1, Math.min(seconds, warmUpSeconds));
    rows.push([name, await measureRate(operation, 1, seconds), "/s"]);
  }
  return rows;
}

async function measureRate(
  operation: ShapeOperation,
  callers: number,
  secondsMax: number,
): Promise<number> {
  const startedAt = performance.now();
  const { operations, endedAt } = await runOperations({
    ...operation,
    operations: Number.POSITIVE_INFINITY,
    secondsMax,
    callers,
    sampleEvery: latencySampleInterval,
  });
  return (1000 * operations) / (endedAt - startedAt);
}

/** Waits for flushes and compactions, and returns the duration in seconds. */
async function measureDrain(target: BenchTarget): Promise<number> {
  const startedAt = performance.now();
  return ((await drainBackgroundWork(target, startedAt)) - startedAt) / 1000;
}

function toMetrics(rows: readonly Row[]): Metric[] {
  return rows.flatMap(([name, value, unit]) =>
    value === undefined ? [] : [{ name, value, unit }],
  );
}
