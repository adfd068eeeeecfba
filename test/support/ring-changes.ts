/** Shorthands that apply one membership change to a ring. */
import type { Failed } from "../../src/core/base/failure.ts";
import type { NodeId } from "../../src/core/base/ids.ts";
import { applyChanges } from "../../src/core/ring/membership-changes.ts";
import type { RingState } from "../../src/core/ring/ring-state.ts";

/** Lets a node go: it owns and votes until others hold what it has. */
export function leave(state: RingState, node: NodeId): RingState | Failed {
  return applyChanges(state, [{ kind: "leave", node }]);
}

/** Strikes out a node that will not come back. Newcomers own at once, and fill as owners. */
export function remove(state: RingState, node: NodeId): RingState | Failed {
  return applyChanges(state, [{ kind: "remove", node }]);
}

export function setWeight(state: RingState, node: NodeId, weight: number): RingState | Failed {
  return applyChanges(state, [{ kind: "weight", node, weight }]);
}
