/** Input and output of the client process, which benchmarks one store for one round. */
import type { Percentiles } from "../lib/latency.ts";

const singleKeyUpdates = ["set", "cas", "increment"] as const;
/** The number of keys in a transaction of each uncontended workload. */
export const keysPerTransaction = { "atomic-2": 2, "atomic-10": 10, "atomic-100": 100 } as const;
export const transactionWorkloads = ["atomic-2", "atomic-10", "atomic-100", "atomic-hot"] as const;
const updateWorkloads = [...singleKeyUpdates, ...transactionWorkloads] as const;
export type UpdateWorkload = (typeof updateWorkloads)[number];
export const speedWorkloads = [
  "write",
  "putMany",
  "read",
  "read-one",
  "getMany",
  ...singleKeyUpdates,
] as const;
/** These run only if `--workloads` names them. `insert` enlarges the data set of the later ones. */
export const optionalWorkloads = [...transactionWorkloads, "insert"] as const;
export type ClusterWorkload =
  | (typeof speedWorkloads)[number]
  | (typeof optionalWorkloads)[number]
  | "paced";

export const keysPerBatch = 100;
/** Concurrent callers of the batch workloads and of the preload. */
export const batchCallers = 8;

export function isBatchWorkload(workload: ClusterWorkload): boolean {
  return workload === "putMany" || workload === "getMany";
}

export function isUpdateWorkload(workload: ClusterWorkload): workload is UpdateWorkload {
  return updateWorkloads.some((name) => name === workload);
}

/** A workload at one concurrency level. Produces one row of the result table. */
export interface ClusterRow {
  readonly workload: ClusterWorkload;
  /** Concurrent callers, or 0 for the open-loop workload `paced`. */
  readonly callers: number;
}

/** Tells the benchmark client process which servers to use and which workloads to run. */
export interface ClientPlan {
  readonly store: string;
  readonly round: number;
  readonly endpoints: readonly string[];
  /** Process IDs of the servers. */
  readonly pids: readonly number[];
  /** The servers' data directory. */
  readonly directory: string;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  /** Requests per second for the fixed-rate workload, `paced`. */
  readonly rate: number;
  readonly rows: readonly ClusterRow[];
}

export interface ClusterMeasurement {
  readonly operations: number;
  readonly seconds: number;
  readonly latency: Percentiles;
  readonly failures: number;
  readonly errorMessages: readonly string[];
  /** The operations of the caller that completed the fewest. Set only for `atomic-hot`. */
  readonly fewestOfCaller?: number;
  readonly clientCpuMs: number;
  /** CPU time of each server process, in the order of `ClientPlan.pids`. */
  readonly serverCpuMs: readonly number[];
  /** Sum of the peak resident memory of the servers and the client. */
  readonly peakBytes: number;
  /** Disk space used by the servers. */
  readonly diskBytes: number;
  readonly writtenBytes: number;
  /** Network traffic on the loopback interface during the workload. */
  readonly wireBytes: number;
  /** Increase in the servers' request and message counters. Empty if the store has no counters. */
  readonly counts: Readonly<Record<string, number>>;
}

export interface ClientResult extends ClusterRow {
  readonly measurement: ClusterMeasurement | undefined;
  readonly failure?: string;
}

export const workloadDescriptions: Readonly<Record<ClusterWorkload, string>> = {
  write: "overwrites, acknowledged by two of three replicas if the store supports it",
  insert: "writes of new keys, in random order",
  read: "reads from two of three replicas if the store supports it",
  "read-one": "reads from one replica; same as read if the store has no read quorum",
  putMany: `overwrites of ${keysPerBatch} keys per call; rate and costs per key, latency per call`,
  getMany: `reads of ${keysPerBatch} keys per call; rate and costs per key, latency per call`,
  set: "overwrites without a context or a condition",
  cas: "overwrites on the condition that the key is at its last version",
  increment: "increments of one key by all callers",
  "atomic-2": "transactions that overwrite 2 keys, which no other caller uses",
  "atomic-10": "transactions that overwrite 10 keys, which no other caller uses",
  "atomic-100": "transactions that overwrite 100 keys, which no other caller uses",
  "atomic-hot": "transfers in both directions between two keys that all callers share",
  paced: "50 % reads, 50 % writes at a fixed rate; latency from the scheduled start",
};
