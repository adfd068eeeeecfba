/** Ring changes cause no unnecessary Merkle tree rebuilds or transfers. */
import { expect, test } from "vitest";
import { MerkleTree } from "../../src/core/anti-entropy/merkle.ts";
import type { NodeId, Partition } from "../../src/core/base/ids.ts";
import type { StoreOutcome, StoreWork } from "../../src/core/events.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import { digestOf } from "../../src/core/versions/digest.ts";
import { SimCluster } from "./cluster.ts";
import { convergedValues, put } from "./scenario-steps.ts";

const partitions = 16;
const keys = Array.from({ length: 300 }, (_, i) => `key ${i}`);

async function startWithData(nodes: number, seed: number): Promise<SimCluster> {
  const world = new SimCluster({ seed, nodes, partitions });
  await world.start();
  for (const [i, key] of keys.entries()) await put(world, (i % nodes) + 1, key, `value ${i}`);
  await world.run(20_000);
  return world;
}

async function runStoreWork(
  world: SimCluster,
  node: NodeId,
  request: StoreWork,
): Promise<StoreOutcome> {
  let found: StoreOutcome | undefined;
  world.storeOf(node).run(request, (outcome) => {
    found = outcome;
  });
  await world.runUntil(() => found !== undefined);
  if (found === undefined) throw new Error(`node ${node} does not answer`);
  return found;
}

async function rootOf(world: SimCluster, node: NodeId, partition: Partition) {
  const outcome = await runStoreWork(world, node, {
    kind: "tree",
    partition,
    level: "root",
    parents: [],
  });
  if (outcome.kind !== "tree") throw new Error(outcome.kind);
  return outcome;
}

/** Computes the Merkle root from the stored entries. */
async function recomputeRoot(world: SimCluster, node: NodeId, partition: Partition) {
  const bounds = { after: undefined, limit: 10_000, bytes: 1 << 30 };
  const outcome = await runStoreWork(world, node, { kind: "list", partition, ...bounds });
  if (outcome.kind !== "entries") throw new Error(outcome.kind);
  const tree = new MerkleTree({ partition, partitions });
  for (const { key, versions } of outcome.entries) {
    tree.replace(key, undefined, digestOf(versions));
  }
  return tree.root();
}

test("Merkle trees stay ready during a join and are correct afterwards", async () => {
  const world = await startWithData(4, 61);
  await world.join(1);
  const all = Array.from({ length: partitions }, (_, partition) => partition);
  for (let poll = 0; poll < 20; poll++) {
    await world.run(300);
    for (const partition of all) {
      for (const node of [1, 2, 3, 4]) {
        const { ready } = await rootOf(world, node, partition);
        expect(ready, `partition ${partition} of node ${node}`).toBe(true);
      }
    }
  }
  expect(await world.runUntil(() => world.isAtRest)).toBe(true);
  for (const node of world.live) {
    for (const partition of new Ring(world.ring, node).heldPartitions()) {
      const { ready, hashes } = await rootOf(world, node, partition);
      expect(ready).toBe(true);
      expect(hashes[0], `partition ${partition} of node ${node}`).toEqual(
        await recomputeRoot(world, node, partition),
      );
    }
  }
  await convergedValues(world, keys);
});

test("a leave transfers nothing if the other nodes already hold all partitions", async () => {
  const world = await startWithData(3, 62);
  const before = world.watch.entriesSent;
  await world.admin(1, "leave", { node: 3 });
  expect(await world.runUntil(() => world.ring.members[2]?.state === "left")).toBe(true);
  world.crash(3);
  await world.run(5_000);
  expect(world.ring.moves).toEqual([]);
  expect(world.watch.entriesSent - before).toBe(0);
  expect(world.watch.messageCounts.get("transfer-chunk")).toBe(undefined);
  await convergedValues(world, keys);
});
