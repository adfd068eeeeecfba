/**
 * Sequences of calls that independent random calls seldom make on a sole member: a `clear` of live keys by
 * the opener, and reads of several expired keys, which an expiry horizon needs.
 */
import type { Caller } from "./caller.ts";
import { keyOperations, readKeys } from "./key-operations.ts";
import { rangeOperations } from "./range-operations.ts";

const keysPerRound = 4;
/** Longer than a horizon's lease of 100 ms, so that some rounds need a second horizon. */
const ttlSpreadMs = 200;
/** The call mix of the caller that runs the rounds. */
export const soleRoundMix = { newKeyPercent: 100, ttlPercent: 75, ttlSpreadMs };

/** Writes keys, most with a short TTL. Reads each during and after the expiries, and may then clear a range. */
export async function runSoleRound(caller: Caller, enabled: readonly string[]): Promise<void> {
  const { model, network } = caller;
  const buckets = model.openBuckets.map((bucket) => ({ bucket, from: bucket.keys.length }));
  const sets = Array.from({ length: keysPerRound }, () => keyOperations["set"]!(caller, "set"));
  const written = buckets.flatMap(({ bucket, from }) =>
    bucket.keys.slice(from).map((key) => ({ bucket, key })),
  );
  await Promise.all(sets);
  for (let pass = 0; pass < 2 && enabled.includes("get"); pass++) {
    await network.cluster.pause(caller.random.below(2 * ttlSpreadMs));
    for (const { bucket, key } of written)
      if (bucket.isOpen) await readKeys(caller, "get", bucket, [key]);
  }
  if (enabled.includes("clear") && caller.chance(50))
    await rangeOperations["clear"]!(caller, "clear");
}
