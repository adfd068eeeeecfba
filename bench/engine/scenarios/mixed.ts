/**
 * Runs gets, short scans and overwrites without idle time, starting directly after a load. Reports
 * throughput, latency and table counts for each interval, to show whether compaction keeps up.
 */

import { Xorshift32 } from "../../lib/keys.ts";
import { diskBytes, mebibyte, peakBytes } from "../../lib/resources.ts";
import type { Metric } from "../../lib/scenario.ts";
import { medianAndRange } from "../../lib/statistics.ts";
import { runOperations } from "../drive.ts";
import { openTarget } from "../targets/choice.ts";
import type { ScenarioInput } from "./input.ts";
import { createShapeDriver } from "./large.ts";

const getPercent = 50;
const scanPercent = 5;
const callers = 16;
const intervalsMax = 30;
/** Maps a key of `engineStats()` to the name of its metric. */
const tableCountNames = {
  level0Tables: "level 0 tables",
  tables: "tables",
  sortedRuns: "sorted runs",
};

export async function mixed(request: ScenarioInput): Promise<Metric[]> {
  const { engine, directory, seconds: secondsMax } = request;
  const driver = createShapeDriver(request);
  const target = await openTarget(engine, { directory, durable: false });
  const dataBytes = await driver.load(target);
  const random = new Xorshift32(2);
  const operate = (): unknown => {
    const draw = random.below(100);
    if (draw < getPercent) return driver.get(target);
    return draw < getPercent + scanPercent ? driver.scan(target) : driver.overwrite(target);
  };
  const loop = { operate, operations: Number.POSITIVE_INFINITY, callers };
  const intervals = Math.min(intervalsMax, secondsMax);
  const series: Metric[] = [];
  for (let interval = 1; interval <= intervals; interval++) {
    const startedAt = performance.now();
    const result = await runOperations({
      ...loop,
      secondsMax: secondsMax / intervals,
      sampleEvery: 1,
    });
    const atSeconds = Math.round((interval * secondsMax) / intervals);
    const add = (name: string, value: number, unit: string) =>
      series.push({ name, value, unit, atSeconds });
    const { p999Ms, maxMs } = result.latencies.percentiles();
    add("throughput", (1000 * result.operations) / (result.endedAt - startedAt), "/s");
    add("p99.9", p999Ms, "ms");
    add("max", maxMs, "ms");
    const stats = target.engineStats?.() ?? {};
    for (const [key, name] of Object.entries(tableCountNames)) {
      const count = stats[key];
      if (typeof count === "number") add(name, count, "");
    }
    add("disk / data", diskBytes(directory) / dataBytes, "×");
  }
  const peak = { name: "peak memory", value: peakBytes() / mebibyte, unit: "MiB" };
  await target.close();
  return [...summarize(series), peak, ...series];
}

/** Returns the median and the worst value of each metric, over all intervals. */
function summarize(series: readonly Metric[]): Metric[] {
  const distinct = new Map(series.map((metric) => [metric.name, metric]));
  return [...distinct.values()].flatMap(({ name, unit }) => {
    const values = series.filter((metric) => metric.name === name).map(({ value }) => value);
    const { median, min, max } = medianAndRange(values)!;
    return [
      { name: `${name}, median interval`, value: median, unit },
      { name: `${name}, worst interval`, value: unit === "/s" ? min : max, unit },
    ];
  });
}
