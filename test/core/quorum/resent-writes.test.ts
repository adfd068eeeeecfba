/** Tests how often the coordinator resends a write, and what DISK_FULL then reports. */
import { expect, test } from "vitest";
import { membersOf, ringWith } from "../harness/rings.ts";
import { keyNamed, QuorumCluster } from "./quorum-cluster.ts";

const cart = keyNamed("cart");
const diskFull = { kind: "failed", code: "DISK_FULL", message: "no space", applied: "no" } as const;

/** Node 1 applies and sends each write, and then fails to commit it. Node 3 is full. */
function clusterWithSpaceOnNode2(): QuorumCluster {
  const ring = ringWith(membersOf(3), [[1, 2, 3]]);
  const cluster = new QuorumCluster({ ring });
  const { store } = cluster.node(1);
  store.submit = (work, done) => {
    if (work.kind === "write-batch") done(store.run(work));
    done(diskFull);
  };
  cluster.node(3).store.failure = "DISK_FULL";
  return cluster;
}

test("DISK_FULL says applied: no if every replica refuses the only copy", () => {
  const cluster = clusterWithSpaceOnNode2();
  cluster.node(2).store.failure = "DISK_FULL";
  cluster.request(1, cluster.put(cart, "milk", { w: 1 }));
  cluster.run(2_000);
  expect(cluster.results).toMatchObject([{ code: "DISK_FULL", applied: "no" }]);
});

test("DISK_FULL says applied: maybe if a replica refuses a resent write that it has stored", () => {
  const cluster = clusterWithSpaceOnNode2();
  const { store } = cluster.node(2);
  cluster.link(2, 1, "lost");
  cluster.request(1, cluster.put(cart, "milk", { w: 1 }));
  expect(cluster.log).toContain("n2 > n1 stored (lost)");
  cluster.link(2, 1, "open");
  store.failure = "DISK_FULL";
  cluster.run(2_000);
  expect(store.versionsOf(cart).siblings).toHaveLength(1);
  expect(cluster.results).toMatchObject([{ code: "DISK_FULL", applied: "maybe" }]);
});

test("a replica that never replies gets 4 copies in 3.5 s", () => {
  const cluster = new QuorumCluster({ ring: ringWith(membersOf(3), [[1, 2, 3]]) });
  cluster.down(3);
  cluster.link(2, 1, "lost");
  cluster.request(1, cluster.put(cart, "milk"));
  cluster.run(3_500);
  expect(cluster.log.filter((line) => line.startsWith("n1 > n2 write"))).toHaveLength(4);
});
