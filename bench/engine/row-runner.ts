/**
 * Runs and measures one workload on an open engine. Verifies hit counts, scan lengths and a sample
 * of the values, and fails the workload if any is wrong.
 */

import {
  hashToRange,
  keyAt,
  keyBytes,
  keyPastEnd,
  missingKeyAt,
  Permutation,
  type ValuePool,
  Xorshift32,
} from "../lib/keys.ts";
import { latencySampleInterval } from "../lib/latency.ts";
import type { Measurement } from "../lib/measurement.ts";
import {
  diskBytes,
  mebibyte,
  peakBytes,
  resetPeakMemory,
  sampleResources,
  takeLastActivityTime,
  writtenBytesSince,
} from "../lib/resources.ts";
import { entriesPerBatch, keysPerGetMany, type Workload } from "../lib/workloads.ts";
import { type OperationLoopResult, runOperations, runOperationsSync } from "./drive.ts";
import type { BatchEntry, BenchTarget } from "./target.ts";
import { emptyWorkloadCounters, mixOperation, type WorkloadCounters } from "./ycsb.ts";

export interface MeasureWorkloadOptions {
  readonly target: BenchTarget;
  readonly workload: Workload;
  /** Number of concurrent request loops. */
  readonly callers: number;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly values: ValuePool;
  readonly secondsMax: number;
  readonly seed: number;
  readonly directory: string;
  /** Set for the no-op baseline, which returns dummy results. */
  readonly skipVerification: boolean;
}

const getsPerValueCheck = 1009;
const warmUpSecondsMax = 0.5;

/** Measures one workload. Returns undefined if the engine does not support its operation. */
export async function measureWorkload(
  request: MeasureWorkloadOptions,
): Promise<Measurement | undefined> {
  const counters = emptyWorkloadCounters();
  const handlers = createOperation(request, counters);
  if (handlers === undefined) return undefined;
  const { workload, target, callers, secondsMax } = request;
  const operations = operationCount(request);
  const sampleEvery =
    workload.entriesPerOperation > 1 || workload.durability === "power cut"
      ? 1
      : latencySampleInterval;
  const run = async (limits: {
    operations: number;
    secondsMax: number;
  }): Promise<OperationLoopResult> =>
    workload.operation === "getSync"
      ? runOperationsSync({ ...limits, ...handlers, sampleEvery })
      : runOperations({ ...limits, callers, ...handlers, sampleEvery });
  if (workload.warmsUp && workload.durability === "read" && workload.operation !== "scan") {
    await run({ operations: Math.ceil(operations / 10), secondsMax: warmUpSecondsMax });
    Object.assign(counters, emptyWorkloadCounters());
  }
  resetPeakMemory();
  const before = sampleResources();
  const loadResult = await run({ operations, secondsMax });
  // Only write workloads wait for flushes and compactions. Waiting would distort read rates.
  const needsDrain = workload.durability !== "read";
  const ended = needsDrain
    ? await drainBackgroundWork(target, loadResult.endedAt)
    : loadResult.endedAt;
  const after = sampleResources();
  if (!request.skipVerification) verifyCounts(request, counters, loadResult.operations);
  const seconds = (ended - before.sampledAt) / 1000;
  const counted =
    workload.operation === "scan"
      ? counters.scannedEntryCount
      : loadResult.operations * workload.entriesPerOperation;
  const written = writtenBytesSince(before);
  const onDisk = diskBytes(request.directory);
  const writes = counters.userBytes > 0 && !request.skipVerification;
  const fills = writes && workload.plan === "fill" && workload.operation !== "queue";
  return {
    rate: counted / seconds,
    operations: counted,
    seconds,
    cutShort: loadResult.operations < operations,
    latency: loadResult.latencies.percentiles(),
    costs: {
      "CPU µs": (1000 * (after.cpuMs - before.cpuMs)) / counted,
      "peak MiB": peakBytes() / mebibyte,
      "disk MiB": onDisk / mebibyte,
      "written MiB": written && written / mebibyte,
      "w-amp": writes ? written && written / counters.userBytes : undefined,
      "s-amp": fills ? onDisk / counters.userBytes : undefined,
      "drain ms": Math.round(ended - loadResult.endedAt),
    },
    details: target.engineStats?.(),
  };
}

function operationCount({ workload, n }: MeasureWorkloadOptions): number {
  if (workload.operation === "scan") return 1;
  return Math.max(1, Math.floor((n * workload.share) / workload.entriesPerOperation));
}

/** Waits for flushes and compactions, and returns the time at which the last one ended. */
export async function drainBackgroundWork(target: BenchTarget, endedAt: number): Promise<number> {
  if (target.drain === undefined) return endedAt;
  await target.drain();
  // `drain` may detect completion by waiting for the process to stay idle. Exclude that idle time.
  return Math.max(endedAt, takeLastActivityTime() ?? performance.now());
}

interface OperationHandlers {
  readonly operate: (i: number) => unknown;
  readonly onResult?: (answer: unknown, i: number) => void;
}

function createOperation(
  request: MeasureWorkloadOptions,
  counters: WorkloadCounters,
): OperationHandlers | undefined {
  const { workload, target, values, seed } = request;
  const indexOf = keyOrder(request);
  const entryBytes = keyBytes + values.bytes;
  const putWith = (put: (key: Buffer, value: Buffer) => unknown): OperationHandlers => ({
    operate: (i) => {
      const index = indexOf(i);
      counters.userBytes += entryBytes;
      // Vary the value, because SQLite skips writes that change nothing.
      return put(keyAt(index), values.valueAt(index, workload.plan === "fill" ? 0 : i + 1));
    },
  });
  switch (workload.operation) {
    case "put":
      return putWith((key, value) => target.put(key, value));
    case "putDurable": {
      const { putDurable } = target;
      return putDurable === undefined ? undefined : putWith(putDurable);
    }
    case "batch":
      return {
        operate: (i) => {
          counters.userBytes += entriesPerBatch * entryBytes;
          return target.batch(buildEntries(i * entriesPerBatch, entriesPerBatch, indexOf, values));
        },
      };
    case "delete":
      return {
        operate: (i) => {
          counters.userBytes += keyBytes;
          return target.delete(keyAt(indexOf(i)));
        },
      };
    case "queue":
      return { operate: (i) => runQueueJob(request, counters, i) };
    case "mix":
      return {
        operate: mixOperation({ ...request, random: new Xorshift32(seed) }, counters),
        onResult: (answer) => {
          if (answer instanceof Uint8Array) counters.hitCount += 1;
        },
      };
    case "scan":
    case "seek":
    case "seekMissing":
      return scanOperation(request, counters, indexOf);
    default:
      return readOperation(request, counters, indexOf);
  }
}

async function runQueueJob(
  { target, values }: MeasureWorkloadOptions,
  counters: WorkloadCounters,
  index: number,
): Promise<void> {
  await target.put(keyAt(index), values.valueAt(index));
  const found = await target.scan({ count: 1 });
  await target.delete(keyAt(index));
  counters.userBytes += 2 * keyBytes + values.bytes;
  counters.lookupCount += 1;
  counters.hitCount += found;
}

function keyOrder({ workload, n, seed }: MeasureWorkloadOptions): (i: number) => number {
  if (workload.order === "sequential") return (i) => i;
  const shuffle = new Permutation(n, seed);
  if (workload.order === "shuffled") return (i) => shuffle.at(i);
  const salt = Math.imul(seed, 0x27d4eb2f);
  return (i) => hashToRange(i ^ salt, n);
}

function scanOperation(
  { workload, target, n, skipVerification }: MeasureWorkloadOptions,
  counters: WorkloadCounters,
  indexOf: (i: number) => number,
): OperationHandlers {
  if (workload.operation === "scan") {
    const all = skipVerification ? { count: n } : {};
    return {
      operate: () => target.scan({ ...all, reverse: workload.reverse }),
      onResult: (entries) => {
        counters.scannedEntryCount += Number(entries);
      },
    };
  }
  const keyBefore = (index: number) => (index === 0 ? keyAt(0) : missingKeyAt(index - 1));
  const startKey = workload.operation === "seek" ? keyAt : keyBefore;
  return {
    operate: (i) => target.scan({ from: startKey(indexOf(i)), count: 1 }),
    onResult: (entries) => {
      counters.lookupCount += 1;
      counters.hitCount += Number(entries);
    },
  };
}

function readOperation(
  { workload, target, n, values, skipVerification }: MeasureWorkloadOptions,
  counters: WorkloadCounters,
  indexOf: (i: number) => number,
): OperationHandlers | undefined {
  const { getSync, getMany } = target;
  const onResult = (value: unknown, i: number): void => {
    counters.lookupCount += 1;
    if (value === undefined) return;
    counters.hitCount += 1;
    if (counters.lookupCount % getsPerValueCheck !== 0 || skipVerification) return;
    const index = indexOf(i);
    checkValue(value, values.valueAt(index), index);
  };
  switch (workload.operation) {
    case "getSync":
      if (getSync === undefined) return undefined;
      return { operate: (i) => getSync(keyAt(indexOf(i))), onResult };
    case "getMany":
      if (getMany === undefined) return undefined;
      return {
        operate: (i) => {
          const keys: Buffer[] = [];
          for (let k = 0; k < keysPerGetMany; k++)
            keys.push(keyAt(indexOf(i * keysPerGetMany + k)));
          return getMany(keys);
        },
        onResult: (found, i) => {
          const all = found as readonly unknown[];
          for (let k = 0; k < keysPerGetMany; k++) onResult(all[k], i * keysPerGetMany + k);
        },
      };
    case "missing":
      return { operate: (i) => target.get(missingKeyAt(indexOf(i))), onResult };
    case "missingPastEnd":
      return { operate: (i) => target.get(keyPastEnd(n, indexOf(i))), onResult };
    default:
      return { operate: (i) => target.get(keyAt(indexOf(i))), onResult };
  }
}

/** Builds a batch for the key indexes `indexOf(from)` to `indexOf(from + count - 1)`. */
export function buildEntries(
  from: number,
  count: number,
  indexOf: (i: number) => number,
  values: ValuePool,
): BatchEntry[] {
  const entries: BatchEntry[] = [];
  for (let i = from; i < from + count; i++) {
    const index = indexOf(i);
    entries.push({ key: keyAt(index), value: values.valueAt(index) });
  }
  return entries;
}

function checkValue(value: unknown, expected: Buffer, index: number): void {
  if (value instanceof Uint8Array && expected.equals(value)) return;
  throw new Error(`wrong value for key ${index}`);
}

function verifyCounts(
  { workload, n }: MeasureWorkloadOptions,
  counters: WorkloadCounters,
  operations: number,
): void {
  const { operation } = workload;
  if (operation === "scan" && counters.scannedEntryCount !== n) {
    throw new Error(`scan found ${counters.scannedEntryCount} entries, expected ${n}`);
  }
  if (operation === "scan") return;
  // Skip the hit count check for workloads with inserts: a get may miss an unfinished insert.
  if (workload.mix !== undefined && workload.mix.insert > 0) return;
  const expected =
    operation === "missing" || operation === "missingPastEnd" ? 0 : counters.lookupCount;
  if (counters.hitCount !== expected) {
    throw new Error(
      `found ${counters.hitCount} keys in ${operations} operations, expected ${expected}`,
    );
  }
}
