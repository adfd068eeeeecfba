/** Tests that reads retry replicas that are still starting. */
import { expect, test } from "vitest";
import { keyNamed, QuorumCluster, type QuorumClusterOptions } from "./quorum-cluster.ts";

const cart = keyNamed("cart");
const three: QuorumClusterOptions = { nodes: 3, n: 3, r: 2, w: 2, owners: [1, 2, 3] };

test.each(["get", "scan"] as const)("a %s waits for replicas that are starting", (kind) => {
  const cluster = new QuorumCluster(three);
  cluster.request(1, cluster.put(cart, "milk", { w: 3 }));
  for (const id of [1, 2, 3]) cluster.node(id).isStarting = true;
  const page = {
    partition: 0,
    after: undefined,
    limit: 10,
    bucket: "",
    prefix: new Uint8Array(0),
  };
  const command = kind === "get" ? cluster.get(cart) : { kind, ...page, deadlineMs: 5_000 };
  cluster.request(1, command);
  cluster.wait(300);
  expect(cluster.results).toHaveLength(1);
  for (const id of [1, 2]) cluster.node(id).isStarting = false;
  cluster.wait(300);
  expect(cluster.results[1]).toMatchObject({ kind: kind === "get" ? "found" : "page" });
  expect(cluster.node(1).timeouts).toEqual([]);
});

test.each(["get", "scan"] as const)("a %s times out if replicas start too slowly", (kind) => {
  const cluster = new QuorumCluster(three);
  for (const id of [1, 2, 3]) cluster.node(id).isStarting = true;
  const page = {
    partition: 0,
    after: undefined,
    limit: 10,
    bucket: "",
    prefix: new Uint8Array(0),
  };
  const more = { deadlineMs: 500 };
  const command = kind === "get" ? cluster.get(cart, more) : { kind, ...page, ...more };
  cluster.request(1, command);
  cluster.wait(1_000);
  expect(cluster.results).toMatchObject([{ kind: "failed", code: "READ_TIMEOUT" }]);
});
