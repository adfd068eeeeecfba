/** Runs an engine scenario in child processes, with engines interleaved. */

import { runChildForResult } from "../lib/child-process.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchProgress } from "../lib/output.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import { baselineName, everwriteName } from "../report/table.ts";
import { type DatasetSize, estimateLoadSeconds } from "./estimate.ts";
import { compareSizes } from "./scenarios/growth.ts";

export const engineScenarioNames = [
  "growth",
  "loop",
  "paced",
  "memory",
  "recovery",
  "cold",
] as const;
export type EngineScenarioName = (typeof engineScenarioNames)[number];

export interface ScenarioRunOptions {
  /** Name of the benchmark scenario. */
  readonly scene: EngineScenarioName;
  /** Engines to run. The `recovery` and `cold` scenarios ignore the list and run only Everwrite. */
  readonly engines: readonly string[];
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** The read workloads of the `growth` scenario (all if empty), and the time limit of each. */
  readonly selectedWorkloads: readonly string[];
  readonly secondsMax: number;
  readonly directory: string;
  readonly progress: BenchProgress;
}

const minutesMax = 60;
const everwriteOnlyScenarios: readonly EngineScenarioName[] = ["recovery", "cold"];

export async function runEngineScenario(request: ScenarioRunOptions): Promise<ScenarioReport> {
  const { scene, n, valueBytes, rounds, progress } = request;
  const engines = selectEngines(scene, request.engines);
  const facts: BenchMetric[] = [];
  const failures: string[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const engine of engines) {
      progress.beginStep(`${scene}, round ${round} of ${rounds}: ${engine}`);
      try {
        facts.push(...(await runRound(request, engine)));
      } catch (error) {
        failures.push(`${engine}: ${error instanceof Error ? error.message : String(error)}`);
      }
      progress.endStep(estimateRoundSeconds(scene, request));
    }
  }
  return { scene, n, valueBytes, facts, failures };
}

export function estimateScenarioSeconds(
  scene: EngineScenarioName,
  request: DatasetSize & { readonly engines: readonly string[]; readonly rounds: number },
): number {
  const times = selectEngines(scene, request.engines).length * request.rounds;
  return times * estimateRoundSeconds(scene, request);
}

function selectEngines(scene: EngineScenarioName, engines: readonly string[]): readonly string[] {
  if (everwriteOnlyScenarios.includes(scene)) return [everwriteName];
  return engines.filter((name) => name !== baselineName || scene === "paced");
}

function estimateRoundSeconds(scene: EngineScenarioName, { n, valueBytes }: DatasetSize): number {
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
    default:
      return unreachable(scene);
  }
}

function unreachable(scene: never): never {
  throw new Error(`unknown scenario ${String(scene)}`);
}

async function runRound(request: ScenarioRunOptions, engine: string): Promise<BenchMetric[]> {
  const { scene, n, valueBytes, selectedWorkloads, secondsMax } = request;
  const runInChild = (phase: string, directory: string): Promise<BenchMetric[]> => {
    const argument = JSON.stringify({
      scene: phase,
      engine,
      n,
      valueBytes,
      selectedWorkloads,
      secondsMax,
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
