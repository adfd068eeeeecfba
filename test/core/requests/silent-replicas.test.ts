/** A replica that has frozen: it keeps its connections and says nothing to anybody. */
import { describe, expect, test } from "vitest";
import { Liveness } from "../../../src/core/failure-detector/liveness.ts";
import {
  keyNamed,
  QuorumCluster,
  type QuorumClusterOptions,
} from "../../support/quorum-cluster.ts";

const cart = keyNamed("cart");
const three: QuorumClusterOptions = { nodes: 3, n: 3, r: 2, w: 2, owners: [1, 2, 3] };

function frozen(options: QuorumClusterOptions = three): QuorumCluster {
  const world = new QuorumCluster(options);
  world.link(1, 2, "lost");
  world.node(1).silentPeers.add(2);
  return world;
}

function hedges({ log }: QuorumCluster): number {
  return log.filter((line) => line.includes("a hedge")).length;
}

describe("reads that were sent to it", () => {
  test("are answered after two looks by another, whatever the budget", () => {
    const world = frozen();
    for (let i = 0; i < 100; i++) world.request(1, world.get(cart));
    world.wait(30);
    expect(world.results.length).toBeGreaterThan(0);
    expect(world.results.length).toBeLessThan(10);
    world.wait(50);
    expect(world.results.map(({ kind }) => kind)).toEqual(Array(100).fill("found"));
    expect(hedges(world)).toBe(100);
  });

  test("wait for the budget where it speaks at the second look", () => {
    const world = frozen();
    for (let i = 0; i < 100; i++) world.request(1, world.get(cart));
    world.wait(30);
    const first = hedges(world);
    world.node(1).silentPeers.delete(2);
    world.wait(200);
    expect(hedges(world)).toBe(first);
  });

  test("are not asked of more owners than there are", () => {
    const world = frozen();
    world.request(1, world.get(cart, { r: 3 }));
    world.wait(900);
    expect(world.results).toEqual([]);
    expect(hedges(world)).toBe(0);
  });
});

test("a read whose owners die while it waits is answered by those who stand in for them", () => {
  const world = new QuorumCluster({ ...three, nodes: 5 });
  world.request(1, world.put(cart, "milk"));
  for (const owner of [2, 3]) world.link(1, owner, "lost");
  world.request(1, world.get(cart));
  expect(world.results.length).toBe(1);
  for (const owner of [2, 3]) world.down(owner);
  world.wait(100);
  expect(world.results.map(({ kind }) => kind)).toEqual(["stored", "found"]);
});

describe("to a node that waits for it", () => {
  const [self, other] = [1, 2];

  function waiting(): Liveness {
    const liveness = new Liveness(self);
    liveness.registerPeers([other], 0);
    liveness.onMessage(other, 1_000);
    return liveness;
  }

  test("it counts as the slowest until it says something", () => {
    const liveness = waiting();
    expect(liveness.recordSlowRequest(other, 1_010)).toBe(true);
    expect(liveness.latencyMs(other)).toBe(1_000);
    expect(liveness.isLive(other)).toBe(true);
    liveness.onMessage(other, 1_100);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("it is only slow when it has said anything since it was asked", () => {
    const liveness = waiting();
    expect(liveness.recordSlowRequest(other, 990)).toBe(false);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("it is believed again after a new connection, and when this node itself stood still", () => {
    for (const change of ["linkChanged", "forgive"] as const) {
      const liveness = waiting();
      liveness.recordSlowRequest(other, 1_010);
      if (change === "forgive") liveness.resetSilence(2_000);
      else liveness.linkChanged(other, true, 2_000);
      expect(liveness.latencyMs(other)).toBe(1);
    }
  });

  test("the node itself is never mute", () => {
    expect(waiting().recordSlowRequest(self, 1_010)).toBe(false);
  });

  test("it counts as slower than all that have what they should, and faster than the mute", () => {
    const liveness = waiting();
    expect(liveness.updateRebuilding(other, 7, () => 8)).toBe(true);
    expect(liveness.updateRebuilding(other, 1, () => 8)).toBe(false);
    expect(liveness.rebuildingNodes()).toEqual([other]);
    const fillingMs = liveness.latencyMs(other);
    expect(fillingMs).toBeGreaterThan(100);
    liveness.recordSlowRequest(other, 1_010);
    expect(liveness.latencyMs(other)).toBeGreaterThan(fillingMs);
    liveness.onMessage(other, 1_100);
    expect(liveness.updateRebuilding(other, 0, () => 8)).toBe(true);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("it serves as before once it has nearly all", () => {
    const liveness = waiting();
    liveness.updateRebuilding(other, 16, () => 16);
    expect(liveness.updateRebuilding(other, 2, () => 16)).toBe(false);
    expect(liveness.updateRebuilding(other, 1, () => 16)).toBe(true);
    expect(liveness.rebuildingNodes()).toEqual([]);
  });

  test("who takes over less than half of what it holds serves as before", () => {
    const liveness = waiting();
    expect(liveness.updateRebuilding(other, 4, () => 8)).toBe(false);
    expect(liveness.rebuildingNodes()).toEqual([]);
    expect(liveness.latencyMs(other)).toBe(1);
  });

  test("what is said of a stranger makes it no peer", () => {
    const liveness = waiting();
    expect(liveness.updateRebuilding(9, 1, () => 1)).toBe(true);
    expect(liveness.suspects()).toEqual([]);
    liveness.registerPeers([9], 2_000);
    expect(liveness.isLive(9)).toBe(true);
  });
});
