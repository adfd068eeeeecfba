/** Measures client latency and errors while a node is frozen or killed. */
import type { BenchMetric } from "../../lib/scenario.ts";
import { stopAll } from "../servers.ts";
import { spawnBenchCluster } from "../stores/everwrite.ts";
import {
  connectForDataset,
  type FaultOptions,
  loadDataset,
  metric,
  p999MsMax,
  recordLoad,
  sleep,
} from "./recording.ts";

/**
 * Acceptable increase in p99 latency while a node is frozen. The limit covers the delay before a
 * hedged read (10 ms, or four times the usual latency) plus the hedged read itself.
 */
const addedP99MsMax = 50;
/** Acceptable request failure rate when a node is killed. Equals 99.999 % availability. */
const failuresPerMillionMax = 10;

/** Freezes one of three nodes with SIGSTOP: its connections stay open, but it does not reply. */
export async function measureFrozenNode(request: FaultOptions): Promise<BenchMetric[]> {
  const { directory, seconds } = request;
  const nodes = await spawnBenchCluster({ directory, nodes: 3, durability: "os" });
  const frozenPid = nodes.at(-1)?.server.pid ?? 0;
  try {
    const client = await connectForDataset(
      nodes.map(({ address }) => address),
      request,
    );
    await loadDataset(client, request);
    let [quietFrom, frozenFrom, resumedFrom, end] = [0, 0, 0, 0];
    const recording = await recordLoad(client, request, async (clock) => {
      quietFrom = clock();
      await sleep(seconds * 1000);
      frozenFrom = clock();
      process.kill(frozenPid, "SIGSTOP");
      await sleep(seconds * 1000);
      process.kill(frozenPid, "SIGCONT");
      resumedFrom = clock();
      await sleep(seconds * 1000);
      end = clock();
    });
    await client.close();
    const baseline = recording.statsBetween(quietFrom, frozenFrom).latency;
    const stopped = recording.statsBetween(frozenFrom, resumedFrom);
    const { failureCount } = recording.statsBetween(quietFrom, end);
    const { p50Ms, p99Ms, p999Ms, maxMs } = stopped.latency;
    return [
      latencyMetric("one of three frozen: p99 before", baseline.p99Ms),
      latencyMetric("one of three frozen: p50", p50Ms),
      latencyMetric(
        "one of three frozen: p99 above that before",
        p99Ms - baseline.p99Ms,
        addedP99MsMax,
      ),
      latencyMetric("one of three frozen: p99.9", p999Ms),
      latencyMetric("one of three frozen: slowest", maxMs),
      { ...metric("one of three frozen: failed", "requests", failureCount), goal: { most: 0 } },
    ];
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

/** Kills one of five nodes with SIGKILL. */
export async function measureKilledNode(request: FaultOptions): Promise<BenchMetric[]> {
  const { directory, seconds } = request;
  const nodes = await spawnBenchCluster({ directory, nodes: 5, durability: "os" });
  try {
    const client = await connectForDataset(
      nodes.map(({ address }) => address),
      request,
    );
    await loadDataset(client, request);
    let [quietFrom, killedFrom, end] = [0, 0, 0];
    const recording = await recordLoad(client, request, async (clock) => {
      quietFrom = clock();
      await sleep(seconds * 1000);
      killedFrom = clock();
      await nodes[2]?.server.stop("SIGKILL");
      await sleep(seconds * 1000);
      end = clock();
    });
    await client.close();
    const baseline = recording.statsBetween(quietFrom, killedFrom).latency;
    const after = recording.statsBetween(killedFrom, end);
    const all = recording.statsBetween(quietFrom, end);
    const failed = (1e6 * all.failureCount) / all.requestCount;
    return [
      latencyMetric("one of five killed: p99.9 before", baseline.p999Ms),
      latencyMetric("one of five killed: p99", after.latency.p99Ms),
      latencyMetric("one of five killed: p99.9", after.latency.p999Ms, p999MsMax),
      latencyMetric("one of five killed: slowest", after.latency.maxMs),
      metric("one of five killed: requests", "", all.requestCount),
      {
        ...metric("one of five killed: failed in a million", "requests", failed),
        goal: { most: failuresPerMillionMax },
      },
    ];
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

function latencyMetric(name: string, value: number, most?: number): BenchMetric {
  return { ...metric(name, "ms", value), ...(most === undefined ? {} : { goal: { most } }) };
}
