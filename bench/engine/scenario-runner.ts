/** Runs an engine scenario in child processes, with engines interleaved. */

import { runChildForResult } from "../lib/child-process.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchProgress } from "../lib/output.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import { baselineName, everwriteName } from "../report/table.ts";
import { type DatasetSize, estimateLoadSeconds } from "./estimate.ts";
import { compareSizes } from "./scenarios/growth.ts";

/** The scenarios that use db_bench's keys and values. `bench all` runs them. */
export const dbBenchScenarioNames = [
  "growth",
  "loop",
  "paced",
  "memory",
  "recovery",
  "cold",
] as const;
/** The scenarios that use the data sets of lib/shapes.ts. */
export const shapeScenarioNames = ["large", "mixed", "capacity"] as const;
export const engineScenarioNames = [...dbBenchScenarioNames, ...shapeScenarioNames] as const;
export type EngineScenarioName = (typeof engineScenarioNames)[number];

/** The settings that determine a scenario's duration. */
interface ScenarioSize extends DatasetSize {
  /** Time limit of each workload. */
  readonly secondsMax: number;
  /** Time between the load and the first read of the `large` scenario. */
  readonly pauseSeconds: number | undefined;
}

export interface ScenarioRunOptions extends ScenarioSize {
  /** Name of the benchmark scenario. */
  readonly scene: EngineScenarioName;
  /** Engines to run. The `recovery` and `cold` scenarios ignore the list and run only Everwrite. */
  readonly engines: readonly string[];
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** The read workloads of the `growth` scenario (all if empty). */
  readonly selectedWorkloads: readonly string[];
  readonly directory: string;
  readonly progress: BenchProgress;
}

/** A child process may run this long, plus `timeoutFactor` times its estimated duration. */
const timeoutMarginMinutes = 60;
const timeoutFactor = 10;
const defaultPauseSeconds = 10;
const everwriteOnlyScenarios: readonly EngineScenarioName[] = ["recovery", "cold"];

export async function runEngineScenario(request: ScenarioRunOptions): Promise<ScenarioReport> {
  const { scene, n, valueBytes, shape, rounds, progress } = request;
  const engines = selectEngines(scene, request.engines);
  const metrics: BenchMetric[] = [];
  const title = shape === undefined ? scene : `${scene} ${shape}`;
  const failures: string[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const engine of engines) {
      progress.beginStep(`${title}, round ${round} of ${rounds}: ${engine}`);
      try {
        metrics.push(...(await runRound(request, engine)));
      } catch (error) {
        failures.push(`${engine}: ${error instanceof Error ? error.message : String(error)}`);
      }
      progress.endStep(estimateRoundSeconds(scene, request, engine));
    }
  }
  const facts = metrics.filter(({ atSeconds }) => atSeconds === undefined);
  const series = metrics.filter(({ atSeconds }) => atSeconds !== undefined);
  return { scene, n, valueBytes, shape, facts, ...(series.length > 0 && { series }), failures };
}

export function estimateScenarioSeconds(
  scene: EngineScenarioName,
  request: ScenarioSize & { readonly engines: readonly string[]; readonly rounds: number },
): number {
  const durations = selectEngines(scene, request.engines).map((engine) =>
    estimateRoundSeconds(scene, request, engine),
  );
  return request.rounds * durations.reduce((sum, seconds) => sum + seconds, 0);
}

function selectEngines(scene: EngineScenarioName, engines: readonly string[]): readonly string[] {
  if (everwriteOnlyScenarios.includes(scene)) return [everwriteName];
  return engines.filter((name) => name !== baselineName || scene === "paced" || scene === "large");
}

function estimateRoundSeconds(
  scene: EngineScenarioName,
  size: ScenarioSize,
  engine: string,
): number {
  const { n, valueBytes, secondsMax, pauseSeconds = defaultPauseSeconds } = size;
  const load = 2 + estimateLoadSeconds({ n, valueBytes });
  const awaitedReads = 100_000;
  switch (scene) {
    case "growth":
      return 1.1 * load + (20 * (n / 10)) / awaitedReads;
    case "loop":
      return 1.5 * load;
    case "paced":
      return Math.min(300, n / 50_000) + 1;
    case "memory":
      return load + Math.min(n, 3_000_000) / awaitedReads;
    case "recovery":
      return load + 5;
    case "cold":
      return load + 6;
    case "large":
      return engine === baselineName ? 2 + n / 2e6 : load + pauseSeconds + 4 * secondsMax;
    case "mixed":
      return load + secondsMax;
    case "capacity":
      return 1.5 * load + 3 * secondsMax;
    default:
      return unreachable(scene);
  }
}

function unreachable(scene: never): never {
  throw new Error(`unknown scenario ${String(scene)}`);
}

async function runRound(request: ScenarioRunOptions, engine: string): Promise<BenchMetric[]> {
  const { scene, n, valueBytes, shape, selectedWorkloads, secondsMax } = request;
  const { pauseSeconds = defaultPauseSeconds } = request;
  const minutesMax =
    timeoutMarginMinutes + (timeoutFactor * estimateRoundSeconds(scene, request, engine)) / 60;
  const runInChild = (phase: string, directory: string): Promise<BenchMetric[]> => {
    const argument = JSON.stringify({
      scene: phase,
      engine,
      n,
      valueBytes,
      shape,
      selectedWorkloads,
      secondsMax,
      pauseSeconds,
      directory,
    });
    return runChildForResult<BenchMetric[]>({
      script: "scene-child",
      argument,
      minutesMax,
      allowSigkill: true,
    });
  };
  const inTempDirectory = (
    use: (runPhase: (phase: string) => Promise<BenchMetric[]>) => Promise<BenchMetric[]>,
  ) =>
    withTempDirectory(request.directory, (directory) =>
      use((phase) => runInChild(phase, directory)),
    );
  if (scene === "growth") {
    const small = await inTempDirectory((runPhase) => runPhase("growthSmall"));
    return compareSizes(small, await inTempDirectory((runPhase) => runPhase("growthLarge")));
  }
  if (scene === "capacity") {
    return inTempDirectory(async (runPhase) => [
      ...(await runPhase("capacityLoad")),
      ...(await runPhase("capacityRead")),
    ]);
  }
  if (scene !== "recovery") return inTempDirectory((runPhase) => runPhase(scene));
  const replayed = await inTempDirectory(async (runPhase) => {
    await runPhase("writeLog");
    return runPhase("replayLog");
  });
  const opened = await inTempDirectory(async (runPhase) => {
    await runPhase("writeAll");
    return [...(await runPhase("openClean")), ...(await runPhase("openKilled"))];
  });
  return [...replayed, ...opened];
}
