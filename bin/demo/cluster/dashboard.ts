/**
 * The demo's live dashboard: a ring diagram and request counters. It is drawn below the step
 * results, and only on a terminal.
 */
import type { RingState, Status } from "../../../src/index.ts";
import type { Output } from "../../cli/output.ts";
import { progressBar } from "../../cli/progress.ts";
import { count } from "../../cli/units.ts";
import { memberSymbol, renderRing } from "../../cluster/ring-diagram.ts";
import type { LoadStats } from "./load.ts";

export interface DashboardState {
  phase: string;
  /** Returns the completed fraction of the demo phase. Undefined if the total work is unknown. */
  progress?: (() => number) | undefined;
  /** Counters of the current phase. */
  stats: LoadStats;
  earlierPhaseTotals: { readonly writes: number; readonly reads: number };
  ring?: RingState | undefined;
  status?: Status | undefined;
}

const redrawIntervalMs = 100;
const barWidth = 24;

/** Redraws the dashboard periodically. The returned function stops redrawing and erases it. */
export function startDashboard(output: Output, dashboard: DashboardState): () => void {
  if (!output.canRedraw || output.json) return () => {};
  const timer = setInterval(() => output.draw(renderDashboard(dashboard)), redrawIntervalMs);
  return () => {
    clearInterval(timer);
    output.draw([]);
  };
}

export function renderDashboard(dashboard: DashboardState): readonly string[] {
  const { ring, status } = dashboard;
  const isDown = (id: number) => status?.nodes.find((node) => node.id === id)?.live === false;
  const left = ring === undefined ? [] : renderRing(ring, { isDown, colorize });
  const right = renderStatusPanel(dashboard);
  const rows = Math.max(left.length, right.length);
  return Array.from({ length: rows }, (_, i) => `${left[i] ?? ""}   ${right[i] ?? ""}`);
}

function renderStatusPanel(dashboard: DashboardState): readonly string[] {
  const { phase, progress, stats, earlierPhaseTotals, ring, status } = dashboard;
  const { writes, reads, errors, mismatches } = stats;
  const nodes = (status?.nodes ?? []).map((node) => {
    const memberIndex = ring?.members.findIndex(({ id }) => id === node.id) ?? 0;
    const state = node.live ? "up  " : "DOWN";
    const hints = node.hints === 0 ? "" : `  ${count(node.hints)} hints pending`;
    const symbol = colorize(memberIndex, memberSymbol(memberIndex));
    return `  ${symbol}  ${node.address.padEnd(16)} ${state}${hints}`;
  });
  const agree = status?.rootsAgree === true ? "replicas agree" : "replicas differ";
  return [
    phase,
    progress === undefined ? "" : progressBar(progress(), barWidth),
    ...nodes,
    "",
    `  writes ${count(earlierPhaseTotals.writes + writes).padStart(9)}    errors ${count(errors)}`,
    `  reads  ${count(earlierPhaseTotals.reads + reads).padStart(9)}    wrong  ${count(mismatches)}`,
    `  hints  ${count(status?.hintsPending ?? 0).padStart(9)}    ${agree}`,
  ];
}

function colorize(memberIndex: number, mark: string): string {
  if (process.env["NO_COLOR"]) return mark;
  return `\u001b[${colors[memberIndex % colors.length]}m${mark}\u001b[0m`;
}

/** ANSI codes for cyan, yellow, magenta, green, blue and red. Adjacent colours contrast well. */
const colors = [36, 33, 35, 32, 34, 31];
