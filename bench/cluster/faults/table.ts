/** Formats the results of lasting faults as Markdown and as the metrics of a result file. */

import type { BenchMetric } from "../../lib/scenario.ts";
import { metricsOf } from "../../lib/scenario.ts";
import type { FaultFigures } from "./figures.ts";

export interface FaultRow {
  readonly fault: string;
  readonly nodes: number;
  readonly store: string;
  readonly row: string;
  /** Undefined if the cluster did not start, or the fault could not be injected. */
  readonly figures: FaultFigures | undefined;
  /** The p99.9 without a fault. */
  readonly controlMs: number;
  readonly violations: readonly string[];
}

const header = [
  "| Fault | Nodes | Store | Failed: first 5 s / later / after | Longest gap, ms | p99.9, ms | Control, ms | Samples | Named in status | Bounds |",
  "|---|--:|---|--:|--:|--:|--:|--:|---|---|",
];

export function faultTable(rows: readonly FaultRow[]): string {
  return [...header, ...rows.map(faultLine)].join("\n");
}

export function faultLine({ fault, nodes, row, figures, controlMs, violations }: FaultRow): string {
  const labels = `| \`${fault}\` | ${nodes} | ${row}`;
  if (figures === undefined) return `${labels} | | | | | | | not measured |`;
  const { failedEarly, failedLater, failedAfter, longestGapMs, p999Ms, sampleCount, report } =
    figures;
  const cells = [
    [failedEarly, failedLater, failedAfter].map(formatInteger).join(" / "),
    ...[longestGapMs, p999Ms, controlMs, sampleCount].map(formatInteger),
    report === undefined ? "" : `${(report.atMs / 1000).toFixed(1)} s, ${report.cause}`,
    violations.length === 0 ? "met" : "missed",
  ];
  return `${labels} | ${cells.join(" | ")} |`;
}

export function faultMetrics({ store, figures }: FaultRow): BenchMetric[] {
  if (figures === undefined) return [];
  const { report } = figures;
  return metricsOf(store, [
    { name: "failed in the first 5 s", unit: "requests", value: figures.failedEarly },
    { name: "failed later", unit: "requests", value: figures.failedLater },
    { name: "failed after the end", unit: "requests", value: figures.failedAfter },
    { name: "longest gap", unit: "ms", value: figures.longestGapMs },
    { name: "p99.9 from 10 s", unit: "ms", value: figures.p999Ms },
    { name: "samples", unit: "", value: figures.sampleCount },
    ...(report === undefined ? [] : [{ name: "named in status", unit: "ms", value: report.atMs }]),
  ]);
}

function formatInteger(value: number): string {
  return Number.isNaN(value) ? "" : Math.round(value).toLocaleString("en-US");
}
