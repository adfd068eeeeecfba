/**
 * Tests that a node never reuses a dot after losing data. If two writes had the same dot, replicas
 * would treat them as one write and lose the other.
 */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";
import { convergedValues, get, put } from "./steps.ts";

test("a node restored from a backup reuses no dot", async () => {
  const cluster = new SimCluster({ seed: 441, nodes: 3 });
  await cluster.start();
  expect(await put(cluster, 3, "a", "first")).toMatchObject({ kind: "stored" });
  const seen = await get(cluster, 3, "a");
  cluster.crash(3, 1);
  const backup = cluster.imageOf(3);
  await cluster.restart(3);
  await cluster.run(5_000);
  const second = await put(cluster, 3, "a", "second", { context: seen.context });
  expect(second).toMatchObject({ kind: "stored" });
  cluster.crash(3);
  cluster.restore(3, backup);
  await cluster.restart(3);
  // Write with the same node, key and context as the second write. The restored disk has no record
  // of that write, so a faulty node would reuse its dot.
  const third = await put(cluster, 3, "a", "third", { context: seen.context });
  expect(third).toMatchObject({ kind: "stored" });
  await cluster.run(60_000);
  expect(await convergedValues(cluster, ["a"])).toEqual({ a: ["second", "third"] });
  expect(cluster.monitor.violations).toEqual([]);
});

test("a coordinator with read errors overwrites no existing value", async () => {
  const cluster = new SimCluster({ seed: 442, nodes: 3 });
  await cluster.start();
  const keys = Array.from({ length: 12 }, (_, i) => `key ${i}`);
  for (const key of keys)
    expect(await put(cluster, 1, key, "first")).toMatchObject({ kind: "stored" });
  // Restart so that the data moves to SSTables, then fail all disk reads.
  cluster.crash(1, 1);
  await cluster.restart(1);
  await cluster.run(5_000);
  const disk = cluster.diskOf(1);
  disk.failReadAt(disk.reads + 1, "EIO-sticky");
  let stored = 0;
  for (const key of keys) {
    const result = await put(cluster, 1, key, "second");
    if (result?.kind === "stored") stored += 1;
  }
  disk.heal();
  for (const id of cluster.stopped) await cluster.restart(id);
  await cluster.run(60_000);
  const values = await convergedValues(cluster, keys);
  for (const key of keys) expect(values[key], key).toContain("first");
  const seconds = keys.filter((key) => values[key]?.includes("second"));
  expect(seconds.length).toBeGreaterThanOrEqual(stored);
  expect(cluster.monitor.violations).toEqual([]);
});

test("a wiped node rejoins with a new ID and reuses no dot", async () => {
  const cluster = new SimCluster({ seed: 443, nodes: 4 });
  await cluster.start();
  for (let i = 0; i < 10; i++) await put(cluster, 3, `key ${i}`, "before");
  await cluster.run(5_000);
  cluster.destroy(3);
  await cluster.run(6_000);
  const id = await cluster.join(1, { address: "n3:7400" });
  expect(id).toBeGreaterThan(4);
  for (let i = 0; i < 10; i++) {
    expect(await put(cluster, id, `key ${i}`, "after")).toMatchObject({ kind: "stored" });
  }
  expect(await cluster.runUntil(() => cluster.isStable, 300_000)).toBe(true);
  await cluster.run(60_000);
  for (let i = 0; i < 10; i++) {
    expect(await convergedValues(cluster, [`key ${i}`])).toEqual({
      [`key ${i}`]: ["after", "before"],
    });
  }
  expect(cluster.monitor.violations).toEqual([]);
});
