/**
 * Remembers which owners have refused a value for lack of space. If every majority includes one of them,
 * a value first goes to enough of them. A refused value is then stored nowhere, and its leader keeps the term.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import { refusalWaitMs } from "../base/timeouts.ts";
import type { BallotRequest } from "../messages.ts";
import type { PeerView } from "../node-context.ts";
import { unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";
import { isRestamped } from "../versions/ballots.ts";
import { hasJointMajority, type Round } from "./round.ts";

/** An accepted write does not end this time, because a full owner accepts a record that shrinks. */
const fullForMs = 10_000;

export class FullOwners {
  readonly #refusedAt = new Map<NodeId, Millis>();

  recordRefusal(now: Millis, node: NodeId): void {
    this.#refusedAt.set(node, now);
  }

  expire(now: Millis): void {
    for (const [node, at] of this.#refusedAt)
      if (now - at >= fullForMs) this.#refusedAt.delete(node);
  }

  /** Returns the only owners that the round should ask for now, or undefined to ask all. */
  askedFirstIn(now: Millis, round: Round, ring: RingView, peers: PeerView): NodeId[] | undefined {
    if (this.#refusedAt.size === 0 || !needsSpace(round.spec.request)) return undefined;
    if (round.votes.some(({ reply }) => reply?.status === "ok")) return undefined;
    const quorums = round.quorumsIn(ring);
    if (hasJointMajority(quorums, (node) => peers.isUp(node) && !this.#refusedAt.has(node)))
      return undefined;
    const owners = peers.order(quorums.pending.reduce(unionOf, quorums.owners), "read");
    // Ask only enough of them to rule out a majority. A slow refusal leaves the outcome unknown.
    // Keep those already asked, because the order of latencies can change during the round.
    const asked = owners.filter((node) => this.#refusedAt.has(node) && round.voteOf(node));
    const isUnasked = (node: NodeId): boolean => !asked.includes(node);
    const isOverdue = now - round.startedAt >= refusalWaitMs;
    for (const node of owners.filter(isUnasked))
      if (this.#refusedAt.has(node) && (isOverdue || hasJointMajority(quorums, isUnasked)))
        asked.push(node);
    return asked.length > 0 ? asked : undefined;
  }
}

/** Tombstones and restamps may use the reserved space. */
function needsSpace(request: BallotRequest): boolean {
  return (
    request.kind === "write" &&
    request.versions.siblings.length > 0 &&
    !isRestamped(request.versions)
  );
}
