/** A node that skips ring epochs rebuilds only the replicas that may lack writes. */
import { expect, test } from "vitest";
import type { SimCluster } from "../harness/cluster.ts";
import { get, Scenario, set } from "./scenario.ts";

async function createBuckets(cluster: SimCluster, count: number): Promise<void> {
  for (let index = 0; index < count; index++)
    await cluster.admin(1, "bucket-create", { name: `bucket-${index}`, resolver: "lww" });
}

/** Stops node 3 during `change`, and returns the partitions that it rebuilds in the newest ring. */
async function rebuildsAfter(cluster: SimCluster, change: () => Promise<void>) {
  // Let the node save its replica state.
  await cluster.run(1_000);
  cluster.crash(3, 0);
  await change();
  await cluster.restart(3);
  const hasRing = () => cluster.ringOf(3).epoch === cluster.ringOf(1).epoch;
  expect(await cluster.pollUntil(hasRing, 5_000)).toBe(true);
  await cluster.run(200);
  return cluster.monitor.rebuildingAt(3);
}

test("a node that missed ten bucket creations rebuilds nothing, and completes a majority", async () => {
  const scenario = await Scenario.start();
  const { cluster } = scenario;
  const rebuilds = await rebuildsAfter(cluster, async () => {
    await createBuckets(cluster, 10);
    expect(await scenario.call(1, set(10))).toMatchObject({ outcome: "ok" });
    cluster.crash(2, 0);
  });
  expect(rebuilds).toEqual([]);
  expect(await scenario.call(3, get)).toMatchObject({ outcome: "ok", result: 10 });
});

test("a node that missed a removal rebuilds only the partitions that it gained", async () => {
  const { cluster } = await Scenario.start({ nodes: 5, partitions: 16 });
  const owned = () => cluster.ringOf(1).owners.flatMap((row, at) => (row.includes(3) ? [at] : []));
  const before = owned();
  const rebuilds = await rebuildsAfter(cluster, async () => {
    cluster.destroy(5);
    await cluster.admin(1, "remove", { node: 5, acceptLoss: true });
    await createBuckets(cluster, 3);
  });
  expect(rebuilds).not.toEqual([]);
  expect(rebuilds.toSorted((a, b) => a - b)).toEqual(
    owned().filter((one) => !before.includes(one)),
  );
});
