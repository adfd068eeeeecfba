/** The client process of `bench cluster speed` for one store. */
import { childTask, serveCalls } from "../lib/child-calls.ts";
import { forEachIndex } from "../lib/concurrency.ts";
import { keyAt, ValuePool, Xorshift32 } from "../lib/keys.ts";
import { type Dataset, type Measurement, rowLabel } from "../lib/measurement.ts";
import { geometricMean, sum } from "../lib/statistics.ts";
import { batchCallers, checkedLoop, keysPerBatch } from "./load-generator.ts";
import { counterDeltas, messagesPerOperation } from "./node-stats.ts";
import { loopbackBytes, readProcessUsage, totalCpuMs } from "./process-usage.ts";
import type { StoreClient } from "./store.ts";
import { allStores } from "./stores/all.ts";
import { type Workload, type WorkloadName, workloads } from "./workloads.ts";

export interface ClientTask extends Dataset {
  readonly store: string;
  readonly endpoints: readonly string[];
  /** Process IDs of the servers. */
  readonly pids: readonly number[];
  readonly callersMax: number;
  readonly seconds: number;
}

export interface ClientRow {
  readonly workload: WorkloadName;
  readonly callers: number;
}

export type ClientCalls = typeof calls;

/** Keeps a batch of the load under etcd's request limit of 1.5 MiB. */
const loadBatchBytes = 256 << 10;
/** The duration of each workload in one pass of the warm-up. */
const warmUpPassSeconds = 1;
/** Unmeasured load at the start of a turn, while the timers that expired during the suspension run. */
const leadInSeconds = 0.5;

const task = childTask<ClientTask>();
const { n, endpoints, pids } = task;
const keys = Array.from({ length: n }, (_, i) => keyAt(i).toString());
const values = new ValuePool(task.valueBytes);
let client: StoreClient;
const workloadsByLabel = new Map<string, Workload | undefined>();

const calls = {
  /** Connects, and writes every key once. */
  async load() {
    const store = allStores.find(({ name }) => name === task.store)!;
    const callers = Math.max(batchCallers, task.callersMax);
    client = await store.connect({ endpoints, keys, callers });
    const batchSize = Math.min(keysPerBatch, Math.ceil(loadBatchBytes / values.bytes));
    await forEachIndex(Math.ceil(n / batchSize), batchCallers, (batch, caller) => {
      const first = batch * batchSize;
      const indexes = Array.from({ length: Math.min(batchSize, n - first) }, (_, i) => first + i);
      const entries = indexes.map((index) => ({ index, value: values.valueAt(index) }));
      return client.writeMany(entries, caller);
    });
  },

  /** Runs one pass of the warm-up. Returns the geometric mean of the rows' operations per second. */
  async warmUp(rows: readonly ClientRow[]): Promise<number> {
    const rates: number[] = [];
    for (const row of rows) {
      const workload = workloadOf(row);
      if (workload === undefined) continue;
      const load = await checkedLoop({ ...workload, ...row, seconds: warmUpPassSeconds });
      await workload.verify?.();
      rates.push((load.operations * (workload.keysPerCall ?? 1)) / load.seconds);
    }
    return rates.length === 0 ? 0 : geometricMean(rates);
  },

  async measure(row: ClientRow): Promise<Measurement | undefined> {
    const { callers } = row;
    const workload = workloadOf(row);
    if (workload === undefined) return undefined;
    await checkedLoop({ ...workload, callers, seconds: leadInSeconds });
    const countsBefore = await client.counts?.();
    const before = readTotals();
    const load = await checkedLoop({ ...workload, callers, seconds: task.seconds });
    const used = counterDeltas(before, readTotals());
    const counts = countsBefore && counterDeltas(countsBefore, await client.counts!());
    await workload.verify?.();
    const { seconds, latency } = load;
    const operations = load.operations * (workload.keysPerCall ?? 1);
    const perOperation = Object.entries(used).map(([name, total]) => [name, total / operations]);
    const costs = {
      ...Object.fromEntries(perOperation),
      messages: counts && messagesPerOperation(counts, operations),
    };
    return { rate: operations / seconds, operations, seconds, latency, costs };
  },
};

/** Keeps one workload for each row, so that each turn continues with new keys and values. */
function workloadOf(row: ClientRow): Workload | undefined {
  const { workload, callers } = row;
  return workloadsByLabel.getOrInsertComputed(rowLabel(row), () => {
    const random = new Xorshift32(7 * workloadsByLabel.size + callers);
    return workloads[workload]({ client, values, random, keys, n, callers });
  });
}

/** Returns the resources used so far, by their heading in the table of costs. */
function readTotals(): Record<string, number> {
  const { user, system } = process.cpuUsage();
  return {
    "client µs": user + system,
    "servers µs": 1000 * totalCpuMs(pids),
    "wire bytes": loopbackBytes(),
    "disk bytes": sum(pids.map((pid) => readProcessUsage(pid).writtenBytes)),
  };
}

serveCalls(calls);
