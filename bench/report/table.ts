/** Formats benchmark results as text tables. */
import {
  type EngineRow,
  type Measurement,
  type MedianAndRange,
  medianAndRange,
  type ReportRow,
  rowLabel,
} from "../lib/measurement.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import type { BenchReport } from "./report.ts";

export const everwriteName = "everwrite";
export const baselineName = "(driver)";
/** The name, or the start of the name, of a build given with `--baseline`. */
export const otherBuildName = "baseline";

/** Units in which a higher value is better. For all other units, lower is better. */
export const higherIsBetterUnits = ["/s", "%"];

/** True for `everwrite` and for variants such as `everwrite-sync`. */
export function isEverwrite(engine: string): boolean {
  return engine === everwriteName || engine.startsWith(`${everwriteName}-`);
}

/** Names in parentheses are no-op baselines, which measure the harness overhead. */
export function isBaseline(engine: string): boolean {
  return engine.startsWith("(");
}

function isOtherBuild(engine: string): boolean {
  return engine.startsWith(otherBuildName);
}

/** True for a database other than Everwrite. */
export function isPeer(engine: string): boolean {
  return !isEverwrite(engine) && !isBaseline(engine) && !isOtherBuild(engine);
}

/** Aligns the first column left and the others right. */
export function alignColumns(lines: readonly (readonly string[])[]): string {
  const widths: number[] = [];
  for (const cells of lines) {
    for (const [i, cell] of cells.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  }
  return lines
    .map((cells) =>
      cells
        .map((cell, i) => (i === 0 ? cell.padEnd(widths[i] ?? 0) : cell.padStart(widths[i] ?? 0)))
        .join("  ")
        .trimEnd(),
    )
    .map((line) => `${line}\n`)
    .join("");
}

export function ratesTable({ rows }: BenchReport): string {
  const engines = rows[0]?.engines.map(({ engine }) => engine) ?? [];
  const parts = groupByDataset(rows).map(([title, members]) => {
    const hasBuilds = engines.some(isOtherBuild);
    const ratioHeads = ["vs best peer", ...(hasBuilds ? ["vs best baseline"] : [])];
    const head = ["operations/s", "survives", ...engines, ...ratioHeads];
    const lines = members.flatMap((row) => {
      const rates = [
        rowLabel(row),
        row.durability === "read" ? "" : row.durability === "os" ? "kill -9" : row.durability,
        ...row.engines.map(rateCell),
        ratioCell(row, isPeer),
        ...(hasBuilds ? [ratioCell(row, isOtherBuild)] : []),
      ];
      // The disk's sync latency varies between rounds far more than the CPU time does.
      if (row.durability !== "power cut") return [rates];
      return [rates, [`${rowLabel(row)}, CPU µs per put`, "", ...row.engines.map(cpuCell)]];
    });
    return `${title}\n${alignColumns([head, ...lines])}`;
  });
  return parts.join("\n");
}

export function costsTable({ rows }: BenchReport): string {
  const head = [
    ...["row", "engine", "p50", "p99", "p99.9", "max", "cpu s", "µs/op", "peak", "disk"],
    ...["written", "w-amp", "s-amp", "drain s"],
  ];
  const parts = groupByDataset(rows).map(([title, members]) => {
    const lines = members.flatMap((row) =>
      row.engines.filter(({ rounds }) => rounds.length > 0).map((engine) => costLine(row, engine)),
    );
    return `${title}\n${alignColumns([head, ...lines])}`;
  });
  return parts.join("\n");
}

export function rateSummary({ rounds }: EngineRow): MedianAndRange | undefined {
  return medianAndRange(rounds.map(({ rate }) => rate));
}

/** Returns the fastest of the engines that `isCandidate` accepts. */
export function fastestOtherEngine(
  row: ReportRow,
  isCandidate = isPeer,
): { readonly engine: string; readonly rate: MedianAndRange } | undefined {
  let best: { readonly engine: string; readonly rate: MedianAndRange } | undefined;
  for (const engine of row.engines) {
    if (!isCandidate(engine.engine)) continue;
    const rate = rateSummary(engine);
    if (rate === undefined || (best !== undefined && best.rate.median >= rate.median)) continue;
    best = { engine: engine.engine, rate };
  }
  return best;
}

export function formatFigure(number: number): string {
  if (number >= 9_995) return Math.round(number).toLocaleString("en-US");
  return Math.abs(number) >= 100 || number === 0
    ? String(Math.round(number))
    : number.toPrecision(3);
}

export function formatSize(number: number): string {
  if (number >= 2 ** 30) return `${(number / 2 ** 30).toFixed(2)} GiB`;
  return `${(number / 2 ** 20).toFixed(number >= 10 * 2 ** 20 ? 0 : 1)} MiB`;
}

export function formatLatency(ms: number): string {
  if (ms >= 999.5) return `${(ms / 1000).toPrecision(3)} s`;
  return ms >= 1 ? `${ms.toPrecision(3)} ms` : `${(ms * 1000).toPrecision(3)} µs`;
}

function groupByDataset(rows: readonly ReportRow[]): [title: string, members: ReportRow[]][] {
  const groups = new Map<string, ReportRow[]>();
  for (const row of rows) {
    const value = row.valueBytes >= 1024 ? `${row.valueBytes / 1024} KiB` : `${row.valueBytes} B`;
    const title = `${row.n.toLocaleString("en-US")} keys of 16 B, values of ${value}`;
    groups.set(title, [...(groups.get(title) ?? []), row]);
  }
  return [...groups];
}

export function rateCell(engine: EngineRow): string {
  const rate = rateSummary(engine);
  // If any round failed, hide the rates of the successful rounds too.
  if (engine.absent !== undefined) return rate === undefined ? "—" : "failed";
  if (rate === undefined) return "—";
  const timeLimitMarker = engine.rounds.some(({ cutShort }) => cutShort) ? "*" : "";
  if (engine.rounds.length === 1) return `${formatFigure(rate.median)}${timeLimitMarker}`;
  const range = `${abbreviateRate(rate.min)}–${abbreviateRate(rate.max)}`;
  return `${formatFigure(rate.median)}${timeLimitMarker} (${range})`;
}

function cpuCell({ rounds }: EngineRow): string {
  const cpu = medianAndRange(rounds.map(cpuMicrosecondsPerOperation));
  return cpu === undefined ? "—" : formatFigure(cpu.median);
}

function cpuMicrosecondsPerOperation({ cpuSeconds, operations }: Measurement): number {
  return (cpuSeconds / operations) * 1e6;
}

function ratioCell(row: ReportRow, isCandidate: (engine: string) => boolean): string {
  const everwrite = row.engines.find(({ engine }) => engine === everwriteName);
  const best = fastestOtherEngine(row, isCandidate);
  const rate = everwrite === undefined ? undefined : rateSummary(everwrite);
  if (everwrite === undefined || everwrite.absent !== undefined) return "—";
  if (rate === undefined || best === undefined) return "—";
  const ratio = (rate.median / best.rate.median).toFixed(2);
  if (everwrite.rounds.length === 1) return `${ratio} ${best.engine}`;
  // Lowest and highest ratio of Everwrite's rate to the fastest other engine's, over all rounds.
  const range = [rate.min / best.rate.max, rate.max / best.rate.min];
  return `${ratio} (${range.map((bound) => bound.toFixed(2)).join("–")}) ${best.engine}`;
}

function costLine(row: ReportRow, engine: EngineRow): string[] {
  const median = (pick: (round: Measurement) => number | undefined): number | undefined =>
    medianAndRange(engine.rounds.flatMap((round) => pick(round) ?? []))?.median;
  const show = (number: number | undefined, format: (number: number) => string): string =>
    number === undefined ? "—" : format(number);
  const fixed = (number: number): string => number.toFixed(2);
  return [
    rowLabel(row),
    engine.engine,
    show(
      median(({ latency }) => latency.p50Ms),
      formatLatency,
    ),
    show(
      median(({ latency }) => latency.p99Ms),
      formatLatency,
    ),
    show(
      median(({ latency }) => latency.p999Ms),
      formatLatency,
    ),
    show(
      median(({ latency }) => latency.maxMs),
      formatLatency,
    ),
    show(
      median(({ cpuSeconds }) => cpuSeconds),
      fixed,
    ),
    show(median(cpuMicrosecondsPerOperation), fixed),
    show(
      median(({ peakBytes }) => peakBytes),
      formatSize,
    ),
    show(
      median(({ diskBytes }) => diskBytes),
      formatSize,
    ),
    show(
      median(({ writtenBytes }) => writtenBytes),
      formatSize,
    ),
    show(
      median(({ writeAmplification }) => writeAmplification),
      fixed,
    ),
    show(
      median(({ spaceAmplification }) => spaceAmplification),
      fixed,
    ),
    show(
      median(({ drainSeconds }) => drainSeconds),
      fixed,
    ),
  ];
}

function abbreviateRate(rate: number): string {
  if (rate >= 999_500) return `${(rate / 1e6).toFixed(2)}M`;
  if (rate >= 9_950) return `${Math.round(rate / 1000)}k`;
  return rate >= 1000 ? `${(rate / 1000).toFixed(1)}k` : String(Math.round(rate));
}

export function scenarioTitle({ scene, shape }: ScenarioReport): string {
  return shape === undefined ? scene : `${scene} ${shape}`;
}

export function metricsTable({ scene, n, valueBytes, facts, failures }: ScenarioReport): string {
  const seen = new Map<string, BenchMetric[]>();
  for (const metric of facts) {
    const key = `${metric.name}\n${metric.engine}`;
    seen.set(key, [...(seen.get(key) ?? []), metric]);
  }
  const lines = [...seen.values()].flatMap((rounds) => {
    const metric = rounds[0];
    const spread = medianAndRange(rounds.map(({ value }) => value));
    if (metric === undefined || spread === undefined) return [];
    const { median, min, max } = spread;
    const range = rounds.length > 1 ? `${formatFigure(min)}–${formatFigure(max)}` : "";
    return [
      [
        metricLabel(metric.name),
        metric.engine,
        `${formatFigure(median)} ${metric.unit}`.trim(),
        range,
      ],
    ];
  });
  const title = `${scene}: ${n.toLocaleString("en-US")} keys, values of ${valueBytes} B`;
  const failed = failures.map((failure) => `failed: ${failure}\n`).join("");
  return `${title}\n${alignColumns(lines)}${failed}`;
}

/**
 * Text replacements that turn stored metric names into display labels, applied in order. The stored
 * names cannot change, because `bench compare` uses them to match metrics across files.
 */
const metricWording: readonly (readonly [stored: string, displayed: string])[] = [
  ["p99 meanwhile by that in peace", "p99 / baseline p99"],
  ["p99 in peace", "baseline p99"],
  ["p99 meanwhile", "p99"],
  ["p99 above that before", "p99 increase"],
  ["an old disk comes back", "repair after rollback"],
  ["compaction works", "compaction"],
  ["partitions that came to it", "partitions received"],
  ["failed in a million", "failures per million"],
  ["messages but for hedges", "messages, excluding hedged requests"],
  ["hedges in a hundred", "hedged requests per 100"],
  ["read of two", "read r=2"],
  ["read of one", "read r=1"],
  ["owner by any", "owner / any node"],
  ["by the best peer's", "/ best peer"],
  ["by redis's", "/ redis"],
  ["version of a key", "version metadata per key"],
  ["cleaned up", "after tombstone GC"],
  ["of them blocking", "blocking disk reads"],
  [", kept", ", rate retained"],
  ["drain behind the load", "compaction wait after the load"],
  ["put since due", "put latency from scheduled start"],
  ["put since called", "put latency from call"],
  ["while the kernel still writes them", "during kernel writeback"],
];

export function metricLabel(name: string): string {
  return metricWording.reduce((text, [stored, displayed]) => text.replace(stored, displayed), name);
}
