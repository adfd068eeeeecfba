/** `bench local`: measures a directory beside SQLite, and compares each ratio with its goal. */
import { baselineOption } from "../lib/builds.ts";
import { type Dataset, type RowLoad, rowLabel } from "../lib/measurement.ts";
import { integer, option, selection, toggle } from "../lib/options.ts";
import { alignColumns, describeDataset, rateCell } from "../report/table.ts";
import { defineBenchmark } from "../runner/benchmark.ts";
import { formatRatio, ratioTo } from "./ratios.ts";
import { compareStores, parseWorkload } from "./suite.ts";
import { keysPerBatch } from "./workloads/data.ts";

interface GoalTable extends Dataset {
  readonly store: string;
  /** The lowest acceptable multiple of SQLite's rate, by NAME:CALLERS of a workload. */
  readonly goals: Readonly<Record<string, number>>;
}

const tables = {
  calls: {
    store: "everwrite",
    n: 200_000,
    valueBytes: 100,
    goals: {
      "get:1": 1.7,
      "get-absent:1": 3,
      "getMany:1": 1.4,
      "scan-20:1": 0.8,
      "scan-20-after-writes:1": 0.5,
      "scan:1": 0.6,
      "scan-reverse:1": 0.5,
      "keys:1": 0.6,
      "count-prefix:1": 0.28,
      "count-bucket:1": 1_000,
      "set:1": 0.8,
      "increment:1": 0.75,
      "modify:1": 0.55,
      "patch:1": 0.6,
      "append:1": 0.6,
      "atomic-3:1": 0.8,
      "transaction:1": 0.75,
      "queue:1": 0.7,
      "set:64": 10,
      "set-ttl:64": 4,
      "append:64": 4.5,
      "transaction:64": 3,
      "setMany:1": 3.5,
      "load:1": 5,
      "load-ascending:1": 0.75,
      "clear-prefix:1": 0.45,
      "clear-bucket:1": 0.018,
      "first-write:1": 0.15,
    },
  },
  "large-values": {
    store: "everwrite",
    n: 20_000,
    valueBytes: 10_000,
    goals: { "load:1": 0.85, "get:1": 0.55, "scan:1": 0.7, "set:1": 0.5 },
  },
  "many-keys": {
    store: "everwrite",
    n: 2_000_000,
    valueBytes: 100,
    goals: {
      "load-ascending:1": 0.75,
      "get:1": 1.5,
      "scan-20:1": 0.6,
      "scan:1": 0.38,
      "setMany:1": 2.4,
    },
  },
  "second-process": {
    store: "everwrite-shared",
    n: 200_000,
    valueBytes: 100,
    goals: { "get:64": 0.1, "atomic-3:64": 0.88 },
  },
} satisfies Record<string, GoalTable>;

const fullPlan = { starts: 2, rounds: 2, seconds: 1, warmUpSeconds: 2, turnMs: 100 };
const quickPlan = { starts: 1, rounds: 1, seconds: 0.5, warmUpSeconds: 0.5, turnMs: 100 };

export const localBenchmark = defineBenchmark({
  name: "local",
  summary: "measure a directory beside SQLite, and exit 1 if a call misses its goal",
  parameters: {
    tableNames: selection(
      "--tables <names>",
      "tables to measure",
      Object.keys(tables) as (keyof typeof tables)[],
    ),
    isQuick: toggle("--quick", "measure each row once for 0.5 s, after a warm-up of 0.5 s"),
    percent: option("--scale <percent>", "share of each table's keys", integer(1, 100), "100"),
    baseline: baselineOption,
  },
  savesResults: true,
  async measure({ tableNames, isQuick, percent, baseline }, run) {
    const plan = isQuick ? quickPlan : fullPlan;
    for (const name of tableNames) {
      const { store, valueBytes, goals, n: fullCount }: GoalTable = tables[name];
      const n = keysPerBatch * Math.max(2, Math.round((fullCount * percent) / 100 / keysPerBatch));
      const loads = Object.keys(goals).map(parseWorkload);
      const storeNames = [store, "sqlite"];
      const comparison = { ...plan, loads, storeNames, baseline, nodes: 0, n, valueBytes };
      const { rows, starts } = await compareStores(comparison, run);
      run.save({ rows });
      const lines = Object.entries(goals).map(([load, goal]) => {
        const row = rows.find((one) => nameOf(one) === load)!;
        const ratio = ratioTo(row.engines.at(-1)!, row, starts);
        const isMet = ratio !== undefined && ratio.mean >= goal;
        if (!isMet)
          run.fail(`${name}, ${rowLabel(row)}: ${formatRatio(ratio)} is below the goal of ${goal}`);
        const verdict = [formatRatio(ratio), String(goal), isMet ? "" : "missed"];
        return [rowLabel(row), ...row.engines.map(rateCell), ...verdict];
      });
      const stores = rows[0]!.engines.map(({ engine }) => engine);
      const table = alignColumns([["per second", ...stores, "ratio", "goal", ""], ...lines]);
      run.print(`\n${name}: ${describeDataset({ n, valueBytes })}\n${table}`);
    }
    run.footnote("ratio: this build's rate divided by SQLite's");
  },
});

function nameOf({ workload, callers }: RowLoad): string {
  return `${workload}:${callers}`;
}
