/**
 * Completes moves. The live voter with the lowest ID polls the pending owners and proposes an epoch
 * that promotes those with complete replicas, which also activates the next moves. If two nodes
 * propose, the second proposal is a no-op. Moves are batched to limit the number of epochs.
 *
 * If a leaving node's move targets a node that stays down, the move is redirected until that node
 * returns. A leaving node is marked as left once it owns nothing and has handed over all its data.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { NodeContext, Propose } from "../node-context.ts";
import { departed, finishMoves } from "../ring/membership-changes.ts";
import { leavingIdle, reassigned, redirected, takersIn } from "../ring/reassign.ts";
import type { Move, RingState } from "../ring/ring-state.ts";

const tuning = {
  checkMs: 250,
  /** Minimum interval between epochs that complete moves, unless all active moves are ready. */
  batchMs: 3_000,
  proposeMsMax: 10_000,
  /** Downtime after which a move's target is replaced. Long enough to allow for a restart. */
  awayMs: 60_000,
  /** Logs `moves-stuck` after this time without progress. */
  stuckMs: 30 * 60_000,
} as const;

export interface MovesParts extends NodeContext {
  /**
   * True if the node reported in this epoch that its replica is complete or, for a partition that
   * it does not hold, that it has handed over its data.
   */
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean;
  askFilled(node: NodeId, partitions: readonly Partition[]): void;
  readonly propose: Propose;
}

export class Moves {
  readonly #parts: MovesParts;
  #nextCheck: Millis = 0;
  #isProposing = false;
  #endedAt: Millis = Number.NEGATIVE_INFINITY;
  readonly #away = new Map<NodeId, Millis>();
  /** Nodes that were down when their moves were redirected. */
  readonly #passedOver = new Set<NodeId>();
  #redirectFrom: Millis = 0;
  /** The number of remaining moves, and when it last changed. */
  #seen = { moves: 0, since: 0 };

  constructor(parts: MovesParts) {
    this.#parts = parts;
  }

  tick(now: Millis): void {
    if (now < this.#nextCheck) return;
    this.#nextCheck = now + tuning.checkMs;
    if (!this.#isLowest()) return;
    this.#ask();
    this.#propose(now);
    this.#redirect(now);
    this.#makeUp(now);
    this.#watch(now);
  }

  #isLowest(): boolean {
    const { self, liveness } = this.#parts;
    const live = votersOf(this.#parts.ring().state).filter((node) => liveness.isLive(node));
    return live.includes(self) && live.every((node) => node >= self);
  }

  #ask(): void {
    const { state, underWay } = this.#parts.ring();
    const byNode = new Map<NodeId, Partition[]>();
    for (const { partition, to } of underWay) {
      for (const node of to) {
        const partitions = byNode.get(node) ?? [];
        partitions.push(partition);
        byNode.set(node, partitions);
      }
    }
    const everything = state.owners.map((_, partition) => partition);
    for (const node of leavingIdle(state)) byNode.set(node, everything);
    for (const [node, partitions] of byNode) {
      if (this.#parts.liveness.isLive(node)) this.#parts.askFilled(node, partitions);
    }
  }

  #propose(now: Millis): void {
    if (this.#isProposing) return;
    const { state, underWay } = this.#parts.ring();
    const ready = underWay.filter((move) => this.#waitsFor(now, move).length === 0);
    const gone = leavingIdle(state).filter((node) => this.#isEmpty(now, node));
    if (ready.length === 0 && gone.length === 0) return;
    const isAll = ready.length === underWay.length;
    if (!isAll && now - this.#endedAt < tuning.batchMs) return;
    this.#endedAt = now;
    this.#change(now, finishing(state, ready, gone));
  }

  #change(now: Millis, change: (state: RingState) => RingState): void {
    this.#isProposing = true;
    const done = (): void => {
      this.#isProposing = false;
    };
    this.#parts.propose(now, change, done, tuning.proposeMsMax);
  }

  #redirect(now: Millis): void {
    const { liveness } = this.#parts;
    const { state } = this.#parts.ring();
    for (const { id } of state.members) {
      if (liveness.isLive(id)) this.#away.delete(id);
      else if (!this.#away.has(id)) this.#away.set(id, now);
    }
    if (this.#isProposing || now < this.#redirectFrom) return;
    const isGone = (node: NodeId): boolean => now - (this.#away.get(node) ?? now) >= tuning.awayMs;
    const takers = state.moves.flatMap(takersIn(state)).filter(isGone);
    if (takers.length === 0) return;
    for (const node of takers) this.#passedOver.add(node);
    // Back off, in case no other node can take the partitions.
    this.#redirectFrom = now + tuning.awayMs;
    const gone = [...this.#away.keys()].filter(isGone);
    this.#change(now, (present) => redirected(present, gone));
  }

  /** Replans once a bypassed node is live again and all moves are complete. */
  #makeUp(now: Millis): void {
    const { state } = this.#parts.ring();
    if (this.#isProposing || state.moves.length > 0) return;
    const back = [...this.#passedOver].filter((node) => this.#parts.liveness.isLive(node));
    if (back.length === 0) return;
    for (const node of back) this.#passedOver.delete(node);
    this.#change(now, (present) => reassigned(present, present.members));
  }

  #isEmpty(now: Millis, node: NodeId): boolean {
    const { owners } = this.#parts.ring().state;
    return owners.every((_, partition) => this.#parts.isFilled(now, node, partition));
  }

  /**
   * Ignores a down owner that keeps the partition, unless the owner set shrinks. The new owner has
   * synced with every live owner, so it can safely replace the departing one.
   */
  #waitsFor(now: Millis, { partition, to }: Move): readonly NodeId[] {
    const { isFilled, liveness } = this.#parts;
    const owners = this.#parts.ring().owners(partition);
    const isSpared = (node: NodeId): boolean =>
      to.length >= owners.length && owners.includes(node) && !liveness.isLive(node);
    return to.filter((node) => !isFilled(now, node, partition) && !isSpared(node));
  }

  #watch(now: Millis): void {
    const { state, underWay } = this.#parts.ring();
    const { moves } = state;
    if (moves.length === 0 || moves.length !== this.#seen.moves) {
      this.#seen = { moves: moves.length, since: now };
    } else if (now - this.#seen.since >= tuning.stuckMs) {
      this.#seen = { moves: moves.length, since: now };
      const nodes = [...new Set(underWay.flatMap((move) => this.#waitsFor(now, move)))];
      this.#parts.out.notice({ kind: "moves-stuck", moves: moves.length, nodes });
    }
  }
}

/**
 * The change applies only to the epoch in which the replicas were reported complete. In a later
 * epoch, the pending owners may be different or may be rebuilding again.
 */
function finishing(
  seen: RingState,
  ready: readonly Move[],
  gone: readonly NodeId[],
): (state: RingState) => RingState {
  return (state) => {
    const isSeen = state.epoch === seen.epoch && state.generation === seen.generation;
    if (!isSeen) return state;
    return ready.length > 0 ? finishMoves(state, ready) : departed(state, gone);
  };
}
