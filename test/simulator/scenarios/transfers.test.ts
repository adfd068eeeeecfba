/** Ring changes cause no unnecessary Merkle tree rebuilds or transfers. */
import { expect, test } from "vitest";
import { MerkleTree } from "../../../src/core/anti-entropy/merkle.ts";
import type { StoreOutcome, StoreWork, StoreWorkOf } from "../../../src/core/events.ts";
import type { NodeId, Partition } from "../../../src/model/base/ids.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import { SimCluster } from "../harness/cluster.ts";
import { convergedValues, put } from "./steps.ts";

const partitions = 16;
const keys = Array.from({ length: 300 }, (_, i) => `key ${i}`);

async function startWithData(nodes: number, seed: number): Promise<SimCluster> {
  const cluster = new SimCluster({ seed, nodes, partitions });
  await cluster.start();
  for (const [i, key] of keys.entries()) await put(cluster, (i % nodes) + 1, key, `value ${i}`);
  await cluster.run(20_000);
  return cluster;
}

async function runStoreWork(
  cluster: SimCluster,
  node: NodeId,
  request: StoreWork,
): Promise<StoreOutcome> {
  let found: StoreOutcome | undefined;
  cluster.storeOf(node).run(request, (outcome) => {
    found = outcome;
  });
  await cluster.runUntil(() => found !== undefined);
  if (found === undefined) throw new Error(`node ${node} does not answer`);
  return found;
}

async function rootOf(cluster: SimCluster, node: NodeId, partition: Partition) {
  const outcome = await runStoreWork(cluster, node, {
    kind: "tree",
    partition,
    level: "root",
    parents: [],
  });
  if (outcome.kind !== "tree") throw new Error(outcome.kind);
  return outcome;
}

/** Computes the Merkle root from the stored entries. */
async function recomputeRoot(cluster: SimCluster, node: NodeId, partition: Partition) {
  const bounds = { after: undefined, limit: 10_000, bytes: 1 << 30 };
  const outcome = await runStoreWork(cluster, node, { kind: "list", partition, ...bounds });
  if (outcome.kind !== "entries") throw new Error(outcome.kind);
  const tree = new MerkleTree({ partition, partitions });
  for (const { key, versions } of outcome.entries) {
    tree.replace(key, undefined, digestOf(versions));
  }
  return tree.root();
}

test("Merkle trees stay ready during a join and are correct afterwards", async () => {
  const cluster = await startWithData(4, 61);
  await cluster.join(1);
  const all = Array.from({ length: partitions }, (_, partition) => partition);
  for (let poll = 0; poll < 20; poll++) {
    await cluster.run(300);
    for (const partition of all) {
      for (const node of [1, 2, 3, 4]) {
        const { ready } = await rootOf(cluster, node, partition);
        expect(ready, `partition ${partition} of node ${node}`).toBe(true);
      }
    }
  }
  expect(await cluster.runUntil(() => cluster.isStable)).toBe(true);
  for (const node of cluster.live) {
    for (const partition of new Ring(cluster.ring, node).heldPartitions()) {
      const { ready, hashes } = await rootOf(cluster, node, partition);
      expect(ready).toBe(true);
      expect(hashes[0], `partition ${partition} of node ${node}`).toEqual(
        await recomputeRoot(cluster, node, partition),
      );
    }
  }
  await convergedValues(cluster, keys);
});

test("a joining node gets its partitions in one scan of each source, and the tombstones afterwards", async () => {
  const cluster = await startWithData(2, 63);
  for (const key of keys.slice(0, 20)) await put(cluster, 1, key, undefined);
  const lists: StoreWorkOf<"list">[] = [];
  for (const node of [1, 2]) {
    const store = cluster.storeOf(node);
    const run = store.run.bind(store);
    store.run = (work, done) => {
      if (work.kind === "list") lists.push(work);
      run(work, done);
    };
  }
  await cluster.join(1);
  expect(await cluster.runUntil(() => cluster.isStable)).toBe(true);
  expect(lists.map((work) => work.partitions?.length)).toEqual([partitions / 2, partitions / 2]);
  for (let partition = 0; partition < partitions; partition++)
    expect(await recomputeRoot(cluster, 3, partition)).toEqual(
      await recomputeRoot(cluster, 1, partition),
    );
  await convergedValues(cluster, keys.slice(20));
});

test("a leave transfers nothing if the other nodes already hold all partitions", async () => {
  const cluster = await startWithData(3, 62);
  const before = cluster.monitor.entriesSent;
  await cluster.admin(1, "leave", { node: 3 });
  expect(await cluster.runUntil(() => cluster.ring.members[2]?.state === "left")).toBe(true);
  cluster.crash(3);
  await cluster.run(5_000);
  expect(cluster.ring.moves).toEqual([]);
  expect(cluster.monitor.entriesSent - before).toBe(0);
  expect(cluster.monitor.messageCounts.get("transfer-chunk")).toBe(undefined);
  await convergedValues(cluster, keys);
});
