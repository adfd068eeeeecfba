/**
 * Selects the planned moves that are active. A moving partition adds load: writes go to both owner
 * sets, and the new owner reads all its data. With all moves active at once, p99 latency in `npm
 * run changes` was two to three times higher. The limit does not slow a join, and slows a leave
 * slightly.
 *
 * The selection depends only on the ring, so all members agree on it. Completing moves activates
 * the next ones.
 */
import type { NodeId } from "../base/ids.ts";
import { currentMemberIds, type Move, type RingState } from "./ring-state.ts";

/** Limit on concurrent moves per member, so that load per node is independent of cluster size. */
const activeMovesPerMember = 8;

export function selectActiveMoves(state: RingState): readonly Move[] {
  const { owners, moves } = state;
  const ownersOf = (partition: number): readonly NodeId[] => owners[partition] ?? [];
  const newOwnersKey = ({ partition, to }: Move): string =>
    to.filter((node) => !ownersOf(partition).includes(node)).join();
  const countsByGroup = new Map(moves.map((move) => [newOwnersKey(move), 0]));
  // Split the limit evenly between the groups of moves that have the same new owners, so that moves
  // to a down node cannot block the other moves.
  const movesPerGroupMax = Math.ceil(
    (activeMovesPerMember * currentMemberIds(state).length) / countsByGroup.size,
  );
  return moves.filter((move) => {
    const group = newOwnersKey(move);
    // The limit does not apply to moves that copy nothing or that restore missing replicas.
    if (group === "" || move.to.length > ownersOf(move.partition).length) return true;
    const count = (countsByGroup.get(group) ?? 0) + 1;
    countsByGroup.set(group, count);
    return count <= movesPerGroupMax;
  });
}
