/**
 * Numbers the groups of partitions whose requests go to the same nodes, and so can share a batch.
 * A group has the same owners. While one of them is down, it also has the same fallback nodes.
 */

import type { Partition } from "../base/ids.ts";
import type { LivenessView } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";

export interface VersionedLiveness extends LivenessView {
  /** Changes whenever `isLive` changes for any node. */
  readonly version: number;
}

export class ReplicaGroups {
  readonly #liveness: VersionedLiveness;
  #ring: RingView | undefined;
  #livenessVersion = 0;
  #groupByPartition: (number | undefined)[] = [];
  readonly #groupByNodes = new Map<string, number>();

  constructor(liveness: VersionedLiveness) {
    this.#liveness = liveness;
  }

  /** The number is valid until the ring or a node's liveness changes. */
  of(ring: RingView, partition: Partition): number {
    if (ring !== this.#ring || this.#liveness.version !== this.#livenessVersion) {
      this.#ring = ring;
      this.#livenessVersion = this.#liveness.version;
      this.#groupByPartition = new Array(ring.partitions);
      this.#groupByNodes.clear();
    }
    this.#groupByPartition[partition] ??= this.#findGroup(ring, partition);
    return this.#groupByPartition[partition];
  }

  #findGroup(ring: RingView, partition: Partition): number {
    if (ring.pendingOwners(partition) !== undefined) return partition;
    const owners = ring.localOwners(partition);
    let nodes = owners.toSorted().join();
    if (ring.replicas(partition).some((node) => !this.#liveness.isLive(node))) {
      const fallbacks = ring.preferenceList(partition).slice(owners.length);
      nodes += ` ${fallbacks} ${ring.remoteReplicas(partition).flat().sort()}`;
    }
    if (!this.#groupByNodes.has(nodes)) this.#groupByNodes.set(nodes, partition);
    return this.#groupByNodes.get(nodes)!;
  }
}
