/**
 * Runs engine workloads in child processes and collects the results. Engines are interleaved (A B C
 * A B C …), so that machine noise affects all of them alike.
 */

import { runChild } from "../lib/child-process.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import {
  type EngineRow,
  type Measurement,
  type ReportRow,
  rowLabel,
  sameRow,
  unsupportedReason,
} from "../lib/measurement.ts";
import type { BenchProgress } from "../lib/output.ts";
import { getWorkload, type PlanKind, type Workload, workloads } from "../lib/workloads.ts";
import { type DatasetSize, estimatePlanSeconds } from "./estimate.ts";
import type { EnginePlan, RowResult } from "./plan.ts";
import type { TargetAdapter } from "./target.ts";

export interface StagesOptions {
  readonly targets: readonly TargetAdapter[];
  /** Maps an engine name to the reason why the engine could not be installed. */
  readonly unavailable: ReadonlyMap<string, string>;
  readonly selectedWorkloads: readonly string[];
  /** Concurrency levels to measure. */
  readonly callers: readonly number[];
  readonly sizes: readonly DatasetSize[];
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  readonly secondsMax: number;
  readonly pauseSeconds: number | undefined;
  readonly directory: string;
  readonly log: (line: string) => void;
  readonly progress: BenchProgress;
  /** Receives results as each group of workloads completes, so that they can be saved early. */
  readonly onRows: (rows: readonly ReportRow[]) => void;
}

/** A group of workloads that run in order on one new database. */
interface Stage extends DatasetSize {
  readonly kind: PlanKind;
  readonly rows: EnginePlan["rows"];
}

/** Slowest expected preload rate, in entries per second. Sets the child process's timeout. */
const loadRateMin = 5_000;
const timeoutMarginMs = 120_000;

export async function runStages(request: StagesOptions): Promise<void> {
  const stages = planStages(request);
  for (const [at, stage] of stages.entries()) {
    const title = `stage ${at + 1} of ${stages.length}: ${stageTitle(stage)}`;
    request.onRows(await runStage(request, stage, title));
  }
}

export function estimateStagesSeconds(
  request: StageSelection & Pick<StagesOptions, "rounds"> & { readonly speeds: readonly number[] },
): number {
  const { speeds, rounds, secondsMax } = request;
  const plans = planStages(request).flatMap((stage) =>
    speeds.map((speed) => estimateStageSeconds(stage, secondsMax, speed)),
  );
  return rounds * plans.reduce((sum, seconds) => sum + seconds, 0);
}

async function runStage(request: StagesOptions, stage: Stage, title: string): Promise<ReportRow[]> {
  const { targets, unavailable, rounds, progress, secondsMax, pauseSeconds } = request;
  const resultsByEngine = new Map<string, RowResult[]>();
  for (let round = 1; round <= rounds; round++) {
    for (const { name, relativeSpeed } of targets) {
      if (unavailable.has(name)) continue;
      progress.beginStep(`${title}, round ${round} of ${rounds}: ${name}`);
      const done = await withTempDirectory(request.directory, (directory) =>
        runPlan(
          { ...stage, secondsMax, pauseSeconds, directory, engine: name, round },
          request.log,
        ),
      );
      progress.endStep(estimateStageSeconds(stage, secondsMax, relativeSpeed));
      resultsByEngine.set(name, [...(resultsByEngine.get(name) ?? []), ...done]);
    }
  }
  return stage.rows.map(({ workload, callers }): ReportRow => {
    const key = { workload, callers, n: stage.n, valueBytes: stage.valueBytes };
    const engines = targets.map(({ name }): EngineRow => {
      const results = (resultsByEngine.get(name) ?? []).filter((done) => sameRow(done, key));
      return engineRow(name, results, unavailable.get(name));
    });
    const { what, durability } = getWorkload(workload);
    return { ...key, what, durability, engines };
  });
}

type StageSelection = Pick<StagesOptions, "selectedWorkloads" | "callers" | "sizes" | "secondsMax">;

/**
 * Groups the workloads into stages, each of which uses a new database. For each data set:
 * - Each fill workload gets one stage per concurrency level.
 * - The db_bench workloads on preloaded data share one stage.
 * - The YCSB workloads share two stages per concurrency level. D and E have their own, because
 *   compactions of the other workloads' updates would slow them.
 */
function planStages({ selectedWorkloads, callers, sizes }: StageSelection): Stage[] {
  const selected = workloads.filter(
    ({ name }) => selectedWorkloads.length === 0 || selectedWorkloads.includes(name),
  );
  // Run the workload at each requested concurrency level, unless it supports only one caller.
  const rowsOf = ({ name, callers: defaultCallers }: Workload) =>
    callers
      .filter((count) => defaultCallers.length > 1 || defaultCallers.includes(count))
      .map((count) => ({ workload: name, callers: count }));
  const rowsOfKind = (kind: PlanKind) =>
    selected.filter(({ plan }) => plan === kind).flatMap(rowsOf);
  return sizes.flatMap((dataset) => {
    const stages: Stage[] = [
      ...rowsOfKind("fill").map((row) => ({ ...dataset, kind: "fill" as const, rows: [row] })),
      { ...dataset, kind: "stored", rows: rowsOfKind("stored") },
      ...callers.flatMap((count) =>
        [false, true].map((inserts) => ({
          ...dataset,
          kind: "ycsb" as const,
          rows: rowsOfKind("ycsb").filter(
            (row) => row.callers === count && hasInserts(row.workload) === inserts,
          ),
        })),
      ),
    ];
    return stages.filter(({ rows }) => rows.length > 0);
  });
}

function hasInserts(workload: string): boolean {
  return (getWorkload(workload).mix?.insert ?? 0) > 0;
}

function stageTitle({ kind, rows, n, valueBytes }: Stage): string {
  const [first] = rows;
  if (first === undefined) return kind;
  const workload = kind === "fill" ? first.workload : kind;
  const callers = kind === "stored" ? 1 : first.callers;
  const size = `${n.toLocaleString("en-US")} keys, values of ${valueBytes} B`;
  return `${rowLabel({ workload, callers, n, valueBytes })}, ${size}`;
}

function estimateStageSeconds(stage: Stage, secondsMax: number, relativeSpeed = 1): number {
  const { kind, rows, n, valueBytes } = stage;
  const chosen = rows.map(({ workload }) => getWorkload(workload));
  return estimatePlanSeconds(
    chosen,
    { n, valueBytes },
    { secondsMax, preloads: kind !== "fill", relativeSpeed },
  );
}

/**
 * Runs a plan in a child process. If the child crashes or hangs, the unfinished workloads are
 * returned as failures.
 */
async function runPlan(plan: EnginePlan, log: (line: string) => void): Promise<RowResult[]> {
  const done: RowResult[] = [];
  const perRowMs = plan.secondsMax * 3000;
  const loadMs = (plan.n / loadRateMin + (plan.pauseSeconds ?? 0)) * 1000;
  const exitStatus = await runChild<RowResult>({
    script: "child",
    argument: JSON.stringify(plan),
    timeoutMs: timeoutMarginMs + loadMs + plan.rows.length * perRowMs,
    onMessage: (row) => {
      done.push(row);
      const rate = row.measurement === undefined ? "—" : `${Math.round(row.measurement.rate)}/s`;
      log(`    ${rowLabel(row)}: ${row.failure ?? rate}`);
    },
  });
  const failure = `benchmark process exited with ${exitStatus}`;
  const missing = plan.rows.filter(
    ({ workload, callers }) =>
      !done.some((row) => row.workload === workload && row.callers === callers),
  );
  const { engine, n, valueBytes } = plan;
  const failed = missing.map((row): RowResult => {
    return { kind: "row", engine, n, valueBytes, ...row, measurement: undefined, failure };
  });
  return [...done, ...failed];
}

function engineRow(
  engine: string,
  done: readonly RowResult[],
  unavailable: string | undefined,
): EngineRow {
  const rounds = done.flatMap(({ measurement }): Measurement[] =>
    measurement === undefined ? [] : [measurement],
  );
  const failure = done.find((row) => row.failure !== undefined)?.failure;
  const absent = rounds.length > 0 ? undefined : (unavailable ?? failure ?? unsupportedReason);
  return { engine, absent: failure === undefined ? absent : failure, rounds };
}
