/**
 * `bench cluster speed`: compares the throughput of replicated stores. One store runs at a time,
 * with new data directories and a new client process in each round.
 */

import { forkCallable } from "../lib/child-calls.ts";
import type { RowLoad } from "../lib/measurement.ts";
import {
  integer,
  listOf,
  type OptionsOf,
  option,
  roundsOption,
  secondsOption,
  selection,
  valueOption,
  warmUpOption,
} from "../lib/options.ts";
import { costsTable, describeDataset, ratesTable } from "../report/table.ts";
import { defineBenchmark } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import { compareEngines, type MeasureRow, type Turn } from "../runner/rounds.ts";
import type { ClientCalls, ClientTask } from "./client-child.ts";
import { keysPerBatch } from "./load-generator.ts";
import type { StoreAdapter } from "./store.ts";
import { allStores } from "./stores/all.ts";
import { callersOf, type WorkloadName, workloads } from "./workloads.ts";

const timeoutMarginSeconds = 60;
/** The slowest expected load, in writes per second. It sets the time limit of the client process. */
const loadRateMin = 500;

const parameters = {
  storeNames: selection(
    "--stores <names>",
    "stores to measure",
    allStores.map(({ name }) => name),
  ),
  workloadNames: selection(
    "--workloads <names>",
    "workloads to run",
    Object.keys(workloads) as WorkloadName[],
  ),
  n: option("--n <count>", "number of keys", integer(1000, 10_000_000), "300000"),
  valueBytes: valueOption(100),
  callerCounts: option(
    "--callers <counts>",
    "comma-separated numbers of concurrent requests, except in putMany and getMany",
    listOf(integer(1, 1000)),
    "1,64",
  ),
  rounds: roundsOption(3),
  seconds: secondsOption("duration of each workload", 5),
  warmUpSeconds: warmUpOption("load before each workload", 10),
};

export const speedBenchmark = defineBenchmark({
  name: "cluster speed",
  summary: "compare the throughput of three-node clusters of Everwrite, Redis and etcd",
  parameters,
  savesResults: true,
  async measure(options, run) {
    const { storeNames, workloadNames, callerCounts, n, valueBytes, rounds } = options;
    const title = describeDataset(options);
    const selected = allStores.filter(({ name }) => storeNames.includes(name));
    const stores = installPeers(selected, run);
    run.footnote(
      `median (min–max) of ${rounds} interleaved rounds, each with new server and client processes`,
      `each workload runs for ${options.seconds} s after a warm-up of ${options.warmUpSeconds} s`,
      `putMany, getMany: ${keysPerBatch} keys per call; rates and costs per key, latency per call`,
      "costs per operation: CPU time of all threads, all loopback traffic, and dirtied pages",
      ...stores.map(({ name, note }) => `${name}: ${note}`),
    );
    const loads = workloadNames.flatMap((workload) =>
      callersOf(workload, callerCounts).map((callers) => ({ workload, callers, n, valueBytes })),
    );
    const start = (store: StoreAdapter, turn: Turn) => startStore(store, turn, options);
    const rows = await compareEngines({ title, engines: stores, rows: loads, rounds, start }, run);
    run.save({ rows });
    run.print(`\n${title}\n${ratesTable(rows)}\n${costsTable(rows)}`);
  },
});

async function startStore(
  store: StoreAdapter,
  { round, directory, cleanup }: Turn,
  options: OptionsOf<typeof parameters>,
): Promise<MeasureRow<RowLoad & { readonly workload: WorkloadName }>> {
  const { workloadNames, callerCounts, n, valueBytes, seconds, warmUpSeconds } = options;
  const { endpoints, pids, stop } = await store.start(directory);
  cleanup.defer(stop);
  const task: ClientTask = {
    store: store.name,
    round,
    endpoints,
    pids,
    callersMax: Math.max(...callerCounts),
    n,
    valueBytes,
    seconds,
    warmUpSeconds,
  };
  const rowSeconds = workloadNames.length * callerCounts.length * (seconds + warmUpSeconds);
  const secondsMax = timeoutMarginSeconds + n / loadRateMin + 3 * rowSeconds;
  const child = forkCallable<ClientCalls>({ script: "client-child", task, secondsMax });
  cleanup.defer(child.close);
  await child.call("load");
  return (row) => child.call("measure", row);
}
