/** The client process of `bench cluster speed`, for one store and one round. */
import { childTask, serveCalls } from "../lib/child-calls.ts";
import { forEachIndex } from "../lib/concurrency.ts";
import { keyAt, ValuePool, Xorshift32 } from "../lib/keys.ts";
import type { Dataset, Measurement } from "../lib/measurement.ts";
import { sum } from "../lib/statistics.ts";
import { batchCallers, checkedLoop, keysPerBatch } from "./load-generator.ts";
import { counterDeltas, messagesPerOperation } from "./node-stats.ts";
import { loopbackBytes, readProcessUsage, totalCpuMs } from "./process-usage.ts";
import type { StoreClient } from "./store.ts";
import { allStores } from "./stores/all.ts";
import { type WorkloadName, workloads } from "./workloads.ts";

export interface ClientTask extends Dataset {
  readonly store: string;
  readonly round: number;
  readonly endpoints: readonly string[];
  /** Process IDs of the servers. */
  readonly pids: readonly number[];
  readonly callersMax: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
}

export type ClientCalls = typeof calls;

/** Keeps a batch of the load under etcd's request limit of 1.5 MiB. */
const loadBatchBytes = 256 << 10;

const task = childTask<ClientTask>();
const { n, endpoints, pids } = task;
const keys = Array.from({ length: n }, (_, i) => keyAt(i).toString());
const values = new ValuePool(task.valueBytes);
let client: StoreClient;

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

  async measure(row: {
    workload: WorkloadName;
    callers: number;
  }): Promise<Measurement | undefined> {
    const { callers } = row;
    const random = new Xorshift32(7 * task.round + callers);
    const workload = workloads[row.workload]({ client, values, random, keys, n, callers });
    if (workload === undefined) return undefined;
    await checkedLoop({ ...workload, callers, seconds: task.warmUpSeconds });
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
