/**
 * Distinguishes regressions from noise. Compares logarithms, so that equal ratios in either
 * direction have equal weight. A change is significant if all of these hold:
 *
 * - The ranges of the two runs do not overlap.
 * - The means differ by four standard errors. Three rounds estimate variance poorly, so the test
 *   uses the largest of the pair's variance, the median for its row, and the overall median.
 * - The change remains after subtracting the peers' median change in the same row. Their code is
 *   unchanged, so that part is due to the machine.
 * - The change is at least 3 %.
 *
 * With unchanged code, 19 of 20 comparisons of 40 rows have no false positive (simulated in
 * test/bench/bench.test.ts). Comparing ranges alone would give four per comparison.
 */
import { spreadOf } from "../lib/measurement.ts";

export type Verdict = "better" | "worse" | "same" | "unsure";

export interface Pair {
  /** Groups the pairs of different engines that ran the same workload. */
  readonly row: string;
  /** Whether this is another database, with the same code in both runs. */
  readonly isPeer: boolean;
  readonly lessIsBetter: boolean;
  readonly before: readonly number[];
  readonly after: readonly number[];
}

/** Minimum number of rounds to estimate variance. */
export const roundsNeeded = 3;
const standardErrors = 4;
const leastChange = Math.log(1.03);
/** Minimum number of peers to estimate machine drift. A change in one peer may be noise. */
const peersNeeded = 2;

interface Weighed {
  readonly pair: Pair;
  /** Difference between the means of the logarithms. `variance` is their pooled variance. */
  readonly change: number;
  readonly variance: number;
}

/** Returns one verdict per pair, in order. */
export function judgeAll(pairs: readonly Pair[]): Verdict[] {
  const weighed = pairs.map(weigh);
  const known = weighed.flatMap((one) => one ?? []);
  const usual = median(known.map(({ variance }) => variance)) ?? 0;
  const rows = new Map<string, Weighed[]>();
  for (const one of known) rows.set(one.pair.row, [...(rows.get(one.pair.row) ?? []), one]);
  return weighed.map((one) => {
    if (one === undefined) return "unsure";
    const { pair, change, variance } = one;
    const row = rows.get(pair.row) ?? [];
    const neighbours = median(row.map((other) => other.variance)) ?? 0;
    const { before, after } = pair;
    const error = Math.sqrt(
      Math.max(variance, neighbours, usual) * (1 / before.length + 1 / after.length),
    );
    const left = pair.isPeer ? change : unexplained(change, row);
    const isChange = Math.abs(left) > Math.max(standardErrors * error, leastChange);
    if (!isChange || overlap(before, after)) return "same";
    return left > 0 === pair.lessIsBetter ? "worse" : "better";
  });
}

/** Returns the smallest detectable regression, as a fraction, at the median noise level. */
export function leastNoticed(pairs: readonly Pair[]): number | undefined {
  const losses = pairs.flatMap((pair) => {
    const { before, after } = pair;
    const variance = weigh(pair)?.variance;
    if (variance === undefined) return [];
    return Math.sqrt(variance * (1 / before.length + 1 / after.length));
  });
  const error = median(losses);
  if (error === undefined) return undefined;
  return 1 - Math.exp(-Math.max(standardErrors * error, leastChange));
}

/** Subtracts the peers' median change. Never increases the magnitude or flips the sign. */
function unexplained(change: number, row: readonly Weighed[]): number {
  const peers = row.filter(({ pair }) => pair.isPeer).map((peer) => peer.change);
  const drift = peers.length < peersNeeded ? 0 : (median(peers) ?? 0);
  if (Math.sign(drift) !== Math.sign(change)) return change;
  return Math.sign(change) * Math.max(0, Math.abs(change) - Math.abs(drift));
}

function weigh(pair: Pair): Weighed | undefined {
  const { before, after } = pair;
  if (Math.min(before.length, after.length) < roundsNeeded) return undefined;
  // Logarithms need positive values.
  if ([...before, ...after].some((value) => !(value > 0))) return undefined;
  const earlier = before.map(Math.log);
  const later = after.map(Math.log);
  const freedom = before.length + after.length - 2;
  return {
    pair,
    change: mean(later) - mean(earlier),
    variance: (squares(earlier) + squares(later)) / freedom,
  };
}

function overlap(a: readonly number[], b: readonly number[]): boolean {
  return Math.min(...a) <= Math.max(...b) && Math.min(...b) <= Math.max(...a);
}

function squares(values: readonly number[]): number {
  const middle = mean(values);
  return values.reduce((sum, value) => sum + (value - middle) ** 2, 0);
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

function median(values: readonly number[]): number | undefined {
  return spreadOf(values)?.median;
}
