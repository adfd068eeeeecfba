/**
 * `bench scale-out`: projects the capacity of clusters of several sizes from the CPU time of their
 * busiest node. The nodes share this machine's cores, so their measured rate would say nothing.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { withTempDirectory } from "../../lib/cleanup.ts";
import { medianAndRange } from "../../lib/measurement.ts";
import type { BenchOutput } from "../../lib/output.ts";
import { captureEnvironment, describeEnvironment } from "../../report/environment.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";
import { baselineBuild, currentBuild, useBaselineBuild } from "../stores/everwrite-build.ts";
import { Deployment, type Layout, type Sample } from "./deployment.ts";
import { parseScaleOutOptions, type ScaleOutOptions, scaleOutUsage } from "./options.ts";
import type { Workload } from "./workloads.ts";

/** The samples of one layout: the warm-up, and then each round. */
export interface Row {
  readonly label: string;
  readonly samples: readonly Sample[];
}

type NodeTimes = "nodeUs" | "withBackgroundUs";
type Figure = Exclude<keyof Sample, NodeTimes>;

const turnSecondsPerNode = 0.25;

const legend = `\
- per key, as medians: frames that the nodes send, batches that they send to replicas, and WAL fsyncs
- capacity: keys a second at which the busiest node would use one core; ratio: to the first row, by round
- all rounds: that ratio for the node with the most CPU time in all rounds together
- background: the same, with the work of compaction and other threads between a cluster's turns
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
  await withTempDirectory(options.directory, async (directory) => {
    const deployments = layoutsOf(options).map((layout) => new Deployment(layout));
    try {
      for (const [i, deployment] of deployments.entries())
        await deployment.start(join(directory, `${i}`));
      for (const workload of options.workloads)
        output.print(
          formatTable(workload.name, await measure(deployments, workload, options, output)),
        );
    } finally {
      await Promise.all(deployments.map((deployment) => deployment.stop()));
    }
  });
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

/** The clusters take short turns, because the speed of a virtual machine can halve within a minute. */
export async function measure(
  deployments: readonly Deployment[],
  workload: Workload,
  options: ScaleOutOptions,
  output: BenchOutput,
): Promise<Row[]> {
  const { callersPerNode, rounds, seconds, warmUpSeconds, ageSeconds, workloads } = options;
  const nodeCount = deployments.reduce((sum, one) => sum + one.nodeCount, 0);
  // The first GC rounds make V8 compile the write path again.
  const warmUp = Math.max(warmUpSeconds, workload === workloads[0] ? ageSeconds / nodeCount : 0);
  const rows = deployments.map(({ label }) => ({ label, samples: [] as Sample[] }));
  for (let round = 0; round <= rounds; round++) {
    for (let left = round === 0 ? warmUp : seconds; left > 0; left -= turnSecondsPerNode)
      for (const one of deployments) await one.load(workload, callersPerNode, turnSecondsPerNode);
    for (const [i, one] of deployments.entries()) rows[i]!.samples.push(await one.takeSample());
    const times = rows.map(({ samples }) => formatFigure(samples[round]!.busiestUs));
    const name = round === 0 ? "warm-up" : `round ${round}`;
    output.note(`${workload.name}, ${name}: ${times.join(", ")} µs at the busiest nodes`);
  }
  return rows;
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
    "all rounds",
    "background",
  ];
  const lines = rows.map(({ label, samples: [warmUp, ...rounds] }) => {
    const median = (name: Figure): number => medianAndRange(rounds.map((one) => one[name]))!.median;
    const count = (name: Figure): string =>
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
    const ratioOverAll = (name: NodeTimes): string =>
      (busiestOverAll(rows[0]!.samples.slice(1), name) / busiestOverAll(rounds, name)).toFixed(2);
    return [
      label,
      ...[count("frames"), count("batches"), count("fsyncs")],
      ...[...times, 1e6 / median("busiestUs")].map(formatFigure),
      `${ratio.median.toFixed(2)} (${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)})`,
      ratioOverAll("nodeUs"),
      ratioOverAll("withBackgroundUs"),
    ];
  });
  return alignColumns([header, ...lines]);
}

/**
 * A node flushes or compiles in only some rounds. The more nodes a cluster has, the more often the
 * busiest of one round is such a node, although it is no busier over time.
 */
function busiestOverAll(rounds: readonly Sample[], name: NodeTimes): number {
  const totals = rounds[0]![name].map((_, node) =>
    rounds.reduce((sum, round) => sum + round[name][node]!, 0),
  );
  return Math.max(...totals);
}
