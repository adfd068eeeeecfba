/** Runs the selected engine benchmarks, then prints and saves the results. */

import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { readFreeBytes } from "../../native-free-engine/env/free-space.ts";
import { UsageError } from "../lib/arguments.ts";
import { histogramPackage, latencySampleInterval } from "../lib/latency.ts";
import { unsupportedReason } from "../lib/measurement.ts";
import { type BenchOutput, BenchProgress, formatRoughDuration } from "../lib/output.ts";
import { installPeers, installTools, usePeersDirectory } from "../lib/peers.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
  watchStealTime,
} from "../report/environment.ts";
import { type BenchReport, ReportWriter } from "../report/report.ts";
import { shapeTables } from "../report/shape-tables.ts";
import {
  costsTable,
  everwriteName,
  formatSize,
  metricsTable,
  ratesTable,
} from "../report/table.ts";
import { estimateDiskBytes } from "./estimate.ts";
import { microPackage } from "./micro/harness.ts";
import { microTable, runMicro } from "./micro/runner.ts";
import type { BenchOptions } from "./options.ts";
import { runStages } from "./rounds.ts";
import { runEngineScenario } from "./scenario-runner.ts";
import { type BenchSchedule, buildSchedule, estimateScheduleSeconds } from "./schedule.ts";
import type { TargetAdapter } from "./target.ts";
import { allTargets } from "./targets/all.ts";
import { useBaselines } from "./targets/baseline.ts";
import { useOtherCache } from "./targets/everwrite.ts";

interface Engines {
  readonly targets: readonly TargetAdapter[];
  /** Maps an engine name to the reason why the engine could not be installed. */
  readonly unavailable: ReadonlyMap<string, string>;
  readonly available: readonly TargetAdapter[];
}

const longRunSeconds = 3600;

/** Runs the engine benchmarks and returns the exit code: 1 if an Everwrite benchmark failed. */
export async function runEngineSuite(
  options: BenchOptions,
  argv: readonly string[],
  output: BenchOutput,
): Promise<number> {
  const { json, peersDirectory, directory = tmpdir() } = options;
  const { note, print, command } = output;
  if (peersDirectory !== undefined) usePeersDirectory(peersDirectory);
  useBaselines(options.baselineDirectories);
  useOtherCache(options.cacheMib);
  const schedule = buildSchedule(options);
  const engines = installDependencies(schedule, options, note);
  const seconds = estimateScheduleSeconds(schedule, options, engines.available);
  if (seconds === 0)
    throw new UsageError("the selected workloads support only one caller; use --callers 1");
  mkdirSync(directory, { recursive: true });
  const environment = captureEnvironment();
  const notes = buildNotes(engines.targets, engines.unavailable, options);
  const results = new ReportWriter(json, {
    command: `${command} ${argv.join(" ")}`.trim(),
    environment,
    notes,
  });
  note(
    `estimated duration: ${formatRoughDuration(seconds)}; ${await checkDiskSpace(schedule, directory)}`,
  );
  if (seconds > longRunSeconds)
    note("to shorten the run, use --rounds, --seconds, --n, --peers or --workloads");
  print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) print(`warning: ${warning}`);
  const stealWarnings = watchStealTime();
  await runSchedule(
    { schedule, options, engines, directory, results, output },
    new BenchProgress(seconds, note),
  );
  for (const line of stealWarnings()) print(`warning: ${line}`);
  if (json !== undefined) note(`saved ${json}`);
  const failures = collectFailures(results.report);
  for (const failure of new Set(failures)) note(failure);
  return failures.some((failure) => failure.startsWith(`${everwriteName}:`)) ? 1 : 0;
}

interface RunContext {
  readonly schedule: BenchSchedule;
  readonly options: BenchOptions;
  readonly engines: Engines;
  readonly directory: string;
  readonly results: ReportWriter;
  readonly output: BenchOutput;
}

async function runSchedule(
  { schedule, options, engines, directory, results, output }: RunContext,
  progress: BenchProgress,
): Promise<void> {
  const { note, print } = output;
  const { suites, sizes, scenarios } = schedule;
  if (suites.length > 0) {
    results.add({ micro: await runMicro(suites, directory, progress) });
    print(`\n${microTable(results.report.micro)}`.trimEnd());
  }
  if (sizes.length > 0) {
    const { targets, unavailable } = engines;
    const context = { directory, log: note, progress };
    const onRows = (rows: BenchReport["rows"]): void => results.add({ rows });
    await runStages({ ...options, sizes, targets, unavailable, ...context, onRows });
    const { report } = results;
    print(`\n${ratesTable(report)}\n${costsTable(report)}`);
    for (const line of report.notes) print(`- ${line}`);
  }
  for (const scene of scenarios) {
    const names = engines.available.map(({ name }) => name);
    const context = { directory, progress, engines: names };
    const result = await runEngineScenario({ ...options, ...scene, ...context });
    results.add({ scenes: [result] });
    const table = result.shape === undefined ? metricsTable(result) : shapeTables(result);
    print(`\n${table.trimEnd()}`);
  }
}

/** Installs the measurement tools, and any other engines that the run compares with Everwrite. */
function installDependencies(
  { suites, sizes, scenarios }: BenchSchedule,
  { peers }: BenchOptions,
  note: (line: string) => void,
): Engines {
  const runsEngines = sizes.length > 0 || scenarios.length > 0;
  const tools = [
    ...(suites.length > 0 ? [microPackage] : []),
    ...(runsEngines ? [histogramPackage] : []),
  ];
  installTools(tools, note);
  const targets = allTargets().filter(
    ({ name, package: packageName }) =>
      packageName === undefined || (runsEngines && peers.includes(name)),
  );
  const failures = installPeers(
    targets.flatMap(({ package: packageName }) => packageName ?? []),
    note,
  );
  const unavailable = new Map(
    targets.flatMap(({ name, package: packageName }): [string, string][] => {
      const failure = packageName === undefined ? undefined : failures.get(packageName);
      return failure === undefined ? [] : [[name, failure]];
    }),
  );
  const available = targets.filter(({ name }) => !unavailable.has(name));
  return { targets, unavailable, available };
}

async function checkDiskSpace(
  { sizes, scenarios }: BenchSchedule,
  directory: string,
): Promise<string> {
  const needed = estimateDiskBytes([...sizes, ...scenarios]);
  const text = `up to ${formatSize(needed)} of disk in ${directory}`;
  if (sizes.length + scenarios.length === 0) return `temporary files in ${directory}`;
  const freeBytes = await readFreeBytes(directory);
  if (freeBytes < needed) {
    throw new Error(
      `the run needs ${text}, but ${formatSize(freeBytes)} is free; choose another --dir`,
    );
  }
  return text;
}

/** Returns failures as "engine: message". An unsupported operation is not a failure. */
function collectFailures({ rows, scenes }: BenchReport): string[] {
  const rowFailures = rows.flatMap(({ engines }) =>
    engines.flatMap(({ engine, absent }) =>
      absent === undefined || absent === unsupportedReason ? [] : [`${engine}: ${absent}`],
    ),
  );
  return [...rowFailures, ...scenes.flatMap(({ failures }) => failures)];
}

/** Builds the notes printed below the result tables. */
function buildNotes(
  targets: readonly TargetAdapter[],
  unavailable: ReadonlyMap<string, string>,
  { rounds, secondsMax }: BenchOptions,
): string[] {
  return [
    `median (min–max) of ${rounds} interleaved rounds, one process per engine`,
    "write rates include the wait for flushes and compactions, shown as drain s",
    `*: stopped at the time limit of ${secondsMax} s`,
    "survives: the failure that an acknowledged put survives; power cut means fdatasync",
    `latency samples: 1 in ${latencySampleInterval} operations; every batch and synced put`,
    "written: write_bytes of /proc/self/io: a page changed again while still dirty counts once",
    "w-amp: bytes written / key and value bytes; s-amp: disk usage / key and value bytes",
    "peak: VmHWM during the row; cpu: all threads; disk: allocated blocks",
    ...targets.flatMap(({ name, notes }) => notes.map((line) => `${name}: ${line}`)),
    ...[...unavailable].map(([name, why]) => `${name}: skipped because it ${why}`),
  ];
}
