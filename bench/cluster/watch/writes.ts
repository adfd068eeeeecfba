/** The parts of `bench watch` that write: the full rate, the latency, and a consumer that never reads. */
import { formatFigure } from "../../report/table.ts";
import { readProcessUsage } from "../process-usage.ts";
import { loop, measure, median } from "../redis/throughput.ts";
import { monotonicMs } from "./consumer.ts";
import { callers, type Deployment, withDeployment } from "./deployment.ts";
import { turnsOf, WriteLoad } from "./load.ts";
import type { Row, WatchSettings } from "./settings.ts";
import type { WatchStore } from "./stores.ts";

/** Rounds alternate between the two rows. The first round warms up the servers. */
export function rateRows(store: WatchStore, settings: WatchSettings): Promise<Row[]> {
  return withDeployment(store, settings, async (deployment) => {
    const run = (isWatched: boolean) =>
      writeAtFullRate(deployment, settings.seconds, isWatched ? "reading" : "none");
    await run(true);
    const results = new Map([false, true].map((isWatched) => [isWatched, [] as FullRate[]]));
    // The store grows, so neither row may always run first.
    for (const isWatched of turnsOf([false, true], settings.rounds))
      results.get(isWatched)!.push(await run(isWatched));
    return [...results].map(([isWatched, rounds]) => {
      const medianOf = (name: keyof FullRate) =>
        formatFigure(median(rounds.map((one) => one[name])));
      const resets = rounds.reduce((sum, one) => sum + one.resets, 0);
      return [
        `${store.name}, ${isWatched ? "one watcher" : "no watcher"}`,
        ...[medianOf("rate"), medianOf("cpuUs")],
        ...(isWatched ? [medianOf("behindWrites"), medianOf("behindMs"), `${resets}`] : []),
      ];
    });
  });
}

/** Each row has new servers, so that their peak memory is comparable. */
export async function stalledRows(store: WatchStore, settings: WatchSettings): Promise<Row[]> {
  const rows: Row[] = [];
  for (const kind of ["none", "stalled"] as const) {
    const row = await withDeployment(store, settings, async (deployment) => {
      const result = await writeAtFullRate(deployment, 2 * settings.seconds, kind);
      const peakBytes = Math.max(
        ...deployment.servers.pids.map((pid) => readProcessUsage(pid).peakBytes),
      );
      return [
        `${store.name}, ${kind === "none" ? "no consumer" : "consumer never reads"}`,
        ...[result.rate, result.cpuUs, peakBytes / 2 ** 20].map(formatFigure),
        ...(kind === "none" ? [] : [formatFigure(result.consumerGrowthBytes / 2 ** 20)]),
      ];
    });
    rows.push(row);
  }
  return rows;
}

export function latencyRows(store: WatchStore, settings: WatchSettings): Promise<Row[]> {
  return withDeployment(store, settings, async (deployment) => {
    const { rate, seconds } = settings;
    const writer = await deployment.openWriter();
    const consumer = await deployment.startConsumer({ topic: writer.topic });
    const load = new WriteLoad(writer);
    // Warm up the servers, the writer and the consumer at the full rate.
    await load.run("full", seconds);
    const first = load.count;
    await consumer.deliveries(first);
    await load.run(rate, seconds);
    await consumer.deliveries(load.count);
    const cells: string[] = [];
    for (const times of [load.ackedAt, load.sentAt]) {
      const { p50Ms, p99Ms } = await consumer.latency({ first, since: times.slice(first) });
      cells.push(p50Ms.toFixed(2), p99Ms.toFixed(2));
    }
    return [[store.name, ...cells]];
  });
}

type FullRate = Awaited<ReturnType<typeof writeAtFullRate>>;

/** The CPU time includes what the servers spend until a reading consumer has caught up. */
async function writeAtFullRate(
  deployment: Deployment,
  seconds: number,
  kind: "none" | "reading" | "stalled",
) {
  const writer = await deployment.openWriter();
  const viewers = { topic: writer.topic, stalls: kind === "stalled" };
  const consumer = kind === "none" ? undefined : await deployment.startConsumer(viewers);
  const consumerBytes = (): number => (consumer ? readProcessUsage(consumer.pid).residentBytes : 0);
  const bytesBefore = consumerBytes();
  const lag = { behindWrites: 0, behindMs: 0, resets: 0 };
  const throughput = await measure(deployment.servers.pids, async () => {
    let count = 0;
    const result = await loop(callers, seconds, () => writer.write(count++));
    if (kind !== "reading") return result;
    const stoppedAt = monotonicMs();
    lag.resets = (await consumer!.deliveries(count)).resets;
    const backlog = await consumer!.backlog(stoppedAt);
    lag.behindWrites = backlog.writes;
    lag.behindMs = backlog.ms;
    return result;
  });
  const consumerGrowthBytes = consumerBytes() - bytesBefore;
  await deployment.closeClients();
  return { ...throughput, ...lag, consumerGrowthBytes };
}
