/** `bench scale`: measures a new cluster at each data size, then prints and saves the results. */

import { messageOf } from "../../../src/errors.ts";
import { baselineOption, currentBuild } from "../../lib/builds.ts";
import { withTempDirectory } from "../../lib/cleanup.ts";
import { keysMax } from "../../lib/keys.ts";
import type { OptionsOf } from "../../lib/options.ts";
import {
  integer,
  listOf,
  option,
  positiveNumber,
  secondsOption,
  selection,
  UsageError,
  valueOption,
} from "../../lib/options.ts";
import { metricsOf } from "../../lib/scenario.ts";
import { everwriteName, otherBuildName } from "../../report/table.ts";
import { defineBenchmark } from "../../runner/benchmark.ts";
import { measureBackup } from "./backup.ts";
import { ScaleCluster, type ScaleClusterOptions } from "./cluster.ts";
import {
  measureIdle,
  measureMemory,
  measureRebuild,
  measureRestart,
  measureSettling,
  measureTurns,
} from "./nodes.ts";
import { measureListings, measureLoad } from "./requests.ts";
import { type Column, type Figure, formatValue, scaleTable } from "./table.ts";

const progressIntervalMs = 10_000;

/** The row groups of the table, in the order in which they are measured. */
const rowNames = ["load", "idle", "memory", "list", "restart", "rebuild", "backup"] as const;
type ScaleRow = (typeof rowNames)[number];
const keysMin = 100;

const parameters = {
  sizes: option(
    "--sizes <GB>",
    "comma-separated GB of values on each node; the disk needs about five times the largest",
    listOf(positiveNumber),
    "0.5,5",
  ),
  rows: selection(
    "--rows <names>",
    "steps to measure, with backup only at the smallest size",
    rowNames,
    "load,idle,memory,list,restart,rebuild",
  ),
  valueBytes: valueOption(1000, 64 << 10),
  seconds: secondsOption("length of the idle window; the other windows shrink with it", 60),
  rate: option(
    "--rate <count>",
    "requests per second during the rebuild",
    integer(1, 100_000),
    "200",
  ),
  baseline: baselineOption,
};

type ScaleOptions = OptionsOf<typeof parameters>;

export const scaleBenchmark = defineBenchmark({
  name: "scale",
  summary: "measure how the costs of a three-node cluster depend on its data size",
  parameters,
  savesResults: true,
  needsLinux: true,
  check: keyCountsOf,
  async measure(options, run) {
    const { valueBytes, baseline } = options;
    const builds = new Map([[everwriteName, currentBuild]]);
    if (baseline !== undefined) builds.set(otherBuildName, baseline);
    run.footnote(
      `three nodes with durability os; each holds every key, with ${valueBytes} random bytes`,
      "bytes read: all read system calls, including sockets and the OS page cache",
    );
    const columns: Column[] = [];
    for (const n of keyCountsOf(options)) {
      for (const [engine, build] of builds) {
        const size = `${(n * valueBytes) / 1e9} GB`;
        const title = build === currentBuild ? size : `${size}, ${engine}`;
        const note = (line: string): void => run.step(`${title}: ${line}`);
        const { figures, failures } = await withTempDirectory(run.directory, (directory) =>
          measureSize(options, { directory, build, n, valueBytes }, note),
        );
        const facts = metricsOf(engine, figures);
        run.save({ scenes: [{ scene: "scale", n, valueBytes, facts, failures }] });
        for (const failure of failures) run.fail(`${title}: ${failure}`);
        columns.push({ title, figures });
        run.print(`\n${scaleTable(columns)}`);
      }
    }
  },
});

/** Returns the number of keys of each size, in ascending order. */
export function keyCountsOf({ sizes, valueBytes }: ScaleOptions): number[] {
  const counts = sizes.map((gigabytes) => Math.round((gigabytes * 1e9) / valueBytes));
  if (counts.every((count) => count >= keysMin && count <= keysMax))
    return [...new Set(counts)].sort((a, b) => a - b);
  const [min, max] = [keysMin, keysMax].map((keys) => (keys * valueBytes) / 1e9);
  throw new UsageError(`--sizes takes numbers of GB from ${min} to ${max}, got ${sizes}`);
}

/** Loads a new cluster and measures the selected rows. A failed row does not stop later rows. */
async function measureSize(
  options: ScaleOptions,
  clusterOptions: ScaleClusterOptions,
  note: (line: string) => void,
): Promise<{ figures: Figure[]; failures: string[] }> {
  const { rows, seconds, rate } = options;
  const { n } = clusterOptions;
  const isSmallest = n === keyCountsOf(options)[0];
  const figures: Figure[] = [];
  const failures: string[] = [];
  let notedAt = 0;
  const noteProgress = (line: string): void => {
    if (performance.now() - notedAt < progressIntervalMs) return;
    notedAt = performance.now();
    note(line);
  };
  const idleMs = 1000 * seconds;
  const cluster = await ScaleCluster.start(clusterOptions);
  const steps: Record<ScaleRow, () => Promise<Figure[]>> = {
    load: async () => [
      ...(await measureLoad(cluster, (keys) => noteProgress(`${Math.floor((100 * keys) / n)} %`))),
      ...(await measureSettling(cluster, idleMs / 3)),
    ],
    idle: () => measureIdle(cluster, idleMs),
    memory: () => measureMemory(cluster),
    list: () => measureListings(cluster, idleMs / 40),
    restart: () => measureRestart(cluster, idleMs / 2),
    rebuild: () =>
      measureRebuild(cluster, rate, (replicas) => noteProgress(`${replicas} replicas left`)),
    backup: () => measureBackup(cluster),
  };
  const run = async (row: ScaleRow): Promise<void> => {
    note(row);
    notedAt = performance.now();
    try {
      const measured = await steps[row]();
      if (row !== "memory" && row !== "backup") measured.push(...measureTurns(cluster, row));
      for (const figure of measured) note(`  ${figure.name}: ${formatValue(figure)}`);
      figures.push(...measured);
    } catch (error) {
      failures.push(`${row}: ${messageOf(error)}`);
      note(`failed: ${failures.at(-1)}`);
    }
  };
  try {
    await run("load");
    const later = rows.filter((row) => row !== "load" && (row !== "backup" || isSmallest));
    if (failures.length === 0) for (const row of later) await run(row);
  } finally {
    await cluster.destroy();
  }
  return { figures, failures };
}
