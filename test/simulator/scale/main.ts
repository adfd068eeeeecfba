/**
 * `npm run campaign -- scale`: measures clusters of several sizes (see measure.ts). Large clusters
 * are slow to simulate. Run each size with `--json` and combine the results with
 * `--from`.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { renderScaleChart } from "./chart.ts";
import { ScaleBenchmark, type ScaleResult } from "./measure.ts";
import { renderScaleTable } from "./report.ts";

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "10,50,100,500" },
    seed: { type: "string", default: "1" },
    requests: { type: "string", default: "200" },
    partitions: { type: "string" },
    json: { type: "boolean", default: false },
    /**
     * Comma-separated JSON files from earlier runs. If set, prints their results and measures
     * nothing.
     */
    from: { type: "string" },
    /** Output path for the charts. */
    svg: { type: "string" },
  },
});

const measured = values.from === undefined ? await measureAll() : readAll(values.from);
if (values.svg !== undefined) writeFileSync(values.svg, renderScaleChart(measured));
const shown = values.json ? JSON.stringify(measured, undefined, 2) : renderScaleTable(measured);
process.stdout.write(`${shown}\n`);

async function measureAll(): Promise<readonly ScaleResult[]> {
  const { partitions, seed, requests } = values;
  const figures: ScaleResult[] = [];
  for (const nodes of values.nodes.split(",").map(Number)) {
    const startedAt = performance.now();
    const scale = new ScaleBenchmark({
      nodes,
      seed: Number(seed),
      requests: Number(requests),
      ...(partitions === undefined ? {} : { partitions: Number(partitions) }),
    });
    figures.push(await scale.measure());
    const seconds = ((performance.now() - startedAt) / 1_000).toFixed(1);
    process.stderr.write(`${nodes} nodes: simulated in ${seconds} s\n`);
  }
  return figures;
}

function readAll(files: string): readonly ScaleResult[] {
  return files.split(",").flatMap((file) => {
    const read: unknown = JSON.parse(readFileSync(file, "utf8"));
    return read as readonly ScaleResult[];
  });
}
