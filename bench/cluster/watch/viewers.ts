/** The parts of `bench watch` that measure the reads, CPU time and latency of viewers of one prefix. */
import { setTimeout as sleep } from "node:timers/promises";
import { formatFigure } from "../../report/table.ts";
import { fetchNodeStats, sumCounters } from "../node-stats.ts";
import { readProcessUsage } from "../process-usage.ts";
import type { Consumer } from "./consumer.ts";
import { type Deployment, withDeployments } from "./deployment.ts";
import { turnsOf, WriteLoad, type WriteRate } from "./load.ts";
import type { Row, WatchSettings } from "./settings.ts";
import type { WatchStore } from "./stores.ts";

/** One store and its totals over the rounds. */
interface Side {
  readonly deployment: Deployment;
  readonly consumer: Consumer;
  readonly load: WriteLoad;
  /** The index of the first write after the warm-up. */
  readonly first: number;
  readonly readsBefore: number | undefined;
  seconds: number;
  serverMs: number;
  consumerMs: number;
}

export const viewerColumns: Row = [
  ...["writes/s", "reads a write", "server µs", "consumer µs"],
  ...["from reply p50 ms", "p99 ms", "resets", "stale", "server µs to baseline"],
];

/** A write can cause reads after its event, when the slowest owner reports it. */
const settleMs = 300;

/** Measures a store, or a store and its baseline, which take turns. */
export function viewerRows(
  stores: readonly WatchStore[],
  settings: WatchSettings,
  rate: WriteRate,
): Promise<Row[]> {
  return withDeployments(stores, settings, async (deployments) => {
    const sides: Side[] = [];
    for (const deployment of deployments) sides.push(await warmUp(deployment, settings, rate));
    for (const side of turnsOf(sides, settings.rounds)) await runTurn(side, rate, settings.seconds);
    const rows: Row[] = [];
    for (const side of sides) {
      const ratio = side === sides[0] && sides[1] && serverUs(side) / serverUs(sides[1]);
      const label = `${side.deployment.store.name}, ${settings.viewers}`;
      rows.push([label, ...(await summarize(side)), ...(ratio ? [ratio.toFixed(2)] : [])]);
    }
    return rows;
  });
}

/** A few hundred writes would leave the code unoptimized, so one viewer first gets the full rate. */
async function warmUp(
  deployment: Deployment,
  { viewers, hotKeys, warmUpSeconds }: WatchSettings,
  rate: WriteRate,
): Promise<Side> {
  const warmUpWriter = await deployment.openWriter(hotKeys);
  const consumer = await deployment.startConsumer({
    topic: warmUpWriter.topic,
    countsStale: true,
    collectsRarely: true,
  });
  const warmUpLoad = new WriteLoad(warmUpWriter);
  await warmUpLoad.run("full", warmUpSeconds);
  await consumer.deliveries(warmUpLoad.count);
  const writer = await deployment.openWriter(hotKeys);
  await consumer.open({ topic: writer.topic, count: viewers, countsStale: true });
  const load = new WriteLoad(writer);
  await load.run(rate, warmUpSeconds / 2);
  await consumer.deliveries(load.count);
  await sleep(settleMs);
  const readsBefore = await countReads(deployment);
  const totals = { seconds: 0, serverMs: 0, consumerMs: 0 };
  return { deployment, consumer, load, first: load.count, readsBefore, ...totals };
}

/** The CPU time includes what the servers spend until every viewer has caught up. */
async function runTurn(side: Side, rate: WriteRate, seconds: number): Promise<void> {
  const { deployment, consumer, load } = side;
  const [serverMs, consumerMs] = [deployment.cpuMs(), readProcessUsage(consumer.pid).cpuMs];
  const startedAt = performance.now();
  await load.run(rate, seconds);
  side.seconds += (performance.now() - startedAt) / 1000;
  await consumer.deliveries(load.count);
  await sleep(settleMs);
  side.serverMs += deployment.cpuMs() - serverMs;
  side.consumerMs += readProcessUsage(consumer.pid).cpuMs - consumerMs;
}

async function summarize(side: Side): Promise<Row> {
  const { deployment, consumer, load, first, readsBefore = 0 } = side;
  const writes = load.count - first;
  const reads = await countReads(deployment);
  const { resets, stale } = await consumer.deliveries(load.count);
  const { p50Ms, p99Ms } = await consumer.latency({ first, since: load.ackedAt.slice(first) });
  return [
    formatFigure(writes / side.seconds),
    reads === undefined ? "-" : ((reads - readsBefore) / writes).toFixed(2),
    ...[serverUs(side), (1000 * side.consumerMs) / writes].map(formatFigure),
    ...[p50Ms.toFixed(1), p99Ms.toFixed(1), `${resets}`, `${stale}`],
  ];
}

function serverUs({ serverMs, load, first }: Side): number {
  return (1000 * serverMs) / (load.count - first);
}

/**
 * Returns the quorum reads of Everwrite's watches. A node counts each get that it receives from a
 * client or an HTTP stream, but not those that a peer forwards. The writer sends none.
 */
async function countReads({ store, servers }: Deployment): Promise<number | undefined> {
  if (store.build === undefined) return undefined;
  return sumCounters(await fetchNodeStats(servers.endpoints))["requests.get"] ?? 0;
}
