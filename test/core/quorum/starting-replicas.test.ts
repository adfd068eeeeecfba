/** Tests that reads retry replicas that are still starting. */
import { expect, test } from "vitest";
import { keyNamed, QuorumCluster } from "./quorum-cluster.ts";

const cart = keyNamed("cart");

test.each(["get", "scan"] as const)("a %s waits for replicas that are starting", (kind) => {
  const cluster = new QuorumCluster();
  cluster.request(1, cluster.put(cart, "milk", { w: 3 }));
  for (const id of [1, 2, 3]) cluster.node(id).isStarting = true;
  const command = kind === "get" ? cluster.get(cart) : cluster.scan();
  cluster.request(1, command);
  cluster.run(300);
  expect(cluster.results).toHaveLength(1);
  for (const id of [1, 2]) cluster.node(id).isStarting = false;
  cluster.run(300);
  expect(cluster.results[1]).toMatchObject({ kind: kind === "get" ? "found" : "page" });
  expect(cluster.node(1).timeouts).toEqual([]);
});

test.each(["get", "scan"] as const)("a %s times out if replicas start too slowly", (kind) => {
  const cluster = new QuorumCluster();
  for (const id of [1, 2, 3]) cluster.node(id).isStarting = true;
  const more = { deadlineMs: 500 };
  const command = kind === "get" ? cluster.get(cart, more) : cluster.scan(more);
  cluster.request(1, command);
  cluster.run(1_000);
  expect(cluster.results).toMatchObject([{ kind: "failed", code: "READ_TIMEOUT" }]);
});
