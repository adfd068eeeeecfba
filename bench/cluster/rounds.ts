/**
 * Benchmarks the stores in interleaved rounds (A B C A B C …), so that machine noise affects all of
 * them alike. One store runs at a time, with new data directories and a separate client process.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { runChild } from "../lib/child-process.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import { rowLabel } from "../lib/measurement.ts";
import type { BenchProgress } from "../lib/output.ts";
import {
  type ClientPlan,
  type ClientResult,
  type ClusterRow,
  isBatchWorkload,
  isUpdateWorkload,
} from "./plan.ts";
import type { StoreAdapter } from "./store.ts";

export interface RoundsOptions {
  readonly stores: readonly StoreAdapter[];
  readonly rows: readonly ClusterRow[];
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  readonly rate: number;
  readonly directory: string;
  readonly progress: BenchProgress;
  readonly log: (line: string) => void;
}

/** The result of one workload on one store in one round. */
export interface RoundResult extends ClientResult {
  readonly store: string;
  readonly round: number;
}

const estimatedStartupSeconds = 4;
const timeoutMarginMs = 60_000;
/** Slowest expected preload rate, in writes per second. Sets the client process's timeout. */
const loadRateMin = 500;
const typicalPreloadKeysPerSecond = 30_000;

export async function runRounds(request: RoundsOptions): Promise<RoundResult[]> {
  const { stores, rounds, progress, log, n, valueBytes } = request;
  const dataset = { n, valueBytes };
  const all: RoundResult[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const store of stores) {
      progress.beginStep(`round ${round} of ${rounds}: ${store.name}`);
      const rows = supportedRows(store, request.rows);
      const results = rows.length === 0 ? [] : await runStore(request, { store, rows, round });
      for (const row of results)
        log(`    ${rowLabel({ ...row, ...dataset })}: ${formatResult(row)}`);
      all.push(...results.map((row) => ({ ...row, store: store.name, round })));
      progress.endStep(estimateStoreSeconds(request, rows.length));
    }
  }
  return all;
}

export function estimateRoundsSeconds(request: Omit<RoundsOptions, "progress" | "log">): number {
  const { stores, rounds } = request;
  const durations = stores.map((store) =>
    estimateStoreSeconds(request, supportedRows(store, request.rows).length),
  );
  return rounds * durations.reduce((sum, seconds) => sum + seconds, 0);
}

function estimateStoreSeconds(
  { n, seconds, warmUpSeconds }: Pick<RoundsOptions, "n" | "seconds" | "warmUpSeconds">,
  rows: number,
): number {
  return (
    estimatedStartupSeconds + n / typicalPreloadKeysPerSecond + rows * (seconds + warmUpSeconds)
  );
}

function supportedRows(
  { unsupportedWorkloads = [], updateWorkloads = [], supportsBatches }: StoreAdapter,
  rows: readonly ClusterRow[],
): readonly ClusterRow[] {
  return rows.filter(({ workload }) => {
    if (isUpdateWorkload(workload)) return updateWorkloads.includes(workload);
    return isBatchWorkload(workload) ? supportsBatches : !unsupportedWorkloads.includes(workload);
  });
}

interface StoreRun {
  readonly store: StoreAdapter;
  readonly rows: readonly ClusterRow[];
  readonly round: number;
}

/** Runs one round on one store. Workloads skipped because of a crash are returned as failures. */
async function runStore(request: RoundsOptions, run: StoreRun): Promise<ClientResult[]> {
  const results: ClientResult[] = [];
  let failure = "";
  try {
    await withTempDirectory(request.directory, async (scratch) => {
      const servers = join(scratch, "servers");
      mkdirSync(servers);
      const running = await run.store.start(servers, {});
      try {
        const { n, valueBytes, seconds, rate, warmUpSeconds } = request;
        const dataset = { n, valueBytes, seconds, rate, warmUpSeconds };
        const { endpoints, pids } = running;
        const { rows, round } = run;
        const target = { store: run.store.name, round, endpoints, pids, directory: servers };
        const exitStatus = await runClient({ ...dataset, ...target, rows }, results);
        failure = `client process exited with ${exitStatus}`;
      } finally {
        await running.stop();
      }
    });
  } catch (error) {
    failure = error instanceof Error ? error.message : String(error);
  }
  const isDone = (row: ClusterRow): boolean =>
    results.some(({ workload, callers }) => workload === row.workload && callers === row.callers);
  const missing = run.rows.filter((row) => !isDone(row));
  return [...results, ...missing.map((row) => ({ ...row, measurement: undefined, failure }))];
}

function runClient(plan: ClientPlan, results: ClientResult[]): Promise<string> {
  const perRowMs = 3000 * (plan.seconds + plan.warmUpSeconds);
  return runChild<ClientResult>({
    script: "client-child",
    argument: JSON.stringify(plan),
    timeoutMs: timeoutMarginMs + (1000 * plan.n) / loadRateMin + plan.rows.length * perRowMs,
    onMessage: (row) => results.push(row),
  });
}

function formatResult({ measurement, failure }: ClientResult): string {
  if (measurement === undefined) return failure ?? "nothing";
  const { operations, seconds, failures, errorMessages } = measurement;
  const rate = `${Math.round(operations / seconds).toLocaleString("en-US")}/s`;
  return failures === 0
    ? rate
    : `${rate}, ${failures} requests failed: ${errorMessages.join("; ")}`;
}
