/**
 * Distinguishes regressions from noise. Compares logarithms, so that equal ratios in either
 * direction have equal weight. A change is significant if all of these hold:
 *
 * - The ranges of the two runs do not overlap.
 * - The means differ by more than four standard errors. A few rounds estimate variance poorly, so
 *   the test uses the largest of: this result's variance, the median variance of all engines on
 *   the workload, and the median variance of all results.
 * - The change remains after subtracting the other databases' median change on the same workload.
 *   Their code is the same in both runs, so their change reflects machine speed.
 * - The change is at least 3 %.
 *
 * In a simulation with 40 workloads and unchanged code (test/bench/reports.test.ts), 95 % of report
 * comparisons have no false positive. The range test alone would average four false positives.
 */
import { median, sum } from "../lib/statistics.ts";

export type ChangeVerdict = "better" | "worse" | "same" | "unsure";

/** The values of one metric in two benchmark runs, with one value per round. */
export interface SamplePair {
  /** Workload label. Results of different engines on the same workload share a label. */
  readonly row: string;
  /** True for a database other than Everwrite. Its code is the same in both benchmark runs. */
  readonly isPeer: boolean;
  readonly lessIsBetter: boolean;
  readonly before: readonly number[];
  readonly after: readonly number[];
}

/** Minimum number of rounds to estimate variance. */
export const roundsNeeded = 3;
const standardErrorsMin = 4;
const logChangeMin = Math.log(1.03);
/** Minimum number of other databases needed to estimate a change in machine speed. */
const peersNeeded = 2;

interface PairStats {
  readonly pair: SamplePair;
  /** Change between the runs on a logarithmic scale: mean(log(after)) - mean(log(before)). */
  readonly change: number;
  readonly variance: number;
}

/** Classifies each before/after pair as better, worse, same or unsure. Keeps the input order. */
export function classifyChanges(pairs: readonly SamplePair[]): ChangeVerdict[] {
  const allStats = pairs.map(computeStats);
  const known = allStats.flatMap((stats) => stats ?? []);
  const overallVariance = median(known.map(({ variance }) => variance));
  const rows = new Map<string, PairStats[]>();
  for (const stats of known) rows.set(stats.pair.row, [...(rows.get(stats.pair.row) ?? []), stats]);
  return allStats.map((stats) => {
    if (stats === undefined) return "unsure";
    const { pair, change, variance } = stats;
    const row = rows.get(pair.row) ?? [];
    const rowVariance = median(row.map((other) => other.variance));
    const { before, after } = pair;
    const error = Math.sqrt(
      Math.max(variance, rowVariance, overallVariance) * (1 / before.length + 1 / after.length),
    );
    const netChange = pair.isPeer ? change : subtractPeerDrift(change, row);
    const isChange = Math.abs(netChange) > Math.max(standardErrorsMin * error, logChangeMin);
    if (!isChange || rangesOverlap(before, after)) return "same";
    return netChange > 0 === pair.lessIsBetter ? "worse" : "better";
  });
}

/** Returns the smallest slowdown (0.05 means 5 %) detectable at the median standard error. */
export function minDetectableRegression(pairs: readonly SamplePair[]): number | undefined {
  const losses = pairs.flatMap((pair) => {
    const { before, after } = pair;
    const variance = computeStats(pair)?.variance;
    if (variance === undefined) return [];
    return Math.sqrt(variance * (1 / before.length + 1 / after.length));
  });
  if (losses.length === 0) return undefined;
  return 1 - Math.exp(-Math.max(standardErrorsMin * median(losses), logChangeMin));
}

/**
 * Corrects `change` for machine speed by subtracting the median change of the other databases. The
 * result always lies between 0 and `change`.
 */
function subtractPeerDrift(change: number, row: readonly PairStats[]): number {
  const peers = row.filter(({ pair }) => pair.isPeer).map((peer) => peer.change);
  const drift = peers.length < peersNeeded ? 0 : median(peers);
  if (Math.sign(drift) !== Math.sign(change)) return change;
  return Math.sign(change) * Math.max(0, Math.abs(change) - Math.abs(drift));
}

function computeStats(pair: SamplePair): PairStats | undefined {
  const { before, after } = pair;
  if (Math.min(before.length, after.length) < roundsNeeded) return undefined;
  // Logarithms need positive values.
  if ([...before, ...after].some((value) => !(value > 0))) return undefined;
  const earlier = before.map(Math.log);
  const later = after.map(Math.log);
  const degreesOfFreedom = before.length + after.length - 2;
  return {
    pair,
    change: mean(later) - mean(earlier),
    variance: (sumSquaredDeviations(earlier) + sumSquaredDeviations(later)) / degreesOfFreedom,
  };
}

function rangesOverlap(a: readonly number[], b: readonly number[]): boolean {
  return Math.min(...a) <= Math.max(...b) && Math.min(...b) <= Math.max(...a);
}

function sumSquaredDeviations(values: readonly number[]): number {
  const average = mean(values);
  return sum(values.map((value) => (value - average) ** 2));
}

function mean(values: readonly number[]): number {
  return sum(values) / values.length;
}
