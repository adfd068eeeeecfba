/** A node restarts from an old copy of its data directory and detects that through its peers. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { SimCluster } from "./cluster.ts";
import { keyFrom, textOf } from "./workload.ts";

let operations = 0;

async function put(world: SimCluster, at: NodeId, key: string, value: string | undefined) {
  const { context } = await get(world, at, key);
  operations += 1;
  const result = await world.runRequest(at, {
    kind: "put",
    key: keyFrom(key),
    context,
    ttlMs: undefined,
    w: undefined,
    value: value === undefined ? undefined : Buffer.from(value),
    operation: { at: Math.floor(world.timeline.now), nonce: operations, retried: false },
    strict: false,
    deadlineMs: 2_000,
    trace: false,
  });
  expect(result).toMatchObject({ kind: "stored" });
}

async function get(world: SimCluster, at: NodeId, key: string, r?: number) {
  const about = { strict: false, deadlineMs: 2_000, trace: false };
  const result = await world.runRequest(at, { kind: "get", key: keyFrom(key), r, ...about });
  if (result?.kind !== "found") throw new Error(`get at ${at}: ${JSON.stringify(result)}`);
  return { values: result.values.map(textOf), context: result.context };
}

const keys = Array.from({ length: 20 }, (_, i) => `key ${i}`);

function hasDetectedRollback(world: SimCluster, id: NodeId): boolean {
  return world.notices.some(({ node, notice }) => node === id && notice.kind === "forgotten");
}

/**
 * Returns a cluster in which the `old` nodes are stopped and rolled back to before a ring change.
 */
async function startAndRollBack(seed: number, old: readonly NodeId[]): Promise<SimCluster> {
  const world = new SimCluster({ seed, nodes: 3 });
  await world.start();
  for (const id of old) world.crash(id, 1);
  const images = new Map(old.map((id) => [id, world.imageOf(id)]));
  for (const id of old) await world.restart(id);
  await world.run(3_000);
  await world.admin(1, "bucket-create", { name: "before" });
  for (const id of old) world.crash(id);
  for (const [id, image] of images) world.restore(id, image);
  return world;
}

interface Status {
  readonly rebuilding: number;
  readonly rootsAgree: boolean;
  readonly underReplicated: number;
}

async function statusAfterRepair(world: SimCluster): Promise<Status> {
  await world.run(30_000);
  return (await world.admin(1, "status", {})) as Status;
}

describe("a rolled-back node", () => {
  test("rebuilds without hiding newer writes or resurrecting deleted values", async () => {
    const world = new SimCluster({ seed: 5, nodes: 3 });
    await world.start();
    for (const key of keys) await put(world, 1, key, "old");
    world.crash(3, 1);
    const image = world.imageOf(3);
    await world.restart(3);
    await world.run(5_000);
    // Node 3 coordinates these writes, then loses them in the rollback.
    for (const key of keys.slice(0, 10)) await put(world, 3, key, undefined);
    for (const key of keys.slice(10)) await put(world, 3, key, "new");
    for (let i = 0; i < 10; i++) await put(world, 3, `later ${i}`, "later");
    world.crash(3);
    world.restore(3, image);
    await world.restart(3);
    await world.run(3_000);
    expect(hasDetectedRollback(world, 3)).toBe(true);
    // With node 2 down, an empty reply from node 3 must not count towards the quorum.
    world.crash(2);
    await world.run(6_000);
    for (let i = 0; i < 10; i++) {
      const found = await get(world, 1, `later ${i}`).catch(() => undefined);
      if (found !== undefined) expect(found.values).toEqual(["later"]);
    }
    await world.restart(2);
    expect(await statusAfterRepair(world)).toMatchObject({ rebuilding: 0, rootsAgree: true });
    for (const id of world.ids) {
      for (const r of [1, 3]) {
        for (const key of keys.slice(0, 10))
          expect((await get(world, id, key, r)).values).toEqual([]);
        for (const key of keys.slice(10))
          expect((await get(world, id, key, r)).values).toEqual(["new"]);
      }
    }
  });

  test("does not form an empty read quorum with a node that missed the write", async () => {
    const world = new SimCluster({ seed: 9, nodes: 3 });
    await world.start();
    world.crash(3, 1);
    const image = world.imageOf(3);
    await world.restart(3);
    world.crash(1);
    await world.run(6_000);
    // Nodes 2 and 3 acknowledge these writes. Then node 3 is rolled back and node 2 crashes.
    for (const key of keys) await put(world, 3, key, "new");
    world.crash(3);
    world.restore(3, image);
    await world.restart(3);
    for (let ms = 0; ms < 5_000 && !hasDetectedRollback(world, 3); ms += 20) await world.run(20);
    expect(hasDetectedRollback(world, 3)).toBe(true);
    const isRebuilding = ({ node, notice }: (typeof world.notices)[number]): boolean =>
      node === 3 && notice.kind === "standing" && notice.standing === "rebuilding";
    const detectionIndex = world.notices.findIndex(({ notice }) => notice.kind === "forgotten");
    expect(world.notices.slice(detectionIndex).filter(isRebuilding)).toHaveLength(16);
    world.crash(2);
    await world.restart(1);
    await world.run(20_000);
    for (const key of keys) {
      for (const at of [1, 3]) {
        const found = await get(world, at, key, 2).catch(() => undefined);
        if (found !== undefined) expect(found.values).toEqual(["new"]);
      }
    }
    await world.restart(2);
    expect(await statusAfterRepair(world)).toMatchObject({ rebuilding: 0, rootsAgree: true });
    for (const key of keys) expect((await get(world, 1, key, 3)).values).toEqual(["new"]);
  });

  test("detects the rollback when the only peer that saw its last run returns", async () => {
    const world = new SimCluster({ seed: 6, nodes: 3 });
    await world.start();
    world.crash(1, 1);
    const image = world.imageOf(1);
    world.crash(2, 1);
    await world.restart(1);
    await world.run(8_000);
    world.crash(3, 1);
    world.crash(1, 1);
    world.restore(1, image);
    await world.restart(1);
    await world.restart(2);
    await world.run(20_000);
    expect(hasDetectedRollback(world, 1)).toBe(false);
    await world.restart(3);
    await world.run(5_000);
    expect(hasDetectedRollback(world, 1)).toBe(true);
    expect(await statusAfterRepair(world)).toMatchObject({ rebuilding: 0, underReplicated: 0 });
  });

  test("recovers its votes in a two-node cluster", async () => {
    const world = new SimCluster({ seed: 7, nodes: 2 });
    await world.start();
    world.crash(2, 1);
    const image = world.imageOf(2);
    await world.restart(2);
    await world.run(3_000);
    await world.admin(1, "bucket-create", { name: "before" });
    world.crash(2);
    world.restore(2, image);
    await world.restart(2);
    await world.run(5_000);
    expect(hasDetectedRollback(world, 2)).toBe(true);
    await world.admin(2, "bucket-create", { name: "after" });
    await world.run(1_000);
    const { buckets } = (await world.admin(1, "bucket-list", {})) as { buckets: object[] };
    expect(buckets).toMatchObject([{ name: "after" }, { name: "before" }]);
  });

  test("is not confused with a node that only restarted", async () => {
    const world = new SimCluster({ seed: 8, nodes: 3 });
    await world.start();
    for (let i = 0; i < 4; i++) {
      for (const id of world.ids) {
        world.crash(id);
        await world.run(2_000);
        await world.restart(id);
        await world.run(8_000);
      }
    }
    expect(world.notices.filter(({ notice }) => notice.kind === "forgotten")).toEqual([]);
  });
});

describe("a cluster without a voter quorum", () => {
  test("names the unavailable voters and recovers with ring force --lost", async () => {
    const world = await startAndRollBack(10, [2]);
    world.crash(3);
    await world.restart(2);
    await world.run(8_000);
    const refused = await world.admin(1, "remove", { node: 3 }, 5_000).catch(String);
    const remedy = /nodes down: 3; nodes in vote recovery: 2; .* ring force --lost 3$/;
    expect(refused).toMatch(remedy);
    expect(await world.admin(1, "status", {})).toMatchObject({
      membershipLock: expect.stringMatching(remedy),
      nodes: [false, true, false].map((hasForgottenVotes) => ({ hasForgottenVotes })),
    });
    await world.admin(1, "ring-force", { lost: [3] });
    await world.run(3_000);
    await world.admin(2, "bucket-create", { name: "after" });
    expect(await world.admin(1, "status", {})).toMatchObject({ membershipLock: null });
    expect(world.watch.wrongs).toEqual([]);
  });

  test("recovers from two simultaneous rollbacks with one ring force", async () => {
    for (const at of [1, 2]) {
      const world = await startAndRollBack(11, [2, 3]);
      await world.restart(2);
      await world.restart(3);
      await world.run(20_000);
      const refused = await world.admin(1, "bucket-create", { name: "never" }, 5_000).catch(String);
      expect(refused).toMatch(/nodes in vote recovery: 2, 3; run kvctl ring force/);
      await world.admin(at, "ring-force", { lost: [] });
      await world.run(5_000);
      // All three nodes vote again, so any two form a majority.
      for (const down of [1, 2, 3]) {
        world.crash(down);
        const via = down === 1 ? 2 : 1;
        await world.admin(via, "bucket-create", { name: `without-${down}` });
        await world.restart(down);
        await world.run(8_000);
      }
      expect(world.watch.wrongs).toEqual([]);
    }
  });
});
