/** Combines a client's waiting increments of one key into one write of their sum. */
import type { Outcome } from "../keys/degraded.ts";
import { incrementOf, KeyUpdate } from "./update.ts";
import { batchByShare, type Combiner } from "./update-batch.ts";

/** A larger increment is sent alone, so that its overflow fails no other call. */
const combinedByMax = 2 ** 32;
/** Bounds the sum of the absolute increments, so that every partial sum is a safe integer. */
const combinedMagnitudeMax = 2 ** 52;

/** Derives the total of each call from the last one. */
export const incrementCombiner: Combiner<number, Outcome<number>> = {
  bytesOf: () => 0,
  updateOf: incrementOf,
  resultOf: (_stored, total) => ({ value: total }),
  startBatch: batchByShare((by) =>
    Math.abs(by) > combinedByMax ? Number.POSITIVE_INFINITY : Math.abs(by) / combinedMagnitudeMax,
  ),
  async write(tasks, call) {
    const update = new KeyUpdate(tasks[0]!.target, call, tasks[0]!.options);
    const increments = tasks.map(({ change }) => change);
    let later = increments.reduce((sum, by) => sum + by, 0);
    const { value: total, degraded } = await update.increment(later);
    return increments.map((by) => {
      later -= by;
      return { status: "fulfilled", value: { value: total - later, degraded } };
    });
  },
};
