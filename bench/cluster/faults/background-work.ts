/** Measures client latency during a join, a leave, anti-entropy and compaction. */
import { cpSync, mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { connect } from "../../../src/index.ts";
import type { BenchMetric } from "../../lib/scenario.ts";
import { fetchNodeStats, sumCounters } from "../node-stats.ts";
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
  metric,
  p999MsMax,
  recordLoad,
  sleep,
} from "./recording.ts";

/** Goal for the partitions that a join or leave transfers, as a multiple of the minimum. */
const movedRatioMax = 1.05;
const stableTimeoutMs = 900_000;
/** Time to wait for all nodes to learn that a node has joined, is leaving or has restarted. */
const propagationMs = 2_000;
/** A memtable size small enough to cause a flush every few seconds, and occasional compactions. */
const busyMemtableBytes = 256 << 10;

export async function measureJoin(request: FaultOptions): Promise<BenchMetric[]> {
  const nodeOptions = { directory: request.directory, durability: "os" as const };
  const nodes = await spawnBenchCluster({ ...nodeOptions, nodes: 3 });
  return measureDuringChange(request, nodes, {
    name: "a node joins",
    sizeAfter: 4,
    trigger: async () => {
      nodes.push(await spawnBenchNode(nodeOptions, { number: 4, join: nodes[0]?.address }));
      await sleep(propagationMs);
    },
  });
}

export async function measureLeave(request: FaultOptions): Promise<BenchMetric[]> {
  const nodes = await spawnBenchCluster({
    directory: request.directory,
    durability: "os",
    nodes: 4,
  });
  return measureDuringChange(request, nodes, {
    name: "a node leaves",
    sizeAfter: 3,
    trigger: async () => {
      await using admin = await connect(nodes.map(({ address }) => address));
      await admin.admin("leave", { node: nodes.at(-1)?.address });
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
    sizeAfter: 3,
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
  /** Number of nodes after the change. The last node is the one that joins, leaves or is repaired. */
  readonly sizeAfter: number;
  /** Runs any setup that `trigger` needs. Request latency during the setup is not measured. */
  prepare?(): Promise<void>;
  trigger(): Promise<void>;
}

/**
 * Measures baseline latency, then triggers a cluster change and measures latency until the cluster
 * is stable again.
 */
async function measureDuringChange(
  request: FaultOptions,
  nodes: readonly StartedNode[],
  { name, sizeAfter, prepare, trigger }: ClusterChange,
): Promise<BenchMetric[]> {
  const endpoints = nodes.map(({ address }) => address);
  try {
    const client = await connectForDataset(endpoints, request);
    await loadDataset(client, request);
    const initial = await waitUntilStable(
      endpoints,
      { nodes: nodes.length, converged: true },
      stableTimeoutMs,
    );
    const streamedBefore = await countStreamed(endpoints.slice(0, sizeAfter));
    let [quietFrom, baselineTo, from, to] = [0, 0, 0, 0];
    const recording = await recordLoad(client, request, async (clock) => {
      quietFrom = clock();
      await sleep(request.seconds * 1000);
      baselineTo = clock();
      await prepare?.();
      from = clock();
      await trigger();
      await waitUntilStable(endpoints, { nodes: sizeAfter }, stableTimeoutMs);
      to = clock();
    });
    await client.close();
    const { failureCount } = recording.statsBetween(quietFrom, to);
    const baseline = recording.statsBetween(quietFrom, baselineTo).latency.p99Ms;
    const { p99Ms: during, p999Ms } = recording.statsBetween(from, to).latency;
    const metrics = [
      ...latencyMetrics(name, { baseline, during, failed: failureCount }),
      metric(`${name}: took`, "s", (to - from) / 1000),
    ];
    const remaining = nodes.slice(0, sizeAfter).map(({ address }) => address);
    if (sizeAfter >= endpoints.length) {
      const [last] = await fetchNodeStats(remaining.slice(-1));
      const { streamed = 0, exchanged = 0 } = last?.notices ?? {};
      metrics.push(metric(`${name}: partitions that came to it`, "", streamed + exchanged));
    }
    if (sizeAfter === endpoints.length) return metrics;
    // A join or leave must move at least one node's share of the replicas.
    const replicaCount = initial.nodes.reduce((sum, { partitions }) => sum + partitions, 0);
    const movedRatio =
      ((await countStreamed(remaining)) - streamedBefore) / (replicaCount / nodes.length);
    return [
      ...metrics,
      { ...metric(`${name}: p99.9`, "ms", p999Ms), goal: { most: p999MsMax } },
      {
        ...metric(`${name}: partitions moved / minimum`, "×", movedRatio),
        goal: { most: movedRatioMax },
      },
    ];
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

/** Returns the number of partition transfers that the nodes have received since they started. */
async function countStreamed(endpoints: readonly string[]): Promise<number> {
  return sumCounters(await fetchNodeStats(endpoints))["notices.streamed"] ?? 0;
}

function latencyMetrics(
  name: string,
  { baseline, during, failed }: { baseline: number; during: number; failed: number },
): BenchMetric[] {
  return [
    metric(`${name}: p99 in peace`, "ms", baseline),
    metric(`${name}: p99 meanwhile`, "ms", during),
    metric(`${name}: p99 meanwhile by that in peace`, "×", during / baseline),
    { ...metric(`${name}: failed`, "requests", failed), goal: { most: 0 } },
  ];
}
