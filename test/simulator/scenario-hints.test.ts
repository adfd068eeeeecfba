/** Hints are delivered even if their holder or target crashes or freezes. */
import { expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { SimCluster } from "./cluster.ts";
import { convergedValues, get, ownersOf, put } from "./scenario-steps.ts";

const keys = Array.from({ length: 30 }, (_, i) => `key ${i}`);

function hintHoldersFor(world: SimCluster, target: NodeId): readonly NodeId[] {
  const kept = world.notices.filter(
    ({ notice }) => notice.kind === "hint-kept" && notice.target === target,
  );
  return [...new Set(kept.map(({ node }) => node))];
}

async function countHints(world: SimCluster, node: NodeId): Promise<number> {
  let hints: number | undefined;
  world.storeOf(node).run({ kind: "count-hints" }, (outcome) => {
    if (outcome.kind === "counts") hints = outcome.hints.reduce((sum, each) => sum + each.keys, 0);
  });
  await world.runUntil(() => hints !== undefined, 10_000);
  return hints ?? -1;
}

test("a restarted node delivers its hints to a target that is already up", async () => {
  const world = new SimCluster({ seed: 411, nodes: 4 });
  await world.start();
  const [first, absent] = ownersOf(world, "a") as [NodeId, NodeId];
  world.crash(absent);
  await world.run(6_000);
  expect(await put(world, first, "a", "kept")).toMatchObject({ kind: "stored" });
  const holders = hintHoldersFor(world, absent);
  expect(holders.length).toBeGreaterThan(0);
  for (const holder of holders) world.crash(holder, 0);
  await world.restart(absent);
  await world.run(20_000);
  const before = world.notices.length;
  for (const holder of holders) await world.restart(holder);
  await world.run(60_000);
  const noticeKinds = world.notices.slice(before).map(({ notice }) => notice.kind);
  expect(noticeKinds).toContain("hints-delivered");
  for (const holder of holders) expect(await countHints(world, holder)).toBe(0);
  expect(await convergedValues(world, ["a"])).toEqual({ a: ["kept"] });
});

/**
 * Crashes the victim before the nth handoff message. Returns false if there were fewer messages.
 */
async function crashDuringHandoff(victim: "keeper" | "target", nth: number): Promise<boolean> {
  const world = new SimCluster({ seed: 412, nodes: 4, partitions: 8, diskMsMax: 3 });
  await world.start();
  world.crash(3);
  await world.run(6_000);
  for (const key of keys) await put(world, 1, key, `of ${key}`);
  let seen = 0;
  world.beforeEffect = (node, effect) => {
    if (effect.kind !== "send" || !/^hints/.test(effect.message.kind) || ++seen !== nth) return;
    const isRequest = effect.message.kind === "hints";
    const holder = isRequest ? node : effect.to;
    world.crash(victim === "keeper" ? holder : 3, 0);
  };
  await world.restart(3);
  await world.run(10_000);
  world.beforeEffect = () => {};
  for (const id of world.stopped) await world.restart(id);
  await world.run(30_000);
  const values = await convergedValues(world, keys);
  for (const key of keys)
    expect(values[key], `${victim} dies at step ${nth}`).toEqual([`of ${key}`]);
  for (const id of world.ids) expect(await countHints(world, id)).toBe(0);
  return seen >= nth;
}

test.each(["keeper", "target"] as const)(
  "hinted handoff survives a crash of the %s at every step",
  async (victim) => {
    let steps = 0;
    while (await crashDuringHandoff(victim, steps + 1)) steps += 1;
    expect(steps).toBeGreaterThan(3);
  },
);

test("a node frozen for two minutes loses no hint and sends no late acknowledgement", async () => {
  const world = new SimCluster({ seed: 413, nodes: 4 });
  await world.start();
  const [first, absent] = ownersOf(world, "a") as [NodeId, NodeId];
  world.crash(absent);
  await world.run(6_000);
  expect(await put(world, first, "a", "kept")).toMatchObject({ kind: "stored" });
  const [holder = 0] = hintHoldersFor(world, absent).filter((node) => node !== first);
  // Freeze the holder while it has a pending request.
  const pending = put(world, holder, "b", "late");
  world.freeze(holder);
  const result = await pending;
  expect(result?.kind).not.toBe("stored");
  await world.restart(absent);
  await world.run(120_000);
  world.thaw(holder);
  await world.run(60_000);
  expect(await countHints(world, holder)).toBe(0);
  expect(await convergedValues(world, ["a"])).toEqual({ a: ["kept"] });
  // The pending write may or may not be applied, but all replicas must agree.
  const [value = "late"] = (await convergedValues(world, ["b"]))["b"] ?? [];
  expect(value).toBe("late");
  expect((await get(world, absent, "a")).values).toEqual(["kept"]);
});
