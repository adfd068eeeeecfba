/**
 * Compares the read rates of a small database (n / 10 keys) and a large one (n keys). Each runs the
 * same number of reads in a new process, so that JIT warm-up is comparable. Also measures the rate
 * of loading the keys in random order, including the wait for compactions.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { ValuePool } from "../../lib/keys.ts";
import { rowLabel } from "../../lib/measurement.ts";
import { diskBytes, sampleResources } from "../../lib/resources.ts";
import type { BenchMetric, ScenarioInput } from "../../lib/scenario.ts";
import { workloads } from "../../lib/workloads.ts";
import { datasetBytes, loadAndQuiesce, loadDatabase, quiesce } from "../load.ts";
import { measureWorkload } from "../row-runner.ts";
import type { BenchTarget } from "../target.ts";
import { getTarget } from "../targets/all.ts";

const workloadSecondsMax = 10;
const retainedReadRatePercentMin = 75;

/** Measures reads with n / 10 keys. */
export async function growthSmall(request: ScenarioInput): Promise<BenchMetric[]> {
  const n = Math.floor(request.n / 10);
  return withTarget(request, "small", async (target, directory) => {
    await loadAndQuiesce({ target, n, values: new ValuePool(request.valueBytes) });
    return measureReadRates({ request, target, directory, n });
  });
}

/** Measures the rate of loading n keys, and then the read rates. */
export async function growthLarge(request: ScenarioInput): Promise<BenchMetric[]> {
  return withTarget(request, "large", async (target, directory) => {
    const loaded = await timedLoad(request, target, directory);
    await quiesce(target);
    return [...loaded, ...(await measureReadRates({ request, target, directory, n: request.n }))];
  });
}

/** Reports each read rate for the small and the large database, and their ratio in percent. */
export function compareSizes(
  small: readonly BenchMetric[],
  large: readonly BenchMetric[],
): BenchMetric[] {
  return large.flatMap((metric): BenchMetric[] => {
    const before = small.find(({ name }) => name === metric.name);
    if (before === undefined) return [metric];
    const { engine, name } = metric;
    const retained = { engine, name: `${name}, kept`, value: (100 * metric.value) / before.value };
    return [
      { ...before, name: `${name}, a tenth of the keys` },
      { ...metric, name: `${name}, all keys` },
      { ...retained, unit: "%", goal: { least: retainedReadRatePercentMin } },
    ];
  });
}

async function timedLoad(
  { engine, n, valueBytes }: ScenarioInput,
  target: BenchTarget,
  directory: string,
): Promise<BenchMetric[]> {
  const values = new ValuePool(valueBytes);
  const before = sampleResources();
  let lastTenthAt = before.sampledAt;
  let lastBatchAt = before.sampledAt;
  const ended = await loadDatabase({
    target,
    n,
    values,
    onBatch: (entries) => {
      lastBatchAt = performance.now();
      if (entries <= 0.9 * n) lastTenthAt = lastBatchAt;
    },
  });
  const after = sampleResources();
  const userBytes = datasetBytes(n, values);
  const facts: BenchMetric[] = [
    metric("load, drained", (1000 * n) / (ended - before.sampledAt), "/s"),
    metric("load, last tenth", (1000 * (n / 10)) / (lastBatchAt - lastTenthAt), "/s"),
    metric("load, last tenth with drain", (1000 * (n / 10)) / (ended - lastTenthAt), "/s"),
    metric("drain behind the load", (ended - lastBatchAt) / 1000, "s"),
    metric("space amplification", diskBytes(directory) / userBytes, "×"),
  ];
  if (after.writtenBytes !== undefined && before.writtenBytes !== undefined) {
    const written = after.writtenBytes - before.writtenBytes;
    facts.push(metric("write amplification", written / userBytes, "×"));
  }
  return facts;

  function metric(name: string, value: number, unit: string): BenchMetric {
    return { engine, name, value, unit };
  }
}

interface ReadRatesOptions {
  readonly request: ScenarioInput;
  readonly target: BenchTarget;
  readonly directory: string;
  /** Number of keys in the data set. */
  readonly n: number;
}

async function measureReadRates({
  request,
  target,
  directory,
  n,
}: ReadRatesOptions): Promise<BenchMetric[]> {
  const { engine, selectedWorkloads } = request;
  const facts: BenchMetric[] = [];
  const values = new ValuePool(request.valueBytes);
  const secondsMax = Math.min(workloadSecondsMax, request.secondsMax);
  const operations = Math.floor(request.n / 10);
  const reads = workloads.filter(
    ({ name, plan, durability, warmsUp }) =>
      plan === "stored" &&
      durability === "read" &&
      warmsUp &&
      (selectedWorkloads.length === 0 || selectedWorkloads.includes(name)),
  );
  for (const workload of reads) {
    for (const callers of workload.callers) {
      const dataset = { target, workload, callers, n, operations, values, secondsMax, directory };
      const measured = await measureWorkload({
        ...dataset,
        seed: callers,
        skipVerification: false,
      });
      const name = rowLabel({ workload: workload.name, callers, n, valueBytes: values.bytes });
      if (measured !== undefined) facts.push({ engine, name, value: measured.rate, unit: "/s" });
    }
  }
  return facts;
}

async function withTarget<T>(
  { engine, directory }: ScenarioInput,
  name: string,
  use: (target: BenchTarget, directory: string) => Promise<T>,
): Promise<T> {
  const path = join(directory, name);
  mkdirSync(path);
  const target = await getTarget(engine).open({ directory: path, durable: false });
  try {
    return await use(target, path);
  } finally {
    await target.close();
  }
}
