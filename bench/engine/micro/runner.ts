/** `bench micro`: runs each microbenchmark suite in a separate process. */

import { stopAll } from "../../cluster/servers.ts";
import { spawnBenchCluster } from "../../cluster/stores/everwrite.ts";
import { runChildForResult } from "../../lib/child-process.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import type { BenchProgress } from "../../lib/output.ts";
import type { MicroResult } from "../../report/report.ts";
import { alignColumns } from "../../report/table.ts";
import type { MicroTask } from "./harness.ts";

const suiteTimeoutMinutes = 5;
/** Estimated duration of a suite: setup, plus a few cases of about one second. */
const suiteSeconds = 8;
export const microSuiteNames = [
  "block-search",
  "filter",
  "memtable",
  "record",
  "checksum",
  "json",
  "engine",
  "cluster",
] as const;

export async function runMicro(
  names: readonly string[],
  parentDirectory: string,
  progress: BenchProgress,
): Promise<MicroResult[]> {
  const results: MicroResult[] = [];
  for (const name of names) {
    progress.beginStep(`micro: ${name}`);
    results.push(...(await withTempDirectory(parentDirectory, (path) => runSuite(name, path))));
    progress.endStep(suiteSeconds);
  }
  return results;
}

async function runSuite(name: string, directory: string): Promise<MicroResult[]> {
  // The parent starts the nodes, so that it can stop them even if the child is killed.
  const nodes =
    name === "cluster" ? await spawnBenchCluster({ directory, nodes: 3, durability: "os" }) : [];
  const task: MicroTask = { name, directory, endpoints: nodes.map(({ address }) => address) };
  try {
    return await runChildForResult<MicroResult[]>({
      script: "micro-child",
      argument: JSON.stringify(task),
      minutesMax: suiteTimeoutMinutes,
    });
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

export function estimateMicroSeconds(names: readonly string[]): number {
  return names.length * suiteSeconds;
}

export function microTable(results: readonly MicroResult[]): string {
  const lines = results.map(({ suite, name, nanoseconds, marginPercent }) => [
    `${suite}: ${name}`,
    nanoseconds >= 1000 ? nanoseconds.toFixed(0) : nanoseconds.toPrecision(3),
    `±${marginPercent.toFixed(1)} %`,
    Math.round(1e9 / nanoseconds).toLocaleString("en-US"),
  ]);
  return alignColumns([["micro", "ns/op", "margin", "ops/s"], ...lines]);
}
