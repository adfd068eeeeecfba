/** The part of `bench watch` in which all streams of a restarted node reconnect at once. */
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../../src/index.ts";
import { formatFigure } from "../../report/table.ts";
import { type LoadResult, openLoop } from "../load-generator.ts";
import { type Deployment, withDeployment } from "./deployment.ts";
import type { Row, WatchSettings } from "./settings.ts";
import type { WatchStore } from "./stores.ts";
import { keyOf } from "./subscription.ts";

export const reconnectColumns: Row = [
  ...["missed writes", "all current ms", "failed streams", "failed writes", "failed gets"],
  ...["get p99 ms", "resets", "stale"],
];

const getsPerSecond = 100;
const writeSecondsBeforeStop = 1;
/** The other requests stop this long after the restart, so that an overloaded node can catch up. */
const loadMsMax = 10_000;
const writeAttemptsMax = 5;

export function reconnectRows(
  store: WatchStore,
  settings: WatchSettings,
  note: (line: string) => void,
): Promise<Row[]> {
  return withDeployment(store, settings, async (deployment) => [
    [`${store.name}, ${settings.viewers}`, ...(await measureRestart(deployment, settings, note))],
  ]);
}

/** A stream is current once it is ready and has every write from before the node was back. */
async function measureRestart(
  deployment: Deployment,
  { viewers, rate }: WatchSettings,
  note: (line: string) => void,
): Promise<Row> {
  const { topic, write } = await deployment.openWriter();
  const consumer = await deployment.startConsumer({
    topic,
    count: viewers,
    resumes: true,
    countsStale: true,
  });
  const writeErrors: string[] = [];
  let count = 0;
  // Every viewer must get every write, so a failed one is repeated.
  const writeWithRetries = async (index: number, attempt = 1): Promise<void> => {
    try {
      await write(index);
    } catch (error) {
      if (attempt === writeAttemptsMax) throw error;
      writeErrors.push(String(error));
      await writeWithRetries(index, attempt + 1);
    }
  };
  let loadEndsAt = Infinity;
  const loads: Promise<LoadResult>[] = [];
  const startLoad = (perSecond: number, operate: () => unknown): void => {
    const shouldContinue = (): boolean => performance.now() < loadEndsAt;
    const load = openLoop({ rate: perSecond, shouldContinue, operate, onResult: () => undefined });
    // The rejection is reported when the loads are awaited.
    load.catch(() => undefined);
    loads.push(load);
  };
  startLoad(rate, () => writeWithRetries(count++));
  try {
    await sleep(1000 * writeSecondsBeforeStop);
    const countAtStop = count;
    await deployment.servers.restartFirst!();
    await using client = await connect(deployment.servers.endpoints[0]!, { routing: "any" });
    const [countAtRestart, restartedAt] = [count, performance.now()];
    loadEndsAt = restartedAt + loadMsMax;
    startLoad(getsPerSecond, () => client.bucket(topic.name).get(keyOf(0)));
    const streamErrors = await consumer.resume();
    await consumer.deliveries(countAtRestart);
    const currentMs = performance.now() - restartedAt;
    loadEndsAt = 0;
    const [writes, gets] = [await loads[0]!, await loads[1]!];
    if (writes.failures > 0) throw new Error(writes.errorMessages.join("; "));
    const { resets, stale } = await consumer.deliveries(count);
    for (const [error] of [streamErrors, writeErrors, gets.errorMessages])
      if (error !== undefined) note(`reconnect: a request failed: ${error}`);
    return [
      ...[`${countAtRestart - countAtStop}`, formatFigure(currentMs)],
      ...[streamErrors.length, writeErrors.length, gets.failures].map(String),
      ...[formatFigure(gets.latency.p99Ms), `${resets}`, `${stale}`],
    ];
  } finally {
    loadEndsAt = 0;
    await Promise.allSettled(loads);
  }
}
