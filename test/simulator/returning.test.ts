/** Nodes that return with an empty disk, an old disk, or after long downtime. */
import { expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import type { Effect } from "../../src/core/events.ts";
import { emptyDigest } from "../../src/core/requests/read-replies.ts";
import { SimCluster } from "./cluster.ts";
import { checkHistory } from "./history-checker.ts";
import { readReplicas } from "./inspect.ts";
import { startClient } from "./load.ts";
import { convergedValues, get, put } from "./scenario-steps.ts";
import { keyFrom, textOf } from "./workload.ts";

const keys = Array.from({ length: 80 }, (_, i) => `key ${i}`);

/** Whether the effect is a "not found" reply that counts towards the read quorum. */
function isNotFoundReply(effect: Effect): boolean {
  if (effect.kind !== "send" || effect.message.kind !== "read-reply") return false;
  const { standing, digest, failure } = effect.message;
  const isEmpty = digest.high === emptyDigest.high && digest.low === emptyDigest.low;
  return standing !== "rebuilding" && failure === undefined && isEmpty;
}

test("a wiped node reports no key as missing while it rebuilds", async () => {
  const world = new SimCluster({ seed: 61, nodes: 4, partitions: 32 });
  await world.start();
  for (const [i, key] of keys.entries()) await put(world, (i % 4) + 1, key, `of ${key}`);
  await world.run(10_000);
  const notFoundSenders: NodeId[] = [];
  world.beforeEffect = (node, effect) => {
    if (isNotFoundReply(effect)) notFoundSenders.push(node);
  };
  world.destroy(3);
  await world.run(6_000);
  const id = await world.join(2, { address: "n3:7400" });
  // Read through all nodes, including the replacement, during the rebuild.
  let reads = 0;
  while (!world.isRebuilt || reads < 2 * keys.length) {
    const key = keys[reads % keys.length] ?? "";
    const at = world.serving[reads % world.serving.length] ?? 1;
    expect((await get(world, at, key)).values).toEqual([`of ${key}`]);
    reads += 1;
    await world.run(3);
  }
  expect(notFoundSenders).toEqual([]);
  await world.run(20_000);
  expect(world.serving).toContain(id);
  const values = await convergedValues(world, keys);
  for (const key of keys) expect(values[key]).toEqual([`of ${key}`]);
});

test("wiping nodes under load loses no acknowledged write and reuses no dot", async () => {
  const world = new SimCluster({ seed: 62, nodes: 4, tickMs: 10 });
  await world.start();
  const { client, history } = startClient(world, { keys, seed: 8, ms: 40_000 });
  await world.run(5_000);
  for (const [round, gone] of [2, 3].entries()) {
    world.destroy(gone);
    await world.run(4_000);
    await world.join(1, { address: `n${gone}:7400` });
    await world.runUntil(() => world.isRebuilt);
    expect(world.ring.members.filter(({ state }) => state === "left")).toHaveLength(round + 1);
    await world.run(5_000);
  }
  await world.run(60_000);
  expect(checkHistory(history, await readReplicas(world, keys))).toEqual([]);
  expect([...world.watch.wrongs, ...client.wrongs]).toEqual([]);
});

test("a node that was down for ten minutes resurrects no deleted value", async () => {
  const world = new SimCluster({ seed: 63, nodes: 4, tickMs: 10 });
  await world.start();
  for (const [i, key] of keys.entries()) await put(world, (i % 4) + 1, key, "before");
  await world.run(10_000);
  world.crash(3);
  await world.run(6_000);
  for (const [i, key] of keys.entries()) {
    const { context } = await get(world, 1, key);
    await put(world, 2, key, undefined, { context });
    if (i % 2 === 0) await put(world, 4, key, "after");
  }
  await world.run(600_000);
  await world.restart(3);
  // Read through node 3 before it has caught up.
  for (const [i, key] of keys.entries()) {
    const { values } = await get(world, 3, key);
    expect(values, key).toEqual(i % 2 === 0 ? ["after"] : []);
  }
  await world.run(60_000);
  const values = await convergedValues(world, keys);
  for (const [i, key] of keys.entries()) expect(values[key]).toEqual(i % 2 === 0 ? ["after"] : []);
  expect(world.watch.wrongs).toEqual([]);
});

test("a rolled-back node returns no deleted value if its first messages are lost", async () => {
  const cleanup = { intervalMs: 2_000, retryMs: 500, restMs: 200 };
  const world = new SimCluster({ seed: 64, nodes: 3, cleanup, tickMs: 10 });
  await world.start();
  for (const key of keys) await put(world, 1, key, "before");
  await world.run(2_000);
  const copy = world.imageOf(3);
  for (const key of keys) {
    const { context } = await get(world, 1, key);
    await put(world, 1, key, undefined, { context });
  }
  await world.run(20_000);
  world.crash(3);
  await world.run(6_000);
  world.restore(3, copy);
  // Drop the startup messages of node 3, as if its connections were not up yet.
  for (const other of [1, 2]) world.network.cut(3, other);
  await world.restart(3);
  world.timeline.after(50, () => world.network.heal());
  const resurrected: string[] = [];
  let answers = 0;
  for (let i = 0; i < 1_000; i++) {
    const key = keyFrom(keys[i % keys.length] ?? "");
    const read = { r: 1 + (i % 2), strict: false, deadlineMs: 2_000, trace: false };
    void world.request(3, { kind: "get", key, ...read }).then((result) => {
      if (result?.kind !== "found") return;
      answers += 1;
      for (const value of result.values) resurrected.push(`${i}: ${textOf(value)}`);
    });
    await world.run(10);
  }
  await world.run(3_000);
  expect(answers).toBeGreaterThan(900);
  expect(resurrected).toEqual([]);
}, 300_000);
