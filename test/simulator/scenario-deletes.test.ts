/** Late messages neither resurrect a deleted value nor delete a recreated key. */
import { expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { SimCluster } from "./cluster.ts";
import { readGcStates } from "./gc-state.ts";
import { startClient } from "./load.ts";
import { convergedValues, dropHints, get, ownersOf, put } from "./scenario-steps.ts";

const quick = { intervalMs: 2_000, retryMs: 500, restMs: 200 };
const keys = Array.from({ length: 30 }, (_, i) => `key ${i}`);

async function remove(world: SimCluster, at: NodeId, key: string): Promise<void> {
  const { context } = await get(world, at, key);
  expect(await put(world, at, key, undefined, { context })).toMatchObject({ kind: "stored" });
}

async function countTombstones(world: SimCluster): Promise<number> {
  let tombstones = 0;
  for (const id of world.live) {
    for (const state of await readGcStates(world, id)) tombstones += state.tombstones;
  }
  return tombstones;
}

test("a late hinted tombstone does not delete a recreated key", async () => {
  const world = new SimCluster({ seed: 401, nodes: 5, cleanup: quick });
  await world.start();
  const [first, , absent] = ownersOf(world, "a") as [NodeId, NodeId, NodeId];
  await put(world, first, "a", "old");
  await world.run(10_000);
  world.crash(absent);
  await world.run(6_000);
  await remove(world, first, "a");
  await world.run(2_000);
  // The fallback node that holds the tombstone is down when the owner returns.
  const kept = world.notices.findLast(
    ({ notice }) => notice.kind === "hint-kept" && notice.target === absent,
  );
  const holder = kept?.node ?? 0;
  expect(ownersOf(world, "a")).not.toContain(holder);
  world.crash(holder, 1);
  await world.restart(absent);
  await world.run(30_000);
  expect(await put(world, first, "a", "new")).toMatchObject({ kind: "stored" });
  await world.run(30_000);
  await world.restart(holder);
  await world.run(60_000);
  expect(await convergedValues(world, ["a"])).toEqual({ a: ["new"] });
  expect(await countTombstones(world)).toBe(0);
  expect(world.watch.wrongs).toEqual([]);
});

test.each([1, 2])("anti-entropy with node %i alone propagates deletes", async (peer) => {
  const world = new SimCluster({ seed: 402, nodes: 3 });
  await world.start();
  for (const key of keys) await put(world, 1, key, "old");
  await world.run(5_000);
  world.crash(3);
  await world.run(6_000);
  for (const key of keys) await remove(world, 1, key);
  for (const holder of [1, 2]) await dropHints(world, holder, 3);
  world.network.partition([3], [3 - peer]);
  await world.restart(3);
  await world.run(90_000);
  const values = await convergedValues(world, keys);
  for (const key of keys) expect(values[key], key).toEqual([]);
});

test("deletes win races with hints of the deleted values", async () => {
  const world = new SimCluster({ seed: 403, nodes: 4 });
  await world.start();
  world.crash(3);
  await world.run(6_000);
  for (const key of keys) await put(world, 1, key, "old");
  // Reorder and duplicate messages.
  world.network.weather = { ...world.network.weather, delayMsMin: 1, delayMsMax: 400, repeat: 0.3 };
  await world.restart(3);
  for (const key of keys) await remove(world, 1, key);
  await world.run(60_000);
  const values = await convergedValues(world, keys);
  for (const key of keys) expect(values[key], key).toEqual([]);
  expect(world.watch.wrongs).toEqual([]);
});

test("deletes during a move reach the new owners", async () => {
  const world = new SimCluster({ seed: 404, nodes: 3, partitions: 8 });
  await world.start();
  for (const key of keys) await put(world, 1, key, "old");
  const { client } = startClient(world, { keys: ["other"], seed: 4, ms: 5_000 });
  const newcomer = await world.join(2);
  for (const key of keys) {
    await remove(world, newcomer, key);
    await world.run(20);
  }
  expect(await world.runUntil(() => world.isAtRest, 300_000)).toBe(true);
  await world.run(20_000);
  expect(keys.some((key) => ownersOf(world, key).includes(newcomer))).toBe(true);
  const values = await convergedValues(world, keys);
  for (const key of keys) expect(values[key], key).toEqual([]);
  expect(client.wrongs).toEqual([]);
});

test("a context older than a collected tombstone resurrects no value", async () => {
  const world = new SimCluster({ seed: 405, nodes: 3, cleanup: quick });
  await world.start();
  for (const key of ["a", "b"]) await put(world, 1, key, "old");
  const [a, b] = [await get(world, 2, "a"), await get(world, 2, "b")];
  for (const key of ["a", "b"]) await remove(world, 1, key);
  await world.run(30_000);
  expect(await countTombstones(world)).toBe(0);
  await put(world, 3, "b", "anew");
  // Write with the contexts that were read before the deletes.
  await put(world, 2, "a", "mine", { context: a.context });
  await put(world, 2, "b", "mine", { context: b.context });
  await world.run(30_000);
  expect(await convergedValues(world, ["a", "b"])).toEqual({ a: ["mine"], b: ["anew", "mine"] });
  expect(world.watch.wrongs).toEqual([]);
});
