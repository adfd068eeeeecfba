/** Checks that full load alone changes no leader. */
import { connect } from "../../src/index.ts";
import { keyAt, ValuePool, Xorshift32 } from "../lib/keys.ts";
import type { BenchMetric } from "../lib/scenario.ts";
import { metric } from "./faults/recording.ts";
import { closedLoop } from "./load-generator.ts";
import { fetchNodeStats, StatsSnapshot } from "./node-stats.ts";
import { keysPerBatch } from "./plan.ts";
import { stopAll } from "./servers.ts";
import { spawnBenchCluster } from "./stores/everwrite.ts";

export const leadersKeyCount = 10_000;

interface LeadersOptions {
  readonly directory: string;
  readonly nodes: number;
  readonly callers: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
}

/** Throws if a leader changes or a call fails after the warm-up. */
export async function measureLeaderChanges(options: LeadersOptions): Promise<BenchMetric[]> {
  const nodes = await spawnBenchCluster({ ...options, durability: "sync" });
  try {
    return await countUnderLoad(
      nodes.map(({ address }) => address),
      options,
    );
  } finally {
    await stopAll(nodes.map(({ server }) => server));
  }
}

async function countUnderLoad(
  endpoints: readonly string[],
  { callers, valueBytes, seconds, warmUpSeconds }: LeadersOptions,
): Promise<BenchMetric[]> {
  await using client = await connect(endpoints);
  await client.createBucket("consistent", { consistent: true });
  const consistent = client.bucket("consistent");
  // A partition's first request elects its leader, which must not count as a change.
  for (let first = 0; first < leadersKeyCount; first += keysPerBatch)
    await consistent.getMany(Array.from({ length: keysPerBatch }, (_, i) => keyAt(first + i)));
  const values = new ValuePool(valueBytes);
  const random = new Xorshift32(5);
  const operate = (caller: number): Promise<unknown> => {
    const bucket = caller % 2 === 0 ? consistent : client;
    const index = random.below(leadersKeyCount);
    return random.below(4) === 0
      ? bucket.get(keyAt(index))
      : bucket.set(keyAt(index), values.valueAt(index));
  };
  const load = { callers, operate, onResult: () => undefined };
  await closedLoop({ ...load, seconds: warmUpSeconds });
  const before = new StatsSnapshot(await fetchNodeStats(endpoints));
  const { operations, latency, failures, errorMessages } = await closedLoop({ ...load, seconds });
  const { counts } = new StatsSnapshot(await fetchNodeStats(endpoints)).since(before);
  const { "notices.elected": elections, "notices.health": healthChanges = 0 } = counts;
  if (elections === undefined) throw new Error("the nodes do not report their elections");
  if (elections > 0 || failures > 0) {
    const found = `${elections} leader changes, ${healthChanges} health changes and ${failures} failed calls`;
    throw new Error([`${found} in ${seconds} s without a fault`, ...errorMessages].join("; "));
  }
  return [
    metric("leader changes", "", elections),
    metric("health changes", "", healthChanges),
    metric("calls a second", "", operations / seconds),
    metric("p99.9", "ms", latency.p999Ms),
  ];
}
