import { expect, test } from "vitest";
import { put } from "../scenarios/steps.ts";
import { SimCluster } from "./cluster.ts";

test("a flush on a slow disk advances the simulated time until it has finished", async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  await cluster.start();
  await put(cluster, 1, "cart", "apple");
  cluster.setSyncDelay(1, 200);
  const startedAt = cluster.timeline.now;
  await cluster.flush(1);
  expect(cluster.timeline.now - startedAt).toBeGreaterThanOrEqual(200);
});
