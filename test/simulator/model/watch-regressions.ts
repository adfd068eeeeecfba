/** The causes for which a watch may show a replaced write again. */
import { type Key, keyOf } from "../../../src/core/base/key.ts";
import { deadlineMsDefault } from "../../../src/core/base/limits.ts";
import { type Conditions, faultConditions, settleMs } from "./conditions.ts";
import { type KeyCall, type ModelBucket, mayBeApplied } from "./history.ts";
import { replicationMs } from "./key-rules.ts";
import type { Model } from "./model.ts";

export interface Regression {
  readonly bucket: string;
  readonly key: string;
  /** The earliest time of the read that first lacked the write. */
  readonly from: number;
  /** The time of the event that showed the write again. */
  readonly to: number;
  readonly isConsistent: boolean;
}

/** Delayed client requests and full disks leave the owners readable. */
const outages = faultConditions.filter((one) => one !== "delayed" && one !== "full");
const replicationDelays = [...faultConditions, "restarting", "catching-up", "moving"] as const;

export function mayGoBack(model: Model, regression: Regression): boolean {
  const { conditions, mayLoseDisks } = model;
  const { exemptions, clockErrorMs } = conditions;
  const { key: name, from, to } = regression;
  // A bucket that was dropped and created again has the same name.
  const buckets = model.buckets.filter((one) => one.name === regression.bucket);
  if (regression.isConsistent) {
    const hasLoss = buckets.some((bucket) => hasLostCopy(conditions, bucket, name, to));
    return exemptions.applies("lost-copies", mayLoseDisks && hasLoss);
  }
  const key = keyOf(regression.bucket, Buffer.from(name));
  const calls = buckets.flatMap(({ keys }) => keys.find((one) => one.name === name)?.calls ?? []);
  const mayHaveExpired = calls.some(
    ({ start, ttlMs = 0 }) => ttlMs > 0 && start + ttlMs - 2 * clockErrorMs <= to,
  );
  const mayExtend = (call: KeyCall): boolean =>
    call.kind === "expire" &&
    mayBeApplied(call) &&
    call.start <= to &&
    latestArrivalOf(conditions, call) >= from;
  const mayReturn = conditions.hadWrongClock(key, from - settleMs, to) || calls.some(mayExtend);
  return (
    exemptions.applies(
      "watch-unreachable-owner",
      hadOutage(conditions, key, from - settleMs, to),
    ) || exemptions.applies("watch-expired-value", mayHaveExpired && mayReturn)
  );
}

/** Whether a node that may have stored the key, or the outcome of its transaction, has lost its disk. */
export function hasLostCopy(
  conditions: Conditions,
  bucket: ModelBucket,
  name: string,
  to: number,
): boolean {
  const group = bucket.groups.find((keys) => keys.some((key) => key.name === name)) ?? [{ name }];
  const nodes = group.flatMap((one) => {
    const key = keyOf(bucket.name, Buffer.from(one.name));
    // A fallback node can have the only copy of an ordinary write.
    return bucket.isConsistent ? conditions.ownersOf(key, 0, to) : conditions.nodesOf(key, 0, to);
  });
  return conditions.heldAt(nodes, ["data-loss"], 0, to);
}

/** A fault of the read's coordinator also makes the owners unreachable. */
function hadOutage(conditions: Conditions, key: Key, from: number, to: number): boolean {
  const nodes = conditions.nodesOf(key, from, to, "watch-reads");
  return conditions.heldAt(nodes, [...outages, "data-loss"], from, to);
}

/** An owner that has missed a write may get it only from anti-entropy. */
function latestArrivalOf(conditions: Conditions, { outcome, start, end }: KeyCall): number {
  const replicatedAt = end + replicationMs;
  const delays = conditions.during(replicationDelays, start - deadlineMsDefault, replicatedAt);
  return outcome === "ok" && delays.length === 0 ? replicatedAt : conditions.stoppedAt;
}
