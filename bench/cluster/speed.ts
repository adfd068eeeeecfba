/**
 * `bench cluster speed`: compares the throughput of replicated stores. Each store starts, loads and
 * warms up once. The stores then take turns for each row, and are suspended between their turns.
 */

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { forkCallable } from "../lib/child-calls.ts";
import { Cleanup } from "../lib/cleanup.ts";
import type { ReportRow } from "../lib/measurement.ts";
import {
  integer,
  listOf,
  type OptionsOf,
  option,
  roundsOption,
  secondsOption,
  selection,
  valueOption,
  warmUpLimitOption,
} from "../lib/options.ts";
import { canSuspend, resume, takeTurn } from "../lib/suspend.ts";
import { costsTable, describeDataset, ratesTable } from "../report/table.ts";
import { defineBenchmark, type Run } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import {
  compareRunningEngines,
  failEveryRow,
  type MeasureRow,
  type RunningEngine,
} from "../runner/rounds.ts";
import { warmUpUntilSteady } from "../runner/warm-up.ts";
import type { ClientCalls, ClientRow, ClientTask } from "./client-child.ts";
import { keysPerBatch } from "./load-generator.ts";
import type { StoreAdapter } from "./store.ts";
import { allStores } from "./stores/all.ts";
import { callersOf, type WorkloadName, workloads } from "./workloads.ts";

const timeoutMarginSeconds = 300;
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
  seconds: secondsOption("duration of each turn", 5),
  warmUpSeconds: warmUpLimitOption,
};

export const speedBenchmark = defineBenchmark({
  name: "cluster speed",
  summary: "compare the throughput of three-node clusters of Everwrite, Redis, etcd and Cassandra",
  parameters,
  savesResults: true,
  async measure(options, run) {
    if (!canSuspend)
      throw new Error("bench cluster speed suspends servers with SIGSTOP, which Windows lacks");
    const { storeNames, workloadNames, callerCounts, n, valueBytes, rounds } = options;
    const title = describeDataset(options);
    const selected = allStores.filter(({ name }) => storeNames.includes(name));
    const stores = installPeers(selected, run);
    run.footnote(
      `median (min–max) of ${rounds} rounds, in which the stores take turns of ${options.seconds} s for each row`,
      "each store starts once, and its processes are suspended between its turns",
      `putMany, getMany: ${keysPerBatch} keys per call; rates and costs per key, latency per call`,
      "costs per operation: CPU time of all threads, all loopback traffic, and dirtied pages",
      ...stores.map(({ name, note }) => `${name}: ${note}`),
    );
    const loads = workloadNames.flatMap((workload) =>
      callersOf(workload, callerCounts).map((callers) => ({ workload, callers, n, valueBytes })),
    );
    await using cleanup = new Cleanup();
    const engines: RunningEngine<ClientRow>[] = [];
    for (const store of stores) {
      run.step(`starting ${store.name}`);
      const measure = await startStore(store, loads, options, run, cleanup).catch(failEveryRow);
      engines.push({ name: store.name, measure });
    }
    const rows: ReportRow[] = [];
    // Inserts enlarge the data set, so they run after the last round of the other workloads.
    for (const stage of Map.groupBy(loads, ({ workload }) => workload === "insert").values())
      rows.push(...(await compareRunningEngines({ title, engines, rows: stage, rounds }, run)));
    run.save({ rows });
    run.print(`\n${title}\n${ratesTable(rows)}\n${costsTable(rows)}`);
  },
});

/** Starts the servers and a client process, loads the keys, warms up, and suspends all processes. */
async function startStore(
  store: StoreAdapter,
  rows: readonly ClientRow[],
  options: OptionsOf<typeof parameters>,
  run: Run,
  cleanup: Cleanup,
): Promise<MeasureRow<ClientRow>> {
  const { storeNames, callerCounts, n, valueBytes, rounds, seconds, warmUpSeconds } = options;
  const directory = join(run.directory, store.name);
  mkdirSync(directory);
  const { endpoints, pids, stop } = await store.start(directory);
  cleanup.defer(stop);
  const task: ClientTask = {
    store: store.name,
    endpoints,
    pids,
    callersMax: Math.max(...callerCounts),
    n,
    valueBytes,
    seconds,
  };
  const loadSeconds = n / loadRateMin + warmUpSeconds + 3 * rounds * rows.length * seconds;
  // The client also lives through the turns of the other stores.
  const secondsMax = storeNames.length * (timeoutMarginSeconds + loadSeconds);
  const child = forkCallable<ClientCalls>({ script: "client-child", task, secondsMax });
  cleanup.defer(child.close);
  const allPids = [...pids, child.pid];
  cleanup.defer(() => resume(allPids));
  // `write` runs the same code as `insert`, and keeps the size of the data set.
  const warmUpRows = rows.map(
    (row): ClientRow => (row.workload === "insert" ? { ...row, workload: "write" } : row),
  );
  await takeTurn(allPids, async () => {
    await child.call("load");
    run.step(`warming up ${store.name}`);
    await warmUpUntilSteady(store.name, () => child.call("warmUp", warmUpRows), warmUpSeconds, run);
  });
  return (row) => takeTurn(allPids, () => child.call("measure", row));
}
