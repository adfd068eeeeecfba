/** Formats cluster results as tables of throughput, latency and cost per operation. */
import {
  type EngineRow,
  type Measurement,
  medianAndRange,
  type ReportRow,
  rowLabel,
} from "../lib/measurement.ts";
import { alignColumns, formatFigure, formatLatency, rateCell } from "../report/table.ts";

export function clusterThroughputTable(rows: readonly ReportRow[]): string {
  const stores = rows[0]?.engines.map(({ engine }) => engine) ?? [];
  const rates = rows.map((row) => [rowLabel(row), ...row.engines.map(rateCell)]);
  return alignColumns([["operations/s", ...stores], ...rates]);
}

export function clusterLatencyTable(rows: readonly ReportRow[]): string {
  const head = ["latency", "store", "p50", "p99", "p99.9", "max"];
  const picks: readonly ((round: Measurement) => number)[] = [
    ({ latency }) => latency.p50Ms,
    ({ latency }) => latency.p99Ms,
    ({ latency }) => latency.p999Ms,
    ({ latency }) => latency.maxMs,
  ];
  return alignColumns([
    head,
    ...tableLines(rows, (engine) => picks.map((pick) => medianCell(engine, pick, formatLatency))),
  ]);
}

export function clusterCostsTable(rows: readonly ReportRow[]): string {
  const names = ["client µs", "servers µs", "wire bytes", "disk bytes", "messages"];
  return alignColumns([
    ["per operation", "store", ...names],
    ...tableLines(rows, (engine) =>
      names.map((name) =>
        medianCell(engine, ({ details }) => Number(details?.[name]), formatFigure),
      ),
    ),
  ]);
}

function tableLines(
  rows: readonly ReportRow[],
  cellsOf: (engine: EngineRow) => readonly string[],
): (readonly string[])[] {
  return rows.flatMap((row) =>
    row.engines
      .filter(({ rounds }) => rounds.length > 0)
      .map((engine) => [rowLabel(row), engine.engine, ...cellsOf(engine)]),
  );
}

function medianCell(
  { rounds }: EngineRow,
  pick: (round: Measurement) => number,
  format: (value: number) => string,
): string {
  const values = rounds.map(pick).filter((value) => Number.isFinite(value));
  const found = medianAndRange(values);
  return found === undefined ? "—" : format(found.median);
}
