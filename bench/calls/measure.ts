/** Starts new stores, and measures rows on them. */

import { hasBusyThread } from "../cluster/process-usage.ts";
import { Cleanup, withTempDirectory } from "../lib/cleanup.ts";
import { allFinished } from "../lib/concurrency.ts";
import { LatencyHistogram } from "../lib/latency.ts";
import { type Measurement, type RowKey, rowLabel } from "../lib/measurement.ts";
import type { Run } from "../runner/benchmark.ts";
import type { Results } from "../runner/rounds.ts";
import { counterDeltas } from "../servers/node-stats.ts";
import { type Contender, Deployment, type DeploymentOptions } from "./deployment.ts";
import { type ProgramWorkloadName, programWorkloads } from "./programs.ts";
import {
  backgroundWaitMsMax,
  pollUntilIdle,
  shuffled,
  type TurnTaker,
  takeTurns,
  type Work,
} from "./turns.ts";
import { type WorkloadName, workloads } from "./workloads/all.ts";

export interface Plan extends DeploymentOptions {
  readonly contenders: readonly Contender[];
  readonly rounds: number;
  /** The load on each store in a round. */
  readonly seconds: number;
  readonly warmUpSeconds: number;
  readonly turnMs: number;
}

/** One start of a process is too short to give a stable figure. */
const processStartsPerRound = 5;

interface Side extends TurnTaker {
  readonly deployment: Deployment;
}

/** Measures each row once, in `plan.rounds` rounds if it can repeat. */
export async function measureRows(
  rows: readonly RowKey[],
  plan: Plan,
  results: Results,
  run: Run,
): Promise<void> {
  // The rows of a group share their stores.
  const groups = Map.groupBy(rows, (row) => {
    if (isProgram(row)) return isFirstWrite(row) ? row : "programs";
    return workloadOf(row).runsOnceOn === undefined ? "repeated" : row;
  });
  for (const group of groups.values()) {
    await withTempDirectory(run.directory, async (directory) => {
      await using cleanup = new Cleanup();
      const deployments = plan.contenders.map(
        (one) => new Deployment(one, plan, directory, cleanup),
      );
      run.step("starting the stores");
      await prepareStores(deployments, group[0]!);
      for (const row of group) {
        run.step(rowLabel(row));
        await (isProgram(row) ? measureProgram : measureCalls)(row, deployments, plan, results);
      }
    });
  }
}

/** All stores take each step at the same time, so that none is older or has waited longer. */
async function prepareStores(deployments: readonly Deployment[], firstRow: RowKey): Promise<void> {
  const forEach = (step: (deployment: Deployment) => Promise<void>) =>
    allFinished(shuffled(deployments).map(step));
  const state = isProgram(firstRow) ? "closed" : workloadOf(firstRow).runsOnceOn;
  await forEach((one) => one.start());
  if (state !== "empty" && !isFirstWrite(firstRow)) await forEach((one) => one.load());
  if (state === "closed" || state === "reopened") await forEach((one) => one.closeClient());
  if (state === "reopened") await forEach((one) => one.openClient());
}

async function measureCalls(
  row: RowKey,
  deployments: readonly Deployment[],
  plan: Plan,
  results: Results,
): Promise<void> {
  // The stores that can run the row, and have not failed in it.
  const sides = new Set(deployments.map((one) => sideOf(one, plan.turnMs)));
  const drop = (side: Side, outcome: Error | undefined): void => {
    sides.delete(side);
    results.add(side.deployment, row, outcome);
  };
  const forEach = (step: (side: Side) => Promise<unknown>) =>
    Promise.all(shuffled([...sides]).map((side) => step(side).catch((error) => drop(side, error))));

  const selection = { workload: row.workload as WorkloadName, callers: row.callers };
  await forEach(async (side) => {
    if (!(await side.deployment.client.call("prepare", selection))) drop(side, undefined);
    await side.waitUntilIdle(backgroundWaitMsMax);
  });
  const runRound = async (seconds: number, isMeasured: boolean): Promise<void> => {
    const before = new Map<Side, Record<string, number>>();
    await forEach(async (side) => before.set(side, await side.deployment.readTotals()));
    const outcomes = await takeTurns([...sides], seconds);
    await forEach(async (side) => {
      const work = outcomes.get(side)!;
      if (work instanceof Error) throw work;
      const { deployment } = side;
      const used = counterDeltas(before.get(side)!, await deployment.readTotals());
      const latency = await deployment.client.call("takeLatencies");
      if (isMeasured) results.add(deployment, row, toMeasurement(work, latency, used));
    });
  };
  if (workloadOf(row).runsOnceOn !== undefined) await runRound(Number.POSITIVE_INFINITY, true);
  else {
    await runRound(plan.warmUpSeconds, false);
    for (let round = 0; round < plan.rounds; round++) await runRound(plan.seconds, true);
  }
  await forEach(({ deployment }) => deployment.client.call("finish"));
}

async function measureProgram(
  row: RowKey,
  deployments: readonly Deployment[],
  plan: Plan,
  results: Results,
): Promise<void> {
  const runProgram = programWorkloads[row.workload as ProgramWorkloadName];
  const measure = async (deployment: Deployment): Promise<Measurement | undefined> => {
    const work = await runProgram(deployment, plan.n);
    if (work === undefined) return undefined;
    const latencies = new LatencyHistogram();
    latencies.record(1000 * work.seconds);
    return toMeasurement(work, latencies.percentiles(), {});
  };
  const rounds = plan.rounds * (isFirstWrite(row) ? processStartsPerRound : 1);
  for (let round = 0; round < rounds; round++)
    for (const deployment of shuffled(deployments))
      await results.record(deployment, row, measure(deployment));
}

function sideOf(deployment: Deployment, turnMs: number): Side {
  return {
    deployment,
    runSlice: () => deployment.client.call("runSlice", turnMs),
    waitUntilIdle: (ms) => pollUntilIdle(() => deployment.pids.some(hasBusyThread), ms),
  };
}

function toMeasurement(
  { operations, seconds }: Work,
  latency: Measurement["latency"],
  used: Readonly<Record<string, number>>,
): Measurement {
  const costs = Object.entries(used).map(([name, total]) => [name, total / operations]);
  return {
    rate: operations / seconds,
    operations,
    seconds,
    latency,
    costs: Object.fromEntries(costs),
  };
}

function isProgram({ workload }: RowKey): boolean {
  return workload in programWorkloads;
}

/** That workload creates its own stores, and so needs no data set. */
function isFirstWrite({ workload }: RowKey): boolean {
  return workload === "first-write";
}

function workloadOf({ workload }: RowKey) {
  return workloads[workload as WorkloadName];
}
