/** Tests that a node with a full disk, which refuses the keys that it lacks, remains a source of data. */
import { expect, test } from "vitest";
import { fill } from "../consistent/scenario.ts";
import { SimCluster } from "../harness/cluster.ts";
import { put } from "./steps.ts";

async function startWithFullNode() {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  await cluster.start();
  await fill({ cluster }, 3);
  for (let i = 0; i < 40; i++) await put(cluster, 1, `key ${i}`, "value");
  return cluster;
}

test("a restored node finishes its rebuild", async () => {
  const cluster = await startWithFullNode();
  const image = cluster.imageOf(1);
  for (let restarts = 0; restarts < 2; restarts++) {
    cluster.crash(1, 1);
    cluster.restore(1, image);
    await cluster.restart(1);
    await cluster.run(15_000);
  }
  expect(cluster.notices.map(({ notice }) => notice.kind)).toContain("forgotten");
  expect(cluster.monitor.rebuildingAt(1)).toEqual([]);
});

test("a new node finishes its join", async () => {
  const cluster = await startWithFullNode();
  const id = await cluster.join(1);
  await cluster.run(30_000);
  expect(cluster.newestRing.moves).toEqual([]);
  expect(cluster.newestRing.owners.flat()).toContain(id);
});
