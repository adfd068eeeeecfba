/** Restarts `kvctl serve` processes one at a time under load, as an orchestrator would. */
import { expect, onTestFinished, test, vi } from "vitest";
import { connect } from "../../src/index.ts";
import { DrillLoad } from "../campaigns/checked-load.mjs";
import { probe } from "../server/metrics/scrape.ts";
import { serve } from "../support/kvctl-process.mjs";
import { sized } from "../support/test-size.ts";
import { timeouts } from "../support/timeouts.mjs";
import { startCluster } from "./serve-process.ts";

test("a rolling restart that waits only for /readyz fails no request", async () => {
  const cluster = await startCluster(3);
  const nodes = [...cluster.nodes];
  onTestFinished(async () => {
    await Promise.all(nodes.map((node) => node.end("SIGKILL")));
    await cluster.close();
  });
  expect(await cluster.run("status", "--wait", "1m")).toMatchObject({ code: 0 });
  const client = await connect(nodes[0]!.address, { timeoutMs: 20_000 });
  const load = new DrillLoad(client);
  onTestFinished(() => load.stop().then(() => client.close()));
  await load.start(100);
  for (let round = 0; round < sized({ short: 1, long: 5 }); round++) {
    for (const [i, node] of nodes.entries()) {
      expect(await node.end("SIGTERM")).toBe(0);
      nodes[i] = await serve(["--data", cluster.directories[i]!, "--listen", node.address]);
      await vi.waitUntil(
        async () => (await probe(node, "/readyz")) === "200 ok\n",
        timeouts.waitMs,
      );
    }
  }
  await load.progress(2);
  await load.stop();
  expect(load.failures).toEqual([]);
  // Half of the first keys are never deleted.
  expect(await load.verify(client)).toBeGreaterThanOrEqual(50);
});
