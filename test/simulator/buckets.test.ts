/** Buckets and TTLs in a simulated cluster. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { keyOf } from "../../src/core/base/key.ts";
import { siblingsMax } from "../../src/core/base/limits.ts";
import type { Command } from "../../src/core/commands.ts";
import type { CausalContext } from "../../src/core/versions/versions.ts";
import { SimCluster } from "./cluster.ts";
import { textOf } from "./workload.ts";

let operations = 0;

type Put = Command & { readonly kind: "put" };

function put(world: SimCluster, at: NodeId, value: string | undefined, more: Partial<Put> = {}) {
  operations += 1;
  return world.runRequest(at, {
    kind: "put",
    key: keyIn("sessions"),
    context: undefined,
    ttlMs: undefined,
    w: undefined,
    value: value === undefined ? undefined : Buffer.from(value),
    operation: { at: Math.floor(world.timeline.now), nonce: operations, retried: false },
    strict: false,
    deadlineMs: 2_000,
    trace: false,
    ...more,
  });
}

function keyIn(bucket: string, text = "key") {
  return keyOf(bucket, Buffer.from(text));
}

async function valuesAt(world: SimCluster, at: NodeId, r?: number): Promise<string[]> {
  return (await readAt(world, at, r)).values;
}

async function readAt(
  world: SimCluster,
  at: NodeId,
  r?: number,
): Promise<{ values: string[]; context: CausalContext }> {
  const about = { strict: false, deadlineMs: 2_000, trace: false };
  const result = await world.runRequest(at, { kind: "get", key: keyIn("sessions"), r, ...about });
  if (result?.kind !== "found") throw new Error(`get at ${at}: ${JSON.stringify(result)}`);
  return { values: result.values.map(textOf).sort(), context: result.context };
}

async function startWithBucket(
  properties: object,
  nodes = 3,
  more: object = {},
): Promise<SimCluster> {
  const world = new SimCluster({ seed: 20261121, nodes, ...more });
  await world.start();
  await world.admin(1, "bucket-create", { name: "sessions", ...properties });
  return world;
}

describe("a bucket", () => {
  test("is known to every live node when bucket-create returns", async () => {
    for (const delayMs of [1, 300]) {
      const world = new SimCluster({ seed: 2, nodes: 3 });
      await world.start();
      world.crash(2);
      world.network.weather = { ...world.network.weather, delayMsMin: 1, delayMsMax: delayMs };
      await world.admin(1, "bucket-create", { name: "sessions", ttlMs: 5_000 });
      const { buckets } = (await world.admin(3, "bucket-list", {})) as { buckets: object[] };
      expect(buckets).toHaveLength(1);
    }
  });

  test("reaches a node that was down during its creation", async () => {
    const world = new SimCluster({ seed: 1, nodes: 3 });
    await world.start();
    world.crash(3);
    await world.admin(1, "bucket-create", { name: "sessions", ttlMs: 5_000 });
    await world.admin(2, "bucket-set", { name: "sessions", w: 1 });
    await world.restart(3);
    await world.run(5_000);
    for (const id of world.ids) {
      const answer = await world.admin(id, "bucket-list", {});
      expect(answer).toMatchObject({ buckets: [{ name: "sessions", w: 1, ttlMs: 5_000 }] });
    }
  });

  test("sets the default r and w", async () => {
    const world = await startWithBucket({ r: 3, w: 3 });
    expect(await put(world, 1, "a")).toMatchObject({ kind: "stored", acks: 3 });
    world.crash(3);
    await world.run(6_000);
    const strict = { strict: true };
    expect(await put(world, 1, "b", strict)).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    expect(await put(world, 1, "b", { ...strict, w: 2 })).toMatchObject({ kind: "stored" });
    // Other buckets use the cluster default of 2.
    const other = { ...strict, key: keyIn("other") };
    expect(await put(world, 1, "c", other)).toMatchObject({ kind: "stored" });
    const get = { kind: "get", r: undefined, deadlineMs: 500, trace: false, ...strict } as const;
    expect(await world.runRequest(1, { ...get, key: keyIn("sessions") })).toMatchObject({
      code: "QUORUM_UNAVAILABLE",
    });
    expect(await world.runRequest(1, { ...get, key: keyIn("other") })).toMatchObject({
      kind: "found",
    });
  });

  test("sets the default TTL", async () => {
    const world = await startWithBucket({ ttlMs: 10_000 });
    await put(world, 1, "usual");
    await put(world, 2, "short", { ttlMs: 1_000 });
    await put(world, 3, "for ever", { ttlMs: 0 });
    expect(await valuesAt(world, 1)).toEqual(["for ever", "short", "usual"]);
    await world.run(2_000);
    expect(await valuesAt(world, 1)).toEqual(["for ever", "usual"]);
    await world.run(9_000);
    expect(await valuesAt(world, 1)).toEqual(["for ever"]);
    // A new TTL applies only to later writes.
    await world.admin(2, "bucket-set", { name: "sessions", ttlMs: 1_000 });
    await world.run(5_000);
    expect(await valuesAt(world, 1)).toEqual(["for ever"]);
  });
});

describe("a last-write-wins bucket", () => {
  test("returns no older value after the newest expires", async () => {
    const world = await startWithBucket({ resolver: "lww" });
    await put(world, 1, "logged in");
    await world.run(100);
    await put(world, 2, "logged out", { ttlMs: 1_000 });
    expect(await valuesAt(world, 3)).toEqual(["logged out"]);
    await world.run(2_000);
    for (const id of world.ids) expect(await valuesAt(world, id)).toEqual([]);
  });

  test("returns no concurrent older value after the newest expires", async () => {
    const cleanup = { intervalMs: 2_000, retryMs: 500, restMs: 200, skewMs: 1_000 };
    const world = await startWithBucket({ resolver: "lww" }, 3, { cleanup });
    for (const id of [2, 3]) world.network.cut(1, id);
    await put(world, 1, "logged in", { w: 1 });
    await world.run(100);
    await put(world, 2, "logged out", { w: 1, ttlMs: 20_000 });
    world.network.heal();
    await world.run(15_000);
    for (const id of world.ids) {
      expect(await valuesAt(world, id, 3)).toEqual(["logged in", "logged out"]);
    }
    // Tombstone GC must finish without resurrecting the hidden value.
    for (let i = 0; i < 5; i++) {
      await world.run(10_000);
      for (const id of world.ids) expect(await valuesAt(world, id), `${i}`).toEqual([]);
    }
    expect(await scanAt(world, 1)).toEqual([]);
    const from = world.notices.length;
    await world.run(30_000);
    const rounds = world.notices.slice(from).filter(({ notice }) => notice.kind === "cleaned");
    expect(rounds).toEqual([]);
    await put(world, 3, "back");
    await world.run(10_000);
    for (const id of world.ids) expect(await valuesAt(world, id)).toEqual(["back"]);
  });

  test("accepts more blind writes than the sibling limit", async () => {
    const world = await startWithBucket({ resolver: "lww" });
    for (let i = 0; i < siblingsMax + 6; i++) {
      expect(await put(world, 1 + (i % 3), `${i}`)).toMatchObject({ kind: "stored" });
    }
    await world.run(1_000);
    expect(await valuesAt(world, 1)).toEqual([`${siblingsMax + 5}`]);
  });

  test("keeps a value when two writes are retried at each other's coordinator", async () => {
    const world = await startWithBucket({ resolver: "lww" });
    for (const [a, b] of [
      [1, 2],
      [1, 3],
      [2, 3],
    ] as const)
      world.network.cut(a, b);
    const operationOf = (nonce: number, retried: boolean) => ({ at: 1, nonce, retried });
    for (const retried of [false, true]) {
      const [first, second] = retried ? [2, 1] : [1, 2];
      await put(world, first, "one", { w: 1, operation: operationOf(1, retried) });
      await put(world, second, "other", { w: 1, operation: operationOf(2, retried) });
    }
    world.network.heal();
    await world.run(20_000);
    for (const id of world.ids) expect(await valuesAt(world, id)).not.toEqual([]);
  });
});

describe("an expired value", () => {
  test("is not resurrected by hints, anti-entropy, read repair or a restart", async () => {
    const world = await startWithBucket({ ttlMs: 5_000 }, 5);
    world.crash(3);
    world.crash(4);
    await world.run(6_000);
    await put(world, 1, "old", { w: 1 });
    world.crash(1);
    await world.run(6_000);
    for (const id of [1, 3, 4]) await world.restart(id);
    for (let round = 0; round < 10; round++) {
      await world.run(3_000);
      for (const id of world.ids) {
        for (const r of [1, 3]) expect(await valuesAt(world, id, r), `node ${id}`).toEqual([]);
      }
    }
    expect(await scanAt(world, 2)).toEqual([]);
  });

  test("is superseded by a write with the context of a read that did not show it", async () => {
    const world = await startWithBucket({ ttlMs: 1_000 });
    await put(world, 1, "old");
    await world.run(2_000);
    const { values, context } = await readAt(world, 2);
    expect(values).toEqual([]);
    await put(world, 2, "new", { context, ttlMs: 0 });
    await world.run(15_000);
    for (const id of world.ids) expect(await valuesAt(world, id)).toEqual(["new"]);
    const answer = await world.admin(1, "versions", {
      bucket: "sessions",
      key: Buffer.from("key").toString("hex"),
    });
    const { replicas } = answer as { replicas: { versions: { siblings: unknown[] } }[] };
    expect(replicas.map(({ versions }) => versions.siblings.length)).toEqual([1, 1, 1]);
  });

  test("changes no digest and triggers no repair", async () => {
    const world = await startWithBucket({ ttlMs: 3_000 });
    await put(world, 1, "old");
    await world.run(1_000);
    const roots = async (): Promise<unknown> => {
      const status = (await world.admin(1, "status", {})) as { rootsAgree: boolean };
      return status.rootsAgree;
    };
    expect(await roots()).toBe(true);
    const from = world.notices.length;
    await world.run(10_000);
    expect(await roots()).toBe(true);
    const moved = world.notices.slice(from).filter(({ notice }) => {
      if (notice.kind === "read-repair") return true;
      return notice.kind === "exchanged" && notice.sent + notice.received > 0;
    });
    expect(moved).toEqual([]);
  });

  test("stays visible longer at a coordinator with a slow clock", async () => {
    const world = new SimCluster({ seed: 3, nodes: 3 });
    world.clockOf(2).setOffset(-30_000);
    await world.start();
    await world.admin(1, "bucket-create", { name: "sessions", ttlMs: 10_000 });
    await world.run(1_000);
    await put(world, 1, "old");
    await world.run(20_000);
    // Expiry only filters reads. Node 2 still returns the value, but the other nodes do not.
    expect(await valuesAt(world, 2)).toEqual(["old"]);
    for (const id of [1, 3]) expect(await valuesAt(world, id)).toEqual([]);
    await world.run(30_000);
    for (const id of world.ids) expect(await valuesAt(world, id)).toEqual([]);
  });
});

async function scanAt(world: SimCluster, at: NodeId): Promise<readonly object[]> {
  const page = await world.runRequest(at, {
    kind: "scan",
    partition: partitionOf(world),
    after: undefined,
    limit: 10,
    bucket: "sessions",
    prefix: new Uint8Array(),
    deadlineMs: 2_000,
  });
  if (page?.kind !== "page") throw new Error(`scan at ${at}: ${JSON.stringify(page)}`);
  return page.entries;
}

function partitionOf(world: SimCluster): number {
  const { high } = keyIn("sessions");
  return Math.floor(high / (4294967296 / world.ringOf(1).owners.length));
}
