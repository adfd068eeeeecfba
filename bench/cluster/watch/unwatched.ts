/** The part of `bench watch` that measures what viewers of one key each add to other writes. */
import { medianAndRange } from "../../lib/measurement.ts";
import { formatFigure } from "../../report/table.ts";
import { loop, measure, median } from "../redis/throughput.ts";
import { callers, type Deployment, withDeployments } from "./deployment.ts";
import { turnsOf } from "./load.ts";
import type { Row, WatchSettings } from "./settings.ts";
import type { WatchStore } from "./stores.ts";

export const unwatchedColumns: Row = [
  ...["writes/s", "without viewers", "server µs", "without viewers"],
  "ratio of µs: median (range)",
];

/** A watched write costs far more than an unwatched one, so 64 at a time can time out. */
const checkCallers = 8;

/** Two clusters take turns, so that the background work for the viewers counts in only one. */
export function unwatchedRows(
  store: WatchStore,
  settings: WatchSettings,
  note: (line: string) => void,
): Promise<Row[]> {
  const { viewers, rounds, seconds, warmUpSeconds } = settings;
  const prepare = async (deployment: Deployment) => {
    const writer = await deployment.openWriter();
    // The viewers watch the keys below this index.
    let next = viewers;
    const run = (duration: number) =>
      measure(deployment.servers.pids, () => loop(callers, duration, () => writer.write(next++)));
    return { writer, run, results: [] as { rate: number; cpuUs: number }[] };
  };
  return withDeployments([store, store], settings, async (deployments) => {
    const sides = await Promise.all(deployments.map(prepare));
    const [watched, control] = [sides[0]!, sides[1]!];
    const { topic, write } = watched.writer;
    const consumer = await deployments[0]!.startConsumer({
      topic,
      count: viewers,
      selection: "key",
      countsStale: true,
    });
    note("unwatched: the viewers are ready");
    for (const side of sides) await side.run(warmUpSeconds);
    for (const side of turnsOf(sides, rounds)) side.results.push(await side.run(seconds));

    note("unwatched: checking that each viewer gets a write of its key");
    let index = 0;
    const writeWatchedKeys = async (): Promise<void> => {
      while (index < viewers) await write(index++);
    };
    await Promise.all(Array.from({ length: checkCallers }, writeWatchedKeys));
    await consumer.deliveries(viewers);

    const figures = (["rate", "cpuUs"] as const).flatMap((name) =>
      sides.map(({ results }) => formatFigure(median(results.map((result) => result[name])))),
    );
    const ratios = watched.results.map(({ cpuUs }, round) => cpuUs / control.results[round]!.cpuUs);
    const ratio = medianAndRange(ratios)!;
    const range = `${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)}`;
    return [[`${store.name}, ${viewers}`, ...figures, `${ratio.median.toFixed(2)} (${range})`]];
  });
}
