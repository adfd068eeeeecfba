/** The figures of an overload, with their goals. */
import type { Metric } from "../../lib/scenario.ts";
import { alignColumns } from "../../report/table.ts";
import type { Changes } from "./deployment.ts";
import type { Outcomes, ReaderFigures } from "./outcomes.ts";
import type { WriterFigures } from "./patches.ts";

export interface LoadRecording extends Changes {
  readonly outcomes: Outcomes;
  readonly readers: Readonly<Record<"same client" | "other process", ReaderFigures>>;
}

interface LoadConditions {
  /** Calls per second of 64 callers. */
  readonly capacity: number;
  readonly syncMs: number;
  readonly mayRefuse: boolean;
}

type Goal = { readonly most: number } | { readonly least: number };

export interface GoalMetric extends Metric {
  readonly goal: Goal | undefined;
}

const zero: Goal = { most: 0 };

/** Rounds down, so that "under 300" is "at most 299". */
function figure(name: string, unit: string, value: number, goal?: Goal): GoalMetric {
  return { name, unit, value: Math.floor(value), goal };
}

export function loadFigures(
  { outcomes, readers, leaderChanges, healthChanges }: LoadRecording,
  { capacity, syncMs, mayRefuse }: LoadConditions,
): GoalMetric[] {
  const { succeeded, no, maybe, seconds } = outcomes;
  return [
    figure("calls", "", succeeded + no + maybe),
    figure("capacity", "calls/s", capacity),
    figure("successes", "calls/s", succeeded / seconds),
    figure("share of capacity", "%", (100 * succeeded) / seconds / capacity, { least: 70 }),
    figure('failed, applied "no"', "", no, mayRefuse ? undefined : zero),
    figure('failed, applied "maybe"', "", maybe, zero),
    ...Object.entries(readers).flatMap(([place, reads]) => [
      figure(`${place}: reads`, "", reads.succeeded + reads.no + reads.maybe),
      figure(`${place}: failed reads`, "", reads.no + reads.maybe, zero),
      figure(`${place}: read p99`, "ms", reads.p99Ms, { most: 299 + syncMs }),
    ]),
    figure("leader changes", "", leaderChanges, zero),
    figure("health changes", "", healthChanges, zero),
  ];
}

export function patchFigures(
  { succeeded, no, maybe, seconds }: Outcomes,
  writer: WriterFigures,
  { leaderChanges, healthChanges }: Changes,
  longestTurnMs: number | undefined,
): GoalMetric[] {
  return [
    figure("calls", "", succeeded + no + maybe),
    figure("successes", "calls/s", succeeded / seconds),
    figure('failed, applied "no"', "", no),
    figure('failed, applied "maybe"', "", maybe, zero),
    figure("other keys: writes", "", writer.succeeded + writer.no + writer.maybe),
    figure("other keys: failed writes", "", writer.no + writer.maybe, zero),
    figure("other keys: longest wait", "ms", writer.longestMs, { most: 299 }),
    ...(longestTurnMs === undefined
      ? []
      : [figure("most CPU time of a turn", "ms", longestTurnMs)]),
    figure("leader changes", "", leaderChanges, zero),
    figure("health changes", "", healthChanges, zero),
  ];
}

export function memoryFigure(bytes: number): GoalMetric {
  return figure("memory besides its value", "bytes", bytes, { most: 1023 });
}

export function findMisses(figures: readonly GoalMetric[]): string[] {
  return figures.flatMap(({ name, value, goal }) =>
    goal !== undefined && !isMet(goal, value)
      ? `${name} is ${formatValue(value)}; the goal is ${describeGoal(goal)}`
      : [],
  );
}

export function figuresTable(title: string, figures: readonly GoalMetric[]): string {
  const lines = figures.map(({ name, unit, value, goal }) => [
    unit === "" ? name : `${name}, ${unit}`,
    formatValue(value),
    ...(goal === undefined ? [] : [describeGoal(goal), isMet(goal, value) ? "met" : "missed"]),
  ]);
  return alignColumns([[title, "measured", "goal"], ...lines]).trimEnd();
}

function isMet(goal: Goal, value: number): boolean {
  return "most" in goal ? value <= goal.most : value >= goal.least;
}

function describeGoal(goal: Goal): string {
  if ("least" in goal) return `at least ${goal.least}`;
  return goal.most === 0 ? "0" : `under ${goal.most + 1}`;
}

function formatValue(value: number): string {
  return value.toLocaleString("en-US");
}
