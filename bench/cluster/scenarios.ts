/** Selects the cluster scenarios, which run only on Everwrite, and estimates their duration. */

import { hasJobControl } from "../../src/process/child-processes.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchMetric } from "../lib/scenario.ts";
import { measureCosts } from "./costs.ts";
import {
  measureAntiEntropy,
  measureCompaction,
  measureJoin,
  measureLeave,
} from "./faults/background-work.ts";
import { measureFrozenNode, measureKilledNode } from "./faults/node-failures.ts";
import type { FaultOptions } from "./faults/recording.ts";
import { measureRouting } from "./faults/routing.ts";
import { leadersKeyCount, measureLeaderChanges } from "./leaders.ts";
import type { ClusterBenchOptions } from "./options.ts";
import { measureVersionBytes } from "./versions.ts";

export interface PlannedScenario {
  /** Name of the benchmark scenario. */
  readonly scene: string;
  /** Number of keys in the data set. */
  readonly n: number;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** Estimated duration of one round. */
  readonly seconds: number;
  readonly execute: (round: number) => Promise<BenchMetric[]>;
}

interface Fault {
  readonly name: string;
  /** Estimated duration, as a multiple of `--seconds`. */
  readonly durationMultiplier: number;
  readonly execute: (request: FaultOptions) => Promise<BenchMetric[]>;
}

const faults: readonly Fault[] = [
  { name: "routing", durationMultiplier: 8, execute: measureRouting },
  { name: "frozen", durationMultiplier: 3, execute: measureFrozenNode },
  { name: "killed", durationMultiplier: 2, execute: measureKilledNode },
  { name: "joining", durationMultiplier: 5, execute: measureJoin },
  { name: "leaving", durationMultiplier: 5, execute: measureLeave },
  { name: "exchange", durationMultiplier: 5, execute: measureAntiEntropy },
  { name: "compaction", durationMultiplier: 2, execute: measureCompaction },
];
const estimatedStartupSeconds = 10;
const estimatedTombstoneGcSeconds = 20;
const preloadKeysPerSecond = 8_000;

export function planScenarios(options: ClusterBenchOptions, directory: string): PlannedScenario[] {
  const { parts } = options;
  return [
    ...(parts.includes("costs") || parts.includes("profile")
      ? [planCosts(options, directory)]
      : []),
    ...(parts.includes("costs") ? [planVersions(options, directory)] : []),
    ...(parts.includes("faults") ? planFaults(options, directory) : []),
    ...(parts.includes("leaders") ? planLeaders(options, directory) : []),
  ];
}

function planLeaders(options: ClusterBenchOptions, parent: string): PlannedScenario[] {
  const { valueBytes, leadersSeconds: seconds, warmUpSeconds } = options;
  const load = { valueBytes, seconds, warmUpSeconds, callers: Math.max(...options.callers) };
  return options.nodes.map((nodes) => ({
    scene: `leaders, ${nodes} nodes`,
    n: leadersKeyCount,
    rounds: 1,
    seconds: estimatedStartupSeconds + warmUpSeconds + seconds,
    execute: () =>
      withTempDirectory(parent, (directory) => measureLeaderChanges({ ...load, nodes, directory })),
  }));
}

function planCosts(options: ClusterBenchOptions, directory: string): PlannedScenario {
  const { costKeys: n, valueBytes, seconds, warmUpSeconds, rounds, parts } = options;
  const isProfiled = parts.includes("profile");
  const request = { n, valueBytes, seconds, warmUpSeconds, directory, isProfiled };
  const starts = isProfiled ? 3 : 1;
  return {
    scene: "costs",
    n,
    rounds,
    seconds:
      starts * (estimatedStartupSeconds + n / preloadKeysPerSecond) + 3 * (seconds + warmUpSeconds),
    execute: (round) => measureCosts({ ...request, round }),
  };
}

/** Plans the version metadata measurement. One round is enough, because the size does not vary. */
function planVersions(
  { costKeys: n, valueBytes }: ClusterBenchOptions,
  directory: string,
): PlannedScenario {
  return {
    scene: "versions",
    n,
    rounds: 1,
    seconds:
      2 * estimatedStartupSeconds + (3 * n) / preloadKeysPerSecond + estimatedTombstoneGcSeconds,
    execute: () => measureVersionBytes({ n, valueBytes, directory }),
  };
}

function planFaults(options: ClusterBenchOptions, directory: string): PlannedScenario[] {
  const { records: n, valueBytes, rate, seconds, rounds, faults: chosen } = options;
  const load = { n, valueBytes, rate, seconds };
  return faults
    .filter(({ name }) => hasJobControl || name !== "frozen")
    .filter(({ name }) => chosen.length === 0 || chosen.some((prefix) => name.startsWith(prefix)))
    .map(({ name, durationMultiplier, execute }) => ({
      scene: name,
      n,
      rounds,
      seconds: estimatedStartupSeconds + n / preloadKeysPerSecond + durationMultiplier * seconds,
      execute: () =>
        withTempDirectory(directory, (scratch) => execute({ ...load, directory: scratch })),
    }));
}
