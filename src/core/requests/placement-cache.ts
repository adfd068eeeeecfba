/** Computes each partition's write placement once, until the ring or a node's liveness changes. */

import type { Partition } from "../base/ids.ts";
import type { LivenessView } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { placeWrite, type ReplicaWrite, type WritePlacement } from "./placement.ts";

export interface VersionedLiveness extends LivenessView {
  /** Changes whenever `isLive` changes for any node. */
  readonly version: number;
}

export class PlacementCache {
  readonly #liveness: VersionedLiveness;
  #ring: RingView | undefined;
  #livenessVersion = 0;
  /** Two slots per partition: sloppy quorum, then strict quorum. */
  #placements: (WritePlacement | undefined)[] = [];

  constructor(liveness: VersionedLiveness) {
    this.#liveness = liveness;
  }

  /** Returns a placement that the caller may modify. */
  placeWrite(ring: RingView, partition: Partition, strict: boolean): WritePlacement {
    const liveness = this.#liveness;
    if (ring !== this.#ring || liveness.version !== this.#livenessVersion) {
      this.#ring = ring;
      this.#livenessVersion = liveness.version;
      this.#placements = new Array(2 * ring.partitions);
    }
    const slot = 2 * partition + Number(strict);
    this.#placements[slot] ??= placeWrite({ ring, partition, liveness, strict });
    return copyOf(this.#placements[slot]);
  }
}

/**
 * Copies the state that a write modifies. The lists of hint targets never change and are shared.
 * A spread or `map` would vary the V8 hidden classes of the copies and deoptimize the write path.
 */
function copyOf(placement: WritePlacement): WritePlacement {
  const writes: ReplicaWrite[] = [];
  for (const { node, isReplica, hintFor, ownerSets, state, isReplaced } of placement.writes)
    writes.push({ node, isReplica, hintFor, ownerSets, state, isReplaced });
  return {
    writes,
    localHintTargets: placement.localHintTargets,
    localHintSets: placement.localHintSets,
    unusedFallbacks: placement.unusedFallbacks?.slice(),
    isAnyOwnerDown: placement.isAnyOwnerDown,
    options: placement.options,
    currentOwners: placement.currentOwners,
    pendingOwners: placement.pendingOwners,
  };
}
