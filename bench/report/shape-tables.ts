/** Formats the results of the `large`, `mixed` and `capacity` scenarios as text tables. */
import { medianAndRange } from "../lib/measurement.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import {
  alignColumns,
  everwriteName,
  formatFigure,
  higherIsBetterUnits,
  isPeer,
  scenarioTitle,
} from "./table.ts";

/** Returns a table with one column per engine, then each engine's time series. Shows medians. */
export function shapeTables(report: ScenarioReport): string {
  const { n, facts, series = [], failures } = report;
  const title = `${scenarioTitle(report)}: ${n.toLocaleString("en-US")} keys\n`;
  const seriesTables = distinct(series, "engine").map(({ engine }) => {
    const table = seriesTable(series.filter((metric) => metric.engine === engine));
    return `\n${engine} over time\n${table}`;
  });
  const failed = failures.map((failure) => `failed: ${failure}\n`);
  return [title, comparisonTable(facts), ...seriesTables, ...failed].join("");
}

function comparisonTable(facts: readonly BenchMetric[]): string {
  const engines = distinct(facts, "engine").map(({ engine }) => engine);
  const peers = engines.filter(isPeer);
  const lines = distinct(facts, "name").map((row) => {
    const valueFor = (engine: string) =>
      median(facts.filter((metric) => metric.name === row.name && metric.engine === engine));
    const sign = higherIsBetterUnits.includes(row.unit) ? -1 : 1;
    const [best] = peers
      .flatMap((engine) => {
        const value = valueFor(engine);
        return value === undefined ? [] : [{ engine, value }];
      })
      .sort((a, b) => sign * (a.value - b.value));
    const ours = valueFor(everwriteName);
    const hasRatio = ours !== undefined && best !== undefined && best.value > 0;
    const ratio = hasRatio ? `${(ours / best.value).toFixed(2)} ${best.engine}` : "";
    return [label(row), ...engines.map((engine) => cell(valueFor(engine), row)), ratio];
  });
  return alignColumns([["", ...engines, peers.length > 0 ? "vs best peer" : ""], ...lines]);
}

function seriesTable(series: readonly BenchMetric[]): string {
  const columns = distinct(series, "name");
  const lines = distinct(series, "atSeconds").map(({ atSeconds }) => {
    const interval = series.filter((metric) => metric.atSeconds === atSeconds);
    const cells = columns.map((column) =>
      cell(median(interval.filter(({ name }) => name === column.name)), column),
    );
    return [String(atSeconds), ...cells];
  });
  return alignColumns([["seconds", ...columns.map(label)], ...lines]);
}

/** Returns one metric for each value of `field`, in order of first appearance. */
function distinct(metrics: readonly BenchMetric[], field: keyof BenchMetric): BenchMetric[] {
  return [...new Map(metrics.map((metric) => [metric[field], metric])).values()];
}

function median(metrics: readonly BenchMetric[]): number | undefined {
  return medianAndRange(metrics.map(({ value }) => value))?.median;
}

function label({ name, unit }: BenchMetric): string {
  return unit === "" || unit === "×" ? name : `${name}, ${unit}`;
}

/** A metric without a unit is a count. */
function cell(value: number | undefined, { unit }: BenchMetric): string {
  if (value === undefined) return "—";
  return unit === "" ? String(value) : formatFigure(value);
}
