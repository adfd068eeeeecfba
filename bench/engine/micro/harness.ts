/**
 * Runs a microbenchmark suite with the benny library. benny calls each case once during
 * registration, so cases must tolerate an extra call. benny's reporters are not used, because they
 * write terminal escape codes even to pipes.
 */
import { loadTool } from "../../lib/peers.ts";
import type { MicroResult } from "../../report/report.ts";

export interface MicroCase {
  readonly name: string;
  /** Fast operations are repeated within one call to amortize the call overhead. */
  readonly operationsPerCall: number;
  readonly run: () => void;
}

export interface MicroSuite {
  readonly name: string;
  readonly prepare: () => Promise<readonly MicroCase[]> | readonly MicroCase[];
}

type BennyModule = typeof import("benny");

export const microPackage = "benny";

export async function runMicroSuite(suite: MicroSuite): Promise<MicroResult[]> {
  const benny = await loadTool<BennyModule>(microPackage, () => import("benny"));
  const cases = await suite.prepare();
  const summary = await benny.suite(
    suite.name,
    ...cases.map(({ name, run }) => benny.add(name, run, { minSamples: 20, maxTime: 1 })),
  );
  return summary.results.map(({ name, ops, margin }): MicroResult => {
    const operationsPerCall =
      cases.find((candidate) => candidate.name === name)?.operationsPerCall ?? 1;
    return {
      suite: suite.name,
      name,
      nanoseconds: 1e9 / (ops * operationsPerCall),
      marginPercent: margin,
    };
  });
}
