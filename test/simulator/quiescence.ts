/**
 * Checks that a cluster is quiescent: all nodes have the same valid ring, no hints or requests are
 * pending, former owners have dropped their data, and Merkle trees match the stores.
 */

import { fanOut, leavesPerTree, MerkleTree } from "../../src/core/anti-entropy/merkle.ts";
import type { Hash, NodeId, Partition } from "../../src/core/base/ids.ts";
import type { StoreOutcome, StoreWork } from "../../src/core/events.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import type { RingState } from "../../src/core/ring/ring-state.ts";
import type { SimCluster } from "./cluster.ts";

type OutcomeOf<K extends StoreOutcome["kind"]> = Extract<StoreOutcome, { readonly kind: K }>;

const parents = Array.from({ length: fanOut }, (_, i) => i);
const leaves = Array.from({ length: leavesPerTree }, (_, i) => i);

/** Returns the reasons why the cluster is not quiescent, if any. */
export async function checkQuiescence(world: SimCluster): Promise<string[]> {
  const { ring } = world;
  const unrest = [...findRingViolations(ring)];
  const present = world.live.filter((id) =>
    ring.members.some((member) => member.id === id && member.state !== "left"),
  );
  const roots = new Map<Partition, Map<string, NodeId[]>>();
  for (const id of present) {
    const { epoch, generation } = world.ringOf(id);
    if (epoch !== ring.epoch || generation !== ring.generation) {
      unrest.push(`node ${id} is in epoch ${generation}/${epoch}`);
    }
    const waiting = world.watch.replies.pendingRequestsAt(id);
    if (waiting > 0) unrest.push(`${waiting} requests at node ${id} are not answered`);
    const rebuilding = world.watch.rebuildingAt(id);
    if (rebuilding.length > 0)
      unrest.push(`node ${id} is still rebuilding ${rebuilding.join(" ")}`);
    unrest.push(...(await checkHints(world, id)));
    unrest.push(...(await checkPartitions(world, id, roots)));
  }
  for (const [partition, found] of roots) {
    if (found.size < 2) continue;
    const sides = [...found.values()].map((nodes) => nodes.join(" ")).join(" versus ");
    unrest.push(`the trees of partition ${partition} differ: ${sides}`);
  }
  return unrest;
}

/** Reports unfinished moves and missing, duplicate or departed owners. */
export function findRingViolations({ owners, members, moves, n }: RingState): string[] {
  const wrongs: string[] = [];
  if (moves.length > 0) wrongs.push(`${moves.length} partitions have yet to move`);
  const staying = members.filter(({ state }) => state === "member");
  const dcs = new Map<string, number>();
  for (const { dc } of staying) dcs.set(dc, (dcs.get(dc) ?? 0) + 1);
  const wanted = [...dcs.values()].reduce((sum, size) => sum + Math.min(n, size), 0);
  for (const [partition, row] of owners.entries()) {
    if (new Set(row).size < row.length)
      wrongs.push(`partition ${partition} has a duplicate owner: ${row}`);
    for (const owner of row) {
      const member = members.find(({ id }) => id === owner);
      if (member === undefined || member.state === "left") {
        wrongs.push(`partition ${partition} is owned by ${owner}, which is not a member`);
      }
    }
    if (moves.length === 0 && row.length < wanted) {
      wrongs.push(`partition ${partition} has ${row.length} of ${wanted} owners: ${row}`);
    }
  }
  return wrongs;
}

async function checkHints(world: SimCluster, id: NodeId): Promise<string[]> {
  const { hints } = await queryStore(world, id, { kind: "count-hints" }, "counts");
  return hints
    .filter(({ keys }) => keys > 0)
    .map(({ target, keys }) => `node ${id} keeps ${keys} hints for ${target}`);
}

/** Checks the Merkle trees of the node's replicas, and that it stores no other partitions. */
async function checkPartitions(
  world: SimCluster,
  id: NodeId,
  roots: Map<Partition, Map<string, NodeId[]>>,
): Promise<string[]> {
  const unrest: string[] = [];
  const ring = new Ring(world.ring, id);
  for (let partition = 0; partition < ring.partitions; partition++) {
    if (!ring.replicas(partition).includes(id)) {
      const work = { kind: "loose", partition, isHolder: false } as const;
      const { isFree } = await queryStore(world, id, work, "loose");
      if (!isFree) unrest.push(`node ${id} has data of partition ${partition} left over`);
      continue;
    }
    const tree = await treeOf(world, id, partition);
    if (tree === undefined) {
      unrest.push(`node ${id} has no tree of partition ${partition}`);
      continue;
    }
    const reported = formatHashes(tree);
    if (reported !== formatHashes(await recomputeTree(world, id, partition))) {
      unrest.push(`the tree of partition ${partition} at node ${id} does not match its store`);
    }
    const same = roots.get(partition) ?? new Map<string, NodeId[]>();
    same.set(reported, [...(same.get(reported) ?? []), id]);
    roots.set(partition, same);
  }
  return unrest;
}

async function treeOf(
  world: SimCluster,
  id: NodeId,
  partition: Partition,
): Promise<readonly Hash[] | undefined> {
  const work = { kind: "tree", partition, level: "leaves", parents } as const;
  const { ready, hashes } = await queryStore(world, id, work, "tree");
  return ready ? hashes : undefined;
}

/** Computes the leaf hashes from the stored keys. */
async function recomputeTree(
  world: SimCluster,
  id: NodeId,
  partition: Partition,
): Promise<readonly Hash[]> {
  const { digests } = await queryStore(world, id, { kind: "leaf", partition, leaves }, "leaf");
  const tree = new MerkleTree({ partition, partitions: world.ring.owners.length });
  for (const { token, digest } of digests) tree.replace(token, undefined, digest);
  return tree.leaves(parents);
}

function formatHashes(hashes: readonly Hash[]): string {
  return hashes.map(({ high, low }) => `${high}.${low}`).join(" ");
}

async function queryStore<K extends StoreOutcome["kind"]>(
  world: SimCluster,
  id: NodeId,
  work: StoreWork,
  kind: K,
): Promise<OutcomeOf<K>> {
  let answer: StoreOutcome | undefined;
  world.storeOf(id).run(work, (outcome) => {
    answer = outcome;
  });
  await world.runUntil(() => answer !== undefined, 10_000);
  if (answer?.kind !== kind)
    throw new Error(`unexpected store result at node ${id}: ${JSON.stringify(answer)}`);
  return answer as OutcomeOf<K>;
}
