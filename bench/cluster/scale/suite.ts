/** `bench scale`: measures a new cluster at each data size, then prints and saves the results. */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { withTempDirectory } from "../../lib/cleanup.ts";
import type { BenchOutput } from "../../lib/output.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
  watchStealTime,
} from "../../report/environment.ts";
import { ReportWriter } from "../../report/report.ts";
import { everwriteName, formatFigure } from "../../report/table.ts";
import { baselineBuild, currentBuild, useBaselineBuild } from "../stores/everwrite-build.ts";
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
import { parseScaleOptions, type ScaleOptions, type ScaleRow, scaleUsage } from "./options.ts";
import { measureListings, measureLoad } from "./requests.ts";
import { type Column, type Figure, formatValue, scaleTable } from "./table.ts";

const progressIntervalMs = 10_000;

/** Runs `bench scale` and returns the exit code: 1 if a row failed. A missed goal is no failure. */
export async function runScaleSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const options = parseScaleOptions(argv);
  if (options === undefined) {
    output.print(scaleUsage);
    return 0;
  }
  if (process.platform !== "linux") throw new Error("bench scale reads /proc, so it needs Linux");
  const { valueBytes, baselineDirectory, json, directory: parent = tmpdir() } = options;
  const builds = new Map([[everwriteName, currentBuild]]);
  if (baselineDirectory !== undefined) {
    useBaselineBuild(baselineDirectory);
    builds.set("baseline", baselineBuild);
  }
  mkdirSync(parent, { recursive: true });
  const environment = captureEnvironment();
  const command = `${output.command} scale ${argv.join(" ")}`.trim();
  const notes = [
    `three nodes with durability os; each holds every key, with ${valueBytes} random bytes`,
    "bytes read: all read system calls, including sockets and the OS page cache",
  ];
  const results = new ReportWriter(json, { command, environment, notes });
  output.print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) output.print(`warning: ${warning}`);
  const stealWarnings = watchStealTime();
  const startedAt = performance.now();
  const columns: Column[] = [];
  for (const n of options.keyCounts) {
    for (const [engine, build] of builds) {
      const size = `${(n * valueBytes) / 1e9} GB`;
      const title = build === currentBuild ? size : `${size}, ${engine}`;
      const note = (line: string): void =>
        output.note(`[${Math.round((performance.now() - startedAt) / 1000)} s] ${title}: ${line}`);
      const { figures, failures } = await withTempDirectory(parent, (directory) =>
        measureSize(options, { directory, build, n, valueBytes }, note),
      );
      const facts = figures.map(({ name, value, unit }) => ({ engine, name, value, unit }));
      results.add({ scenes: [{ scene: "scale", n, valueBytes, facts, failures }] });
      columns.push({ title, figures });
      output.print(`\n${scaleTable(columns)}`);
    }
  }
  for (const line of notes) output.print(`- ${line}`);
  for (const line of stealWarnings()) output.print(`warning: ${line}`);
  const failures = results.report.scenes.flatMap(({ n, failures }) =>
    failures.map((failure) => `failed with ${formatFigure(n)} keys: ${failure}`),
  );
  for (const line of failures) output.print(line);
  if (json !== undefined) output.note(`saved ${json}`);
  return failures.length > 0 ? 1 : 0;
}

/** Loads a new cluster and measures the selected rows. A failed row does not stop later rows. */
async function measureSize(
  { rows, seconds, rate, keyCounts }: ScaleOptions,
  clusterOptions: ScaleClusterOptions,
  note: (line: string) => void,
): Promise<{ figures: Figure[]; failures: string[] }> {
  const { n } = clusterOptions;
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
      failures.push(`${row}: ${error instanceof Error ? error.message : String(error)}`);
      note(`failed: ${failures.at(-1)}`);
    }
  };
  try {
    await run("load");
    const later = rows.filter((row) => row !== "load" && (row !== "backup" || n === keyCounts[0]));
    if (failures.length === 0) for (const row of later) await run(row);
  } finally {
    await cluster.destroy();
  }
  return { figures, failures };
}
