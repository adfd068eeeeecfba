/** Measures the version metadata stored per key, before and after tombstone GC. */
import { openLocalEngine } from "../../native-free-engine/open-local.ts";
import { connect } from "../../src/index.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import { keyAt, ValuePool } from "../lib/keys.ts";
import type { BenchMetric } from "../lib/scenario.ts";
import { everwriteName } from "../report/table.ts";
import { stopAll } from "./servers.ts";
import {
  connectEverwrite,
  type StartedNode,
  spawnBenchCluster,
  spawnBenchNode,
} from "./stores/everwrite.ts";

export interface VersionsOptions {
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly directory: string;
}

const versionBytesMax = 12;
const writesPerKey = 3;
const callers = 64;
const gcTimeoutMs = 300_000;
const pollIntervalMs = 250;
/** Node settings that run tombstone GC within seconds. By default, rounds are minutes apart. */
const settings = {
  tuning: {
    "cleanup.intervalMs": 500,
    "cleanup.retryMs": 200,
    "cleanup.restMs": 300,
    "cleanup.surveyMs": 100,
  },
};
/** Engine key range of the user data (see docs/formats/node.md). */
const dataRange = { gte: Uint8Array.of(3), lt: Uint8Array.of(4) };

export async function measureVersionBytes(request: VersionsOptions): Promise<BenchMetric[]> {
  const { n, valueBytes } = request;
  return withTempDirectory(request.directory, async (directory) => {
    const nodeOptions = { directory, durability: "os" as const };
    const nodes = await spawnBenchCluster({ ...nodeOptions, nodes: 3 });
    try {
      await writeDataset(nodes, { n, valueBytes });
    } finally {
      await stopAll(nodes.map(({ server }) => server));
    }
    const before = await meanMetadataBytes(nodes, valueBytes);
    const restarted: StartedNode[] = [];
    try {
      for (const [i, { address }] of nodes.entries()) {
        restarted.push(
          await spawnBenchNode({ ...nodeOptions, settings }, { number: i + 1, listen: address }),
        );
      }
      await waitForGc(restarted);
    } finally {
      await stopAll(restarted.map(({ server }) => server));
    }
    const after = await meanMetadataBytes(restarted, valueBytes);
    const metric = { engine: everwriteName, unit: "B" };
    return [
      { ...metric, name: "version of a key, after writes", value: before },
      {
        ...metric,
        name: "version of a key, cleaned up",
        value: after,
        goal: { most: versionBytesMax },
      },
    ];
  });
}

async function writeDataset(
  nodes: readonly StartedNode[],
  { n, valueBytes }: { n: number; valueBytes: number },
): Promise<void> {
  const values = new ValuePool(valueBytes);
  const keys = Array.from({ length: n }, (_, i) => keyAt(i).toString());
  const client = await connectEverwrite(
    { endpoints: nodes.map(({ address }) => address), keys },
    "aware",
  );
  let next = 0;
  const runCaller = async (): Promise<void> => {
    while (next < n) {
      const index = next++;
      for (let version = 0; version < writesPerKey; version++) {
        await client.write({ index }, values.valueAt(index, version));
      }
    }
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  await client.close();
}

async function waitForGc(nodes: readonly StartedNode[]): Promise<void> {
  const client = await connect(nodes.map(({ address }) => address));
  const deadline = performance.now() + gcTimeoutMs;
  try {
    for (;;) {
      const report = (await client.admin("cleanup").catch(() => ({ nodes: [] }))) as {
        readonly nodes: readonly { readonly reapable: number; readonly rounds: number }[];
      };
      // Sum over all nodes, because each GC round is counted only by the node that coordinated it.
      const rounds = report.nodes.reduce((sum, node) => sum + node.rounds, 0);
      const isClean = rounds > 0 && report.nodes.every(({ reapable }) => reapable === 0);
      if (report.nodes.length === nodes.length && isClean) return;
      if (performance.now() > deadline)
        throw new Error(`tombstone GC timed out: ${JSON.stringify(report)}`);
      await new Promise((resolve) => setTimeout(resolve, pollIntervalMs));
    }
  } finally {
    await client.close();
  }
}

async function meanMetadataBytes(
  nodes: readonly StartedNode[],
  valueBytes: number,
): Promise<number> {
  let bytes = 0;
  let records = 0;
  for (const { data } of nodes) {
    const engine = await openLocalEngine(data, { readOnly: true });
    for await (const [, record] of engine.scan(dataRange)) {
      bytes += record.length - valueBytes;
      records += 1;
    }
    await engine.close();
  }
  return bytes / Math.max(1, records);
}
