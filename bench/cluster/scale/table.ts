/** The figures of `bench scale`, their goals and their table. */
import type { Metric } from "../../lib/scenario.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";

export interface Figure extends Metric {
  /** Applies to the default value size and windows. */
  readonly goal?: string | undefined;
}

export interface Column {
  readonly title: string;
  readonly figures: readonly Figure[];
}

/** Returns a function that creates the figures of one row group, such as "idle: CPU". */
export function figureGroup(group: string) {
  return (name: string, value: number, unit: string, goal?: string): Figure => ({
    name: `${group}: ${name}`,
    value,
    unit,
    goal,
  });
}

export function formatValue({ value, unit }: Figure): string {
  return `${Number.isInteger(value) && value < 1000 ? value : formatFigure(value)} ${unit}`.trim();
}

/** Formats one line per figure, with a column per data size and a column of goals. */
export function scaleTable(columns: readonly Column[]): string {
  const goals = new Map(
    columns.flatMap(({ figures }) => figures.map(({ name, goal = "" }) => [name, goal] as const)),
  );
  const lines = [...goals].map(([name, goal]) => {
    const cells = columns.map(({ figures }) => {
      const figure = figures.find((candidate) => candidate.name === name);
      return figure === undefined ? "—" : formatValue(figure);
    });
    return [name, ...cells, goal];
  });
  return alignColumns([["", ...columns.map(({ title }) => title), "goal"], ...lines]);
}
