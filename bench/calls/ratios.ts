/** Compares the stores of a row. The stores share each round, so a ratio is taken within a round. */
import { type EngineRow, type ReportRow, rowLabel } from "../lib/measurement.ts";
import { geometricMean, sum } from "../lib/statistics.ts";
import { alignColumns, everwriteName, otherBuildName, rateCell } from "../report/table.ts";

interface Ratio {
  readonly mean: number;
  /** The standard error, as a fraction of `mean`. Undefined after a single start. */
  readonly error: number | undefined;
}

/** Returns a table of rates, with a ratio beside each store but the first. */
export function ratiosTable(rows: readonly ReportRow[], starts: number): string {
  const [first, ...others] = rows[0]!.engines.map(({ engine }) => engine);
  const lines = rows.map((row) => [
    rowLabel(row),
    rateCell(row.engines[0]!),
    ...row.engines
      .slice(1)
      .flatMap((one) => [rateCell(one), formatRatio(ratioTo(one, row, starts))]),
  ]);
  return alignColumns([
    ["per second", first!, ...others.flatMap((name) => [name, "ratio"])],
    ...lines,
  ]);
}

/** Describes each row in which this build's rate differs from the baseline's by over `percent`. */
export function findDifferences(
  rows: readonly ReportRow[],
  starts: number,
  percent: number,
): string[] {
  return baselineRatios(rows, starts)
    .filter(({ ratio }) => Math.abs(ratio.mean - 1) > percent / 100)
    .map(
      ({ row, engine, ratio }) =>
        `${rowLabel(row)}: this build has ${formatRatio(ratio)} times the rate of ${engine}`,
    );
}

/** Whether a baseline's ratio is within two standard errors of a difference of `percent`. */
export function isUndecided(rows: readonly ReportRow[], starts: number, percent: number): boolean {
  return baselineRatios(rows, starts).some(
    ({ ratio: { mean, error = Infinity } }) =>
      Math.abs(Math.abs(mean - 1) - percent / 100) < 2 * error * mean,
  );
}

function baselineRatios(
  rows: readonly ReportRow[],
  starts: number,
): { row: ReportRow; engine: string; ratio: Ratio }[] {
  return rows.flatMap((row) =>
    row.engines
      .filter(({ engine }) => engine.startsWith(otherBuildName))
      .flatMap((baseline) => {
        const ratio = ratioTo(baseline, row, starts);
        return ratio === undefined ? [] : { row, engine: baseline.engine, ratio };
      }),
  );
}

/** Divides the first store's rate by that of `other`. A baseline is compared with its own counterpart. */
export function ratioTo(
  other: EngineRow,
  { engines }: ReportRow,
  starts: number,
): Ratio | undefined {
  const counterpart = other.engine.replace(otherBuildName, everwriteName);
  const own = engines.find((one) => one !== other && one.engine === counterpart) ?? engines[0]!;
  if (own.absent !== undefined || other.absent !== undefined) return undefined;
  const ratios = own.rounds.map(({ rate }, round) => rate / other.rounds[round]!.rate);
  // The rounds of one start share their processes, so only the starts are independent samples.
  const roundsPerStart = ratios.length / starts;
  const byStart = Map.groupBy(ratios, (_, round) => Math.floor(round / roundsPerStart));
  const mean = geometricMean(ratios);
  const squares = [...byStart.values()].map((one) => Math.log(geometricMean(one) / mean) ** 2);
  return { mean, error: starts > 1 ? Math.sqrt(sum(squares) / (starts - 1) / starts) : undefined };
}

export function formatRatio(ratio: Ratio | undefined): string {
  if (ratio === undefined) return "—";
  const { mean, error } = ratio;
  const text = mean < 0.1 ? mean.toPrecision(2) : mean.toFixed(2);
  return error === undefined ? text : `${text} ± ${(100 * error).toFixed(1)} %`;
}
