/** One minimal scenario for each basic cluster guarantee. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import type { CausalContext } from "../../src/core/versions/versions.ts";
import { SimCluster } from "./cluster.ts";
import { convergedValues, dropHints, get, ownersOf, put, putAttempt } from "./scenario-steps.ts";

const keys = Array.from({ length: 30 }, (_, i) => `key ${i}`);

describe("write availability", () => {
  test("one node of three accepts w = 1 writes, and replicas converge without reads", async () => {
    const world = new SimCluster({ seed: 1, nodes: 3 });
    await world.start();
    world.crash(2);
    world.crash(3);
    await world.run(6_000);
    for (const key of keys) {
      expect(await put(world, 1, key, `of ${key}`, { w: 1 })).toMatchObject({ kind: "stored" });
    }
    await world.restart(2);
    await world.restart(3);
    await world.run(60_000);
    const values = await convergedValues(world, keys);
    for (const key of keys) expect(values[key]).toEqual([`of ${key}`]);
  });

  test("anti-entropy repairs a replica when all hints are lost", async () => {
    const world = new SimCluster({ seed: 2, nodes: 3 });
    await world.start();
    world.crash(2);
    await world.run(6_000);
    for (const key of keys) await put(world, 1, key, `of ${key}`);
    for (const holder of [1, 3]) await dropHints(world, holder, 2);
    await world.restart(2);
    await world.run(90_000);
    const values = await convergedValues(world, keys);
    for (const key of keys) expect(values[key]).toEqual([`of ${key}`]);
  });

  test("hints survive the restart of the node that keeps them", async () => {
    const world = new SimCluster({ seed: 3, nodes: 4 });
    await world.start();
    const [first, second] = ownersOf(world, "a") as [NodeId, NodeId];
    world.crash(second);
    await world.run(6_000);
    expect(await put(world, first, "a", "kept")).toMatchObject({ kind: "stored" });
    await world.run(3_000);
    for (const id of world.live) {
      world.crash(id, 0);
      await world.restart(id);
    }
    await world.restart(second);
    await world.run(60_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: ["kept"] });
  });

  test("a write is rejected and not applied when fewer than w nodes are up", async () => {
    const world = new SimCluster({ seed: 4, nodes: 3 });
    await world.start();
    world.crash(2);
    world.crash(3);
    await world.run(6_000);
    const refused = await put(world, 1, "a", "no", { w: 2 });
    expect(refused).toMatchObject({ kind: "failed", code: "QUORUM_UNAVAILABLE", applied: "no" });
    await world.restart(2);
    await world.restart(3);
    await world.run(60_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: [] });
  });
});

describe("concurrent writes and deletes", () => {
  test("writes on both sides of a partition become siblings until a write merges them", async () => {
    const world = new SimCluster({ seed: 5, nodes: 5 });
    await world.start();
    for (const key of keys) await put(world, 1, key, "before");
    const context = (await get(world, 1, "key 0")).context;
    world.network.partition([1, 2], [3, 4, 5]);
    await world.run(8_000);
    for (const key of keys) {
      const here = await get(world, 1, key);
      const there = await get(world, 4, key);
      const left = await put(world, 1, key, "left", { context: here.context });
      const right = await put(world, 4, key, "right", { context: there.context });
      expect([left?.kind, right?.kind], key).toEqual(["stored", "stored"]);
    }
    expect(context.vector.length).toBeGreaterThan(0);
    world.network.heal();
    await world.run(60_000);
    for (const key of keys) {
      const found = await get(world, 3, key);
      expect(found.values, key).toEqual(["left", "right"]);
      await put(world, 2, key, "merged", { context: found.context });
    }
    await world.run(30_000);
    const values = await convergedValues(world, keys);
    for (const key of keys) expect(values[key]).toEqual(["merged"]);
  });

  test("a stale replica does not resurrect a deleted value", async () => {
    const world = new SimCluster({ seed: 6, nodes: 3 });
    await world.start();
    await put(world, 1, "a", "old");
    world.crash(3);
    await world.run(6_000);
    await put(world, 1, "a", undefined, { context: (await get(world, 1, "a")).context });
    await world.restart(3);
    await world.run(60_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: [] });
    expect((await get(world, 3, "a")).values).toEqual([]);
  });

  test("a delete keeps a concurrent value", async () => {
    const world = new SimCluster({ seed: 7, nodes: 3 });
    await world.start();
    await put(world, 1, "a", "seen");
    const { context } = await get(world, 1, "a");
    await put(world, 2, "a", "unseen");
    await put(world, 1, "a", undefined, { context });
    await world.run(10_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: ["unseen"] });
  });
});

describe("restarts and retries", () => {
  test("a restarted cluster serves existing keys and reports missing ones", async () => {
    const world = new SimCluster({ seed: 8, nodes: 3 });
    await world.start();
    for (const key of keys) await put(world, 1, key, `of ${key}`);
    for (const id of world.ids) world.crash(id, 0);
    for (const id of world.ids) await world.restart(id);
    await world.run(2_000);
    for (const key of keys) expect((await get(world, 2, key)).values).toEqual([`of ${key}`]);
    expect((await get(world, 3, "never written")).values).toEqual([]);
  });

  test("an acknowledgement for a previous incarnation is ignored", async () => {
    const world = new SimCluster({ seed: 12, nodes: 3 });
    await world.start();
    world.crash(3);
    await world.run(6_000);
    // Node 2 acknowledges the first write only after node 1 has restarted.
    world.freeze(2);
    void put(world, 1, "a", "first");
    await world.run(5);
    world.crash(1, 0);
    // Node 2 never receives the second write.
    world.network.cut(1, 2);
    await world.restart(1);
    await world.run(50);
    const second = put(world, 1, "b", "second");
    world.thaw(2);
    expect(await second).toMatchObject({ kind: "failed", applied: "maybe" });
  });

  test("a write retried through other coordinators is stored once", async () => {
    const world = new SimCluster({ seed: 9, nodes: 3 });
    await world.start();
    const write = (at: NodeId, retried: boolean) =>
      world.runRequest(at, putAttempt("once", retried));
    await Promise.all([write(1, false), write(2, true), write(3, true)]);
    await world.run(10_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: ["once"] });
  });

  test("a retry at an isolated node is deduplicated after 200 later writes", async () => {
    const world = new SimCluster({ seed: 12, nodes: 3 });
    await world.start();
    world.network.partition([1, 2], [3]);
    expect(await world.runRequest(1, putAttempt("first", false))).toMatchObject({ kind: "stored" });
    expect(await world.runRequest(3, putAttempt("first", true))).toMatchObject({
      applied: "maybe",
    });
    for (let i = 1; i <= 200; i++) {
      const { context } = await get(world, 1, "a");
      expect(await put(world, 1 + (i % 2), "a", `${i}`, { context })).toMatchObject({
        kind: "stored",
      });
      if (i === 20) await world.run(6_000);
    }
    world.network.heal();
    await world.run(60_000);
    expect(await convergedValues(world, ["a"])).toEqual({ a: ["200"] });
  });

  test("101 alternating writes from two clients leave two siblings", async () => {
    const world = new SimCluster({ seed: 10, nodes: 3 });
    await world.start();
    let mine: CausalContext | undefined;
    let theirs: CausalContext | undefined;
    for (let i = 0; i < 101; i++) {
      const context = i % 2 === 0 ? mine : theirs;
      const at = (i % 3) + 1;
      const result = await put(world, at, "a", `${i}`, context === undefined ? {} : { context });
      if (result?.kind !== "stored") throw new Error("not stored");
      if (i % 2 === 0) mine = result.context;
      else theirs = result.context;
    }
    await world.run(10_000);
    expect((await convergedValues(world, ["a"]))["a"]).toEqual(["100", "99"]);
  });

  test("no replica returns an expired value", async () => {
    const world = new SimCluster({ seed: 11, nodes: 3 });
    await world.start();
    await put(world, 1, "a", "short", { ttlMs: 1_000 });
    expect((await get(world, 2, "a")).values).toEqual(["short"]);
    await world.run(1_500);
    for (const id of world.ids) expect((await get(world, id, "a")).values).toEqual([]);
  });
});
