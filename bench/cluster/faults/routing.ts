/**
 * Compares a client that routes to a key's owners with one that picks nodes round-robin, like a
 * load balancer (Dynamo, section 6.4 and table 2). Uses six nodes, so that half of them do not own
 * a given key. The clients alternate, so that both see the same machine conditions.
 *
 * On loopback an extra hop costs only CPU time. On a network, sequential round trips dominate:
 * - A write with w = 2 takes 2 round trips through an owner, and 3 through another node.
 * - A read with r = 2 takes 2 round trips through any node.
 * - A read with r = 1 takes 1 round trip through an owner, and 2 through another node.
 */
import { Permutation, ValuePool } from "../../lib/keys.ts";
import { medianAndRange } from "../../lib/measurement.ts";
import type { BenchMetric } from "../../lib/scenario.ts";
import { everwriteName } from "../../report/table.ts";
import { closedLoop } from "../load-generator.ts";
import { fetchNodeStats, messagesPerOperation, StatsSnapshot } from "../node-stats.ts";
import { stopAll } from "../servers.ts";
import { type EverwriteClient, spawnBenchCluster } from "../stores/everwrite.ts";
import { connectForDataset, type FaultOptions, loadDataset } from "./recording.ts";

const nodeCount = 6;
const samplesPerClient = 5;
const callers = 64;
const warmUpSeconds = 0.3;
/** Goal for p99 latency with routing to owners, divided by p99 latency with round-robin routing. */
const p99RatioMax = 0.6;

/** Request types to measure. "read of two" uses r = 2, and "read of one" uses r = 1. */
const kinds = ["write", "read of two", "read of one"] as const;
type RequestKind = (typeof kinds)[number];

interface RoutingSample {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly cpuMicrosPerRequest: number;
  readonly messagesPerRequest: number;
  readonly failures: number;
}

export async function measureRouting(request: FaultOptions): Promise<BenchMetric[]> {
  const { directory } = request;
  const nodes = await spawnBenchCluster({ directory, nodes: nodeCount, durability: "os" });
  const endpoints = nodes.map(({ address }) => address);
  try {
    const loader = await connectForDataset(endpoints, request);
    await loadDataset(loader, request);
    await loader.close();
    const clients = [];
    for (const mode of ["aware", "any"] as const) {
      const client = await connectForDataset(endpoints, request, mode);
      await client.loadContexts();
      // The clients write disjoint keys. Shared keys would accumulate siblings.
      clients.push({ client, half: clients.length, rows: new Map<RequestKind, RoutingSample[]>() });
    }
    for (let turn = 0; turn < samplesPerClient; turn++) {
      for (const kind of kinds) {
        for (const { client, half, rows } of clients) {
          const operate = createOperation(kind, { client, half, ...request });
          const row = await takeSample(operate, {
            endpoints,
            seconds: request.seconds / samplesPerClient,
          });
          rows.set(kind, [...(rows.get(kind) ?? []), row]);
        }
      }
    }
    for (const { client } of clients) await client.close();
    const [aware = new Map(), any = new Map()] = clients.map(({ rows }) => rows);
    return kinds.flatMap((kind) => toMetrics(kind, aware.get(kind) ?? [], any.get(kind) ?? []));
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

/** Returns a function that sends the next request. `half` selects even (0) or odd (1) keys. */
function createOperation(
  kind: RequestKind,
  {
    client,
    half,
    n,
    valueBytes,
  }: Pick<FaultOptions, "n" | "valueBytes"> & {
    readonly client: EverwriteClient;
    readonly half: number;
  },
): () => Promise<unknown> {
  const values = new ValuePool(valueBytes);
  const shuffle = new Permutation(n >> 1, 5);
  let next = 0;
  return () => {
    const i = next++;
    const index = 2 * shuffle.at(i % (n >> 1)) + half;
    if (kind === "write") return client.write({ index }, values.valueAt(index, i));
    return client.read({ index }, kind === "read of two" ? 2 : 1);
  };
}

async function takeSample(
  operate: () => Promise<unknown>,
  { endpoints, seconds }: { readonly endpoints: readonly string[]; readonly seconds: number },
): Promise<RoutingSample> {
  const load = { callers, operate, onResult: () => undefined };
  await closedLoop({ ...load, seconds: warmUpSeconds });
  const before = new StatsSnapshot(await fetchNodeStats(endpoints));
  const { operations, latency, failures } = await closedLoop({ ...load, seconds });
  const { cpuMs, counts } = new StatsSnapshot(await fetchNodeStats(endpoints)).since(before);
  return {
    p50Ms: latency.p50Ms,
    p99Ms: latency.p99Ms,
    failures,
    cpuMicrosPerRequest: (1000 * cpuMs) / operations,
    messagesPerRequest: messagesPerOperation(counts, operations),
  };
}

/**
 * Compares routing to owners ("aware") with round-robin routing ("any"). Samples with the same
 * index ran back to back, so each reported ratio is the median of the per-index ratios.
 */
function toMetrics(
  kind: RequestKind,
  aware: readonly RoutingSample[],
  any: readonly RoutingSample[],
): BenchMetric[] {
  const median = (values: readonly number[]): number =>
    medianAndRange(values)?.median ?? Number.NaN;
  const metric = (name: string, unit: string, value: number): BenchMetric => ({
    engine: everwriteName,
    name: `routing, ${kind}: ${name}`,
    unit,
    value,
  });
  const compareModes = (
    name: string,
    unit: string,
    of: (row: RoutingSample) => number,
  ): BenchMetric[] => {
    const ratios = aware.map((row, i) => of(row) / of(any[i] ?? row));
    return [
      metric(`${name} at an owner`, unit, median(aware.map(of))),
      metric(`${name} at any node`, unit, median(any.map(of))),
      metric(`${name}, owner by any`, "×", median(ratios)),
    ];
  };
  const p99 = compareModes("p99", "ms", ({ p99Ms }) => p99Ms);
  const failed = [...aware, ...any].reduce((sum, { failures }) => sum + failures, 0);
  return [
    ...compareModes("messages", "", ({ messagesPerRequest }) => messagesPerRequest),
    ...compareModes(
      "processor time of the nodes",
      "µs",
      ({ cpuMicrosPerRequest }) => cpuMicrosPerRequest,
    ),
    ...compareModes("p50", "ms", ({ p50Ms }) => p50Ms),
    ...p99.slice(0, 2),
    ...p99.slice(2).map((ratio) => ({ ...ratio, goal: { most: p99RatioMax } })),
    metric("failed", "requests", failed),
  ];
}
