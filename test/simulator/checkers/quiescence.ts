/**
 * Checks that a cluster is quiescent: all nodes have the same valid ring, no hints or requests are
 * pending, former owners have dropped their data, and Merkle trees, key counts and the copies of rows
 * match the stores.
 */

import { fanOut, leavesPerTree, MerkleTree } from "../../../src/core/anti-entropy/merkle.ts";
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import type { Hash, NodeId, Partition } from "../../../src/model/base/ids.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import type { RingState } from "../../../src/model/ring/ring-state.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { checkEntries } from "./entries-checker.ts";
import { checkLiveKeys } from "./live-keys-checker.ts";

type OutcomeOf<K extends StoreOutcome["kind"]> = Extract<StoreOutcome, { readonly kind: K }>;

const parents = Array.from({ length: fanOut }, (_, i) => i);
const leaves = Array.from({ length: leavesPerTree }, (_, i) => i);

/** Returns the reasons why the cluster is not quiescent, if any. */
export async function checkQuiescence(cluster: SimCluster): Promise<string[]> {
  const { ring } = cluster;
  const reasons = [...findRingViolations(ring)];
  const present = cluster.live.filter((id) =>
    ring.members.some((member) => member.id === id && member.state !== "left"),
  );
  const roots = new Map<Partition, Map<string, NodeId[]>>();
  for (const id of present) {
    const { epoch, generation } = cluster.ringOf(id);
    if (epoch !== ring.epoch || generation !== ring.generation) {
      reasons.push(`node ${id} is in epoch ${generation}/${epoch}`);
    }
    const waiting = cluster.monitor.replies.pendingRequestsAt(id);
    if (waiting > 0) reasons.push(`${waiting} requests at node ${id} are not answered`);
    const rebuilding = cluster.monitor.rebuildingAt(id);
    if (rebuilding.length > 0)
      reasons.push(`node ${id} is still rebuilding ${rebuilding.join(" ")}`);
    reasons.push(...(await checkHints(cluster, id)));
    reasons.push(...(await checkPartitions(cluster, id, roots)));
    reasons.push(...(await checkLiveKeys(cluster, id)));
    reasons.push(...(await checkEntries(cluster, id)));
  }
  for (const [partition, found] of roots) {
    if (found.size < 2) continue;
    const sides = [...found.values()].map((nodes) => nodes.join(" ")).join(" versus ");
    reasons.push(`the trees of partition ${partition} differ: ${sides}`);
  }
  return reasons;
}

/**
 * Checks a ring. Reports unfinished moves, partitions with too few owners, duplicate owners, and
 * owners that have left the cluster.
 */
export function findRingViolations({ owners, members, moves, n }: RingState): string[] {
  const violations: string[] = [];
  if (moves.length > 0) violations.push(`${moves.length} partitions have yet to move`);
  const staying = members.filter(({ state }) => state === "member");
  const dcs = new Map<string, number>();
  for (const { dc } of staying) dcs.set(dc, (dcs.get(dc) ?? 0) + 1);
  const wanted = [...dcs.values()].reduce((sum, size) => sum + Math.min(n, size), 0);
  for (const [partition, row] of owners.entries()) {
    if (new Set(row).size < row.length)
      violations.push(`partition ${partition} has a duplicate owner: ${row}`);
    for (const owner of row) {
      const member = members.find(({ id }) => id === owner);
      if (member === undefined || member.state === "left") {
        violations.push(`partition ${partition} is owned by ${owner}, which is not a member`);
      }
    }
    if (moves.length === 0 && row.length < wanted) {
      violations.push(`partition ${partition} has ${row.length} of ${wanted} owners: ${row}`);
    }
  }
  return violations;
}

async function checkHints(cluster: SimCluster, id: NodeId): Promise<string[]> {
  const { hints } = await queryStore(cluster, id, { kind: "count-hints" }, "counts");
  return hints
    .filter(({ keys }) => keys > 0)
    .map(({ target, keys }) => `node ${id} keeps ${keys} hints for ${target}`);
}

/**
 * Checks that each of the node's Merkle trees matches its stored data. Also checks that the node
 * has no data for partitions that it does not own.
 */
async function checkPartitions(
  cluster: SimCluster,
  id: NodeId,
  roots: Map<Partition, Map<string, NodeId[]>>,
): Promise<string[]> {
  const reasons: string[] = [];
  const ring = new Ring(cluster.ring, id);
  for (let partition = 0; partition < ring.partitions; partition++) {
    if (!ring.replicas(partition).includes(id)) {
      const work = { kind: "stray-data", partition, hintsOnly: false } as const;
      const { hasNoStrays } = await queryStore(cluster, id, work, "stray-data");
      if (!hasNoStrays) reasons.push(`node ${id} has data of partition ${partition} left over`);
      continue;
    }
    const tree = await treeOf(cluster, id, partition);
    if (tree === undefined) {
      reasons.push(`node ${id} has no tree of partition ${partition}`);
      continue;
    }
    const reported = formatHashes(tree);
    if (reported !== formatHashes(await recomputeTree(cluster, id, partition))) {
      reasons.push(`the tree of partition ${partition} at node ${id} does not match its store`);
    }
    const same = roots.get(partition) ?? new Map<string, NodeId[]>();
    same.set(reported, [...(same.get(reported) ?? []), id]);
    roots.set(partition, same);
  }
  return reasons;
}

async function treeOf(
  cluster: SimCluster,
  id: NodeId,
  partition: Partition,
): Promise<readonly Hash[] | undefined> {
  const work = { kind: "tree", partition, level: "leaves", parents } as const;
  const { ready, hashes } = await queryStore(cluster, id, work, "tree");
  return ready ? hashes : undefined;
}

/** Computes the leaf hashes from the stored keys. */
async function recomputeTree(
  cluster: SimCluster,
  id: NodeId,
  partition: Partition,
): Promise<readonly Hash[]> {
  const { digests } = await queryStore(cluster, id, { kind: "leaf", partition, leaves }, "leaf");
  const tree = new MerkleTree({ partition, partitions: cluster.ring.owners.length });
  for (const { token, digest } of digests) tree.replace(token, undefined, digest);
  return tree.leaves(parents);
}

function formatHashes(hashes: readonly Hash[]): string {
  return hashes.map(({ high, low }) => `${high}.${low}`).join(" ");
}

async function queryStore<K extends StoreOutcome["kind"]>(
  cluster: SimCluster,
  id: NodeId,
  work: StoreWork,
  kind: K,
): Promise<OutcomeOf<K>> {
  let answer: StoreOutcome | undefined;
  cluster.storeOf(id).run(work, (outcome) => {
    answer = outcome;
  });
  await cluster.runUntil(() => answer !== undefined, 10_000);
  if (answer?.kind !== kind)
    throw new Error(`unexpected store result at node ${id}: ${JSON.stringify(answer)}`);
  return answer as OutcomeOf<K>;
}
