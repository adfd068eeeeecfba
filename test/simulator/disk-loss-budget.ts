/**
 * Limits how many disks a simulator run may destroy. An acknowledged write is on w disks and must
 * survive the loss of w - 1 of them. A normal run has w = 2, so it destroys at most one disk. A run
 * with `allowsDataLoss` destroys more disks; even then, reads must return only values that were
 * written.
 */
import type { NodeId } from "../../src/core/base/ids.ts";
import type { SimCluster } from "./cluster.ts";

export class DiskLossBudget {
  readonly allowsDataLoss: boolean;
  /** Nodes that have a damaged disk and are waiting to be replaced. */
  readonly damaged = new Set<NodeId>();
  #destroyed = 0;

  constructor({ allowsDataLoss }: { readonly allowsDataLoss: boolean }) {
    this.allowsDataLoss = allowsDataLoss;
  }

  /**
   * Whether a node may leave the cluster. No node may leave while a disk is damaged, because that
   * disk could end up with the only replica in its data centre.
   */
  get mayLeave(): boolean {
    return this.allowsDataLoss || this.damaged.size === 0;
  }

  mayDestroy(cluster: SimCluster, node: NodeId): boolean {
    if (this.damaged.has(node)) return false;
    if (this.#destroyed === 0)
      return this.allowsDataLoss || (hasNoLeavingMember(cluster) && guaranteesWCopies(cluster));
    // Keep a majority alive, so that replacement nodes can join.
    const members = cluster.ring.members.filter(({ state }) => state !== "left");
    const gone = members.filter(({ id }) => this.damaged.has(id) || !cluster.ids.includes(id));
    return this.allowsDataLoss && 2 * (members.length - gone.length - 1) > members.length;
  }

  recordLoss(): void {
    this.#destroyed += 1;
  }
}

function hasNoLeavingMember({ ring }: SimCluster): boolean {
  return ring.members.every(({ state }) => state !== "leaving");
}

/**
 * Whether every write needs w copies to be acknowledged. The write quorum shrinks if a partition
 * has fewer than w owners in a data centre. This happens in a small data centre, while nodes leave,
 * or after a partly completed leave is aborted.
 */
export function guaranteesWCopies({ ring, w }: Pick<SimCluster, "ring" | "w">): boolean {
  const { members, owners } = ring;
  const centres = new Map(members.map(({ id, dc }) => [id, dc]));
  const serving = members.filter(({ state }) => state === "member" || state === "leaving");
  return [...new Set(serving.map(({ dc }) => dc))].every((dc) =>
    // Require w + 1 owners, because a coordinator's view of the ring may differ by one membership
    // change and so have one owner fewer.
    owners.every((row) => row.filter((id) => centres.get(id) === dc).length > w),
  );
}
