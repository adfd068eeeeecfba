/** The causes for which docs/watch.md permits a reset after a watch's first. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import { type Conditions, faultConditions, settleMs } from "./conditions.ts";
import { mayBeApplied } from "./history.ts";
import type { Model } from "./model.ts";

/** A log entry takes about 64 bytes. Retries and repairs can log a write again. */
const loggedBytesPerWrite = 4 * 64;

/** `from` is when the watch last took positions, and `to` the time of the reset. */
export function mayReset(
  { conditions, buckets }: Model,
  bucket: string,
  logBytes: number,
  from: number,
  to: number,
): boolean {
  const calls = buckets.flatMap(({ keys }) => keys.flatMap((key) => key.calls));
  const writes = calls.filter((call) => mayBeApplied(call) && call.start <= to);
  const { exemptions } = conditions;
  return (
    exemptions.applies("watch-lost-owners", mayHaveLostMajority(conditions, from - settleMs, to)) ||
    exemptions.applies("watch-faulty-relay", conditions.hadFaultyPollRelay(bucket, from, to)) ||
    exemptions.applies("watch-log-overflow", writes.length * loggedBytesPerWrite >= logBytes)
  );
}

function mayHaveLostMajority(conditions: Conditions, from: number, to: number): boolean {
  const faults = conditions.during(faultConditions, from, to);
  const rings = conditions.ringsDuring(from, to);
  // A rolling restart alone causes no reset, but a node that is down at a reset counts as crashed.
  const restarts = conditions.during(
    ["restarting"],
    from,
    faults.length > 0 || rings.length > 1 ? to : from + 2 * settleMs,
  );
  const isLost = (id: NodeId, partition: number): boolean =>
    [...faults, ...restarts].some(({ node, peer }) => node === 0 || node === id || peer === id) ||
    rings.some(({ owners }) => !owners[partition]!.includes(id));
  return rings.some(({ owners, members }) =>
    owners.some((row, partition) =>
      members.some(({ dc }) => {
        const local = members.filter((one) => one.dc === dc && row.includes(one.id));
        const lost = local.filter(({ id }) => isLost(id, partition));
        return local.length > 0 && 2 * lost.length >= local.length;
      }),
    ),
  );
}
