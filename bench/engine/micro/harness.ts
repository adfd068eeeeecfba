/**
 * Runs a microbenchmark suite with the benny library. benny calls each case during
 * registration, so cases must tolerate extra calls. benny's reporters are not used, because they
 * write terminal escape codes even to pipes.
 */

import benny from "benny";
import { Cleanup } from "../../lib/cleanup.ts";
import type { MicroResult } from "../../report/report.ts";

export interface MicroCase {
  readonly name: string;
  /** Fast operations are repeated within one call to amortize the call overhead. */
  readonly operationsPerCall: number;
  readonly run: () => void | Promise<void>;
}

/** The input of the child process that runs one suite. */
export interface MicroTask {
  readonly name: string;
  /** A temporary directory, which the parent removes. */
  readonly directory: string;
  /** Node addresses. Empty except for the cluster suite. */
  readonly endpoints: readonly string[];
}

export interface MicroSuite {
  readonly name: string;
  readonly prepare: (
    task: MicroTask,
    cleanup: Cleanup,
  ) => Promise<readonly MicroCase[]> | readonly MicroCase[];
}

export async function runMicroSuite(suite: MicroSuite, task: MicroTask): Promise<MicroResult[]> {
  await using cleanup = new Cleanup();
  const cases = await suite.prepare(task, cleanup);
  const summary = await benny.suite(
    suite.name,
    ...cases.map(({ name, run }) => benny.add(name, run, { minSamples: 20, maxTime: 1 })),
  );
  return summary.results.map(({ name, details, margin }): MicroResult => {
    const operationsPerCall =
      cases.find((candidate) => candidate.name === name)?.operationsPerCall ?? 1;
    return {
      suite: suite.name,
      name,
      nanoseconds: (1e9 * details.mean) / operationsPerCall,
      marginPercent: margin,
    };
  });
}
