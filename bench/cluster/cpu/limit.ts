/**
 * Decides how many rounds a row of `bench cpu` needs. Compilation and flushes move a round's ratio by
 * 20 % or more, so a few rounds cannot place a row on one side of a limit of 10 %.
 */
import { median } from "../../lib/statistics.ts";

export interface RoundsOptions {
  /** The minimum. */
  readonly rounds: number;
  /** The highest acceptable ratio of CPU time to that of the baseline. */
  readonly limit: number | undefined;
}

/** Picks the wrong side in 4 % of the rows that have 65 % of their rounds on the right one. */
export const decidingLead = 5;
export const addedRoundsMax = 25;

/** A sequential sign test: continues until clearly more ratios are on one side of the limit. */
export function needsRound(ratios: readonly number[], { rounds, limit }: RoundsOptions): boolean {
  if (ratios.length < rounds) return true;
  if (limit === undefined || ratios.length >= rounds + addedRoundsMax) return false;
  const overCount = ratios.filter((ratio) => ratio > limit).length;
  return Math.abs(2 * overCount - ratios.length) < decidingLead;
}

/** Returns the names of the rows whose median is over the limit. */
export function rowsOver(ratios: ReadonlyMap<string, readonly number[]>, limit: number): string[] {
  return [...ratios].filter(([, row]) => median(row) > limit).map(([name]) => name);
}
