/** Batch sizes and throttling that keep anti-entropy from delaying client requests. */
import { describe, expect, test } from "vitest";
import { numberedKey, ReplicaCluster } from "../../support/replica-cluster.ts";

const seed = Number(process.env["SEED"] ?? 1);

function haveConverged(town: ReplicaCluster): boolean {
  return town.state.owners.every((owners, partition) => {
    const roots = owners.map((id) => JSON.stringify(town.store(id).rootOf(partition)));
    return new Set(roots).size === 1;
  });
}

function hasPulled(town: ReplicaCluster): boolean {
  return town.sent.some(({ message }) => message.kind === "tree-pull");
}

describe(`replicas that differ in many keys (seed ${seed})`, () => {
  test("limit the number of digests and entries per message", () => {
    const town = new ReplicaCluster({ seed, nodes: 2, n: 2, partitions: 2 });
    for (let i = 0; i < 12_000; i++) town.put(1, numberedKey(i), "x", [1]);
    town.start();
    town.run(120_000, () => haveConverged(town));
    expect(haveConverged(town)).toBe(true);
    const largest = { entries: 0, digests: 0 };
    for (const { message } of town.sent) {
      if (message.kind === "tree-push") {
        largest.entries = Math.max(largest.entries, message.entries.length);
      } else if (message.kind === "tree-leaves") {
        largest.digests = Math.max(largest.digests, message.digests.length);
      }
    }
    expect(largest.entries).toBeGreaterThan(64);
    expect(largest.entries).toBeLessThanOrEqual(128);
    expect(largest.digests).toBeGreaterThan(512);
    // The digest limit is approximate: leaf sizes are estimated from earlier leaves.
    expect(largest.digests).toBeLessThan(1_300);
  });

  test("are throttled during a rebuild, but not during a manual repair", () => {
    const measureSyncMs = (begin: (town: ReplicaCluster) => void): number => {
      const town = new ReplicaCluster({ seed, nodes: 2, n: 2, partitions: 2 });
      for (let i = 0; i < 1_500; i++) town.put(1, numberedKey(i), "older", [1, 2]);
      town.start();
      town.run(5_000);
      for (let i = 0; i < 1_500; i++) town.put(2, numberedKey(i), "newer", [2]);
      town.sent.length = 0;
      begin(town);
      let from: number | undefined;
      town.run(60_000, () => {
        if (hasPulled(town)) from ??= town.now;
        return haveConverged(town);
      });
      expect(haveConverged(town)).toBe(true);
      return town.now - (from ?? town.now);
    };
    const rebuildMs = measureSyncMs((town) => {
      for (const partition of [0, 1]) town.services(1).replicaState.markLost(town.now, partition);
    });
    const manualMs = measureSyncMs((town) =>
      town.services(1).exchanges.exchangeNow(() => undefined),
    );
    expect(rebuildMs).toBeGreaterThan(2 * manualMs);
  });
});
