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
import { turnsOf } from "../watch/load.ts";
import { Deployment, type Layout, type Sample } from "./deployment.ts";
import { parseScaleOutOptions, type ScaleOutOptions, scaleOutUsage } from "./options.ts";
import type { Workload } from "./workloads.ts";

/** The samples of one layout: the warm-up, and then each round. */
export interface Row {
  readonly label: string;
  readonly samples: Sample[];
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
  const deployments = layoutsOf(options).map((layout) => new Deployment(layout));
  await withTempDirectory(options.directory, async (directory) => {
    const starts = deployments.map((one, i) => one.start(join(directory, `${i}`)));
    try {
      await Promise.all(starts);
      for (const workload of options.workloads) {
        output.note(workload.name);
        output.print(formatTable(workload.name, await measure(deployments, workload, options)));
      }
    } finally {
      await Promise.allSettled(starts);
      await Promise.all(deployments.map((one) => one.stop()));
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

async function measure(
  deployments: readonly Deployment[],
  workload: Workload,
  { callersPerNode, rounds, seconds, warmUpSeconds }: ScaleOutOptions,
): Promise<Row[]> {
  const rows = deployments.map(({ layout }): Row => ({ label: layout.label, samples: [] }));
  for (const [i, { samples }] of turnsOf([...rows.entries()], 1 + rounds)) {
    const duration = samples.length === 0 ? warmUpSeconds : seconds;
    samples.push(await deployments[i]!.measure(workload, callersPerNode, duration));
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
