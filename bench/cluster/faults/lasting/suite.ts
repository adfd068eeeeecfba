/** Runs each selected lasting fault on a new cluster of each store and size. */
import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { withTempDirectory } from "../../../lib/cleanup.ts";
import type { BenchOutput, BenchProgress } from "../../../lib/output.ts";
import { installPeers } from "../../../lib/peers.ts";
import type { ReportWriter } from "../../../report/report.ts";
import { everwriteName } from "../../../report/table.ts";
import { canResolveSources } from "../../injection/connection-source.ts";
import { type LastingFault, selectLastingFaults } from "../../injection/lasting-faults.ts";
import { LoopbackNetwork } from "../../injection/network.ts";
import type { ClusterBenchOptions } from "../../options.ts";
import { isInstalled } from "../../servers.ts";
import { type FaultStore, keysPerCall } from "./cluster.ts";
import { etcdUnderFaults } from "./etcd.ts";
import { everwriteUnderFaults } from "./everwrite.ts";
import { computeFigures, describeOutliers, findViolations } from "./figures.ts";
import { type FaultRecording, recordFault, recoverySeconds, useEveryKey } from "./run.ts";
import { type FaultRow, faultLine, faultMetrics, faultTable } from "./table.ts";

interface FaultRun {
  readonly fault: LastingFault;
  readonly store: FaultStore;
  readonly nodes: number;
}

interface LastingPlan {
  /** The runs of a batch overlap. Controls come first. */
  readonly batches: readonly (readonly FaultRun[])[];
  readonly batchSeconds: number;
}

interface SuiteContext {
  readonly options: ClusterBenchOptions;
  readonly directory: string;
  readonly output: BenchOutput;
  readonly results: ReportWriter;
  readonly progress: BenchProgress;
}

type Outcome = PromiseSettledResult<FaultRecording>;

const control: LastingFault = { name: "control", mustBeReported: false, begin: () => () => {} };
const estimatedStartupSeconds = 6;
/** The clients and proxies share this process, so a longer delay of it distorts the figures. */
const sendDelayMsMax = 200;

export function planLastingFaults(
  options: ClusterBenchOptions,
  note: BenchOutput["note"],
): LastingPlan {
  const { seconds, parallel } = options.lasting;
  const faults = options.parts.includes("faults") ? selectLastingFaults(options.faults) : [];
  const stores = faults.length === 0 ? [] : selectStores(options.stores, note);
  const batches: FaultRun[][] = [];
  // A batch has one store, so that one client's reconnections cannot delay the other's calls.
  for (const store of stores) {
    const runs = [control, ...faults].flatMap((fault) =>
      options.nodes.map((nodes) => ({ fault, store, nodes })),
    );
    while (runs.length > 0) batches.push(runs.splice(0, parallel));
  }
  const loadSeconds = options.warmUpSeconds + seconds + recoverySeconds;
  return { batches, batchSeconds: parallel * estimatedStartupSeconds + loadSeconds };
}

function selectStores(names: readonly string[], note: BenchOutput["note"]): FaultStore[] {
  if (!canResolveSources()) {
    note("lasting faults: skipped because they need Linux");
    return [];
  }
  const stores = names.some((name) => name.startsWith(everwriteName)) ? [everwriteUnderFaults] : [];
  if (!names.includes("etcd")) return stores;
  const problem = isInstalled("etcd")
    ? installPeers(["etcd3"], note).get("etcd3")
    : "is not on the PATH";
  if (problem === undefined) return [...stores, etcdUnderFaults];
  note(`lasting faults: skipped etcd because it ${problem}`);
  return stores;
}

/** Prints the table. Each bound that Everwrite misses becomes a failure in `results`. */
export async function runLastingFaults(
  { batches, batchSeconds }: LastingPlan,
  context: SuiteContext,
): Promise<void> {
  const { options, output, progress } = context;
  const rows: FaultRow[] = [];
  for (const batch of batches) {
    progress.beginStep([...new Set(batch.map(({ fault }) => fault.name))].join(", "));
    const outcomes = await withTempDirectory(context.directory, (directory) =>
      runBatch(batch, directory, options),
    );
    for (const [i, outcome] of outcomes.entries()) {
      if (outcome.status === "fulfilled" && outcome.value.sendDelayMs > sendDelayMsMax) {
        const { fault, store, nodes } = batch[i]!;
        output.print(
          `warning: ${fault.name}, ${nodes} nodes, ${store.name}: a call started ` +
            `${Math.round(outcome.value.sendDelayMs)} ms late; lower --parallel or --rate`,
        );
      }
      for (const row of toRows(batch[i]!, outcome, rows)) {
        rows.push(row);
        reportRow(row, outcome, context);
      }
    }
    progress.endStep(batchSeconds);
  }
  const order = rows.map(({ fault }) => fault);
  rows.sort((a, b) => order.indexOf(a.fault) - order.indexOf(b.fault) || a.nodes - b.nodes);
  if (rows.length > 0) output.print(`\n${faultTable(rows)}`);
}

/** Starts all clusters before any load, so that a start does not disturb a measurement. */
async function runBatch(
  batch: readonly FaultRun[],
  parent: string,
  { lasting, warmUpSeconds, valueBytes }: ClusterBenchOptions,
): Promise<Outcome[]> {
  const closers: (() => unknown)[] = [];
  const defer = (close: () => unknown): void => void closers.push(close);
  const recorders: (() => Promise<FaultRecording>)[] = [];
  for (const { fault, store, nodes } of batch) {
    const network = new LoopbackNetwork();
    defer(() => network.close());
    try {
      const directory = mkdtempSync(join(parent, `${store.name}-`));
      const cluster = await store.start({ directory, nodes, network, defer });
      await useEveryKey(cluster, valueBytes);
      const { links } = network;
      recorders.push(() =>
        recordFault(cluster, { ...lasting, fault, links, warmUpSeconds, valueBytes }),
      );
    } catch (error) {
      recorders.push(() => Promise.reject(error));
    }
  }
  const outcomes = await Promise.allSettled(recorders.map((record) => record()));
  for (const close of closers.reverse()) await close();
  return outcomes;
}

function toRows(
  { fault, store, nodes }: FaultRun,
  outcome: Outcome,
  earlier: readonly FaultRow[],
): FaultRow[] {
  const labels = { fault: fault.name, store: store.name, nodes };
  if (outcome.status === "rejected") {
    const violations = [String(outcome.reason)];
    return [{ ...labels, row: store.name, figures: undefined, controlMs: Number.NaN, violations }];
  }
  const controls = earlier.filter((other) => other.fault === control.name && other.nodes === nodes);
  const mustBeReported = fault.mustBeReported && store === everwriteUnderFaults;
  return [...new Set(outcome.value.samples.map(({ row }) => row))].map((row) => {
    const figures = computeFigures(outcome.value, row);
    const healthy =
      fault === control ? figures : controls.find((other) => other.row === row)?.figures;
    const controlMs = healthy?.p999Ms ?? Number.NaN;
    const violations = findViolations(figures, { controlMs, mustBeReported });
    if (fault === control && (figures.failedEarly > 0 || figures.report !== undefined))
      violations.push("a call failed, or status named a node, without a fault");
    return { ...labels, row, figures, controlMs, violations };
  });
}

function reportRow(
  row: FaultRow,
  outcome: Outcome,
  { options, output, results }: SuiteContext,
): void {
  const failures = row.store === everwriteName ? row.violations : [];
  const outliers =
    failures.length > 0 && outcome.status === "fulfilled"
      ? describeOutliers(outcome.value, row.row)
      : [];
  output.note([faultLine(row), ...row.violations, ...outliers].join("\n  "));
  const scene = `${row.fault}, ${row.nodes} nodes, ${row.row}`;
  const { valueBytes } = options;
  results.add({
    scenes: [{ scene, n: keysPerCall, valueBytes, facts: faultMetrics(row), failures }],
  });
}
