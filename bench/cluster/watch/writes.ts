/** The parts of `bench watch` that write: the full rate, the latency, and a consumer that never reads. */
import { withTempDirectory } from "../../lib/cleanup.ts";
import { formatFigure } from "../../report/table.ts";
import { LatencyHistogram, openLoop } from "../load-generator.ts";
import { readProcessUsage } from "../process-usage.ts";
import { loop, measure, median } from "../redis/throughput.ts";
import type { RunningStore } from "../store.ts";
import { monotonicMs, startConsumer } from "./consumer.ts";
import type { WatchStore } from "./stores.ts";

export interface WatchSettings {
  readonly directory: string;
  readonly seconds: number;
  readonly rounds: number;
  readonly rate: number;
  readonly watches: number;
  readonly idleSeconds: number;
}

/** A table row: a label and its figures. */
export type Row = readonly string[];

const callers = 64;
let topicCount = 0;

/** Rounds alternate between the two rows. The first round warms up the servers. */
export function rateRows(store: WatchStore, settings: WatchSettings): Promise<Row[]> {
  return withServers(store, settings, async (servers) => {
    const run = (isWatched: boolean) =>
      writeAtFullRate(store, servers, settings.seconds, isWatched ? "reading" : "none");
    await run(true);
    const results = new Map([false, true].map((isWatched) => [isWatched, [] as FullRate[]]));
    for (let round = 0; round < settings.rounds; round++) {
      // The store grows, so neither row may always run first.
      for (const isWatched of round % 2 === 0 ? [false, true] : [true, false])
        results.get(isWatched)!.push(await run(isWatched));
    }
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
    const row = await withServers(store, settings, async (servers) => {
      const result = await writeAtFullRate(store, servers, 2 * settings.seconds, kind);
      const peakBytes = Math.max(...servers.pids.map((pid) => readProcessUsage(pid).peakBytes));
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
  return withServers(store, settings, async ({ endpoints }) => {
    const { rate, seconds } = settings;
    await using writer = await openWriter(store, endpoints);
    await using consumer = await startConsumer({
      store: store.name,
      endpoints,
      topic: writer.topic,
    });
    // Warm up the servers, the writer and the consumer at the full rate.
    let first = 0;
    await loop(callers, seconds, () => writer.write(first++));
    await consumer.deliveries(first);
    const writes: { sentAt: number; ackedAt: number }[] = [];
    const { failures, errorMessages } = await openLoop({
      rate,
      shouldContinue: (elapsedMs) => elapsedMs < 1000 * seconds,
      operate: async (index) => {
        const sentAt = monotonicMs();
        await writer.write(first + index);
        writes[index] = { sentAt, ackedAt: monotonicMs() };
      },
      onResult: () => undefined,
    });
    if (failures > 0) throw new Error(errorMessages.join("; "));
    const { times } = await consumer.deliveries(first + writes.length);
    const cells = (["ackedAt", "sentAt"] as const).flatMap((since) => {
      const histogram = new LatencyHistogram();
      for (const [index, write] of writes.entries())
        histogram.record(times[first + index]! - write[since]);
      const { p50Ms, p99Ms } = histogram.percentiles();
      return [p50Ms.toFixed(2), p99Ms.toFixed(2)];
    });
    return [[store.name, ...cells]];
  });
}

type FullRate = Awaited<ReturnType<typeof writeAtFullRate>>;

/** The CPU time includes what the servers spend until a reading consumer has caught up. */
async function writeAtFullRate(
  store: WatchStore,
  { endpoints, pids }: RunningStore,
  seconds: number,
  kind: "none" | "reading" | "stalled",
) {
  await using writer = await openWriter(store, endpoints);
  const task = { store: store.name, endpoints, topic: writer.topic, stalls: kind === "stalled" };
  await using consumer = kind === "none" ? undefined : await startConsumer(task);
  const consumerBytes = (): number => (consumer ? readProcessUsage(consumer.pid).residentBytes : 0);
  const bytesBefore = consumerBytes();
  const lag = { behindWrites: 0, behindMs: 0, resets: 0 };
  const throughput = await measure(pids, async () => {
    let count = 0;
    const result = await loop(callers, seconds, () => writer.write(count++));
    if (kind !== "reading") return result;
    const stoppedAt = monotonicMs();
    const { times, resets } = await consumer!.deliveries(count);
    const late = times.filter((time) => time > stoppedAt);
    lag.behindWrites = late.length;
    lag.behindMs = late.reduce((last, time) => Math.max(last, time), stoppedAt) - stoppedAt;
    lag.resets = resets;
    return result;
  });
  return { ...throughput, ...lag, consumerGrowthBytes: consumerBytes() - bytesBefore };
}

/** Uses a new topic, because a node logs a bucket's changes for a while after its last watch. */
async function openWriter(store: WatchStore, endpoints: readonly string[]) {
  const topic = `topic${++topicCount}`;
  const { write, close } = await store.openWriter(endpoints, topic);
  return { topic, write, [Symbol.asyncDispose]: async () => void (await close()) };
}

function withServers<T>(
  store: WatchStore,
  settings: WatchSettings,
  use: (servers: RunningStore) => Promise<T>,
): Promise<T> {
  return withTempDirectory(settings.directory, async (directory) => {
    const servers = await store.start(directory);
    try {
      return await use(servers);
    } finally {
      await servers.stop();
    }
  });
}
