/** A client aborts a transaction, and at once writes one of its keys. The later write must win. */
import type { Conditions } from "../model/conditions.ts";
import { numberIn } from "../model/history.ts";
import type { Operation } from "./key-operations.ts";
import { pickGroupKeys, transact } from "./transaction-operations.ts";

export const abortedTransaction: Operation = async (caller, name) => {
  const bucket = caller.pickBucket(({ isConsistent }) => isConsistent);
  if (bucket === undefined) return;
  const { model, random } = caller;
  const { timeline } = caller.network.cluster;
  const [handle, start] = [caller.handleOf(bucket), timeline.now];
  const parts = pickGroupKeys(caller, bucket).map(
    (key) => ({ key, kind: "set", amount: key.nextAmount(), ttlMs: 0 }) as const,
  );
  const sets = parts.map(
    ({ key, amount }) =>
      ({ type: "set", key: key.name, value: key.add(undefined, amount), ttlMs: Infinity }) as const,
  );
  const controller = new AbortController();
  // A late abort finds the transaction of a failed node, which its client is resolving.
  const delayMsMax = random.below(4) === 0 ? 3_000 : 10;
  timeline.after(1 + random.below(delayMsMax), () => controller.abort());
  const attempt = caller.newAttempt(name, "write");
  const { timeoutMs } = attempt;
  await transact(caller, attempt, bucket, parts, () =>
    handle.atomic(sets, { timeoutMs, signal: controller.signal }),
  );

  const { key, amount: abortedAmount } = caller.pick(parts)!;
  if (!bucket.isOpen || !key.hasAmountsLeft || caller.isBusy(key)) return;
  const amount = key.nextAmount();
  let isOverwritten = false;
  await caller.call(
    { ...attempt, operation: "set after abort" },
    [bucket, key],
    { kind: "set", amount, ttlMs: 0 },
    async () => {
      const { version } = await handle.set(key.name, key.add(undefined, amount), {
        timeoutMs,
        ttlMs: Infinity,
      });
      isOverwritten = true;
      return { version };
    },
  );
  await caller.network.cluster.pause(random.below(100));
  if (!isOverwritten || !bucket.isOpen) return;
  await model.call(
    { ...attempt, operation: "get after abort", access: "read" },
    [bucket, key],
    { kind: "get" },
    async () => {
      const { value, version } = await handle.get(key.name, { timeoutMs });
      const values = value === undefined ? [] : [numberIn(value)];
      if (values[0] === abortedAmount && mustKeepOrder(model.conditions, start, timeline.now))
        model.violations.push(
          `an aborted transaction undid a later set of ${bucket.name}/${key.name}`,
        );
      return { values, version };
    },
  );
};

/** Without receipts, a client stops waiting for a silent node. A lost disk can lose any write. */
function mustKeepOrder(conditions: Conditions, from: number, to: number): boolean {
  conditions.sample();
  return conditions.isHealthy(from, to) || !conditions.held("data-loss", 0, to);
}
