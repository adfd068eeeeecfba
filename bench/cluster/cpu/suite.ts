/** `bench cpu`: compares the CPU time of two builds, in alternating rounds on warm clusters. */

import { join } from "node:path";
import type { EverwriteBuild } from "../../lib/builds.ts";
import { buildIn, currentBuild } from "../../lib/builds.ts";
import { Cleanup, withTempDirectory } from "../../lib/cleanup.ts";
import { allFinished } from "../../lib/concurrency.ts";
import { busyNodeFlags } from "../../lib/idle-gc.ts";
import type { OptionsOf } from "../../lib/options.ts";
import {
  integer,
  operands,
  option,
  optional,
  positiveNumber,
  required,
  roundsOption,
  secondsOption,
  warmUpOption,
} from "../../lib/options.ts";
import { median, sum } from "../../lib/statistics.ts";
import { alignColumns, formatFigure, formatRatios } from "../../report/table.ts";
import type { Run } from "../../runner/benchmark.ts";
import { defineBenchmark } from "../../runner/benchmark.ts";
import { HttpConnection } from "../../servers/http-connection.ts";
import { spawnBenchCluster, withRedisPort } from "../../servers/nodes.ts";
import { RedisConnection } from "../../servers/redis-connection.ts";
import { closedLoop, type LoadResult } from "../load-generator.ts";
import { readProcessUsage } from "../process-usage.ts";
import { degradedWorkloads } from "./degraded.ts";
import { hotKeyWorkloads } from "./hot-keys.ts";
import { addedRoundsMax, decidingLead, needsRound, rowsOver } from "./limit.ts";
import { countReplicatedWrites, writeCountingFlags } from "./replicated-writes.ts";
import { compareRestores, restoreWorkload } from "./restore.ts";
import { transactionWorkloads } from "./transactions.ts";
import {
  type CpuTarget,
  type CpuWorkload,
  cpuWorkloads,
  growingWorkloads,
  loadedKeyCount,
  loadKeys,
  redisCallers,
} from "./workloads.ts";

const allWorkloads = [
  ...transactionWorkloads,
  ...cpuWorkloads,
  ...hotKeyWorkloads,
  ...degradedWorkloads,
  ...growingWorkloads,
];

/** V8 compiles a function after a number of calls, and a single caller makes few. */
const singleCallerWarmUpFactor = 3;

const sliceSeconds = 0.5;

const parameters = {
  names: operands(
    "[workloads...]",
    `workloads to run; ${restoreWorkload} has 20,000 keys for each second of --seconds and --warm-up`,
    [...allWorkloads.map(({ name }) => name), restoreWorkload],
  ),
  baseline: required("--baseline <directory>", "package directory of the other build", buildIn),
  nodes: option("--nodes <count>", "nodes in each of the two clusters", integer(3, 16), "3"),
  rounds: roundsOption(5),
  limit: optional(
    "--limit <ratio>",
    "exit 1 if a row takes over this multiple of the baseline's CPU time, such as 1.1; " +
      `adds up to ${addedRoundsMax} rounds to a row, until one side of the limit has ${decidingLead} more`,
    positiveNumber,
  ),
  seconds: secondsOption("load on each build in a round; the builds take turns every 0.5 s", 2),
  warmUpSeconds: warmUpOption(
    `load before a workload's first round; ${singleCallerWarmUpFactor} times as long for one caller`,
    8,
  ),
};

type Options = OptionsOf<typeof parameters>;

interface Sample {
  readonly cpuUs: number;
  readonly busiestUs: number;
  /** The CPU time of this process, which runs the client of each build. */
  readonly clientUs: number;
  readonly keysPerSecond: number;
  readonly p999Ms: number;
  /** Replicated writes per call, or 0 if the workload does not count them. */
  readonly writes: number;
}

export const cpuBenchmark = defineBenchmark({
  name: "cpu",
  summary: "compare the CPU time per key of the servers and the client with that of another build",
  parameters,
  needsLinux: true,
  measure: compareBuilds,
});

async function compareBuilds(options: Options, run: Run): Promise<void> {
  const { names, limit } = options;
  const keyLines = [headingsPer("key")];
  const callLines = [[...headingsPer("call"), "replicated writes", "baseline"]];
  const ratiosByRow = new Map<string, readonly number[]>();
  const compare = async (clusters: readonly CpuTarget[], workload: CpuWorkload): Promise<void> => {
    const samples = await measureWorkload(clusters, workload, options);
    const ratios = ratiosOf(samples, "cpuUs");
    ratiosByRow.set(workload.name, ratios);
    run.step(`${workload.name}: ${ratios.map((ratio) => ratio.toFixed(2)).join(" ")}`);
    const line = [workload.name, `${samples.length}`, ...summarize(samples)];
    if (workload.countsWrites) callLines.push([...line, ...summarizeWrites(samples)]);
    else keyLines.push(line);
  };
  const workloads = allWorkloads.filter(({ name }) => names.includes(name));
  const growing = workloads.filter((workload) => growingWorkloads.includes(workload));
  const fixed = workloads.filter((workload) => !growing.includes(workload));
  if (fixed.length > 0 || names.includes(restoreWorkload)) {
    await withLoadedClusters(options, run, async (current, baseline, directory) => {
      for (const workload of fixed) await compare([current, baseline], workload);
      if (!names.includes(restoreWorkload)) return;
      const restores = await compareRestores(current, baseline, { ...options, directory });
      ratiosByRow.set(restoreWorkload, restores.nodeRatios);
      run.print(`\n${restores.table}`);
    });
  }
  // New clusters, so that these rows do not pay for the compaction of the restored data.
  if (growing.length > 0) {
    await withLoadedClusters(options, run, async (current, baseline) => {
      for (const workload of growing) await compare([current, baseline], workload);
    });
  }
  for (const lines of [callLines, keyLines])
    if (lines.length > 1) run.print(`\n${alignColumns(lines)}`);
  run.footnote(
    "the nodes of every build have durability sync",
    "figures: medians of this build; ratios: to the baseline, median and range of the rounds",
  );
  if (limit === undefined) return;
  for (const name of rowsOver(ratiosByRow, limit))
    run.fail(`${name} is over the limit of ${limit}`);
}

/** Returns the samples of each round. */
async function measureWorkload(
  clusters: readonly CpuTarget[],
  workload: CpuWorkload,
  options: Options,
): Promise<Sample[][]> {
  const { seconds, warmUpSeconds } = options;
  for (const cluster of clusters) await workload.prepare?.(cluster);
  const warmUpFactor = workload.callers === 1 ? singleCallerWarmUpFactor : 1;
  // The code that recovers from a round's fault also needs several runs to become warm.
  for (let left = warmUpFactor * warmUpSeconds; left > 0; left -= seconds)
    await measureRound(clusters, workload, Math.min(seconds, left), 0);
  const samples: Sample[][] = [];
  while (needsRound(ratiosOf(samples, "cpuUs"), options))
    samples.push(await measureRound(clusters, workload, seconds, samples.length));
  return samples;
}

function withLoadedClusters(
  { nodes, baseline }: Options,
  run: Run,
  use: (current: CpuTarget, baseline: CpuTarget, directory: string) => Promise<void>,
): Promise<void> {
  return withTempDirectory(run.directory, async (directory) => {
    await using cleanup = new Cleanup();
    // Start and load both at once, so that neither is older or has waited longer.
    const clusters = await allFinished([
      startCluster(join(directory, "current"), currentBuild, nodes, cleanup),
      startCluster(join(directory, "baseline"), baseline, nodes, cleanup),
    ]);
    await allFinished(clusters.map(loadKeys));
    await use(clusters[0]!, clusters[1]!, directory);
  });
}

async function startCluster(
  directory: string,
  build: EverwriteBuild,
  nodes: number,
  cleanup: Cleanup,
): Promise<CpuTarget> {
  const { endpoints, pids, redisPorts, stop } = await spawnBenchCluster({
    directory,
    build,
    nodes,
    durability: "sync",
    settings: withRedisPort,
    nodeFlags: [...busyNodeFlags, ...writeCountingFlags],
  });
  cleanup.defer(stop);
  const closeLater = <T extends { close(): unknown }>(connection: T): T => {
    cleanup.defer(() => connection.close());
    return connection;
  };
  const redis: RedisConnection[] = [];
  for (const port of [redisPorts[0]!, redisPorts.at(-1)!])
    for (let i = 0; i < redisCallers; i++) redis.push(closeLater(await RedisConnection.open(port)));
  const openClient = async () => closeLater(await build.connect(endpoints));
  let newIndex = loadedKeyCount;
  return {
    build,
    client: await openClient(),
    redis,
    endpoints,
    directory,
    pids,
    openClient,
    openHttp: () => closeLater(new HttpConnection(endpoints[0]!)),
    nextNewIndex: () => newIndex++,
  };
}

/**
 * Loads the clusters in turns of `sliceSeconds`, so that a change in the machine's speed affects both.
 * A cluster's CPU time includes the other's turns, in which it may flush and compact.
 */
async function measureRound(
  clusters: readonly CpuTarget[],
  workload: CpuWorkload,
  seconds: number,
  round: number,
): Promise<Sample[]> {
  const readCpuMs = ({ pids }: CpuTarget): number[] =>
    pids.map((pid) => readProcessUsage(pid).cpuMs);
  const countWrites = (): Promise<number[]> =>
    Promise.all(
      clusters.map(({ endpoints }) =>
        workload.countsWrites ? countReplicatedWrites(endpoints) : 0,
      ),
    );
  const writesBefore = await countWrites();
  const sides = clusters.map((cluster) => ({
    cluster,
    before: readCpuMs(cluster),
    loads: [] as LoadResult[],
    clientUs: [] as number[],
  }));
  const slices = workload.beginRound === undefined ? seconds / sliceSeconds : 1;
  for (let slice = 0; slice < slices; slice++) {
    for (const { cluster, loads, clientUs } of (round + slice) % 2 === 0
      ? sides
      : sides.toReversed()) {
      const endRound = await workload.beginRound?.(cluster);
      const usageBefore = process.cpuUsage();
      const load = await closedLoop({
        callers: workload.callers,
        seconds: seconds / slices,
        operate: (caller) => workload.operate(cluster, caller),
      });
      clientUs.push(sum(Object.values(process.cpuUsage(usageBefore))));
      await endRound?.();
      if (load.failures > 0) throw new Error(`${workload.name} failed: ${load.errorMessages[0]}`);
      loads.push(load);
    }
  }
  const writesAfter = await countWrites();
  return sides.map(({ cluster, before, loads, clientUs }, side) => {
    const keys = sum(loads.map(({ operations }) => operations)) * workload.keysPerCall;
    const costs = readCpuMs(cluster).map((cpuMs, i) => (1000 * (cpuMs - before[i]!)) / keys);
    return {
      cpuUs: sum(costs),
      busiestUs: Math.max(...costs),
      clientUs: sum(clientUs) / keys,
      keysPerSecond: keys / sum(loads.map((load) => load.seconds)),
      p999Ms: sum(loads.map(({ latency }) => latency.p999Ms)) / slices,
      writes: (writesAfter[side]! - writesBefore[side]!) / keys,
    };
  });
}

function headingsPer(unit: string): string[] {
  const figures = [`µs a ${unit}`, "busiest node", "client", `${unit}s/s`, "p99.9 ms"];
  return ["", "rounds", ...figures.flatMap((figure) => [figure, "ratio"])];
}

function summarizeWrites(rounds: readonly (readonly Sample[])[]): string[] {
  return [0, 1].map((side) => median(rounds.map((round) => round[side]!.writes)).toFixed(2));
}

/** Each round has the sample of this build, and then that of the baseline. */
function ratiosOf(rounds: readonly (readonly Sample[])[], field: keyof Sample): number[] {
  return rounds.map(([ours, theirs]) => ours![field] / theirs![field]);
}

function summarize(rounds: readonly (readonly Sample[])[]): string[] {
  return (["cpuUs", "busiestUs", "clientUs", "keysPerSecond", "p999Ms"] as const).flatMap(
    (field) => {
      const figure = median(rounds.map(([current]) => current![field]));
      return [formatFigure(figure), formatRatios(ratiosOf(rounds, field))];
    },
  );
}
