/** One request to the owners of a partition in this data centre, and the replies so far. */
import type { Millis, NodeId } from "../base/ids.ts";
import type { BallotReply, BallotRequest } from "../messages.ts";
import { majorityOf } from "../ring/consistent-buckets.ts";
import type { RingView } from "../ring/ring.ts";

export interface Vote {
  readonly node: NodeId;
  sentAt: Millis;
  reply: BallotReply | undefined;
  /** The owner's ring epoch when it replied. */
  epoch: number;
}

export interface RoundSpec {
  readonly request: BallotRequest;
  readonly deadlineAt: Millis;
  /** Asks only the fastest majority, unless it is slow. With three owners, that halves the messages. */
  readonly asksMajorityFirst?: true;
  /** Decides whether the round is over. Default: `hasMajority`. */
  isDone?(now: Millis, round: Round): boolean | undefined;
  /** `isMet` is false after the deadline, or once too few owners are left to reply. */
  onEnd(now: Millis, round: Round, isMet: boolean): void;
}

export class Round {
  readonly spec: RoundSpec;
  readonly startedAt: Millis;
  readonly votes: Vote[] = [];

  constructor(spec: RoundSpec, now: Millis) {
    this.spec = spec;
    this.startedAt = now;
  }

  voteOf(node: NodeId): Vote | undefined {
    for (const vote of this.votes) if (vote.node === node) return vote;
    return undefined;
  }

  /**
   * Returns the owner's reply, unless it comes from a newer ring. The partition may have moved in that
   * ring, and the majorities of its old and new owners need not intersect.
   */
  replyOf(ring: RingView, node: NodeId): BallotReply | undefined {
    const vote = this.voteOf(node);
    return vote !== undefined && vote.epoch <= ring.state.epoch ? vote.reply : undefined;
  }

  /**
   * True once a majority of the owners has accepted, each with a complete replica. During a move, a
   * majority of the pending owners must accept too. Those may be incomplete, because they copy the
   * earlier writes before the move ends.
   */
  hasMajority(ring: RingView): boolean {
    return hasJointMajority(ring, this.spec.request.partition, (node, mustBeComplete) => {
      const reply = this.replyOf(ring, node);
      return reply?.status === "ok" && (reply.isComplete || !mustBeComplete);
    });
  }

  get isFenced(): boolean {
    return this.votes.some(({ reply }) => reply?.status === "fenced");
  }
}

export function hasJointMajority(
  ring: RingView,
  partition: number,
  counts: (node: NodeId, mustBeComplete: boolean) => boolean,
): boolean {
  const isMajority = (owners: readonly NodeId[], mustBeComplete: boolean): boolean => {
    let count = 0;
    for (const node of owners) if (counts(node, mustBeComplete)) count += 1;
    return count >= majorityOf(owners);
  };
  const pending = ring.localPendingOwners(partition);
  return (
    isMajority(ring.localOwners(partition), true) &&
    (pending === undefined || isMajority(pending, false))
  );
}
