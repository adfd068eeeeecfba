/**
 * Brings moves to their end, partition by partition. Who is to own a partition is asked whether it
 * holds all of it; the lowest live member asks, and proposes the epoch that puts owners in place
 * that say so, with which the next moves begin. If two think they are the lowest, one finds nothing
 * left to do. Several partitions share an epoch, so that epochs stay few. None waits for a dead
 * node: what that was to take from one who leaves goes to others, until it is back. Who was leaving
 * and owns nothing any more leaves once it says that nothing is lost with it.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { NodeContext, Propose } from "../node-context.ts";
import { departed, finishMoves } from "../ring/membership-changes.ts";
import { leavingIdle, reassigned, redirected, takersIn } from "../ring/reassign.ts";
import type { Move, RingState } from "../ring/ring-state.ts";

const tuning = {
  checkMs: 250,
  /** Between two epochs that end moves, unless the second ends all that are under way. */
  batchMs: 3_000,
  proposeMsMax: 10_000,
  /** Who leaves waits for nobody who was down for so long: most nodes are only started again. */
  awayMs: 60_000,
  /** When no move has ended for so long, somebody should look. */
  stuckMs: 30 * 60_000,
} as const;

export interface MovesParts extends NodeContext {
  /**
   * The node has said, in the present epoch, that it holds all of the partition; or, where it is
   * no holder, that nothing which it has of it is lost with it.
   */
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean;
  askFilled(node: NodeId, partitions: readonly Partition[]): void;
  readonly propose: Propose;
}

export class Moves {
  readonly #parts: MovesParts;
  #nextCheck: Millis = 0;
  #isProposing = false;
  /** When moves were last ended by this node. */
  #endedAt: Millis = Number.NEGATIVE_INFINITY;
  /** Who is down, and since when that was seen. */
  readonly #away = new Map<NodeId, Millis>();
  /** Who was to take over from one who leaves, and was passed over. */
  readonly #passedOver = new Set<NodeId>();
  #redirectFrom: Millis = 0;
  /** How many there were, and since when there are no fewer. */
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

  /** Of those that may propose at all. */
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
    // Where nobody else can take it, that is looked at again after as long.
    this.#redirectFrom = now + tuning.awayMs;
    const gone = [...this.#away.keys()].filter(isGone);
    this.#change(now, (present) => redirected(present, gone));
  }

  /** Who was passed over and is back gets what it was to have, once nothing else moves. */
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
   * A dead owner that stays is not waited for, where as many come as go: who comes has been
   * compared with all that live, and so stands for who goes.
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
 * Holds for the state in which the owners to come were seen to be complete, and for no other: in a
 * later one they may be others, or may have been emptied and be filling again.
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
