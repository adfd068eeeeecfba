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
import { type Move, presentIn, type RingState } from "./ring-state.ts";

/** Scaling the limit with the member count keeps the load per node constant. */
const perMember = 8;

export function movesUnderWay(state: RingState): readonly Move[] {
  const { owners, moves } = state;
  const rowOf = (partition: number): readonly NodeId[] => owners[partition] ?? [];
  const takersOf = ({ partition, to }: Move): string =>
    to.filter((node) => !rowOf(partition).includes(node)).join();
  const begun = new Map(moves.map((move) => [takersOf(move), 0]));
  // Each set of new owners has its own slots, so that a down node cannot block other moves.
  const places = Math.ceil((perMember * presentIn(state).length) / begun.size);
  return moves.filter((move) => {
    const takers = takersOf(move);
    // The limit does not apply to moves that copy nothing or that restore missing replicas.
    if (takers === "" || move.to.length > rowOf(move.partition).length) return true;
    const count = (begun.get(takers) ?? 0) + 1;
    begun.set(takers, count);
    return count <= places;
  });
}
