/** Expands a command into the benchmarks to run, and estimates their duration. */

import type { DatasetSize } from "./estimate.ts";
import { estimateMicroSeconds, microSuiteNames } from "./micro/runner.ts";
import type { BenchOptions } from "./options.ts";
import { estimateStagesSeconds } from "./rounds.ts";
import {
  dbBenchScenarioNames,
  type EngineScenarioName,
  estimateScenarioSeconds,
} from "./scenario-runner.ts";
import type { TargetAdapter } from "./target.ts";

export interface BenchSchedule {
  readonly suites: readonly string[];
  /** Data sets for the engine comparison. */
  readonly sizes: readonly DatasetSize[];
  readonly scenarios: readonly (DatasetSize & { readonly scene: EngineScenarioName })[];
}

export function buildSchedule({ command, operands, sizes }: BenchOptions): BenchSchedule {
  const none: BenchSchedule = { suites: [], sizes: [], scenarios: [] };
  switch (command) {
    case "all": {
      const n = sizes[0]?.n ?? 0;
      const large = { n: 10 * n, valueBytes: 100 };
      return {
        suites: microSuiteNames,
        sizes: [...[100, 1024, 4096].map((valueBytes) => ({ n, valueBytes })), large],
        scenarios: dbBenchScenarioNames.map((scene) => ({ scene, ...large })),
      };
    }
    case "micro":
      return { ...none, suites: operands.length > 0 ? operands : microSuiteNames };
    case "engine":
      return { ...none, sizes };
    case "compare":
    case "chart":
      return none;
    default:
      return { ...none, scenarios: sizes.map((dataset) => ({ scene: command, ...dataset })) };
  }
}

export function estimateScheduleSeconds(
  { suites, sizes, scenarios }: BenchSchedule,
  options: BenchOptions,
  targets: readonly TargetAdapter[],
): number {
  const { rounds, secondsMax, pauseSeconds } = options;
  const engines = targets.map(({ name }) => name);
  const speeds = targets.map(({ relativeSpeed = 1 }) => relativeSpeed);
  const durations = scenarios.map((scene) =>
    estimateScenarioSeconds(scene.scene, { ...scene, engines, rounds, secondsMax, pauseSeconds }),
  );
  return (
    estimateMicroSeconds(suites) +
    estimateStagesSeconds({ ...options, sizes, speeds }) +
    durations.reduce((sum, seconds) => sum + seconds, 0)
  );
}
