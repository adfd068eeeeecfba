/** The part of `bench watch` that measures what idle watches cost a node. */
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../../src/index.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import { formatFigure } from "../../report/table.ts";
import { openLoop } from "../load-generator.ts";
import { readProcessUsage } from "../process-usage.ts";
import { stopAll } from "../servers.ts";
import { type StartedNode, spawnBenchCluster } from "../stores/everwrite.ts";
import { currentBuild } from "../stores/everwrite-build.ts";
import { startConsumer } from "./consumer.ts";
import type { Row, WatchSettings } from "./settings.ts";
import { cleanStopTimeoutMs, type WatchStore } from "./stores.ts";

/** Few enough to add little CPU time, and enough to meet the renewal of the polls. */
const getsPerSecond = 10;
const warmUpGets = 2_000;
/** Lets the node finish compiling and collecting garbage after the watches have opened. */
const settleMs = 1_000;

/** Without a store, measures a node that has no watches. */
export function idleRows(store: WatchStore | undefined, settings: WatchSettings): Promise<Row[]> {
  return withTempDirectory(settings.directory, async (directory) => {
    const build = store?.build ?? currentBuild;
    const nodes = await spawnBenchCluster({ directory, nodes: 3, durability: "os", build });
    try {
      return [await measureFirstNode(nodes, store, settings)];
    } finally {
      await stopAll(nodes.map(({ server }) => server));
    }
  });
}

/** Every watch polls all three nodes. The first node also serves the HTTP streams and the gets. */
async function measureFirstNode(
  nodes: readonly StartedNode[],
  store: WatchStore | undefined,
  { watches, idleSeconds, seconds }: WatchSettings,
): Promise<Row> {
  const { server, address } = nodes[0]!;
  const endpoints = nodes.map((node) => node.address);
  await using client = await connect(address, { routing: "any" });
  await client.createBucket("idle");
  await client.put("key", "value");
  for (let count = 0; count < warmUpGets; count += 100)
    await Promise.all(Array.from({ length: 100 }, () => client.get("key")));
  const bytesBefore = readProcessUsage(server.pid).residentBytes;
  const viewers = { topic: { name: "idle" }, count: watches, selection: "key" } as const;
  await using consumer = store && (await startConsumer({ store: store.name, endpoints }, viewers));
  await sleep(settleMs);
  const cpuBefore = readProcessUsage(server.pid).cpuMs;
  const gets = await openLoop({
    rate: getsPerSecond,
    shouldContinue: (elapsedMs) => elapsedMs < 1000 * (store ? idleSeconds : 2 * seconds),
    operate: () => client.get("key"),
    onResult: () => undefined,
  });
  const { cpuMs, residentBytes } = readProcessUsage(server.pid);
  if (gets.failures > 0) throw new Error(gets.errorMessages.join("; "));
  if (consumer && (await consumer.deliveries(0)).resets > 0) throw new Error("a watch was reset");
  const stopStartedAt = performance.now();
  await server.stop("SIGTERM", cleanStopTimeoutMs);
  const figures = [
    (residentBytes - bytesBefore) / 2 ** 20,
    (100 * (cpuMs - cpuBefore)) / (1000 * gets.seconds),
    ...[gets.latency.p50Ms, gets.latency.p99Ms, gets.latency.maxMs],
    performance.now() - stopStartedAt,
  ];
  return [store?.name ?? "no watches", ...figures.map(formatFigure)];
}
