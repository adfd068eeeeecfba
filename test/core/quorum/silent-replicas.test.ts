/**
 * Tests reads and latency estimates for replicas that are connected but unresponsive, or
 * rebuilding.
 */
import { describe, expect, test } from "vitest";
import { Liveness } from "../../../src/core/peers/liveness.ts";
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
    for (let i = 0; i < 100; i++) cluster.request(1, cluster.get(cart));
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

describe("latency ranking", () => {
  const [self, other] = [1, 2];

  function createLiveness(): Liveness {
    const liveness = new Liveness(self);
    liveness.registerPeers([other], 0);
    liveness.onMessage(other, 1_000);
    return liveness;
  }

  test("an unresponsive peer ranks last until it sends a message", () => {
    const liveness = createLiveness();
    expect(liveness.recordSlowRequest(other, 1_010)).toBe(true);
    expect(liveness.latencyMs(other)).toBe(1_000);
    expect(liveness.isLive(other)).toBe(true);
    liveness.onMessage(other, 1_100);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("a peer that sent any message since the request is not unresponsive", () => {
    const liveness = createLiveness();
    expect(liveness.recordSlowRequest(other, 990)).toBe(false);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("a reconnect or a local stall clears the unresponsive flag", () => {
    for (const change of ["linkChanged", "resetSilence"] as const) {
      const liveness = createLiveness();
      liveness.recordSlowRequest(other, 1_010);
      if (change === "resetSilence") liveness.resetSilence(2_000);
      else liveness.linkChanged(other, true, 2_000);
      expect(liveness.latencyMs(other)).toBe(1);
    }
  });

  test("the local node is never marked unresponsive", () => {
    expect(createLiveness().recordSlowRequest(self, 1_010)).toBe(false);
  });

  test("a rebuilding peer ranks after complete peers and before unresponsive ones", () => {
    const liveness = createLiveness();
    expect(liveness.updateRebuilding(other, 7, () => 8)).toBe(true);
    expect(liveness.updateRebuilding(other, 1, () => 8)).toBe(false);
    expect(liveness.rebuildingNodes()).toEqual([other]);
    const rebuildingMs = liveness.latencyMs(other);
    expect(rebuildingMs).toBeGreaterThan(100);
    liveness.recordSlowRequest(other, 1_010);
    expect(liveness.latencyMs(other)).toBeGreaterThan(rebuildingMs);
    liveness.onMessage(other, 1_100);
    expect(liveness.updateRebuilding(other, 0, () => 8)).toBe(true);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("a peer ranks normally once its rebuild is nearly complete", () => {
    const liveness = createLiveness();
    liveness.updateRebuilding(other, 16, () => 16);
    expect(liveness.updateRebuilding(other, 2, () => 16)).toBe(false);
    expect(liveness.updateRebuilding(other, 1, () => 16)).toBe(true);
    expect(liveness.rebuildingNodes()).toEqual([]);
  });

  test("a peer that rebuilds at most half of its partitions ranks normally", () => {
    const liveness = createLiveness();
    expect(liveness.updateRebuilding(other, 4, () => 8)).toBe(false);
    expect(liveness.rebuildingNodes()).toEqual([]);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("a rebuild report about an unknown node does not register it as a peer", () => {
    const liveness = createLiveness();
    expect(liveness.updateRebuilding(9, 1, () => 1)).toBe(true);
    expect(liveness.suspects()).toEqual([]);
    liveness.registerPeers([9], 2_000);
    expect(liveness.isLive(9)).toBe(true);
  });
});
