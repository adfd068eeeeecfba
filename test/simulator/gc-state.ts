/** Reads the tombstone GC state of a simulated node. */

import type { NodeId } from "../../src/core/base/ids.ts";
import type { PartitionGcState } from "../../src/core/events.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import type { SimCluster } from "./cluster.ts";

export async function readGcStates(
  cluster: SimCluster,
  node: NodeId,
): Promise<readonly PartitionGcState[]> {
  let rounds: readonly PartitionGcState[] | undefined;
  cluster.storeOf(node).run({ kind: "read-gc-states" }, (outcome) => {
    if (outcome.kind === "rounds") rounds = outcome.rounds;
  });
  await cluster.timeline.runUntil(cluster.timeline.now + 10_000, () => rounds !== undefined);
  // Ignore partitions that this node no longer owns but has not deleted yet.
  const ring = new Ring(cluster.ring, node);
  return (rounds ?? []).filter(({ partition }) => ring.replicas(partition).includes(node));
}
