/**
 * Which of the planned moves happen now. A partition that moves is written to its owners of both
 * days, and read by whoever fills it: with all of them at once a cluster that lets somebody in, or
 * go, was busier with that than with its clients. By `npm run changes` 99 % of requests took two to
 * three times as long as with a few at a time. A join ends no later for it, a leave somewhat.
 *
 * It follows from the epoch alone, so all members agree on it. Whoever ends moves begins others.
 */
import type { NodeId } from "../base/ids.ts";
import { type Move, presentIn, type RingState } from "./ring-state.ts";

/** In a cluster of any size each node has as much to do with them. */
const perMember = 8;

export function movesUnderWay(state: RingState): readonly Move[] {
  const { owners, moves } = state;
  const rowOf = (partition: number): readonly NodeId[] => owners[partition] ?? [];
  const takersOf = ({ partition, to }: Move): string =>
    to.filter((node) => !rowOf(partition).includes(node)).join();
  const begun = new Map(moves.map((move) => [takersOf(move), 0]));
  // Each group of takers has places of its own: who is down must not take up those of others.
  const places = Math.ceil((perMember * presentIn(state).length) / begun.size);
  return moves.filter((move) => {
    const takers = takersOf(move);
    // Copies that are missing are made at once, and where nobody takes over nothing is copied.
    if (takers === "" || move.to.length > rowOf(move.partition).length) return true;
    const count = (begun.get(takers) ?? 0) + 1;
    begun.set(takers, count);
    return count <= places;
  });
}
