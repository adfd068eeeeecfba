/** Listings within one partition key of a row bucket. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { keyOf } from "../../../src/core/base/key.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { SimCluster } from "../harness/cluster.ts";
import { ClientNetwork } from "./client-network.ts";

const name = "chat@rows";
const prefix = "channel:42/";
const rowsFrom = (first: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${first + i}`);

async function runRows(nodes: number, settings: object, body: (chat) => Promise<void>) {
  const cluster = new SimCluster({ seed: 1, nodes, partitions: 32 });
  const network = new ClientNetwork(cluster, 1);
  await cluster.start();
  await cluster.admin(1, "bucket-create", { name, ...settings });
  await cluster.run(2_000);
  const ring = new Ring(cluster.ring, 0);
  const owners = ring.owners(ring.partitionOf(keyOf(name, Buffer.from(prefix))));
  const others = cluster.ids.filter((id) => !owners.includes(id));
  const settle = (promise) => network.settle(promise);
  const via = async (ids: readonly NodeId[], routing = "any") =>
    (await network.connect({ routing }, ids)).bucket(name, {
      valueEncoding: "json",
      keyEncoding: "utf8",
    });
  const write = async (bucket, keys: readonly string[]) => {
    const results = await settle(bucket.setMany(keys.map((key) => [key, key])));
    expect(results.filter(({ ok }) => !ok)).toEqual([]);
  };
  const list = async (bucket, options = {}) => {
    const degraded: string[] = [];
    const onDegraded = (one: string) => degraded.push(one);
    const rows = await settle(bucket.scan({ prefix, onDegraded, ...options }).toArray());
    for (const [key, { value }] of rows) expect(value).toBe(key);
    return { keys: rows.map(([key]) => key), degraded };
  };
  await network.run(() => body({ cluster, owners, others, settle, via, write, list }));
  expect(cluster.monitor.violations).toEqual([]);
}

describe.each([
  ["an ordinary", {}],
  ["a consistent", { consistent: true }],
])("in %s bucket", (_, settings) => {
  test("the last rows of a partition key need only its owners", () =>
    runRows(5, settings, async ({ cluster, owners, others, settle, via, write, list }) => {
      const chat = await via(owners);
      await write(chat, [...rowsFrom(100, 60), "channel:42", "channel:4/1", "channel:420/1"]);
      await settle(chat.delete(`${prefix}158`));
      cluster.network.partition(owners, others);
      await cluster.run(10_000);
      const last = rowsFrom(109, 51).filter((key) => key !== `${prefix}158`);
      expect(await list(chat, { reverse: true, limit: 50 })).toEqual({
        keys: last.toReversed(),
        degraded: [],
      });
      expect(await settle(chat.count({ prefix, strict: true }))).toBe(59);
      expect(await settle(chat.clear({ prefix }))).toBe(59);
      expect(await settle(chat.keys({ prefix }).toArray())).toEqual([]);
    }));
});

test("each side of a split lists its own writes, and says if it lacks owners", () =>
  runRows(5, {}, async ({ cluster, owners, others, settle, via, write, list }) => {
    const sides = [[owners[0], ...others], owners.slice(1)];
    const [minority, majority] = [await via(sides[0]), await via(sides[1])];
    await write(majority, rowsFrom(100, 5));
    await cluster.run(1_000);
    cluster.network.partition(...sides);
    await cluster.run(10_000);
    await write(minority, rowsFrom(200, 5));
    await write(majority, rowsFrom(300, 5));
    expect(await list(minority)).toEqual({
      keys: [...rowsFrom(100, 5), ...rowsFrom(200, 5)],
      degraded: [prefix],
    });
    expect(await list(majority)).toEqual({
      keys: [...rowsFrom(100, 5), ...rowsFrom(300, 5)],
      degraded: [],
    });
    for (const call of [
      () => list(minority, { strict: true }),
      () => settle(minority.clear({ prefix })),
    ])
      await expect(call()).rejects.toMatchObject({ code: "QUORUM_UNAVAILABLE" });
  }));

test("a side without an owner pages through its hints in both directions", () =>
  runRows(5, {}, async ({ cluster, owners, others, settle, via, write, list }) => {
    const chat = await via(others);
    cluster.network.partition(owners, others);
    await cluster.run(10_000);
    await write(chat, [...rowsFrom(1_000, 400), "channel:43/1", "channel:42"]);
    await settle(chat.delete(`${prefix}1399`));
    expect(await list(chat)).toEqual({ keys: rowsFrom(1_000, 399), degraded: [prefix] });
    const { keys } = await list(chat, { reverse: true, limit: 3 });
    expect(keys).toEqual(rowsFrom(1_396, 3).toReversed());
    cluster.network.heal();
    await cluster.run(30_000);
    expect(await list(chat)).toEqual({ keys: rowsFrom(1_000, 399), degraded: [] });
  }));
