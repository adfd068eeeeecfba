/** Measures client latency during a join, during anti-entropy and during compaction. */
import { cpSync, mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { BenchMetric } from "../../lib/scenario.ts";
import { everwriteName } from "../../report/table.ts";
import { fetchNodeStats } from "../node-stats.ts";
import { stopAll } from "../servers.ts";
import {
  type StartedNode,
  spawnBenchCluster,
  spawnBenchNode,
  waitUntilStable,
} from "../stores/everwrite.ts";
import {
  connectForDataset,
  type FaultOptions,
  loadDataset,
  recordLoad,
  sleep,
} from "./recording.ts";

/** Goal for p99 latency during background work, as a multiple of the baseline p99. */
const p99RatioMax = 2;
const stableTimeoutMs = 900_000;
/** Time to wait for all nodes to learn that a node has joined or restarted. */
const propagationMs = 2_000;
/** A memtable size small enough to cause a flush every few seconds, and occasional compactions. */
const busyMemtableBytes = 256 << 10;

export async function measureJoin(request: FaultOptions): Promise<BenchMetric[]> {
  const nodeOptions = { directory: request.directory, durability: "os" as const };
  const nodes = await spawnBenchCluster({ ...nodeOptions, nodes: 3 });
  return measureDuringChange(request, nodes, {
    name: "a node joins",
    prepare: () => Promise.resolve(),
    trigger: async () => {
      nodes.push(await spawnBenchNode(nodeOptions, { number: 4, join: nodes[0]?.address }));
      await sleep(propagationMs);
    },
  });
}

/**
 * Measures latency during anti-entropy repair. Replaces one node's data directory with a copy taken
 * before the records were loaded, so that the node must fetch every record from its peers.
 */
export async function measureAntiEntropy(request: FaultOptions): Promise<BenchMetric[]> {
  const nodeOptions = { directory: request.directory, durability: "os" as const };
  const nodes = await spawnBenchCluster({ ...nodeOptions, nodes: 3 });
  const restart = async (whileStopped: (data: string) => void): Promise<void> => {
    const old = nodes.pop();
    if (old === undefined) return;
    await old.server.stop();
    whileStopped(old.data);
    nodes.push(await spawnBenchNode(nodeOptions, { number: 3, listen: old.address }));
  };
  await restart((data) => cpSync(data, `${data}-old`, { recursive: true }));
  return measureDuringChange(request, nodes, {
    name: "an old disk comes back",
    prepare: async () => {
      await restart((data) => {
        rmSync(data, { recursive: true });
        cpSync(`${data}-old`, data, { recursive: true });
      });
    },
    // Only wait here. The restarted node learns from its peers that its data is stale, and starts
    // the repair itself.
    trigger: () => sleep(propagationMs),
  });
}

/** Runs the same load on a default cluster and on one that flushes and compacts continuously. */
export async function measureCompaction(request: FaultOptions): Promise<BenchMetric[]> {
  const p99: number[] = [];
  let failed = 0;
  for (const settings of [{}, { memtableBytes: busyMemtableBytes }]) {
    const directory = join(request.directory, String(p99.length));
    mkdirSync(directory);
    const nodes = await spawnBenchCluster({ directory, nodes: 3, durability: "os", settings });
    try {
      const client = await connectForDataset(
        nodes.map(({ address }) => address),
        request,
      );
      await loadDataset(client, request);
      let [from, to] = [0, 0];
      const recording = await recordLoad(client, request, async (clock) => {
        from = clock();
        await sleep(request.seconds * 1000);
        to = clock();
      });
      await client.close();
      const window = recording.statsBetween(from, to);
      p99.push(window.latency.p99Ms);
      failed += window.failureCount;
    } finally {
      await stopAll(nodes.map(({ server }) => server));
    }
  }
  const [baseline = Number.NaN, during = Number.NaN] = p99;
  return latencyMetrics("compaction works", { baseline, during, failed });
}

interface ClusterChange {
  readonly name: string;
  /** Runs any setup that `trigger` needs. Request latency during the setup is not measured. */
  prepare(): Promise<void>;
  trigger(): Promise<void>;
}

/**
 * Measures baseline latency, then triggers a cluster change (a join or a repair) and measures
 * latency until the cluster is stable again.
 */
async function measureDuringChange(
  request: FaultOptions,
  nodes: readonly StartedNode[],
  { name, prepare, trigger }: ClusterChange,
): Promise<BenchMetric[]> {
  const endpoints = nodes.map(({ address }) => address);
  try {
    const client = await connectForDataset(endpoints, request);
    await loadDataset(client, request);
    await waitUntilStable(endpoints, { nodes: nodes.length, converged: true }, stableTimeoutMs);
    let [quietFrom, baselineTo, from, to] = [0, 0, 0, 0];
    const recording = await recordLoad(client, request, async (clock) => {
      quietFrom = clock();
      await sleep(request.seconds * 1000);
      baselineTo = clock();
      await prepare();
      from = clock();
      await trigger();
      await waitUntilStable(endpoints, { nodes: nodes.length }, stableTimeoutMs);
      to = clock();
    });
    await client.close();
    const [last] = await fetchNodeStats(nodes.slice(-1).map(({ address }) => address));
    const { failureCount } = recording.statsBetween(quietFrom, to);
    const baseline = recording.statsBetween(quietFrom, baselineTo).latency.p99Ms;
    const during = recording.statsBetween(from, to).latency.p99Ms;
    const { streamed = 0, exchanged = 0 } = last?.notices ?? {};
    const partitionsReceived = streamed + exchanged;
    const seconds = (to - from) / 1000;
    return [
      ...latencyMetrics(name, { baseline, during, failed: failureCount }),
      { engine: everwriteName, name: `${name}: took`, unit: "s", value: seconds },
      {
        engine: everwriteName,
        name: `${name}: partitions that came to it`,
        unit: "",
        value: partitionsReceived,
      },
    ];
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

function latencyMetrics(
  name: string,
  { baseline, during, failed }: { baseline: number; during: number; failed: number },
): BenchMetric[] {
  const metric = (what: string, unit: string, value: number): BenchMetric => ({
    engine: everwriteName,
    name: `${name}: ${what}`,
    unit,
    value,
  });
  return [
    metric("p99 in peace", "ms", baseline),
    metric("p99 meanwhile", "ms", during),
    {
      ...metric("p99 meanwhile by that in peace", "×", during / baseline),
      goal: { most: p99RatioMax },
    },
    { ...metric("failed", "requests", failed), goal: { most: 0 } },
  ];
}
