/** Defines the scale metrics and formats them as a table. */
import type { ScaleResult } from "./measure.ts";

export interface ScaleMetric {
  readonly name: string;
  readonly unit: string;
  of(metrics: ScaleResult): number;
}

export const metrics: readonly ScaleMetric[] = [
  { name: "replicas on the fullest node", unit: "x the average", of: ({ ownership }) => ownership },
  { name: "messages per put", unit: "", of: ({ put }) => put.messages },
  { name: "messages per get", unit: "", of: ({ get }) => get.messages },
  { name: "inter-node bytes per put", unit: "B", of: ({ put }) => put.bytes },
  { name: "inter-node bytes per get", unit: "B", of: ({ get }) => get.bytes },
  { name: "gossip per idle node", unit: "B/s", of: ({ gossipBytes }) => gossipBytes },
  { name: "total traffic per idle node", unit: "B/s", of: ({ idleBytes }) => idleBytes },
  { name: "false suspicions", unit: "in 10 s", of: ({ suspicions }) => suspicions },
  { name: "gossip reaches all nodes", unit: "rounds", of: ({ newsRounds }) => newsRounds },
  { name: "all nodes detect a frozen node", unit: "ms", of: ({ absentMs }) => absentMs },
  { name: "a join is committed", unit: "ms", of: ({ joinMs }) => joinMs },
  { name: "a join reaches all nodes", unit: "ms", of: ({ joinedMs }) => joinedMs },
];

export function renderScaleTable(measured: readonly ScaleResult[]): string {
  const head = ["", ...measured.map(({ nodes }) => `${nodes} nodes`), ""];
  const rows = metrics.map(({ name, unit, of }) => {
    return [name, ...measured.map((each) => formatMetric(of(each))), unit];
  });
  const widths = head.map((_, i) => Math.max(...[head, ...rows].map((row) => row[i]?.length ?? 0)));
  const lines = [head, ...rows].map((row) =>
    row
      .map((cell, i) => {
        const width = widths[i] ?? 0;
        return i === 0 || i === row.length - 1 ? cell.padEnd(width) : cell.padStart(width);
      })
      .join("  ")
      .trimEnd(),
  );
  return lines.join("\n");
}

/** Whether a measurement completed. A timeout is stored as NaN, or as null in JSON. */
export function isMeasured(value: number): boolean {
  return Number.isFinite(value);
}

export function formatMetric(value: number): string {
  if (!isMeasured(value)) return "—";
  return value >= 100 ? String(Math.round(value)) : String(Math.round(100 * value) / 100);
}
