/** `bench calls`: measures the calls of a directory or a cluster, beside other stores and another build. */
import { InvalidArgumentError } from "commander";
import { baselineOption, currentBuild } from "../lib/builds.ts";
import type { ReportRow, RowLoad } from "../lib/measurement.ts";
import {
  integer,
  listOf,
  type OptionsOf,
  oneOf,
  option,
  optional,
  parsedOperands,
  positiveNumber,
  roundsOption,
  UsageError,
} from "../lib/options.ts";
import {
  costsTable,
  describeDataset,
  everwriteName,
  isEverwrite,
  otherBuildName,
} from "../report/table.ts";
import { defineBenchmark, type Run } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import { Results } from "../runner/rounds.ts";
import { allStores, storeNamed } from "../stores/all.ts";
import type { StoreAdapter } from "../stores/store.ts";
import type { Contender } from "./deployment.ts";
import { measureRows } from "./measure.ts";
import { programWorkloads } from "./programs.ts";
import { findDifferences, isUndecided, ratiosTable } from "./ratios.ts";
import { type WorkloadName, workloads } from "./workloads/all.ts";
import { keysPerBatch, valueBytesMin } from "./workloads/data.ts";

const workloadNames = [...Object.keys(workloads), ...Object.keys(programWorkloads)];
const storeNames = allStores.map(({ name }) => name);

/** With `--tolerance`, a standard error from fewer starts decides nothing. */
const decidingStartsMin = 4;
/** `--tolerance` adds no starts beyond this number. */
const decidingStartsMax = 20;

const parameters = {
  loads: parsedOperands(
    "[workloads...]",
    `workloads to run (default: all); NAME:COUNT sets the number of callers: ${workloadNames.join(", ")}`,
    parseWorkload,
  ),
  nodes: option(
    "--nodes <count>",
    "number of Everwrite nodes, or 0 for a directory",
    integer(0, 64),
    "0",
  ),
  storeNames: optional(
    "--stores <names>",
    `stores to measure (default: everwrite, and sqlite or etcd): ${storeNames.join(", ")}`,
    listOf(oneOf(storeNames)),
  ),
  baseline: baselineOption,
  tolerancePercent: optional(
    "--tolerance <percent>",
    "exit 1 if a rate is higher or lower than the baseline's by more than this; adds starts until that is clear",
    positiveNumber,
  ),
  n: option("--n <count>", "number of keys, a multiple of 1,000", integer(2_000, 1e8), "200000"),
  valueBytes: option(
    "--value <bytes>",
    "size of each value as JSON",
    integer(valueBytesMin, 1e6),
    "100",
  ),
  starts: option(
    "--starts <count>",
    "number of times that all rounds run, each time on new stores",
    integer(1, 100),
    "2",
  ),
  rounds: roundsOption(2),
  seconds: option("--seconds <seconds>", "load on each store in a round", positiveNumber, "1"),
  warmUpSeconds: optional(
    "--warm-up <seconds>",
    "load on each store before a workload's first round (default: 2, or 8 for a cluster)",
    positiveNumber,
  ),
  turnMs: option("--turn <ms>", "duration of a store's turn", integer(1, 60_000), "100"),
};

type Comparison = Omit<OptionsOf<typeof parameters>, "tolerancePercent"> & {
  readonly tolerancePercent?: number | undefined;
};

export const callsBenchmark = defineBenchmark({
  name: "calls",
  summary: "measure the calls of a directory or a cluster, beside other stores or another build",
  parameters,
  savesResults: true,
  check(options) {
    const { n, nodes, baseline, tolerancePercent } = options;
    if (n % keysPerBatch !== 0) throw new UsageError(`--n must be a multiple of 1,000, got ${n}`);
    if (tolerancePercent !== undefined && baseline === undefined)
      throw new UsageError("--tolerance compares two builds; add --baseline");
    const [unfit, remedy] = nodes === 0 ? ["cluster", "--nodes 3"] : ["directory", "--nodes 0"];
    for (const { name, placement } of adaptersOf(options))
      if (placement === unfit)
        throw new UsageError(`${name} runs only as a ${unfit}; use ${remedy}`);
  },
  async measure(options, run) {
    const { rounds, turnMs, tolerancePercent } = options;
    const { rows, starts, contenders } = await compareStores(options, run);
    run.save({ rows });
    run.print(`\n${describeDataset(options)}\n${ratiosTable(rows, starts)}\n${costsTable(rows)}`);
    run.footnote(
      `median (min–max) of ${starts} starts with ${rounds} rounds each, in turns of ${turnMs} ms`,
      "ratio: the first store's rate divided by this store's, with its standard error; for a baseline, this build's rate divided by the baseline's",
      ...contenders.map(({ name, adapter }) => `${name}: ${adapter.durability}`),
    );
    if (tolerancePercent === undefined) return;
    for (const difference of findDifferences(rows, starts, tolerancePercent)) run.fail(difference);
  },
});

/** Returns a row for each workload, with the number of starts that measured it. */
export async function compareStores(
  options: Comparison,
  run: Run,
): Promise<{ rows: ReportRow[]; starts: number; contenders: Contender[] }> {
  const { n, valueBytes, tolerancePercent } = options;
  // The nodes of a cluster share the cores, so V8 takes longer to compile their code.
  const { warmUpSeconds = options.nodes === 0 ? 2 : 8 } = options;
  const contenders = contendersOf(options, run);
  const keys = rowLoadsOf(options).map((load) => ({ ...load, n, valueBytes }));
  const results = new Results(keys, contenders, run);
  let starts = 0;
  const needsStart = (): boolean =>
    tolerancePercent !== undefined &&
    starts < decidingStartsMax &&
    (starts < decidingStartsMin || isUndecided(results.toRows(), starts, tolerancePercent));
  // A process can be faster than an identical one for its whole life, for example because V8
  // inlined other functions. More rounds cannot average that out, so the stores start again.
  for (; starts < options.starts || needsStart(); starts++)
    await measureRows(keys, { ...options, warmUpSeconds, contenders }, results, run);
  return { rows: results.toRows(), starts, contenders };
}

/** Parses NAME or NAME:CALLERS. A name alone gives one load for each default number of callers. */
export function parseWorkload(text: string): RowLoad[] {
  const [name = "", count, ...rest] = text.split(":");
  const workload = oneOf(workloadNames)(name);
  if (count === undefined) {
    const { callers = [1] } = workloads[workload as WorkloadName] ?? {};
    return callers.map((one) => ({ workload, callers: one }));
  }
  const callers = integer(1, 1_024)(rest.length === 0 ? count : "");
  if (callers > 1 && (workload in programWorkloads || workloads[workload as WorkloadName].isSerial))
    throw new InvalidArgumentError(`${workload} has only one caller.`);
  return [{ workload, callers }];
}

/** Returns each selected load once, in the order of `workloadNames`. */
function rowLoadsOf({ loads }: Comparison): RowLoad[] {
  const selected = (loads.length > 0 ? loads : workloadNames.map(parseWorkload)).flat();
  return workloadNames.flatMap((workload) => {
    const counts = selected
      .filter((load) => load.workload === workload)
      .map(({ callers }) => callers);
    return [...new Set(counts)].map((callers) => ({ workload, callers }));
  });
}

function adaptersOf({ storeNames, nodes }: Comparison): StoreAdapter[] {
  const names = storeNames ?? [everwriteName, nodes === 0 ? "sqlite" : "etcd"];
  return [...new Set(names)].map(storeNamed);
}

/** With `--baseline`, each store of Everwrite is followed by the same store of the other build. */
function contendersOf(options: Comparison, run: Run): Contender[] {
  const { baseline } = options;
  return installPeers(adaptersOf(options), run).flatMap((adapter) => {
    const { name } = adapter;
    const contender = { name, adapter, build: currentBuild };
    if (baseline === undefined || !isEverwrite(name)) return [contender];
    return [
      contender,
      { name: name.replace(everwriteName, otherBuildName), adapter, build: baseline },
    ];
  });
}
