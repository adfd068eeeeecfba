/** An acknowledged `expire` holds if the coordinator of a later `update` has not received its TTL record. */
import { expect, test } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import { runInBucket } from "../client/scenario.ts";

/** Resolves once the `update` has read the key. The returned function lets it write. */
async function startUpdate(db: Bucket<string>, value: string): Promise<() => Promise<unknown>> {
  const [read, mayWrite] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const update = db.update(
    "k",
    async () => {
      read.resolve();
      await mayWrite.promise;
      return value;
    },
    { timeoutMs: 50_000 },
  );
  await read.promise;
  return () => {
    mayWrite.resolve();
    return update;
  };
}

// With another resolver, the last update would merge the siblings, and so hide the loss of the record.
test("an expire holds beside two updates, of which one has read it", () =>
  runInBucket("lww", { nodes: 5 }, async (scenario) => {
    const { cluster } = scenario;
    const [first, second, lagging] = scenario.ownersOf("k");
    const others = [1, 2, 3, 4, 5].filter((id) => !scenario.ownersOf("k").includes(id));
    const connect = () => scenario.via<string>(others);
    const db = await connect();
    await scenario.settle(db.set("k", "old", { ttlMs: 60_000, w: 3 }));
    const finishUninformed = await scenario.settle(startUpdate(await connect(), "uninformed"));
    cluster.network.partition([lagging], [first, second, ...others]);
    await cluster.run(5_000);
    await scenario.settle(db.expire("k", Infinity));
    const finishInformed = await scenario.settle(startUpdate(await connect(), "informed"));
    // Keeps hints and anti-entropy from delivering the record.
    cluster.intercept = (_from, to, { kind }) =>
      to === lagging && !/^(ping|pong|forward|write-reply)$/.test(kind);
    cluster.network.heal();
    cluster.network.partition([first, second], [lagging, ...others]);
    await cluster.run(5_000);
    await scenario.settle(finishInformed());
    cluster.intercept = () => false;
    cluster.network.heal();
    await cluster.run(5_000);
    await scenario.settle(finishUninformed());
    const { values, expiries } = await scenario.settle(db.get("k", { r: 3 }));
    expect(values).toContain("uninformed");
    expect(expiries).toEqual(values.map(() => Infinity));
  }));
