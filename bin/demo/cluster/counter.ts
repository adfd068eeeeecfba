/** Increments one key of a consistent bucket from many callers, and checks the numbers. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Bucket } from "../../../src/client/api.ts";
import { isClusterError } from "../../../src/errors.ts";
import { count, plural } from "../../cli/units.ts";
import type { LoadStats } from "./load.ts";

export interface CounterResult {
  /** The total that each acknowledged increment returned. */
  readonly numbers: readonly number[];
  /** Increments that failed with `applied: "maybe"`. */
  readonly uncertain: number;
  /** Increments that failed with `applied: "no"`. */
  readonly failed: number;
  /** The counter's final value. */
  readonly total: number;
}

export const counterKey = "tickets";
const callers = 16;
const failurePauseMs = 100;

/** Makes `attempts` increments, and calls `onIncremented` after each that succeeds. */
export async function runCounter(
  bucket: Bucket,
  attempts: number,
  stats: LoadStats,
  onIncremented: () => void,
): Promise<CounterResult> {
  const numbers: number[] = [];
  let [started, uncertain, failed] = [0, 0, 0];
  const runCaller = async (): Promise<void> => {
    while (started++ < attempts) {
      try {
        numbers.push(await bucket.increment(counterKey));
        stats.writes += 1;
        onIncremented();
      } catch (error) {
        if (!isClusterError(error)) throw error;
        stats.errors += 1;
        if (error.applied === "no") failed += 1;
        else uncertain += 1;
        await sleep(failurePauseMs);
      }
    }
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  return { numbers, uncertain, failed, total: (await bucket.getNumber(counterKey)) ?? 0 };
}

/** True if no outcome is unknown, and the acknowledged increments returned each of 1 to `total` once. */
export function isExact({ numbers, uncertain, total }: CounterResult): boolean {
  return (
    uncertain === 0 &&
    total === numbers.length &&
    new Set(numbers).size === total &&
    numbers.every((number) => number >= 1 && number <= total)
  );
}

export function describeCounter({ numbers, uncertain, failed, total }: CounterResult): string {
  const parts = [
    `${plural(numbers.length, "increment")} acknowledged`,
    `${count(uncertain)} uncertain`,
  ];
  if (failed > 0) parts.push(`${count(failed)} failed`);
  return `${parts.join(", ")}, total ${count(total)}`;
}
