/**
 * `bench scale-out`: projects the capacity of clusters of several sizes from the CPU time of their
 * busiest node. The nodes share this machine's cores, so their measured rate would say nothing.
 */
import { mkdirSync } from "node:fs";
import { withTempDirectory } from "../../lib/cleanup.ts";
import { medianAndRange } from "../../lib/measurement.ts";
import type { BenchOutput } from "../../lib/output.ts";
import { captureEnvironment, describeEnvironment } from "../../report/environment.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";
import { baselineBuild, currentBuild, useBaselineBuild } from "../stores/everwrite-build.ts";
import { Deployment, type Layout, type Sample } from "./deployment.ts";
import { parseScaleOutOptions, type ScaleOutOptions, scaleOutUsage } from "./options.ts";

/** The samples of one layout: the warm-up, and then each round. */
export interface Row {
  readonly label: string;
  readonly workload: string;
  readonly samples: readonly Sample[];
}

const legend = `\
- per key, as medians: frames that the nodes send, batches that they send to replicas, and WAL fsyncs
- capacity: keys a second at which the busiest node would use one core; ratio: to the first row, by round
- warm-up: the busiest node before the rounds; event loop: without V8's compiler and other threads`;

export async function runScaleOutSuite(
  argv: readonly string[],
  output: BenchOutput,
): Promise<number> {
  const options = parseScaleOutOptions(argv);
  if (options === undefined) {
    output.print(scaleOutUsage);
    return 0;
  }
  if (process.platform !== "linux")
    throw new Error("bench scale-out reads /proc, so it needs Linux");
  if (options.baseline !== undefined) useBaselineBuild(options.baseline);
  mkdirSync(options.directory, { recursive: true });
  output.print(describeEnvironment(captureEnvironment()));
  const rows: Row[] = [];
  // One layout runs at a time, because even idle nodes would take a share of the cores.
  for (const layout of layoutsOf(options))
    rows.push(
      ...(await withTempDirectory(options.directory, (directory) =>
        measure(layout, { ...options, directory }, output),
      )),
    );
  for (const { name } of options.workloads)
    output.print(
      formatTable(
        name,
        rows.filter(({ workload }) => workload === name),
      ),
    );
  output.print(legend);
  return 0;
}

export function layoutsOf({ nodeCounts, hasControl, baseline }: ScaleOutOptions): Layout[] {
  return nodeCounts.flatMap((nodes) => {
    const layout = {
      label: `${nodes} nodes`,
      build: currentBuild,
      clusters: 1,
      nodesPerCluster: nodes,
    };
    const layouts = [layout];
    if (baseline !== undefined)
      layouts.push({ ...layout, label: `${nodes} nodes, baseline`, build: baselineBuild });
    const clusters = nodes / 3;
    if (hasControl && clusters > 1)
      layouts.push({ ...layout, label: `${clusters} × 3 nodes`, clusters, nodesPerCluster: 3 });
    return layouts;
  });
}

/**
 * Returns the seconds of a workload's warm-up and rounds. More nodes need longer on shared cores. Every
 * cluster must be past its first GC rounds, which make V8 compile the write path again.
 */
export function durationsOf(layout: Layout, options: ScaleOutOptions, isFirst: boolean): number[] {
  const { rounds, seconds, warmUpSeconds, ageSeconds } = options;
  const nodes = layout.clusters * layout.nodesPerCluster;
  const warmUp = Math.max(nodes * warmUpSeconds, isFirst ? ageSeconds : 0);
  return [warmUp, ...Array<number>(rounds).fill(seconds)];
}

async function measure(
  layout: Layout,
  options: ScaleOutOptions,
  output: BenchOutput,
): Promise<Row[]> {
  const deployment = new Deployment(layout);
  const rows: Row[] = [];
  try {
    await deployment.start(options.directory);
    for (const workload of options.workloads) {
      const samples: Sample[] = [];
      for (const duration of durationsOf(layout, options, rows.length === 0))
        samples.push(await deployment.measure(workload, options.callersPerNode, duration));
      rows.push({ label: layout.label, workload: workload.name, samples });
      const times = samples.map(({ busiestUs }) => formatFigure(busiestUs));
      output.note(`${layout.label}, ${workload.name}: ${times.join(", ")} µs at the busiest node`);
    }
    return rows;
  } finally {
    await deployment.stop();
  }
}

export function formatTable(title: string, rows: readonly Row[]): string {
  const header = [
    title,
    "frames",
    "batches",
    "fsyncs",
    "all nodes µs",
    "busiest µs",
    "event loop µs",
    "warm-up µs",
    "capacity",
    "ratio",
  ];
  const lines = rows.map(({ label, samples: [warmUp, ...rounds] }) => {
    const median = (name: keyof Sample): number =>
      medianAndRange(rounds.map((one) => one[name]))!.median;
    const count = (name: keyof Sample): string =>
      Number.isNaN(warmUp![name]) ? "-" : median(name).toFixed(3);
    const times = [
      median("totalUs"),
      median("busiestUs"),
      median("eventLoopUs"),
      warmUp!.busiestUs,
    ];
    const ratio = medianAndRange(
      rounds.map(({ busiestUs }, i) => rows[0]!.samples[i + 1]!.busiestUs / busiestUs),
    )!;
    return [
      label,
      ...[count("frames"), count("batches"), count("fsyncs")],
      ...[...times, 1e6 / median("busiestUs")].map(formatFigure),
      `${ratio.median.toFixed(2)} (${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)})`,
    ];
  });
  return alignColumns([header, ...lines]);
}
