/** Warms up a store until its rate is steady. A JVM needs minutes for that, and Redis needs none. */
import { sum } from "../lib/statistics.ts";
import type { Run } from "./benchmark.ts";

/** A rate that has risen by at most this factor counts as steady. */
const steadyFactor = 1.05;
const windowPassesMin = 2;
/** A JVM's rate rises more slowly than a shared machine's noise, so one slow pass could end its warm-up early. */
const storesWithFullWarmUp: ReadonlySet<string> = new Set(["cassandra"]);

/**
 * Repeats `pass`, which runs a short load and returns its rate, until the rate is steady or
 * `secondsMax` has passed. Adds a footnote that says whether the rate was steady at the end.
 */
export async function warmUpUntilSteady(
  name: string,
  pass: () => Promise<number>,
  secondsMax: number,
  run: Run,
): Promise<void> {
  const startedAt = performance.now();
  const elapsedSeconds = (): number => (performance.now() - startedAt) / 1000;
  const rates: number[] = [];
  const mayEndEarly = !storesWithFullWarmUp.has(name);
  do {
    rates.push(await pass());
    run.note(`    warm-up of ${name}, pass ${rates.length}: ${Math.round(rates.at(-1)!)}/s`);
  } while (!(mayEndEarly && isSteady(rates)) && elapsedSeconds() < secondsMax);
  const result = isSteady(rates) ? "was steady" : "was not yet steady";
  run.footnote(`${name}: the rate ${result} after a warm-up of ${Math.round(elapsedSeconds())} s`);
}

/**
 * Compares the last third of the passes with the third before it. The windows grow with the warm-up,
 * so that they detect a rate that rises slowly for a long time.
 */
function isSteady(rates: readonly number[]): boolean {
  const window = Math.max(windowPassesMin, Math.floor(rates.length / 3));
  if (rates.length < 2 * window) return false;
  return sum(rates.slice(-window)) <= steadyFactor * sum(rates.slice(-2 * window, -window));
}
