/** Storage reports, manual compaction and partial repairs in a simulated cluster. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";

test("compact runs only on the named node, and a node that is down is reported", async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  await cluster.start();
  cluster.crash(3);
  await cluster.admin(1, "compact", { node: 2 });
  await cluster.run(6_000);
  expect(await cluster.admin(1, "storage", {})).toMatchObject({
    nodes: [{ compaction: "none" }, { compaction: "done" }],
    missing: [{ node: 3 }],
  });
});

test("repair compares only the given partitions", async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  await cluster.start();
  await cluster.run(6_000);
  expect(await cluster.admin(1, "repair", { partitions: [0, 1] })).toMatchObject({
    partitions: [0, 1],
    nodes: [1, 2, 3].map((node) => ({ node, partitions: 4 })),
  });
});
