/**
 * Tests that a node ignores a forwarded write if the sender or the receiver restarted while the
 * message was in flight.
 */
import { expect, test } from "vitest";
import { keyNamed, QuorumCluster } from "./quorum-cluster.ts";

test("a write forwarded by the sender's previous incarnation is ignored", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  const command = cluster.put(keyNamed("cart"), "milk");
  cluster.receiveForwarded(1, command, { started: cluster.started - 1 });
  cluster.drain();
  expect(cluster.log).toEqual([]);
  cluster.receiveForwarded(1, command);
  cluster.drain();
  expect(cluster.log).toContain("n1 > n5 forwarded: stored");
});

test("a duplicate of a rejected forwarded write is also rejected", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  const command = cluster.put(keyNamed("cart"), "milk");
  cluster.node(1).store.failure = "DISK_FULL";
  cluster.receiveForwarded(1, command);
  cluster.drain();
  cluster.node(1).store.failure = undefined;
  cluster.receiveForwarded(1, command);
  cluster.drain();
  const refused = "n1 > n5 forwarded: failed";
  expect(cluster.log.filter((line) => line.includes("forwarded"))).toEqual([refused, refused]);
  expect(cluster.node(1).store.versionsOf(keyNamed("cart")).siblings).toEqual([]);
});

test("a write forwarded to the receiver's previous incarnation is rejected", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  cluster.receiveForwarded(1, cluster.put(keyNamed("cart"), "milk"), {
    receiver: cluster.started - 1,
  });
  cluster.drain();
  expect(cluster.log).toEqual(["n1 > n5 forwarded: failed"]);
});

test("a new node coordinates a write itself if it knows no owner's incarnation", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  for (const owner of [1, 2, 3]) cluster.node(5).unknownIncarnations.add(owner);
  cluster.request(5, cluster.put(keyNamed("cart"), "milk"));
  expect(cluster.results).toMatchObject([{ kind: "stored" }]);
  expect(cluster.log.filter((line) => line.includes("forwarded: failed"))).toHaveLength(3);
});

test("a new node coordinates a write itself if no owner knows its incarnation", () => {
  const cluster = new QuorumCluster({ nodes: 5 });
  for (const owner of [1, 2, 3]) cluster.node(owner).unknownIncarnations.add(5);
  cluster.request(5, cluster.put(keyNamed("cart"), "milk"));
  expect(cluster.results).toMatchObject([{ kind: "stored" }]);
  expect(cluster.log.filter((line) => line.includes("forwarded: failed"))).toHaveLength(3);
});
