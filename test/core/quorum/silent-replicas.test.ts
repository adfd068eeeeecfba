/** Tests reads from replicas that are connected but unresponsive. */
import { describe, expect, test } from "vitest";
import { keyNamed, QuorumCluster, type QuorumClusterOptions } from "./quorum-cluster.ts";

const cart = keyNamed("cart");

function clusterWithFrozenNode(options: QuorumClusterOptions = {}): QuorumCluster {
  const cluster = new QuorumCluster(options);
  cluster.link(1, 2, "lost");
  cluster.node(1).silentPeers.add(2);
  return cluster;
}

function countHedges({ log }: QuorumCluster): number {
  return log.filter((line) => line.includes("a hedge")).length;
}

describe("reads sent to an unresponsive replica", () => {
  test("are hedged after two checks, regardless of the hedge budget", () => {
    const cluster = clusterWithFrozenNode();
    // Traced reads are not batched. A batch would be hedged as a whole, on the budget of one read.
    for (let i = 0; i < 100; i++) cluster.request(1, cluster.get(cart, { trace: true }));
    cluster.run(30);
    expect(cluster.results.length).toBeGreaterThan(0);
    expect(cluster.results.length).toBeLessThan(10);
    cluster.run(50);
    expect(cluster.results.map(({ kind }) => kind)).toEqual(Array(100).fill("found"));
    expect(countHedges(cluster)).toBe(100);
  });

  test("stay within the hedge budget if the replica responds before the second check", () => {
    const cluster = clusterWithFrozenNode();
    for (let i = 0; i < 100; i++) cluster.request(1, cluster.get(cart));
    cluster.run(30);
    const first = countHedges(cluster);
    cluster.node(1).silentPeers.delete(2);
    cluster.run(200);
    expect(countHedges(cluster)).toBe(first);
  });

  test.each(["catching up", "silent"])(
    "end once an overdue fallback node is unresponsive, if the owner is %s",
    (owner) => {
      const cluster = new QuorumCluster({ nodes: 3, n: 1, r: 1, w: 1, owners: [1] });
      cluster.node(1).replicaState = "catching-up";
      const silent = owner === "silent" ? [1, 2] : [2];
      for (const node of silent) cluster.link(3, node, "lost");
      cluster.request(3, cluster.get(cart, { deadlineMs: 5_000 }));
      cluster.run(2_500);
      expect(cluster.results).toEqual([]);
      for (const node of silent) cluster.node(3).unresponsivePeers.add(node);
      cluster.run(100);
      expect(cluster.results).toMatchObject([{ kind: "found", degraded: true }]);
    },
  );

  test("are not hedged if all owners were already queried", () => {
    const cluster = clusterWithFrozenNode();
    cluster.request(1, cluster.get(cart, { r: 3 }));
    cluster.run(900);
    expect(cluster.results).toEqual([]);
    expect(countHedges(cluster)).toBe(0);
  });
});

test("fallback nodes answer a read if its owners fail while it is pending", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  cluster.request(1, cluster.put(cart, "milk"));
  for (const owner of [2, 3]) cluster.link(1, owner, "lost");
  cluster.request(1, cluster.get(cart));
  expect(cluster.results.length).toBe(1);
  for (const owner of [2, 3]) cluster.down(owner);
  cluster.run(100);
  expect(cluster.results.map(({ kind }) => kind)).toEqual(["stored", "found"]);
});
