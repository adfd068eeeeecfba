/** Delayed forwarded writes from or to a previous incarnation must not be applied. */
import { expect, test } from "vitest";
import { keyNamed, QuorumCluster } from "../../support/quorum-cluster.ts";

test("a write forwarded by the sender's previous incarnation is ignored", () => {
  const world = new QuorumCluster({ nodes: 5, n: 3, r: 2, w: 2, owners: [1, 2, 3] });
  const command = world.put(keyNamed("cart"), "milk");
  world.receiveForwarded(1, command, { started: world.started - 1 });
  world.drain();
  expect(world.log).toEqual([]);
  world.receiveForwarded(1, command);
  world.drain();
  expect(world.log).toContain("n1 > n5 forwarded: stored");
});

test("a duplicate of a rejected forwarded write is also rejected", () => {
  const world = new QuorumCluster({ nodes: 5, n: 3, r: 2, w: 2, owners: [1, 2, 3] });
  const command = world.put(keyNamed("cart"), "milk");
  world.node(1).store.failure = "DISK_FULL";
  world.receiveForwarded(1, command);
  world.drain();
  world.node(1).store.failure = undefined;
  world.receiveForwarded(1, command);
  world.drain();
  const refused = "n1 > n5 forwarded: failed";
  expect(world.log.filter((line) => line.includes("forwarded"))).toEqual([refused, refused]);
  expect(world.node(1).store.versionsOf(keyNamed("cart")).siblings).toEqual([]);
});

test("a write forwarded to the receiver's previous incarnation is rejected", () => {
  const world = new QuorumCluster({ nodes: 5, n: 3, r: 2, w: 2, owners: [1, 2, 3] });
  world.receiveForwarded(1, world.put(keyNamed("cart"), "milk"), { receiver: world.started - 1 });
  world.drain();
  expect(world.log).toEqual(["n1 > n5 forwarded: failed"]);
});

test("a new node coordinates a write itself if it knows no owner's incarnation", () => {
  const world = new QuorumCluster({ nodes: 5, n: 3, r: 2, w: 2, owners: [1, 2, 3] });
  for (const owner of [1, 2, 3]) world.node(5).unknownIncarnations.add(owner);
  world.request(5, world.put(keyNamed("cart"), "milk"));
  expect(world.results).toMatchObject([{ kind: "stored" }]);
  expect(world.log.filter((line) => line.includes("forwarded: failed"))).toHaveLength(3);
});

test("a new node coordinates a write itself if no owner knows its incarnation", () => {
  const world = new QuorumCluster({ nodes: 5, n: 3, r: 2, w: 2, owners: [1, 2, 3] });
  for (const owner of [1, 2, 3]) world.node(owner).unknownIncarnations.add(5);
  world.request(5, world.put(keyNamed("cart"), "milk"));
  expect(world.results).toMatchObject([{ kind: "stored" }]);
  expect(world.log.filter((line) => line.includes("forwarded: failed"))).toHaveLength(3);
});
