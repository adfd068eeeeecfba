/** `bench cluster overload`: runs each selected load on a new deployment of each target. */
import type { BenchOutput, BenchProgress } from "../../lib/output.ts";
import type { BenchMetric } from "../../lib/scenario.ts";
import type { ReportWriter } from "../../report/report.ts";
import type { ClusterBenchOptions } from "../options.ts";
import { type OverloadCase, selectCases, type Target } from "../overload-options.ts";
import { type Deployment, type DeploymentOptions, withDeployment } from "./deployment.ts";
import {
  figuresTable,
  findMisses,
  type LoadRecording,
  loadFigures,
  memoryFigure,
  patchFigures,
} from "./figures.ts";
import { type Outcomes, readDuring } from "./outcomes.ts";
import { describePatchLoad, patchLoads, writeDuring } from "./patches.ts";

interface PlannedCase extends OverloadCase {
  readonly seconds: number;
}

interface SuiteContext {
  readonly options: ClusterBenchOptions;
  readonly directory: string;
  readonly output: BenchOutput;
  readonly results: ReportWriter;
  readonly progress: BenchProgress;
}

type Report = (name: string, figures: readonly BenchMetric[], errors?: readonly string[]) => void;

const estimatedSetupSeconds = 8;
const estimatedCallsPerSecond = 12_000;

export function planOverload({ parts, overload, seconds }: ClusterBenchOptions): PlannedCase[] {
  if (!parts.includes("overload")) return [];
  const burstSeconds = 2 * (seconds + overload.burstCalls / estimatedCallsPerSecond);
  return selectCases(overload).map(({ target, load }) => ({
    target,
    load,
    seconds: estimatedSetupSeconds + (load === "burst" ? burstSeconds : overload.seconds),
  }));
}

/** Prints a table for each load. Each missed goal becomes a failure in `results`. */
export async function runOverload(
  cases: readonly PlannedCase[],
  { options, directory, output, results, progress }: SuiteContext,
): Promise<void> {
  const { overload, valueBytes } = options;
  const task = { ...overload, valueBytes, capacitySeconds: options.seconds };
  const capacities = new Map<Target, number>();
  const misses: string[] = [];
  const save = (
    title: string,
    facts: readonly BenchMetric[],
    failures: readonly string[],
  ): void => {
    const scene = `overload, ${title}`;
    results.add({ scenes: [{ scene, n: overload.burstCalls, valueBytes, facts, failures }] });
    misses.push(...failures.map((failure) => `missed: ${title}: ${failure}`));
  };
  for (const { target, load, seconds } of cases) {
    const setup = { target, load, directory, task };
    const report: Report = (name, figures, errors = []) => {
      const title = `${target}, ${name}`;
      output.print(["", figuresTable(title, figures), ...errors].join("\n"));
      save(title, figures, findMisses(figures));
    };
    progress.beginStep(`overload, ${target}, ${load}`);
    try {
      if (load === "burst") await withDeployment(setup, (nodes) => runBursts(nodes, report));
      else if (load === "patch") await withDeployment(setup, (nodes) => runPatches(nodes, report));
      else {
        const capacity = capacities.get(target) ?? (await measureSlowCapacity(setup));
        capacities.set(target, capacity);
        await runOpenLoop(setup, capacity, report);
      }
    } catch (error) {
      save(`${target}, ${load}`, [], [`not measured: ${String(error)}`]);
    }
    progress.endStep(seconds);
  }
  if (cases.length > 0) output.print(`\n${misses.join("\n") || "overload: every goal is met"}`);
}

/** Measures capacity after the bursts, so that the nodes are cold for the first. */
async function runBursts(deployment: Deployment, report: Report): Promise<void> {
  const { generator } = deployment;
  const recordings = new Map<"set" | "get", LoadRecording>();
  for (const kind of ["set", "get"] as const) {
    await generator.call("startBurst", kind);
    recordings.set(kind, await recordLoad(deployment));
  }
  for (const [kind, recording] of recordings) {
    const capacity = await generator.call("measureCapacity", kind);
    const figures = loadFigures(recording, { capacity, syncMs: 0, mayRefuse: false });
    report(
      `burst of ${kind}s`,
      figures,
      describeErrors({ load: recording.outcomes, ...recording.readers }),
    );
  }
  report("waiting set", [memoryFigure(await generator.call("measureWaitingCall"))]);
}

async function runPatches(deployment: Deployment, report: Report): Promise<void> {
  const { generator, reader, electLeaders, takeChanges, takeLongestTurnMs } = deployment;
  await electLeaders();
  for (const load of patchLoads) {
    await generator.call("preparePatches", load);
    await takeChanges();
    takeLongestTurnMs();
    const sent = generator.call("sendPatches");
    const writer = await writeDuring(reader, sent);
    const [outcomes, turnMs] = [await sent, takeLongestTurnMs()];
    const figures = patchFigures(outcomes, writer, await takeChanges(), turnMs);
    report(
      describePatchLoad(load),
      figures,
      describeErrors({ load: outcomes, "other keys": writer }),
    );
  }
}

/** Uses its own deployment, so that the nodes of each open loop are cold. */
function measureSlowCapacity(setup: DeploymentOptions): Promise<number> {
  const task = { ...setup.task, clients: 1 };
  return withDeployment({ ...setup, load: "native", task }, async ({ generator, electLeaders }) => {
    // Elections wait for syncs, which would lower the capacity.
    await electLeaders();
    return generator.call("measureCapacity", "set");
  });
}

function runOpenLoop(setup: DeploymentOptions, capacity: number, report: Report): Promise<void> {
  const { factor, syncMs } = setup.task;
  return withDeployment(setup, async (deployment) => {
    await deployment.generator.call("startOpenLoop", factor * capacity);
    const recording = await recordLoad(deployment);
    const figures = loadFigures(recording, { capacity, syncMs, mayRefuse: true });
    report(
      `${setup.load} at ${factor} × capacity`,
      figures,
      describeErrors({ load: recording.outcomes, ...recording.readers }),
    );
  });
}

async function recordLoad({ generator, reader, takeChanges }: Deployment): Promise<LoadRecording> {
  const load = generator.call("finish");
  const other = await readDuring(reader, load);
  const [outcomes, same] = await load;
  const readers = { "same client": same, "other process": other };
  return { outcomes, readers, ...(await takeChanges()) };
}

function describeErrors(bySource: Record<string, Outcomes>): string[] {
  return Object.entries(bySource).flatMap(([source, { errors }]) =>
    errors.map((error) => `  ${source}: ${error}`),
  );
}
