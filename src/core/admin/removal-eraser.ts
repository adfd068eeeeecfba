/**
 * Erases the ring's recent removals (ring/recent-removals.ts) once no write depends on a former member.
 * The first voter waits until all members are up and no partition is moving, and then takes three steps:
 *
 * 1. Every member confirms that it has the ring, and that all its data is in complete replicas. It then
 *    rejects the former members, and has no hint and no partition that it has yet to hand over.
 * 2. Every member runs anti-entropy with the other owners of its partitions. A write that only one member
 *    had is then on all owners of its key.
 * 3. An epoch erases the removals that were listed in step 1.
 *
 * After a failed step, it starts again from step 1.
 */
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { peerPollIntervalMs } from "../../model/base/timeouts.ts";
import { eraseRemovalsThrough } from "../../model/ring/recent-removals.ts";
import { dataBearingMembers, type RingState } from "../../model/ring/ring-state.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { BucketCreationDeps } from "./bucket-creation.ts";
import type { SurveyAnswers, SurveyQuestion } from "./survey-schema.ts";

type EraserDeps = Pick<BucketCreationDeps, "now" | "ring" | "peers" | "propose" | "surveys">;

const tuning = {
  repairTimeoutMs: 60_000,
  /** A repair compares every partition, so a failed one is repeated less often than step 1. */
  repairRetryMs: 10_000,
} as const;

export class RemovalEraser {
  readonly #deps: EraserDeps;
  /** Infinite while an attempt is running. */
  #nextAttemptAt: Millis = 0;

  constructor(deps: EraserDeps) {
    this.#deps = deps;
  }

  tick(now: Millis): void {
    const { ring, peers } = this.#deps;
    const { state, self } = ring();
    if (state.recentRemovals === undefined || now < this.#nextAttemptAt) return;
    const isUp = (node: NodeId): boolean => node === self || peers.isUp(node, "disk");
    if (self !== votersOf(state)[0] || state.moves.length > 0) return;
    if (!dataBearingMembers(state).every(isUp)) return;
    this.#nextAttemptAt = Number.POSITIVE_INFINITY;
    this.#awaitSettled(state);
  }

  #awaitSettled(state: RingState): void {
    const members = dataBearingMembers(state);
    this.#ask({ ask: "settled", epoch: state.epoch }, members, peerPollIntervalMs, (answers) => {
      if (members.every((node) => answers.get(node)?.isSettled)) this.#repair(state);
      else this.#retryAfter(peerPollIntervalMs);
    });
  }

  #repair(state: RingState): void {
    const members = dataBearingMembers(state);
    // A node skips the owners that it sees as down, and does not report them as failures.
    const exchangesOf = (node: NodeId): number =>
      state.owners.reduce((sum, row) => sum + (row.includes(node) ? row.length - 1 : 0), 0);
    this.#ask({ ask: "repair" }, members, tuning.repairTimeoutMs, (answers) => {
      const isRepaired = (node: NodeId): boolean =>
        answers.get(node)?.partitions === exchangesOf(node);
      if (members.every(isRepaired)) this.#erase(state);
      else this.#retryAfter(tuning.repairRetryMs);
    });
  }

  #erase({ epoch }: RingState): void {
    const { now, propose } = this.#deps;
    const change = (current: RingState): RingState => eraseRemovalsThrough(current, epoch);
    propose(now(), change, () => this.#retryAfter(peerPollIntervalMs), peerPollIntervalMs);
  }

  #ask<Question extends SurveyQuestion>(
    question: Question,
    members: readonly NodeId[],
    timeoutMs: Millis,
    done: (answers: SurveyAnswers<Question>) => void,
  ): void {
    const { now, surveys } = this.#deps;
    if (!surveys.ask(now(), question, timeoutMs, done, members)) done(new Map());
  }

  #retryAfter(delayMs: Millis): void {
    this.#nextAttemptAt = this.#deps.now() + delayMs;
  }
}
