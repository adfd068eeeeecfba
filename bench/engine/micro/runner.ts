/** `bench micro`: runs each microbenchmark suite in a separate process. */

import { runChildForResult } from "../../lib/child-process.ts";
import type { BenchProgress } from "../../lib/output.ts";
import type { MicroResult } from "../../report/report.ts";
import { alignColumns } from "../../report/table.ts";

const suiteTimeoutMinutes = 5;
/** Estimated duration of a suite: setup, plus a few cases of about one second. */
const suiteSeconds = 8;
export const microSuiteNames = [
  "block-search",
  "filter",
  "memtable",
  "record",
  "checksum",
] as const;

export async function runMicro(
  names: readonly string[],
  progress: BenchProgress,
): Promise<MicroResult[]> {
  const results: MicroResult[] = [];
  for (const name of names) {
    progress.beginStep(`micro: ${name}`);
    const argument = JSON.stringify(name);
    results.push(
      ...(await runChildForResult<MicroResult[]>({
        script: "micro-child",
        argument,
        minutesMax: suiteTimeoutMinutes,
      })),
    );
    progress.endStep(suiteSeconds);
  }
  return results;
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
