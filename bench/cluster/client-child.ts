/**
 * Client process for one store and one round. Loads all keys, runs each workload and sends each
 * result to the parent. Samples the servers' resource usage immediately before and after a
 * workload.
 */

import { runChildTask, sendToParent } from "../lib/child-process.ts";
import { keyAt, keyBytes, Permutation, ValuePool, Xorshift32 } from "../lib/keys.ts";
import { diskBytes } from "../lib/resources.ts";
import { closedLoop, type LoadResult, openLoop } from "./load-generator.ts";
import { counterDeltas } from "./node-stats.ts";
import {
  batchCallers,
  type ClientPlan,
  type ClientResult,
  type ClusterMeasurement,
  type ClusterRow,
  type ClusterWorkload,
  isUpdateWorkload,
  keysPerBatch,
  type UpdateWorkload,
} from "./plan.ts";
import { loopbackBytes, readProcessUsage } from "./process-usage.ts";
import type { StoreClient } from "./store.ts";
import { getStore } from "./stores/all.ts";
import { createUpdateWorkload, type Workload } from "./update-workloads.ts";

const preloadConcurrency = 64;
/** Keeps a preload batch under etcd's request limit of 1.5 MiB. */
const preloadBatchBytes = 256 << 10;

runChildTask(async (plan: ClientPlan) => {
  const { n, endpoints, rows } = plan;
  const keys = Array.from({ length: n }, (_, i) => keyAt(i).toString());
  const callers = Math.max(preloadConcurrency, ...rows.map((row) => row.callers));
  const client = await getStore(plan.store).connect({ endpoints, keys, callers });
  const values = new ValuePool(plan.valueBytes);
  await preloadKeys(client, plan, values);
  for (const row of rows) {
    try {
      const { run, verify } = await createWorkload(plan, row, { client, values, keys });
      if (plan.warmUpSeconds > 0) await run(plan.warmUpSeconds);
      const measurement = await measure(plan, client, () => run(plan.seconds));
      // Failed requests already invalidate the row, and leave the stored result uncertain.
      if (measurement.failures === 0) await verify?.();
      await sendToParent<ClientResult>({ ...row, measurement });
    } catch (error) {
      const failure = error instanceof Error ? error.message : String(error);
      await sendToParent<ClientResult>({ ...row, measurement: undefined, failure });
    }
  }
  await client.close();
  // Exit explicitly, because a third-party client may leave timers that keep the process alive.
  process.disconnect();
  process.exit();
});

/** Writes every key once, in batches if the store has them. */
async function preloadKeys(
  client: StoreClient,
  { n, valueBytes }: ClientPlan,
  values: ValuePool,
): Promise<void> {
  const batchSize = Math.min(keysPerBatch, Math.ceil(preloadBatchBytes / valueBytes));
  let next = 0;
  const nextEntry = () => {
    const index = next++;
    return { index, value: values.valueAt(index) };
  };
  const runCaller = async (caller: number): Promise<void> => {
    while (next < n) {
      if (client.writeMany === undefined) {
        const { index, value } = nextEntry();
        await client.write({ index, caller }, value);
      } else {
        const length = Math.min(batchSize, n - next);
        await client.writeMany(Array.from({ length }, nextEntry), caller);
      }
    }
  };
  const callers = client.writeMany === undefined ? preloadConcurrency : batchCallers;
  await Promise.all(Array.from({ length: callers }, (_, caller) => runCaller(caller)));
}

interface WorkloadDeps {
  readonly client: StoreClient;
  readonly values: ValuePool;
  /** The client's keys. `insert` appends to them. */
  readonly keys: string[];
}

async function createWorkload(
  plan: ClientPlan,
  { workload, callers }: ClusterRow,
  deps: WorkloadDeps,
): Promise<Workload> {
  const random = new Xorshift32(7 * plan.round + callers);
  if (!isUpdateWorkload(workload))
    return { run: createLoad(plan, { workload, callers }, { ...deps, random }) };
  const [updates, { values }] = [deps.client.updates!, deps];
  return createUpdateWorkload(workload, { updates, values, random, n: plan.n, callers });
}

function createLoad(
  plan: ClientPlan,
  { workload, callers }: ClusterRow & { workload: Exclude<ClusterWorkload, UpdateWorkload> },
  { client, values, keys, random }: WorkloadDeps & { readonly random: Xorshift32 },
): Workload["run"] {
  const { n, valueBytes, rate, round } = plan;
  let version = 0;
  const write = (index: number, caller: number): unknown =>
    client.write({ index, caller }, values.valueAt(index, ++version));
  const checkRead = (answer: unknown): void => {
    const found = client.valueLength(answer);
    if (found !== valueBytes)
      throw new Error(`read returned ${found} bytes, expected ${valueBytes}`);
  };
  const ignore = (): void => undefined;
  // Each caller writes a disjoint set of keys, so that no key has concurrent writes.
  const keysPerCaller = Math.floor(n / callers);
  const pickKeyForCaller = (caller: number): number =>
    random.below(keysPerCaller) * callers + caller;
  switch (workload) {
    case "write":
      return (seconds) =>
        closedLoop({
          callers,
          seconds,
          onResult: ignore,
          operate: (caller) => write(pickKeyForCaller(caller), caller),
        });
    case "insert":
      return (seconds) =>
        closedLoop({
          callers,
          seconds,
          onResult: ignore,
          operate: (caller) => write(keys.push(newKeyAt(keys.length)) - 1, caller),
        });
    case "read":
    case "read-one": {
      const replicas = workload === "read" ? 2 : 1;
      return (seconds) =>
        closedLoop({
          callers,
          seconds,
          onResult: checkRead,
          operate: (caller) => client.read({ index: random.below(n), caller }, replicas),
        });
    }
    case "putMany":
      return batchLoop(callers, (caller) => {
        const indexes = new Set<number>();
        while (indexes.size < keysPerBatch) indexes.add(pickKeyForCaller(caller));
        const entries = [...indexes].map((index) => ({
          index,
          value: values.valueAt(index, ++version),
        }));
        return client.writeMany!(entries, caller);
      });
    case "getMany":
      return batchLoop(callers, async () => {
        const answers = await client.readMany!(
          Array.from({ length: keysPerBatch }, () => random.below(n)),
        );
        for (let i = 0; i < keysPerBatch; i++) checkRead(answers[i]);
      });
    case "paced": {
      const shuffle = new Permutation(n, round);
      return (seconds) =>
        openLoop({
          rate,
          onResult: ignore,
          shouldContinue: (elapsedMs) => elapsedMs < seconds * 1000,
          operate: (i) => {
            const caller = i % preloadConcurrency;
            const index = shuffle.at(i % n);
            if (i % 2 === 0) return write(index, caller);
            return client.read({ index, caller }, 2);
          },
        });
    }
  }
}

/** An odd factor permutes the 32-bit integers, so no key repeats. */
function newKeyAt(index: number): string {
  return `${Math.imul(index, 0x9e3779b1) >>> 0}`.padStart(keyBytes, "n");
}

/** A closed loop of batch calls that counts each key as one operation. */
function batchLoop(callers: number, operate: (caller: number) => Promise<unknown>) {
  return async (seconds: number): Promise<LoadResult> => {
    const result = await closedLoop({ callers, seconds, operate, onResult: () => undefined });
    return { ...result, operations: result.operations * keysPerBatch };
  };
}

async function measure(
  plan: ClientPlan,
  client: StoreClient,
  load: () => ReturnType<Workload["run"]>,
): Promise<ClusterMeasurement> {
  const countsBefore = (await client.counts?.()) ?? {};
  const before = sampleUsage(plan);
  const loadResult = await load();
  const after = sampleUsage(plan);
  const countsAfter = (await client.counts?.()) ?? {};
  const peaks = [...after.servers, after.client].map(({ peakBytes }) => peakBytes);
  return {
    ...loadResult,
    clientCpuMs: after.client.cpuMs - before.client.cpuMs,
    serverCpuMs: after.servers.map(({ cpuMs }, i) => cpuMs - (before.servers[i]?.cpuMs ?? 0)),
    peakBytes: peaks.reduce((sum, bytes) => sum + bytes, 0),
    diskBytes: diskBytes(plan.directory),
    writtenBytes: totalWrittenBytes(after) - totalWrittenBytes(before),
    wireBytes: after.wireBytes - before.wireBytes,
    counts: counterDeltas(countsBefore, countsAfter),
  };
}

function sampleUsage({ pids }: ClientPlan) {
  const { user, system } = process.cpuUsage();
  const client = { ...readProcessUsage(process.pid), cpuMs: (user + system) / 1000 };
  return { servers: pids.map(readProcessUsage), client, wireBytes: loopbackBytes() };
}

function totalWrittenBytes({ servers }: ReturnType<typeof sampleUsage>): number {
  return servers.reduce((sum, { writtenBytes }) => sum + writtenBytes, 0);
}
