/** Finds the owners that a watch follows. It stays with one data centre, because quorums do. */

import type { NodeId, Partition } from "../base/ids.ts";
import type { RingState } from "../ring/ring-state.ts";

/** Returns a lookup of a partition's owners in `dc`, or of all its owners if it has none there. */
export function ownersIn(ring: RingState, dc: string): (partition: Partition) => readonly NodeId[] {
  const elsewhere = new Set(ring.members.filter((one) => one.dc !== dc).map(({ id }) => id));
  return (partition) => {
    const owners = ring.owners[partition]!;
    const local = elsewhere.size === 0 ? owners : owners.filter((node) => !elsewhere.has(node));
    return local.length === 0 ? owners : local;
  };
}
