/** `bench cpu`: compares the server CPU time of two builds, in alternating rounds on warm clusters. */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Client } from "../../../src/index.ts";
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../../lib/arguments.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import { medianAndRange } from "../../lib/measurement.ts";
import type { BenchOutput } from "../../lib/output.ts";
import { captureEnvironment, describeEnvironment } from "../../report/environment.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";
import { HttpConnection } from "../http-connection.ts";
import { closedLoop, type LoadResult } from "../load-generator.ts";
import { readProcessUsage } from "../process-usage.ts";
import { RedisConnection } from "../redis/connection.ts";
import { stopAll } from "../servers.ts";
import { spawnBenchCluster } from "../stores/everwrite.ts";
import {
  baselineBuild,
  currentBuild,
  type EverwriteBuild,
  useBaselineBuild,
} from "../stores/everwrite-build.ts";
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

const cpuUsage = `\
bench cpu [WORKLOAD…]  compare the server CPU time per key with another build (default: every workload)
${allWorkloads.map(({ name }) => `  ${name}`).join("\n")}
  ${restoreWorkload} (20,000 keys of 1,000 bytes for each of --seconds and --warm-up)

--baseline D           package directory of the other build, 0.3.0 or later (required)
--nodes 3              nodes in each of the two clusters, which use durability sync
--rounds 5             number of rounds; within a round, the builds take turns every 0.5 s
--limit R              exit 1 if a row takes over R times the baseline's CPU time, such as 1.1; adds up to
                       ${addedRoundsMax} rounds to a row, until one side of R has ${decidingLead} more than the other
--seconds 2            load on each build in a round
--warm-up S            seconds of load before a workload's first round (default: 4 × --seconds);
                       ${singleCallerWarmUpFactor} times as long for a single caller
--dir D                server data directory (default: the system's temporary directory)`;

const sliceSeconds = 0.5;

interface Sample {
  readonly cpuUs: number;
  readonly busiestUs: number;
  readonly keysPerSecond: number;
  readonly p999Ms: number;
  /** Replicated writes per call, or 0 if the workload does not count them. */
  readonly writes: number;
}

export async function runCpuSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const options = parseCpuOptions(argv);
  if (options === undefined) {
    output.print(cpuUsage);
    return 0;
  }
  if (process.platform !== "linux") throw new Error("bench cpu reads /proc, so it needs Linux");
  const { workloads, nodes, limit, seconds, warmUpSeconds } = options;
  useBaselineBuild(options.baseline);
  mkdirSync(options.directory, { recursive: true });
  output.print(describeEnvironment(captureEnvironment()));
  const keyLines = [headingsPer("key")];
  const callLines = [[...headingsPer("call"), "replicated writes", "baseline"]];
  const ratiosByRow = new Map<string, readonly number[]>();
  const compare = async (
    current: CpuTarget,
    baseline: CpuTarget,
    selected: readonly CpuWorkload[],
  ): Promise<void> => {
    for (const workload of selected) {
      const clusters = [current, baseline];
      for (const cluster of clusters) await workload.prepare?.(cluster);
      const warmUpFactor = workload.callers === 1 ? singleCallerWarmUpFactor : 1;
      // The code that recovers from a round's fault also needs several runs to become warm.
      for (let left = warmUpFactor * warmUpSeconds; left > 0; left -= seconds)
        await measureRound(clusters, workload, Math.min(seconds, left), 0);
      const samples: Sample[][] = [];
      while (needsRound(ratiosOf(samples, "cpuUs"), options))
        samples.push(await measureRound(clusters, workload, seconds, samples.length));
      const ratios = ratiosOf(samples, "cpuUs");
      ratiosByRow.set(workload.name, ratios);
      output.note(`${workload.name}: ${ratios.map((ratio) => ratio.toFixed(2)).join(" ")}`);
      const line = [workload.name, `${samples.length}`, ...summarize(samples)];
      if (workload.countsWrites) callLines.push([...line, ...summarizeWrites(samples)]);
      else keyLines.push(line);
    }
  };
  const growing = workloads.filter((workload) => growingWorkloads.includes(workload));
  const fixed = workloads.filter((workload) => !growing.includes(workload));
  if (fixed.length > 0 || options.measuresRestore) {
    await withLoadedClusters(options.directory, nodes, async (current, baseline, directory) => {
      await compare(current, baseline, fixed);
      if (!options.measuresRestore) return;
      const restores = await compareRestores(current, baseline, { ...options, directory });
      ratiosByRow.set(restoreWorkload, restores.nodeRatios);
      output.print(`\n${restores.table}`);
    });
  }
  // New clusters, so that these rows do not pay for the compaction of the restored data.
  if (growing.length > 0) {
    await withLoadedClusters(options.directory, nodes, (current, baseline) =>
      compare(current, baseline, growing),
    );
  }
  for (const lines of [callLines, keyLines])
    if (lines.length > 1) output.print(`\n${alignColumns(lines)}`);
  output.print(
    "- figures: medians of this build; ratios: to the baseline, median and range of the rounds",
  );
  if (limit === undefined) return 0;
  const over = rowsOver(ratiosByRow, limit);
  output.print(`over the limit of ${limit}: ${over.join(", ") || "none"}`);
  return over.length === 0 ? 0 : 1;
}

/** Returns undefined for `--help`. */
export function parseCpuOptions(argv: readonly string[]) {
  const { values, positionals } = parseBenchArguments(argv, {
    baseline: { type: "string" },
    nodes: { type: "string", default: "3" },
    rounds: { type: "string", default: "5" },
    limit: { type: "string" },
    seconds: { type: "string", default: "2" },
    "warm-up": { type: "string" },
    dir: { type: "string", default: tmpdir() },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) return undefined;
  const names = [...allWorkloads.map(({ name }) => name), restoreWorkload];
  const unknown = positionals.find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new UsageError(`bench cpu: unknown workload ${unknown}; choose from ${names.join(", ")}`);
  if (values.baseline === undefined)
    throw new UsageError("bench cpu needs --baseline, the directory of another Everwrite build");
  const seconds = parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 });
  const warmUp = values["warm-up"] ?? `${4 * seconds}`;
  const limit = values.limit === undefined ? undefined : Number(values.limit);
  if (limit !== undefined && !(limit > 0 && Number.isFinite(limit)))
    throw new UsageError(`--limit must be a ratio above 0, such as 1.1, got ${values.limit}`);
  return {
    workloads: allWorkloads.filter(
      ({ name }) => positionals.length === 0 || positionals.includes(name),
    ),
    measuresRestore: positionals.length === 0 || positionals.includes(restoreWorkload),
    baseline: values.baseline,
    nodes: parseIntegerFlag("nodes", values.nodes, { min: 3, max: 16 }),
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    limit,
    seconds,
    warmUpSeconds: parseIntegerFlag("warm-up", warmUp, { min: 1, max: 14_400 }),
    directory: values.dir,
  };
}

function withLoadedClusters(
  parent: string,
  nodes: number,
  use: (current: CpuTarget, baseline: CpuTarget, directory: string) => Promise<void>,
): Promise<void> {
  return withTempDirectory(parent, (directory) =>
    withCluster(join(directory, "current"), currentBuild, nodes, (current) =>
      withCluster(join(directory, "baseline"), baselineBuild, nodes, async (baseline) => {
        // Load both at once. Otherwise only the first would be idle before the warm-up.
        await Promise.all([current, baseline].map(loadKeys));
        await use(current, baseline, directory);
      }),
    ),
  );
}

async function withCluster(
  directory: string,
  build: EverwriteBuild,
  count: number,
  use: (cluster: CpuTarget) => Promise<void>,
): Promise<void> {
  mkdirSync(directory);
  const settings = { redis: "127.0.0.1:0" };
  const nodes = await spawnBenchCluster(
    {
      directory,
      build,
      settings,
      nodes: count,
      durability: "sync",
    },
    writeCountingFlags,
  );
  const servers = nodes.map(({ server }) => server);
  const redis: RedisConnection[] = [];
  const others: (Client | HttpConnection)[] = [];
  const track = <T extends Client | HttpConnection>(connection: T): T => {
    others.push(connection);
    return connection;
  };
  try {
    for (const { redisUrl } of [nodes[0]!, nodes.at(-1)!]) {
      const port = Number(new URL(redisUrl!).port);
      for (let i = 0; i < redisCallers; i++) redis.push(await RedisConnection.open(port));
    }
    const endpoints = nodes.map(({ address }) => address);
    const client = await build.connect(endpoints);
    let newIndex = loadedKeyCount;
    const cluster = {
      client,
      redis,
      endpoints,
      directory,
      pids: servers.map(({ pid }) => pid),
      openClient: async () => track(await build.connect(endpoints)),
      openHttp: () => track(new HttpConnection(endpoints[0]!)),
      nextNewIndex: () => newIndex++,
    };
    await use(cluster).finally(() => client.close());
  } finally {
    for (const connection of redis) connection.close();
    await Promise.all(others.map((one) => one.close()));
    await stopAll(servers);
  }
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
  }));
  const slices = workload.beginRound === undefined ? seconds / sliceSeconds : 1;
  for (let slice = 0; slice < slices; slice++) {
    for (const { cluster, loads } of (round + slice) % 2 === 0 ? sides : sides.toReversed()) {
      const endRound = await workload.beginRound?.(cluster);
      const load = await closedLoop({
        callers: workload.callers,
        seconds: seconds / slices,
        operate: (caller) => workload.operate(cluster, caller),
        onResult: () => {},
      });
      await endRound?.();
      if (load.failures > 0) throw new Error(`${workload.name} failed: ${load.errorMessages[0]}`);
      loads.push(load);
    }
  }
  const writesAfter = await countWrites();
  return sides.map(({ cluster, before, loads }, side) => {
    const keys = sum(loads.map(({ operations }) => operations)) * workload.keysPerCall;
    const costs = readCpuMs(cluster).map((cpuMs, i) => (1000 * (cpuMs - before[i]!)) / keys);
    return {
      cpuUs: sum(costs),
      busiestUs: Math.max(...costs),
      keysPerSecond: keys / sum(loads.map((load) => load.seconds)),
      p999Ms: sum(loads.map(({ latency }) => latency.p999Ms)) / slices,
      writes: (writesAfter[side]! - writesBefore[side]!) / keys,
    };
  });
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

function headingsPer(unit: string): string[] {
  const figures = [`µs a ${unit}`, "busiest node", `${unit}s/s`, "p99.9 ms"];
  return ["", "rounds", ...figures.flatMap((figure) => [figure, "ratio"])];
}

function summarizeWrites(rounds: readonly (readonly Sample[])[]): string[] {
  return [0, 1].map((side) =>
    medianAndRange(rounds.map((round) => round[side]!.writes))!.median.toFixed(2),
  );
}

/** Each round has the sample of this build, and then that of the baseline. */
function ratiosOf(rounds: readonly (readonly Sample[])[], field: keyof Sample): number[] {
  return rounds.map(([ours, theirs]) => ours![field] / theirs![field]);
}

function summarize(rounds: readonly (readonly Sample[])[]): string[] {
  return (["cpuUs", "busiestUs", "keysPerSecond", "p999Ms"] as const).flatMap((field) => {
    const figure = medianAndRange(rounds.map(([current]) => current![field]))!;
    const ratio = medianAndRange(ratiosOf(rounds, field))!;
    const range = `${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)}`;
    return [formatFigure(figure.median), `${ratio.median.toFixed(2)} (${range})`];
  });
}
