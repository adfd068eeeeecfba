/**
 * Measures the same workloads on several engines or stores. The rounds are interleaved (A B C A B C
 * and so on), so that machine noise affects all of them alike.
 */
import { messageOf } from "../../src/errors.ts";
import { Cleanup, withTempDirectory } from "../lib/cleanup.ts";
import {
  type EngineRow,
  type Measurement,
  type ReportRow,
  type RowKey,
  rowLabel,
  unsupportedReason,
} from "../lib/measurement.ts";
import { median } from "../lib/statistics.ts";
import { formatFigure, isEverwrite } from "../report/table.ts";
import type { Run } from "./benchmark.ts";

/** One engine's part of one round. */
export interface Turn {
  readonly round: number;
  /** An empty directory. */
  readonly directory: string;
  /** Runs its steps at the end of the turn. */
  readonly cleanup: Cleanup;
}

/** Returns undefined if the engine lacks the row's operation. */
export type MeasureRow<Row> = (row: Row) => Promise<Measurement | undefined>;

export interface Comparison<Engine, Row> {
  /** Names the comparison in progress lines. */
  readonly title: string;
  readonly engines: readonly Engine[];
  /** In each turn, these run in order on one database. */
  readonly rows: readonly Row[];
  readonly rounds: number;
  /** Opens and loads a new database. */
  start(engine: Engine, turn: Turn): Promise<MeasureRow<Row>>;
}

type Outcome = Measurement | Error | undefined;

export async function compareEngines<Engine extends { readonly name: string }, Row extends RowKey>(
  { title, engines, rows, rounds, start }: Comparison<Engine, Row>,
  run: Run,
): Promise<ReportRow[]> {
  const outcomes = new Map(engines.map((engine) => [engine, rows.map((): Outcome[] => [])]));
  for (let round = 1; round <= rounds; round++) {
    for (const [engine, outcomesByRow] of outcomes) {
      run.step(`${title}, round ${round} of ${rounds}: ${engine.name}`);
      await withTempDirectory(run.directory, async (directory) => {
        await using cleanup = new Cleanup();
        const started = start(engine, { round, directory, cleanup });
        for (const [i, row] of rows.entries()) {
          // If the start fails, every row fails with its error.
          const outcome = await started
            .then((measure) => measure(row))
            .catch((error: unknown) => new Error(messageOf(error)));
          outcomesByRow[i]!.push(outcome);
          run.note(`    ${rowLabel(row)}: ${describeOutcome(outcome)}`);
          if (outcome instanceof Error) reportFailure(engine.name, outcome, run);
        }
      });
    }
  }
  return rows.map((row, i) => ({
    ...row,
    engines: [...outcomes].map(([{ name }, outcomesByRow]) => engineRow(name, outcomesByRow[i]!)),
  }));
}

/** Measures the sides in turns, in reverse order in every second round. Returns the results of each side. */
export async function alternate<Side, Result>(
  sides: readonly Side[],
  rounds: number,
  measure: (side: Side) => Promise<Result>,
): Promise<Result[][]> {
  const results = new Map(sides.map((side) => [side, [] as Result[]]));
  for (let round = 0; round < rounds; round++)
    for (const side of round % 2 === 0 ? sides : sides.toReversed())
      results.get(side)!.push(await measure(side));
  return [...results.values()];
}

/** Formats the median of each side's figures. From the second side on, adds the first median divided by it. */
export function medianCells(figures: readonly (readonly number[])[]): string[] {
  return figures.map((own, side) => {
    if (own.length === 0) return "—";
    const ratio = median(figures[0]!) / median(own);
    const ratioText = ratio < 0.1 ? ratio.toPrecision(2) : ratio.toFixed(2);
    return formatFigure(median(own)) + (side > 0 ? ` (${ratioText})` : "");
  });
}

/** Only a failure of Everwrite changes the exit code. */
export function reportFailure(engine: string, error: unknown, run: Run): string {
  const problem = `${engine}: ${messageOf(error)}`;
  if (isEverwrite(engine)) run.fail(problem);
  else run.footnote(problem);
  return problem;
}

function describeOutcome(outcome: Outcome): string {
  if (outcome === undefined) return unsupportedReason;
  return outcome instanceof Error ? outcome.message : `${formatFigure(outcome.rate)}/s`;
}

function engineRow(engine: string, outcomes: readonly Outcome[]): EngineRow {
  const failure = outcomes.find((outcome) => outcome instanceof Error);
  const rounds = outcomes.flatMap((outcome) => (outcome instanceof Error ? [] : (outcome ?? [])));
  const absent = failure?.message ?? (rounds.length === 0 ? unsupportedReason : undefined);
  return { engine, absent, rounds };
}
