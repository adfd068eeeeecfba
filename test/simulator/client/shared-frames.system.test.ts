/** Concurrent puts share a coordinator, although their contexts prefer different owners. */
import { expect, test } from "vitest";
import type { Context } from "../../../src/calls/context.ts";
import { healthyNetwork } from "../harness/network.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

/** With a fixed delay, the messages of one frame also arrive together. */
const conditions = { ...healthyNetwork, delayMsMin: 0.5, delayMsMax: 0.5 };
const keys = Array.from({ length: 64 }, (_, i) => `key ${i}`);

/** Returns a context for each key. They prefer the three nodes in turn. */
async function writeThroughEachNode(scenario: BucketScenario): Promise<Context[]> {
  const buckets = [await scenario.via([1]), await scenario.via([2]), await scenario.via([3])];
  const stored = await scenario.settle(
    Promise.all(keys.map((key, i) => buckets[i % 3]!.put(key, 1))),
  );
  expect(new Set(stored.map(({ context }) => context.fastest)).size).toBe(3);
  await scenario.cluster.run(100);
  return stored.map(({ context }) => context);
}

test("64 concurrent puts with contexts need one coordinator's frames", () =>
  runInBucket("siblings", { conditions }, async (scenario) => {
    const { cluster } = scenario;
    const contexts = await writeThroughEachNode(scenario);
    const bucket = await scenario.via<string>([1, 2, 3], { routing: "aware" });
    const frames = new Set<string>();
    cluster.beforeEffect = (node, effect) => {
      if (effect.kind === "send" && effect.to !== node && effect.message.kind.startsWith("write"))
        frames.add(`${node} ${effect.to} ${cluster.timeline.now}`);
    };
    await scenario.settle(
      Promise.all(keys.map((key, i) => bucket.put(key, "v", { context: contexts[i] }))),
    );
    await cluster.run(100);
    // A request to each of two replicas, and their replies.
    expect(frames.size).toBe(4);
    for (const key of keys) expect((await scenario.settle(bucket.get(key))).values).toEqual(["v"]);
  }));

test("a session reads its writes after a lagging owner has coordinated them", () =>
  runInBucket("siblings", { conditions }, async (scenario) => {
    const { cluster, network } = scenario;
    const contexts = await writeThroughEachNode(scenario);
    const client = await network.connect();
    const session = client.bucket<string>("siblings", { valueEncoding: "json" }).session();
    for (const from of [2, 3]) cluster.network.setLinkDelay(from, 1, 300);
    for (const to of [2, 3]) cluster.network.setLinkDelay(1, to, 300);
    const write = async (key: string, context: Context | undefined, value: string) =>
      (await session.put(key, value, { context, w: 1 })).context;
    const writeTwice = async (key: string, i: number) => {
      await write(key, await write(key, contexts[i], "first"), "second");
      return (await session.get(key, { r: 1 })).values;
    };
    expect(await scenario.settle(Promise.all(keys.map(writeTwice)))).toEqual(
      keys.map(() => ["second"]),
    );
  }));
