/** Nodes that stop cleanly start from their summary, and the cluster repairs and collects as before. */
import { expect, test } from "vitest";
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { checkSummary } from "../checkers/summary-checker.ts";
import { runInBucket } from "../client/scenario.ts";
import { SimCluster } from "../harness/cluster.ts";
import { readGcStates } from "../harness/gc-state.ts";
import { readReplicas } from "../harness/inspect.ts";
import { convergedValues, get, put } from "./steps.ts";

const keys = Array.from({ length: 20 }, (_, i) => `key ${i}`);
const gcTuning = { intervalMs: 2_000, retryMs: 500, restMs: 200 };

test.each([false, true])(
  "hints and tombstones survive clean stops and crashes (self-healing: %s)",
  async (selfHealing) => {
    const cluster = new SimCluster({ seed: 1, nodes: 3, selfHealing, gcTuning });
    await cluster.start();
    for (const key of keys) await put(cluster, 1, key, "value");
    await cluster.stop(3);
    for (const key of keys.slice(10))
      await put(cluster, 1, key, undefined, { context: (await get(cluster, 1, key)).context });
    await cluster.run(3_000);
    for (const node of [1, 2]) await cluster.stop(node);
    for (const node of cluster.ids) expect(await checkSummary(cluster, node)).toBe(true);
    for (const node of cluster.ids) await cluster.restart(node);
    await cluster.run(1_000);
    cluster.crash(3);
    await cluster.restart(3);
    await cluster.run(20_000);
    const expected = Object.fromEntries(keys.map((key, i) => [key, i < 10 ? ["value"] : []]));
    expect(await convergedValues(cluster, keys)).toEqual(expected);
    for (const node of cluster.ids)
      expect((await readGcStates(cluster, node)).filter(({ reapable }) => reapable > 0)).toEqual(
        [],
      );
    expect(cluster.monitor.violations).toEqual([]);
  },
);

test("a table that is lost while the node is stopped invalidates its summary", async () => {
  const cluster = new SimCluster({ seed: 2, nodes: 3, selfHealing: true });
  await cluster.start();
  for (const key of keys) await put(cluster, 1, key, "value");
  await cluster.run(1_000);
  await cluster.flush(1);
  await cluster.stop(1);
  const disk = cluster.diskOf(1);
  expect(disk.files()).toContain("/db/SUMMARY");
  disk.removeSync(disk.files().find((path) => path.endsWith(".sst"))!);
  cluster.monitor.onDiskLost(1);
  await cluster.restart(1);
  await cluster.run(20_000);
  const replicas = await readReplicas(cluster, keys);
  expect([...replicas.values()].flat().map(({ values }) => values)).toEqual(
    Array.from({ length: 3 * keys.length }, () => ["value"]),
  );
});

test("a start removes the values below an expiry horizon, with a summary as without one", () =>
  runInBucket("consistent", { nodes: 1, partitions: 2 }, async (s) => {
    const { cluster } = s;
    const run = (work: StoreWork) =>
      s.settle(new Promise<StoreOutcome>((done) => cluster.storeOf(1).run(work, done)));
    const bucket = await s.via([1]);
    await s.settle(Promise.all(keys.map((key) => bucket.set(key, 1, { ttlMs: 1_000 }))));
    // The watermark covers the writes, but its cutoff precedes their expiry.
    const expiredBefore = Math.floor(cluster.clockOf(1).wall());
    for (const partition of [0, 1]) {
      const counters = await run({ kind: "actor-counters", partition });
      if (counters.kind !== "actor-counters") throw new Error(`unexpected ${counters.kind}`);
      const watermark = { round: counters.promised + 1, events: counters.events, expiredBefore };
      await run({ kind: "promise-round", partition, round: watermark.round });
      await run({ kind: "install-watermark", partition, watermark });
    }
    await cluster.run(1_500);
    // This read stores a horizon, which covers the other keys.
    expect((await s.settle(bucket.get(keys[0]!))).value).toBeUndefined();
    await cluster.stop(1);
    expect(await checkSummary(cluster, 1)).toBe(true);
  }));
