/** Answers `count-keys` from the counts in memory (bucket-counts.ts). */
import { sumSizes } from "../../core/base/key-counts.ts";
import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import type { StoreContext } from "../store-context.ts";

export function countKeys(
  { gcStats: { buckets }, trees, unrefilledKeys }: StoreContext,
  { partitions, now }: StoreWorkOf<"count-keys">,
): StoreOutcome {
  const counted = buckets.hasOverflowed
    ? []
    : partitions.filter((one) => trees.isComplete(one) && !unrefilledKeys?.lacksSource(one));
  return {
    kind: "key-counts",
    partitions: counted.map((partition) => ({
      partition,
      ...sumSizes(buckets.totals([partition], now)),
    })),
    buckets: buckets.totals(counted, now),
  };
}
