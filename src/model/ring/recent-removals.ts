/**
 * The ring lists each node that was removed, was replaced or has left, until the remaining members have
 * been repaired (admin/removal-eraser.ts). A write that such a node acknowledged can have fewer than w
 * copies on members until then. The node may also still run, and acknowledge further writes together with a
 * member that has missed the change. The creation of a consistent bucket must allow for both
 * (admin/bucket-creation.ts).
 */
import { removalEpochs, supports } from "./features.ts";
import { dataBearingMembers, type Removal, type RingState } from "./ring-state.ts";

/** Returns `next`, with the nodes that have stopped being members since `before` added to the list. */
export function withRecentRemovals(before: RingState, next: RingState): RingState {
  const remaining = dataBearingMembers(next);
  const removed = dataBearingMembers(before).filter((node) => !remaining.includes(node));
  if (removed.length === 0 || !supports(before, removalEpochs)) return next;
  const added = removed.map((node): Removal => ({ node, epoch: next.epoch }));
  return { ...next, recentRemovals: [...(before.recentRemovals ?? []), ...added] };
}

/** Returns the next ring without the removals of epochs up to `epoch`, or `state` if there are none. */
export function eraseRemovalsThrough(state: RingState, epoch: number): RingState {
  const isErased = (removal: Removal): boolean => removal.epoch <= epoch;
  if (!state.recentRemovals?.some(isErased)) return state;
  return { ...withoutRemovals(state, isErased), epoch: state.epoch + 1 };
}

export function withoutRemovals(
  { recentRemovals = [], ...state }: RingState,
  isErased: (removal: Removal) => boolean,
): RingState {
  const kept = recentRemovals.filter((removal) => !isErased(removal));
  return kept.length === 0 ? state : { ...state, recentRemovals: kept };
}
