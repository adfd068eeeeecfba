/**
 * `bench watch`: measures the time from a write's reply to its event, and what the viewers cost the
 * servers. This process writes. Another process holds all viewers, so that they do not share an
 * event loop with the writer.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { messageOf } from "../../../src/errors.ts";
import { forkCallable } from "../../lib/child-calls.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import {
  integer,
  listOf,
  type OptionsOf,
  option,
  roundsOption,
  secondsOption,
  selection,
  warmUpOption,
} from "../../lib/options.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";
import { defineBenchmark } from "../../runner/benchmark.ts";
import { installPeers } from "../../runner/peers.ts";
import { fetchNodeStats, sumCounters } from "../node-stats.ts";
import { totalCpuMs } from "../process-usage.ts";
import type { RunningStore } from "../servers.ts";
import { WriteLoad, type WriteRate } from "./load.ts";
import { type WatchStore, watchStores } from "./stores.ts";
import type { ViewerCalls, ViewerTask } from "./watch-child.ts";

const parameters = {
  storeNames: selection(
    "--stores <names>",
    "stores to measure",
    watchStores.map(({ name }) => name),
    "everwrite,everwrite-http,everwrite-consistent,everwrite-consistent-http,etcd",
  ),
  viewerCounts: option(
    "--viewers <counts>",
    "comma-separated numbers of viewers",
    listOf(integer(1, 10_000)),
    "1,100,1000",
  ),
  rate: option(
    "--rate <count>",
    "writes per second, or full for as many as 64 callers achieve",
    (text): WriteRate => (text === "full" ? text : integer(1, 100_000)(text)),
    "200",
  ),
  rounds: roundsOption(2),
  seconds: secondsOption("duration of each round", 2),
  warmUpSeconds: warmUpOption("load at the full rate before the rounds", 8),
};

const headings = [
  ...["store, viewers", "writes/s", "reads a write", "server µs", "viewers µs"],
  ...["from reply p50 ms", "p99 ms", "resets", "stale"],
];

/** A write can cause reads after its event, when the slowest owner reports it. */
const settleMs = 300;
/** A large young generation makes GC pauses rare. Each pause would delay every viewer. */
const viewerFlags = ["--min-semi-space-size=64", "--max-semi-space-size=64"];

export const watchBenchmark = defineBenchmark({
  name: "watch",
  summary: "measure watches and pub/sub beside those of etcd and Redis",
  parameters,
  async measure(options, run) {
    const lines = [headings];
    const selected = watchStores.filter(({ name }) => options.storeNames.includes(name));
    for (const store of installPeers(selected, run)) {
      run.footnote(`${store.name}: ${store.note}`);
      for (const viewers of options.viewerCounts) {
        const label = `${store.name}, ${viewers}`;
        run.step(label);
        try {
          await withTempDirectory(run.directory, async (directory) => {
            await using servers = await store.start(directory);
            lines.push([label, ...(await measureViewers(store, servers, viewers, options))]);
          });
        } catch (error) {
          run.fail(`${label}: ${messageOf(error)}`);
        }
      }
    }
    run.print(`\n${alignColumns(lines)}`);
  },
});

/** Returns the cells below `headings`. */
async function measureViewers(
  store: WatchStore,
  { endpoints, pids }: RunningStore,
  count: number,
  { rate, rounds, seconds, warmUpSeconds }: OptionsOf<typeof parameters>,
): Promise<string[]> {
  const task: ViewerTask = { store: store.name, endpoints };
  const childOptions = { script: "watch-child", task, execArgv: viewerFlags };
  await using viewers = forkCallable<ViewerCalls>(childOptions);

  // A few hundred writes would leave the code unoptimized, so one viewer first gets the full rate.
  await using warmUp = new WriteLoad(await store.openWriter(endpoints, "warm-up"));
  await viewers.call("open", { topic: "warm-up", count: 1 });
  await warmUp.run("full", warmUpSeconds);
  await viewers.call("waitForEvents", warmUp.count);

  await using load = new WriteLoad(await store.openWriter(endpoints, "measured"));
  await viewers.call("open", { topic: "measured", count });
  /** Returns the seconds of writing. Also waits until every viewer has every event. */
  const runRound = async (duration: number): Promise<number> => {
    const elapsed = await load.run(rate, duration);
    await viewers.call("waitForEvents", load.count);
    await sleep(settleMs);
    return elapsed;
  };
  const readTotals = async () => ({
    reads: store.countsReads ? await countReads(endpoints) : 0,
    serverMs: totalCpuMs(pids),
    viewersMs: totalCpuMs([viewers.pid]),
  });
  await runRound(warmUpSeconds / 2);
  const first = load.count;
  const before = await readTotals();
  let writeSeconds = 0;
  for (let round = 0; round < rounds; round++) writeSeconds += await runRound(seconds);
  const after = await readTotals();

  const writes = load.count - first;
  const perWrite = (name: keyof typeof after): number => (after[name] - before[name]) / writes;
  const { p50Ms, p99Ms, resets, stale } = await viewers.call("summarize", {
    first,
    repliedAt: load.repliedAt.slice(first),
  });
  return [
    formatFigure(writes / writeSeconds),
    store.countsReads ? perWrite("reads").toFixed(2) : "—",
    formatFigure(1000 * perWrite("serverMs")),
    formatFigure(1000 * perWrite("viewersMs")),
    ...[p50Ms.toFixed(1), p99Ms.toFixed(1), `${resets}`, `${stale}`],
  ];
}

/**
 * Returns the quorum reads of Everwrite's watches. A node counts each get that it receives from a
 * client or an HTTP stream, but not those that a peer forwards. The writer sends none.
 */
async function countReads(endpoints: readonly string[]): Promise<number> {
  return sumCounters(await fetchNodeStats(endpoints))["requests.get"] ?? 0;
}
