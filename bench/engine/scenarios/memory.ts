/** Measures resident memory while loading n keys and reading at random, with default options. */
import { hashToRange, keyAt, ValuePool } from "../../lib/keys.ts";
import { peakBytes, resetPeakMemory } from "../../lib/resources.ts";
import type { BenchMetric, ScenarioInput } from "../../lib/scenario.ts";
import { loadAndQuiesce } from "../load.ts";
import { getTarget } from "../targets/all.ts";

const mebibyte = 2 ** 20;
const residentMebibytesMax = 400;
const readsMax = 3_000_000;

export async function memory(request: ScenarioInput): Promise<BenchMetric[]> {
  const { engine, n, directory } = request;
  const values = new ValuePool(request.valueBytes);
  resetPeakMemory();
  const before = process.memoryUsage().rss;
  const target = await getTarget(engine).open({ directory, durable: false });
  await loadAndQuiesce({ target, n, values });
  const loadPeakBytes = peakBytes();
  resetPeakMemory();
  for (let i = 0; i < Math.min(n, readsMax); i++) await target.get(keyAt(hashToRange(i, n)));
  const readPeakBytes = peakBytes();
  await target.close();
  const goal = { goal: { most: residentMebibytesMax } };
  return [
    { engine, name: "before opening", value: before / mebibyte, unit: "MiB" },
    { engine, name: "peak while loading", value: loadPeakBytes / mebibyte, unit: "MiB", ...goal },
    { engine, name: "peak while reading", value: readPeakBytes / mebibyte, unit: "MiB", ...goal },
  ];
}
