/**
 * The Paxos proposer for epochs. There is no leader: any voter may propose. A proposal is a
 * function of the current ring. If another proposal wins the epoch, the function is applied again
 * to the winning ring, so concurrent joins both succeed. A node runs its proposals one at a time,
 * one per epoch.
 */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Ballot, EpochMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { encodeRing } from "../protocol/ring.ts";
import { checkRing, checkSuccessor } from "../ring/check-ring.ts";
import { presentIn, type RingState } from "../ring/ring-state.ts";
import type { Acceptor } from "./acceptor.ts";
import { type Accepted, compareBallots, latestAccepted } from "./vote.ts";

/** Returns the next ring, the same object if there is nothing to change, or an error. */
export type Change = (state: RingState) => RingState | Failed;
type Done = (outcome: RingState | Failed) => void;
export type ProposerMessage = Extract<EpochMessage, { kind: "promise" | "accepted" | "rejected" }>;

export interface ProposerParts extends NodeContext {
  readonly acceptor: Acceptor;
  /** False while this node may have votes for the next epoch that it does not know of. */
  mayVote(): boolean;
  state(): RingState;
  /** Saves a ring that a majority accepted. Leads to `onInstalled` or `onSaveFailed`. */
  decide(state: RingState): void;
}

interface Proposal {
  readonly change: Change;
  readonly done: Done;
  readonly until: Millis;
  /** Encoded rings sent for this proposal in the current epoch. Any of them may still be chosen. */
  offered: Uint8Array[];
}

interface Attempt {
  readonly epoch: number;
  readonly ballot: Ballot;
  readonly promises: Map<NodeId, Accepted | undefined>;
  readonly accepts: Set<NodeId>;
  phase: "reserving" | "promising" | "accepting" | "deciding";
  /** The ring for phase 2: this node's proposal, or a ring accepted under an earlier ballot. */
  value: RingState | undefined;
  resendAt: Millis;
}

const proposalsMax = 64;
const resendMs = 250;
/** Timeout for saving the local promise, after which the proposer tries a new ballot. */
const reserveMsMax = 5_000;
const pauseMsMin = 50;
const pauseMsMax = 1_600;
/** `votersOf` runs on every tick. Uncached, it took 6 % of a node's CPU in a 40-node cluster. */
const votersIn = new WeakMap<RingState, readonly NodeId[]>();

export class Proposer {
  readonly #parts: ProposerParts;
  readonly #queue: Proposal[] = [];
  #attempt: Attempt | undefined;
  /** The highest ballot round seen in a rejection. */
  #round = 0;
  #losses = 0;
  #pausedUntil: Millis = 0;

  constructor(parts: ProposerParts) {
    this.#parts = parts;
  }

  propose(now: Millis, change: Change, done: Done, timeoutMs: Millis): void {
    if (this.#queue.length >= proposalsMax) {
      done(
        failed("OVERLOADED", `${proposalsMax} ring changes are already queued; try again later`),
      );
      return;
    }
    this.#queue.push({ change, done, until: now + timeoutMs, offered: [] });
    this.#advance(now);
  }

  receive(now: Millis, from: NodeId, message: ProposerMessage): void {
    const attempt = this.#attempt;
    const { epoch, ballot } = message;
    if (attempt === undefined || epoch !== attempt.epoch) return;
    if (message.kind === "rejected") this.#outdone(now, attempt, ballot);
    else if (compareBallots(ballot, attempt.ballot) !== 0 || !this.#voters().includes(from)) return;
    else if (message.kind === "promise") this.#promised(now, from, message.accepted);
    else this.#accepted(from);
  }

  tick(now: Millis): void {
    const late = this.#queue.filter(({ until }) => now >= until);
    for (const proposal of late) {
      if (proposal === this.#queue[0] && this.#attempt?.phase !== "deciding") {
        this.#attempt = undefined;
      }
      this.#end(proposal, this.#unavailable(proposal));
    }
    const attempt = this.#attempt;
    if (attempt === undefined) this.#advance(now);
    else if (now < attempt.resendAt) return;
    else if (attempt.phase === "reserving") this.undecided(now);
    else this.#send(now, attempt);
  }

  /** Called for every installed ring, including those that other nodes proposed. */
  installed(now: Millis, before: RingState): void {
    this.#attempt = undefined;
    this.#round = 0;
    this.#losses = 0;
    this.#pausedUntil = now;
    for (const proposal of [...this.#queue]) this.#settle(proposal, before);
    this.#advance(now);
  }

  /** Abandons the attempt. Phase 1 of the next attempt finds any ring that was already chosen. */
  undecided(now: Millis): void {
    this.#attempt = undefined;
    this.#pause(now);
  }

  /** Abandons the attempt, because its local vote may conflict with a vote that was lost. */
  votesForgotten(): void {
    if (this.#attempt?.phase !== "deciding") this.#attempt = undefined;
  }

  #advance(now: Millis): void {
    const { self, acceptor } = this.#parts;
    const [proposal] = this.#queue;
    if (proposal === undefined || this.#attempt !== undefined || now < this.#pausedUntil) return;
    const voters = this.#voters();
    if (!voters.includes(self)) {
      this.#end(proposal, failed("NOT_READY", `node ${self} is not a voter; use another node`));
      this.#advance(now);
      return;
    }
    if (!this.#parts.mayVote()) return;
    const round = Math.max(this.#round, acceptor.promised.round) + 1;
    const attempt: Attempt = {
      epoch: this.#parts.state().epoch + 1,
      ballot: { round, node: self },
      promises: new Map(),
      accepts: new Set(),
      phase: "reserving",
      value: undefined,
      resendAt: now + reserveMsMax,
    };
    this.#attempt = attempt;
    if (voters.length === 1) this.#choose(now, attempt);
    else this.#reserve(now, attempt);
  }

  /**
   * Persists the local promise before sending the ballot, so that a restarted node cannot reuse the
   * ballot for a different ring.
   */
  #reserve(now: Millis, attempt: Attempt): void {
    const { self, acceptor } = this.#parts;
    acceptor.prepare(now, attempt.ballot, (answer, later) => {
      if (this.#attempt !== attempt) return;
      if (answer.kind === "outdone") {
        this.#outdone(later, attempt, answer.by);
        return;
      }
      attempt.phase = "promising";
      this.#send(later, attempt);
      this.#promised(later, self, answer.accepted);
    });
  }

  #promised(now: Millis, from: NodeId, accepted: Accepted | undefined): void {
    const attempt = this.#attempt;
    if (attempt?.phase !== "promising") return;
    attempt.promises.set(from, accepted);
    if (this.#isMajority(attempt.promises.size)) this.#choose(now, attempt);
  }

  /** Picks the accepted ring with the highest ballot or, if there is none, this node's proposal. */
  #choose(now: Millis, attempt: Attempt): void {
    const state = this.#parts.state();
    const earlier = latestAccepted([...attempt.promises.values()]);
    const next = earlier?.state ?? this.#make(now, state);
    if (next === undefined) return;
    const faults = [...checkRing(next), ...checkSuccessor(state, next)];
    const [fault] = faults;
    if (fault !== undefined) {
      this.#parts.out.notice({ kind: "refused", what: "ring", why: fault });
      this.#attempt = undefined;
      this.#pause(now);
      const [proposal] = this.#queue;
      const message = `the change would produce an invalid ring: ${fault}`;
      if (earlier === undefined && proposal !== undefined) {
        this.#end(proposal, failed("INTERNAL", message));
      }
      return;
    }
    attempt.value = next;
    if (earlier === undefined) this.#queue[0]?.offered.push(encodeRing(next));
    if (this.#voters().length === 1) this.#decide(attempt);
    else this.#ask(now, attempt, next);
  }

  /** Returns undefined and finishes the proposal if the change fails or has no effect. */
  #make(now: Millis, state: RingState): RingState | undefined {
    const [proposal] = this.#queue;
    const outcome = proposal?.change(state);
    if (outcome !== undefined && !("kind" in outcome) && outcome !== state) return outcome;
    this.#attempt = undefined;
    if (proposal !== undefined && outcome !== undefined) this.#end(proposal, outcome);
    this.#advance(now);
    return undefined;
  }

  #ask(now: Millis, attempt: Attempt, value: RingState): void {
    attempt.phase = "accepting";
    this.#send(now, attempt);
    const { self, acceptor } = this.#parts;
    const { ballot } = attempt;
    acceptor.accept(now, { ballot, state: value }, (answer, later) => {
      if (this.#attempt !== attempt) return;
      if (answer.kind === "granted") this.#accepted(self);
      else this.#outdone(later, attempt, answer.by);
    });
  }

  #accepted(from: NodeId): void {
    const attempt = this.#attempt;
    if (attempt?.phase !== "accepting") return;
    attempt.accepts.add(from);
    if (this.#isMajority(attempt.accepts.size)) this.#decide(attempt);
  }

  #decide(attempt: Attempt): void {
    attempt.phase = "deciding";
    if (attempt.value !== undefined) this.#parts.decide(attempt.value);
  }

  /** Sends the current phase's request to the voters that have not replied. */
  #send(now: Millis, attempt: Attempt): void {
    const { epoch, ballot, phase, value, promises, accepts } = attempt;
    attempt.resendAt = now + resendMs;
    const { self, out } = this.#parts;
    for (const node of this.#voters()) {
      if (node === self) continue;
      if (phase === "promising" && !promises.has(node)) {
        out.send(node, { kind: "prepare", epoch, ballot });
      } else if (phase === "accepting" && !accepts.has(node) && value !== undefined) {
        out.send(node, { kind: "accept", epoch, ballot, state: value });
      }
    }
  }

  #outdone(now: Millis, attempt: Attempt, by: Ballot): void {
    this.#round = Math.max(this.#round, by.round);
    if (attempt.phase === "deciding" || compareBallots(by, attempt.ballot) <= 0) return;
    this.#attempt = undefined;
    this.#losses += 1;
    this.#pause(now);
  }

  /**
   * Randomized exponential backoff keeps competing proposers from preempting each other forever.
   */
  #pause(now: Millis): void {
    const ceiling = Math.min(pauseMsMax, pauseMsMin * 2 ** Math.min(this.#losses, 10));
    this.#pausedUntil = now + 1 + this.#parts.random.below(ceiling);
  }

  /** Finishes the proposal if the newly installed ring determines its outcome. */
  #settle(proposal: Proposal, before: RingState): void {
    const state = this.#parts.state();
    const { offered } = proposal;
    if (offered.length === 0) return;
    proposal.offered = [];
    const isNext = state.generation === before.generation && state.epoch === before.epoch + 1;
    if (isNext) {
      const bytes = encodeRing(state);
      if (offered.some((other) => compare(other, bytes) === 0)) this.#end(proposal, state);
      return;
    }
    // A skipped epoch may have contained this proposal. If the change is now a no-op, it succeeded.
    // If it now fails, the outcome is unknown. Otherwise it is proposed again.
    const outcome = proposal.change(state);
    if (outcome === state) this.#end(proposal, state);
    else if ("kind" in outcome) this.#end(proposal, { ...outcome, applied: "maybe" });
  }

  #unavailable({ offered }: Proposal): Failed {
    const message = "cannot change the ring: no voter quorum";
    const applied = offered.length > 0 ? "maybe" : "no";
    return failed("QUORUM_UNAVAILABLE", message, { applied });
  }

  #end(proposal: Proposal, outcome: RingState | Failed): void {
    const at = this.#queue.indexOf(proposal);
    if (at === -1) return;
    this.#queue.splice(at, 1);
    proposal.done(outcome);
  }

  #voters(): readonly NodeId[] {
    return votersOf(this.#parts.state());
  }

  #isMajority(count: number): boolean {
    return count > this.#voters().length / 2;
  }
}

/**
 * Returns the voters for the next epoch: the members that own a partition. A node that joined but
 * never started therefore cannot block a quorum.
 */
export function votersOf(ring: RingState): readonly NodeId[] {
  let voters = votersIn.get(ring);
  if (voters === undefined) {
    const owning = new Set(ring.owners.flat());
    voters = presentIn(ring).filter((id) => owning.has(id));
    votersIn.set(ring, voters);
  }
  return voters;
}
