/** `bench cluster`: runs the selected parts, then prints and saves the results. */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { hasJobControl } from "../../src/process/child-processes.ts";
import type { BenchOutput } from "../lib/output.ts";
import { BenchProgress, formatRoughDuration } from "../lib/output.ts";
import { installPeers, usePeersDirectory } from "../lib/peers.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
  watchStealTime,
} from "../report/environment.ts";
import { ReportWriter } from "../report/report.ts";
import { everwriteName, metricsTable } from "../report/table.ts";
import { planLastingFaults, runLastingFaults } from "./faults/lasting/suite.ts";
import { type ClusterBenchOptions, clusterUsage, parseClusterOptions } from "./options.ts";
import { planOverload, runOverload } from "./overload/suite.ts";
import { batchCallers, type ClusterRow, isBatchWorkload, keysPerBatch } from "./plan.ts";
import { estimateRoundsSeconds, runRounds } from "./rounds.ts";
import { planScenarios } from "./scenarios.ts";
import { isInstalled } from "./servers.ts";
import type { StoreAdapter } from "./store.ts";
import { allStores } from "./stores/all.ts";
import { baselineStores } from "./stores/everwrite.ts";
import { useBaselineBuild } from "./stores/everwrite-build.ts";
import { computePeerRatios, toReportRows } from "./summary.ts";
import { clusterCostsTable, clusterLatencyTable, clusterThroughputTable } from "./tables.ts";

/** Runs `bench cluster` and returns the exit code: 1 if an Everwrite benchmark failed. */
export async function runClusterSuite(
  argv: readonly string[],
  output: BenchOutput,
): Promise<number> {
  const options = parseClusterOptions(argv);
  if (options === undefined) {
    output.print(clusterUsage);
    return 0;
  }
  const { json, peersDirectory, directory = tmpdir() } = options;
  if (peersDirectory !== undefined) usePeersDirectory(peersDirectory);
  if (options.baselineDirectory !== undefined) useBaselineBuild(options.baselineDirectory);
  mkdirSync(directory, { recursive: true });
  const run: RunContext = { options, directory, output, ...prepareStores(options, output.note) };
  const environment = captureEnvironment();
  const command = `${output.command} cluster ${argv.join(" ")}`.trim();
  const results = new ReportWriter(json, { command, environment, notes: buildNotes(run) });
  if (!hasJobControl && options.parts.includes("faults"))
    output.note("frozen: skipped because Windows cannot pause a process with SIGSTOP");
  const lasting = planLastingFaults(options, output.note);
  const overload = planOverload(options);
  const seconds =
    estimateSeconds(run) +
    overload.reduce((sum, planned) => sum + planned.seconds, 0) +
    lasting.batches.length * lasting.batchSeconds;
  output.note(`estimated duration: ${formatRoughDuration(seconds)}`);
  output.print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) output.print(`warning: ${warning}`);
  const progress = new BenchProgress(seconds, output.note);
  const stealWarnings = watchStealTime();
  await compareStores(run, results, progress);
  await runScenarios(run, results, progress);
  await runLastingFaults(lasting, { options, directory, output, results, progress });
  await runOverload(overload, { options, directory, output, results, progress });
  for (const line of results.report.notes) output.print(`- ${line}`);
  for (const line of stealWarnings()) output.print(`warning: ${line}`);
  if (json !== undefined) output.note(`saved ${json}`);
  const { rows, scenes } = results.report;
  const hasFailedRow = rows.some(({ engines }) =>
    engines.some(({ engine, absent }) => engine.startsWith(everwriteName) && absent !== undefined),
  );
  return hasFailedRow || scenes.some(({ failures }) => failures.length > 0) ? 1 : 0;
}

interface RunContext {
  readonly options: ClusterBenchOptions;
  readonly directory: string;
  readonly output: BenchOutput;
  /** All selected stores, including the unavailable ones. */
  readonly stores: readonly StoreAdapter[];
  /** Maps a store name to the reason why the store cannot run. */
  readonly unavailable: ReadonlyMap<string, string>;
}

/** Finds the selected stores whose server is installed, and installs their client libraries. */
function prepareStores(
  { parts, stores: names, baselineDirectory }: ClusterBenchOptions,
  note: (line: string) => void,
): Pick<RunContext, "stores" | "unavailable"> {
  if (!parts.includes("speed") && !parts.includes("paced")) {
    return { stores: [], unavailable: new Map() };
  }
  const stores = allStores
    .filter(({ name }) => names.includes(name))
    .flatMap((store) => {
      const baseline = baselineDirectory === undefined ? undefined : baselineStores.get(store.name);
      return baseline === undefined ? [store] : [baseline, store];
    });
  const unavailable = new Map<string, string>();
  for (const { name, server } of stores) {
    if (server === undefined || isInstalled(server.command)) continue;
    const { command, debian } = server;
    unavailable.set(name, `${command} is not on the PATH; install it (Debian: ${debian})`);
  }
  const present = stores.filter(({ name }) => !unavailable.has(name));
  const packages = [...new Set(present.flatMap(({ package: packageName }) => packageName ?? []))];
  const failures = installPeers(packages, note);
  for (const { name, package: packageName } of present) {
    const failure = packageName === undefined ? undefined : failures.get(packageName);
    if (failure !== undefined) unavailable.set(name, `its client ${failure}`);
  }
  for (const [name, why] of unavailable) note(`${name}: skipped because ${why}`);
  return { stores, unavailable };
}

function buildNotes({ options, stores, unavailable }: RunContext): string[] {
  const { rounds, rate, n, valueBytes, seconds, warmUpSeconds } = options;
  // These notes describe the comparison of stores and the costs.
  if (options.parts.every((part) => ["faults", "leaders", "overload"].includes(part))) return [];
  return [
    `medians of ${rounds} interleaved rounds, each with new server and client processes`,
    `${n.toLocaleString("en-US")} preloaded keys of 16 B, values of ${valueBytes} B`,
    `each workload is measured for ${seconds} s after a warm-up of ${warmUpSeconds} s`,
    `putMany, getMany: ${keysPerBatch} keys per call; rates and costs per key, latency per call`,
    `paced: ${rate} requests/s, 50 % writes; latency from the scheduled start`,
    "µs: CPU time of all threads; wire: all loopback traffic; disk: dirtied pages",
    ...stores.flatMap(({ name, notes }) => notes.map((line) => `${name}: ${line}`)),
    ...[...unavailable].map(([name, why]) => `${name}: skipped because ${why}`),
  ];
}

function selectRows({ parts, callers, workloads }: ClusterBenchOptions): ClusterRow[] {
  const closed = workloads.flatMap((workload) =>
    (isBatchWorkload(workload) ? [batchCallers] : callers).map((count) => ({
      workload,
      callers: count,
    })),
  );
  return [
    ...(parts.includes("speed") ? closed : []),
    ...(parts.includes("paced") ? [{ workload: "paced" as const, callers: 0 }] : []),
  ];
}

function roundsOptions({ options, directory, stores, unavailable }: RunContext) {
  const { rounds, n, valueBytes, seconds, warmUpSeconds, rate } = options;
  const available = stores.filter(({ name }) => !unavailable.has(name));
  const rows = selectRows(options);
  return {
    stores: available,
    rows,
    rounds,
    n,
    valueBytes,
    seconds,
    warmUpSeconds,
    rate,
    directory,
  };
}

async function compareStores(
  run: RunContext,
  results: ReportWriter,
  progress: BenchProgress,
): Promise<void> {
  const { stores, unavailable, output } = run;
  const request = roundsOptions(run);
  const { rows, n, valueBytes } = request;
  if (rows.length === 0 || stores.length === 0) return;
  const roundResults = await runRounds({ ...request, progress, log: output.note });
  const measured = toReportRows({ stores, rows, unavailable, roundResults, n, valueBytes });
  const ratios = computePeerRatios(roundResults, { n, valueBytes });
  results.add({ rows: measured, scenes: ratios.facts.length > 0 ? [ratios] : [] });
  const tables = [clusterThroughputTable, clusterLatencyTable, clusterCostsTable];
  output.print(`\n${tables.map((format) => format(measured)).join("\n")}`);
  if (ratios.facts.length > 0) output.print(metricsTable(ratios));
}

async function runScenarios(
  { options, directory, output }: RunContext,
  results: ReportWriter,
  progress: BenchProgress,
): Promise<void> {
  for (const { scene, n, rounds, seconds, execute } of planScenarios(options, directory)) {
    const facts: BenchMetric[] = [];
    const failures: string[] = [];
    for (let round = 1; round <= rounds; round++) {
      progress.beginStep(`${scene}, round ${round} of ${rounds}`);
      try {
        facts.push(...(await execute(round)));
      } catch (error) {
        failures.push(
          `${everwriteName}: ${error instanceof Error ? error.message : String(error)}`,
        );
      }
      progress.endStep(seconds);
    }
    const { valueBytes } = options;
    const result: ScenarioReport = { scene, n, valueBytes, facts, failures };
    results.add({ scenes: [result] });
    output.print(`\n${metricsTable(result).trimEnd()}`);
  }
}

function estimateSeconds(run: RunContext): number {
  const scenes = planScenarios(run.options, run.directory);
  const durations = scenes.map(({ rounds, seconds }) => rounds * seconds);
  return (
    estimateRoundsSeconds(roundsOptions(run)) + durations.reduce((sum, seconds) => sum + seconds, 0)
  );
}
