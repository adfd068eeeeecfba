/** Shorthands that apply one membership change to a ring. */
import type { Failed } from "../../../src/core/base/failure.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { applyChanges } from "../../../src/core/ring/membership-changes.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";

/** Starts a graceful leave. The node remains an owner and voter until its data has moved. */
export function leave(state: RingState, node: NodeId): RingState | Failed {
  return applyChanges(state, [{ kind: "leave", node }]);
}

/**
 * Removes a lost node. Other nodes immediately become owners of its partitions, and then rebuild
 * the data.
 */
export function remove(state: RingState, node: NodeId): RingState | Failed {
  return applyChanges(state, [{ kind: "remove", node }]);
}

export function setWeight(state: RingState, node: NodeId, weight: number): RingState | Failed {
  return applyChanges(state, [{ kind: "weight", node, weight }]);
}
