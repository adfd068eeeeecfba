/** Converts cluster results to report rows, and computes Everwrite's ratios to other stores. */
import type { EngineRow, Measurement, ReportRow } from "../lib/measurement.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import { everwriteName } from "../report/table.ts";
import { messagesPerOperation } from "./node-stats.ts";
import {
  batchCallers,
  type ClusterMeasurement,
  type ClusterRow,
  isBatchWorkload,
  workloadDescriptions,
} from "./plan.ts";
import type { RoundResult } from "./rounds.ts";
import type { StoreAdapter } from "./store.ts";

export interface ClusterDataset {
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
}

export interface SummaryInput extends ClusterDataset {
  readonly stores: readonly StoreAdapter[];
  readonly rows: readonly ClusterRow[];
  /** Maps a store name to the reason why the store could not run. */
  readonly unavailable: ReadonlyMap<string, string>;
  readonly roundResults: readonly RoundResult[];
}

export function toReportRows({
  stores,
  rows,
  unavailable,
  roundResults,
  ...dataset
}: SummaryInput): ReportRow[] {
  return rows.map((row) => ({
    ...dataset,
    workload: row.workload,
    callers: row.callers,
    durability: isReadOnly(row) ? "read" : sharedDurability(stores),
    what: workloadDescriptions[row.workload],
    engines: stores.map(({ name, durability }): EngineRow => {
      const storeResults = roundResults.filter(
        (result) => result.store === name && matchesRow(result, row),
      );
      const failure = storeResults.find((result) => result.failure !== undefined)?.failure;
      const found = storeResults.flatMap(({ measurement }) => measurement ?? []);
      const failed = found.find(({ failures }) => failures > 0);
      const requestFailure =
        failed === undefined ? undefined : `requests failed: ${failed.errorMessages.join("; ")}`;
      return {
        engine: name,
        durability: isReadOnly(row) ? "read" : durability,
        absent: unavailable.get(name) ?? failure ?? requestFailure,
        rounds: found.map(toMeasurement),
      };
    }),
  }));
}

function isReadOnly({ workload }: ClusterRow): boolean {
  return workload === "read" || workload === "read-one" || workload === "getMany";
}

function sharedDurability(stores: readonly StoreAdapter[]): ReportRow["durability"] {
  const [first, ...others] = new Set(stores.map(({ durability }) => durability));
  return first !== undefined && others.length === 0 ? first : "mixed";
}

/** A goal for Everwrite's throughput, as a percentage of another store's throughput. */
interface RateGoal {
  readonly everwriteStore: string;
  readonly peer: string;
  readonly workload: ClusterRow["workload"];
  /** The workload of the other store. Default: `workload`. */
  readonly peerWorkload?: ClusterRow["workload"];
  readonly percentMin: number;
}

const concurrentCallers = 64;
const rateGoals: readonly RateGoal[] = [
  { everwriteStore: "everwrite", peer: "redis", workload: "write", percentMin: 100 },
  { everwriteStore: "everwrite", peer: "redis-wait", workload: "write", percentMin: 200 },
  { everwriteStore: "everwrite", peer: "nats", workload: "write", percentMin: 400 },
  { everwriteStore: "everwrite-sync", peer: "etcd", workload: "write", percentMin: 600 },
  { everwriteStore: "everwrite-sync", peer: "redis-wait", workload: "write", percentMin: 100 },
  { everwriteStore: "everwrite", peer: "redis", workload: "read", percentMin: 100 },
  { everwriteStore: "everwrite", peer: "redis", workload: "read-one", percentMin: 120 },
  {
    everwriteStore: "everwrite",
    peer: "redis",
    workload: "putMany",
    peerWorkload: "write",
    percentMin: 100,
  },
  {
    everwriteStore: "everwrite",
    peer: "redis",
    workload: "getMany",
    peerWorkload: "read",
    percentMin: 100,
  },
  {
    everwriteStore: "everwrite-consistent",
    peer: "everwrite-sync",
    workload: "set",
    percentMin: 80,
  },
  {
    everwriteStore: "everwrite-consistent",
    peer: "everwrite-sync",
    workload: "read",
    percentMin: 80,
  },
  { everwriteStore: "everwrite-consistent", peer: "etcd", workload: "cas", percentMin: 400 },
  { everwriteStore: "everwrite-consistent", peer: "etcd", workload: "atomic-2", percentMin: 200 },
  ...["everwrite-sync", "everwrite-consistent"].map(
    (store): RateGoal => ({
      everwriteStore: store,
      peer: store,
      workload: "increment",
      peerWorkload: "set",
      percentMin: 100,
    }),
  ),
  { everwriteStore: "everwrite", peer: "baseline", workload: "write", percentMin: 100 },
  { everwriteStore: "everwrite", peer: "baseline", workload: "read", percentMin: 100 },
  { everwriteStore: "everwrite-sync", peer: "baseline-sync", workload: "write", percentMin: 100 },
  { everwriteStore: "everwrite-http", peer: "etcd-http", workload: "write", percentMin: 200 },
  { everwriteStore: "everwrite-http", peer: "etcd-http", workload: "read", percentMin: 200 },
];
/** Goals for Everwrite's median latency with one caller, as a multiple of Redis's latency. */
const medianLatencyGoals = { write: 2.5, read: 2.5, "read-one": 1.2 } as const;
const competingStores = ["redis", "redis-wait", "nats", "etcd"];

/**
 * Computes Everwrite's throughput and latency relative to the other stores. Each ratio uses results
 * from a single round, so that both stores ran under the same machine conditions.
 */
export function computePeerRatios(
  roundResults: readonly RoundResult[],
  dataset: ClusterDataset,
): ScenarioReport {
  const facts: BenchMetric[] = [];
  const rounds = [...new Set(roundResults.map(({ round }) => round))];
  const metric = (
    name: string,
    unit: string,
    goal: BenchMetric["goal"],
    value: number | undefined,
  ) => {
    const isKnown = value !== undefined && Number.isFinite(value) && goal !== undefined;
    if (isKnown) facts.push({ engine: everwriteName, name, unit, goal, value });
  };
  for (const round of rounds) {
    const findMeasurement = (store: string, workload: string, callers: number) =>
      roundResults.find(
        (result) =>
          result.round === round &&
          result.store === store &&
          matchesRow(result, { workload, callers }),
      )?.measurement;
    for (const { everwriteStore, peer, workload, peerWorkload, percentMin } of rateGoals) {
      const callers = isBatchWorkload(workload) ? batchCallers : concurrentCallers;
      const rate =
        peerWorkload === undefined ? "rate" : `${peerWorkload} ×${concurrentCallers} rate`;
      const share =
        (100 * throughput(findMeasurement(everwriteStore, workload, callers))) /
        throughput(findMeasurement(peer, peerWorkload ?? workload, concurrentCallers));
      metric(
        `${everwriteStore}, ${workload} ×${callers}: of ${peer}'s ${rate}`,
        "%",
        { least: percentMin },
        share,
      );
    }
    for (const workload of ["write", "read", "paced"] as const) {
      const callers = workload === "paced" ? 0 : concurrentCallers;
      const p999Ms = findMeasurement(everwriteName, workload, callers)?.latency.p999Ms;
      const theirs = competingStores.flatMap(
        (peer) => findMeasurement(peer, workload, callers)?.latency.p999Ms ?? [],
      );
      if (p999Ms === undefined || theirs.length === 0) continue;
      const name = `${workload}${callers > 0 ? ` ×${callers}` : ""}: p99.9 by the best peer's`;
      metric(name, "×", { most: 1 }, p999Ms / Math.min(...theirs));
    }
    for (const [workload, most] of Object.entries(medianLatencyGoals)) {
      const mine = findMeasurement(everwriteName, workload, 1)?.latency.p50Ms;
      const theirs = findMeasurement("redis", workload, 1)?.latency.p50Ms;
      const ratio = mine === undefined || theirs === undefined ? undefined : mine / theirs;
      metric(`${workload} ×1: p50 by redis's`, "×", { most }, ratio);
    }
  }
  facts.push(...roundResults.flatMap(fairnessMetrics));
  return { scene: "cluster", ...dataset, facts, failures: [] };
}

/** Shows whether every caller of a contended workload makes progress. */
function fairnessMetrics({ store, workload, callers, measurement }: RoundResult): BenchMetric[] {
  if (measurement?.fewestOfCaller === undefined) return [];
  const { fewestOfCaller, operations, failures } = measurement;
  return Object.entries({
    "fewest transactions of a caller": fewestOfCaller,
    "mean transactions of a caller": operations / callers,
    failures,
  }).map(([name, value]) => ({
    engine: store,
    name: `${workload} ×${callers}: ${name}`,
    unit: "",
    value,
  }));
}

export function toMeasurement(measured: ClusterMeasurement): Measurement {
  const { operations, seconds, latency, clientCpuMs, serverCpuMs, counts } = measured;
  const serversMs = serverCpuMs.reduce((sum, ms) => sum + ms, 0);
  const perOperation = (amount: number): number => amount / Math.max(1, operations);
  return {
    rate: operations / seconds,
    operations,
    seconds,
    latency,
    drainSeconds: 0,
    cutShort: false,
    cpuSeconds: (clientCpuMs + serversMs) / 1000,
    peakBytes: measured.peakBytes,
    diskBytes: measured.diskBytes,
    writtenBytes: measured.writtenBytes,
    writeAmplification: undefined,
    spaceAmplification: undefined,
    details: {
      "client µs": perOperation(clientCpuMs * 1000),
      "servers µs": perOperation(serversMs * 1000),
      "wire bytes": perOperation(measured.wireBytes),
      "disk bytes": perOperation(measured.writtenBytes),
      ...(Object.keys(counts).length === 0
        ? {}
        : { messages: messagesPerOperation(counts, operations) }),
      failures: measured.failures,
    },
  };
}

function throughput(measurement: ClusterMeasurement | undefined): number {
  if (measurement === undefined) return Number.NaN;
  return measurement.operations / measurement.seconds;
}

function matchesRow(
  row: { readonly workload: string; readonly callers: number },
  { workload, callers }: { readonly workload: string; readonly callers: number },
): boolean {
  return row.workload === workload && row.callers === callers;
}
