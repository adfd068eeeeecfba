/**
 * Elects this node as the leader of partitions. Any owner may do so at any time, so safety needs
 * neither failure detection nor clocks.
 *
 * 1. `claim`: the owners report their promises. A leader among them first finishes its writes, whose
 *    outcome it may not learn after it is fenced. The claim therefore also goes to the other nodes
 *    that may lead: recent owners, and data centres that share a quorum with this one in a move.
 *    An owner that follows a working leader refuses the claim, until the candidate has its verdict.
 *    The other owners relay the claim to a leader that the candidate cannot reach.
 * 2. `promise`: a majority promises a higher ballot. Only then does the leader read or write, so an
 *    owner that loses its disk can learn from the others every ballot that it has served.
 */

import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { peerTimeoutMs, retryMs } from "../../model/base/timeouts.ts";
import { isSameSet, unionOf } from "../../model/ring/check-ring.ts";
import { formerLeadersOf, rivalsOf } from "../../model/ring/move-rule.ts";
import type { RingView } from "../../model/ring/ring.ts";
import {
  type Ballot,
  ballotAbove,
  highestBallot,
  leaderOf,
  noBallot,
} from "../../model/versions/ballots.ts";
import type { Dot } from "../../model/versions/versions.ts";
import type { NodeContext, PeerView } from "../node-context.ts";
import { AbsentRevisions } from "./absent-revisions.ts";
import { hasLeader, refusableClaim } from "./acceptor.ts";
import type { Promises } from "./promises.ts";
import type { Round } from "./round.ts";
import type { Rounds } from "./rounds.ts";

export interface ElectionsDeps extends NodeContext {
  readonly rounds: Rounds;
  readonly promises: Promises;
  onElected(): void;
}

const tuning = {
  electionMs: 2_000,
  /** How long a leader may delay its reply to a claim. */
  stepDownMs: 600,
  /** The least time that its writes then get to finish, if a new term has used up `stepDownMs`. */
  drainMs: 200,
  /** A new leader ignores claims for this long, so that rivals each serve some requests. */
  termMsMin: 100,
  /**
   * It also ignores them for this many of its round trips: a key's first read and two writes. With
   * fewer, each step of a transaction needs an election. With more, the rival's steps wait longer.
   */
  termRoundTrips: 3,
  /** How long after a change of owners the earlier owners get claims. */
  formerOwnersMs: 10_000,
} as const;

/** One ballot of a leader in one partition. */
export class Term {
  readonly ballot: Ballot;
  readonly epoch: number;
  /** Until this time, the leader delays its reply to a claim. */
  readonly protectedUntil: Millis;
  readonly absentRevisions: AbsentRevisions;
  isEnded = false;
  /**
   * The `contactVersion` in which a majority last confirmed the ballot. After a change of contact, the
   * leader reads a majority before it writes. This keeps the promise that a node's recovery fails no call:
   * a fenced write loses a result of over 4 KiB, and has an unknown outcome if it has no ID.
   */
  confirmedIn = 0;
  #sequence = 0;

  constructor(ballot: Ballot, epoch: number, protectedUntil: Millis) {
    this.ballot = ballot;
    this.epoch = epoch;
    this.protectedUntil = protectedUntil;
    this.absentRevisions = new AbsentRevisions(ballot);
  }

  /** Whether the next dot will be above `dot`. */
  isAtOrAbove({ actor, counter }: Dot): boolean {
    return actor === this.ballot ? counter <= this.#sequence : actor < this.ballot;
  }

  /** Issues `count` dots, and returns the last. */
  nextDot(count = 1): Dot {
    this.#sequence += count;
    return { actor: this.ballot, counter: this.#sequence };
  }
}

class Leadership {
  term: Term | undefined;
  /** Identifies the running election. */
  election: { phase: "claim" | "promise"; readonly hasYielded: boolean } | undefined;
  /** The last election gave way to a candidate in another data centre. */
  hasYielded = false;
  formerOwners: { readonly nodes: readonly NodeId[]; readonly until: Millis } | undefined;
  notBefore: Millis = 0;
  writesInFlight = 0;
  /** The last claim was refused until its deadline, so the next one cannot be. */
  wasRefused = false;
}

interface Claim {
  readonly partition: Partition;
  readonly claimant: NodeId;
  readonly deadlineAt: Millis;
  /** When this node stopped starting writes for the claim. */
  steppedDownAt?: Millis;
  done(now: Millis): void;
}

export class Elections {
  readonly #deps: ElectionsDeps;
  readonly #partitions: Leadership[] = [];
  #claims: Claim[] = [];

  constructor(deps: ElectionsDeps) {
    this.#deps = deps;
  }

  /** Returns the term in which this node leads the partition, if any. */
  termOf(partition: Partition): Term | undefined {
    const term = this.#partitions[partition]?.term;
    if (term === undefined || term.isEnded || term.epoch !== this.#deps.ring().state.epoch)
      return undefined;
    return term.ballot === this.#deps.promises.of(partition) ? term : undefined;
  }

  get leaderCount(): number {
    return this.#partitions.filter((_, partition) => this.termOf(partition) !== undefined).length;
  }

  /** Starts an election, unless one is running or it is too early. */
  campaign(now: Millis, partition: Partition): void {
    const state = this.#stateOf(partition);
    if (state.election !== undefined || now < state.notBefore) return;
    // A waiting claimant goes first. Otherwise each candidate could delay its reply to the other.
    this.answerClaims(now);
    if (now < state.notBefore) return;
    const { rounds, ring, self, effects, load, peers } = this.#deps;
    const election: Leadership["election"] = { phase: "claim", hasYielded: state.hasYielded };
    state.hasYielded = false;
    const deadlineAt = now + tuning.electionMs;
    state.election = election;
    const lose = (at: Millis): void => {
      if (state.election === election) this.#backOff(at, state);
    };
    const promise = (at: Millis, ballot: Ballot, epoch: number): void =>
      void rounds.start(at, {
        request: { kind: "promise", id: rounds.nextId(), partition, ballot },
        // A promise may wait for a running save, and then for its own. These may be the first slow syncs.
        get deadlineAt() {
          return deadlineAt + Math.min(tuning.electionMs, 2 * load.commitMs);
        },
        // This node's own promise keeps it from using the ballot again after a restart.
        isDone: (_, round) =>
          round.hasMajority(ring()) && round.replyOf(ring(), self)?.status === "ok",
        onEnd: (later, round, isMet) => {
          if (!isMet || round.isFenced || state.election !== election) return lose(later);
          state.election = undefined;
          state.term = new Term(
            ballot,
            epoch,
            later + Math.max(tuning.termMsMin, tuning.termRoundTrips * (later - at)),
          );
          effects.notice({ kind: "elected", partition });
          this.#deps.onElected();
        },
      });
    const others = [...rivalsOf(ring(), partition), ...this.formerOwnersOf(now, partition)];
    const isFirst = (): boolean => peers.firstOwnerOf(partition) === self;
    // A node that is not first runs for requests that the first owner has failed.
    const isRefusable = isFirst() && others.length === 0 && !state.wasRefused;
    const isNeedless = (): boolean => isRefusable && !isFirst();
    // If only the epoch has ended this node's term, and a majority still has its ballot, no other node
    // leads. Waiting for the remaining owners would let one with a backlog stall the partition.
    // This node's own reply shows that its writes have finished.
    const lastBallot =
      state.term?.isEnded === false && others.length === 0 ? state.term.ballot : undefined;
    const hasNoRival = (at: Millis, round: Round): boolean =>
      (promisedIn(round) === lastBallot && round.replyOf(ring(), self) !== undefined) ||
      hasAllReplies(at, round, peers);
    rounds.start(now, {
      request: {
        kind: "claim",
        id: rounds.nextId(),
        partition,
        ballot: isRefusable ? refusableClaim : noBallot,
      },
      others,
      deadlineAt,
      isDone: (at, round) => isNeedless() || (round.hasMajority(ring()) && hasNoRival(at, round)),
      onEnd: (at, round, isMet) => {
        state.wasRefused = !isMet && round.votes.some(({ reply }) => reply?.failure === hasLeader);
        if (!isMet || isNeedless() || state.election !== election) return lose(at);
        const { epoch } = ring().state;
        const promised = highestBallot([promisedIn(round), this.#deps.promises.of(partition)]);
        election.phase = "promise";
        promise(at, ballotAbove(promised, epoch, self), epoch);
      },
    });
  }

  /** The partition's recent owners, which may still have writes in flight. Every claim goes to them. */
  formerOwnersOf(now: Millis, partition: Partition): readonly NodeId[] {
    const former = this.#partitions[partition]?.formerOwners;
    return former !== undefined && now < former.until ? former.nodes : [];
  }

  onRingChanged(now: Millis, previous: RingView): void {
    const ring = this.#deps.ring();
    // A former owner cannot win. Until its election timed out, it would delay its replies to claims.
    this.#partitions.forEach((state, partition) => {
      if (!ring.holds(partition)) state.election = undefined;
    });
    // The next epoch may give this node any partition, while a former owner still has writes in flight.
    for (let partition = 0; partition < ring.partitions; partition++) {
      if (isSameSet(previous.owners(partition), ring.owners(partition))) continue;
      const earlier = this.formerOwnersOf(now, partition);
      const nodes = unionOf(formerLeadersOf(previous, ring, partition), earlier);
      this.#stateOf(partition).formerOwners = { nodes, until: now + tuning.formerOwnersMs };
    }
  }

  /**
   * Handles a claim. Of two candidates, the earlier in the partition's owners continues. One in another
   * data centre serves other buckets, so this node gives way to it only in every second election.
   */
  stepDown(now: Millis, partition: Partition, claimant: NodeId, done: (now: Millis) => void): void {
    const state = this.#stateOf(partition);
    const { self, ring } = this.#deps;
    const owners = ring().owners(partition);
    const rank = owners.indexOf(claimant);
    const isLocal = ring().dcOf(claimant) === ring().dcOf(self);
    const mayYield = state.election?.phase === "claim" && (isLocal || !state.election.hasYielded);
    if (mayYield && rank >= 0 && rank < owners.indexOf(self)) {
      state.hasYielded = !isLocal;
      this.#backOff(now, state);
    }
    const claim: Claim = {
      partition,
      claimant,
      deadlineAt: now + tuning.stepDownMs,
      done: (at) => this.#relayClaim(at, partition, claimant, done),
    };
    if (!this.#tryAnswer(now, claim)) this.#claims.push(claim);
  }

  /**
   * Waits for a leader that the claimant cannot reach. Otherwise its writes in flight would be fenced.
   * Availability promises that they succeed beside one cut link, also when a move changes the leader.
   */
  #relayClaim(now: Millis, partition: Partition, claimant: NodeId, done: Claim["done"]): void {
    const { rounds, promises, peers } = this.#deps;
    const leader = leaderOf(promises.of(partition));
    const isLate = (): boolean => !peers.isWorthWaiting(leader, "disk");
    if (!peers.isRelay(claimant, leader) || isLate()) done(now);
    else
      rounds.start(now, {
        request: { kind: "claim", id: rounds.nextId(), partition, ballot: noBallot },
        only: leader,
        deadlineAt: now + tuning.stepDownMs + tuning.drainMs,
        isDone: (_, round) => round.voteOf(leader)?.reply !== undefined || isLate() || undefined,
        onEnd: done,
      });
  }

  onWriteStarted(partition: Partition): void {
    this.#stateOf(partition).writesInFlight += 1;
  }

  onWriteEnded(now: Millis, partition: Partition): void {
    if (--this.#stateOf(partition).writesInFlight === 0) this.answerClaims(now);
  }

  answerClaims(now: Millis): void {
    for (const claim of this.#claims.splice(0))
      if (!this.#tryAnswer(now, claim)) this.#claims.push(claim);
  }

  #tryAnswer(now: Millis, claim: Claim): boolean {
    const { partition, claimant, deadlineAt, done } = claim;
    const state = this.#stateOf(partition);
    const { term, election } = state;
    const isOwnClaim = claimant === this.#deps.self;
    const isOverdue = now >= deadlineAt;
    const isNew = election !== undefined || now < (this.termOf(partition)?.protectedUntil ?? 0);
    if (isNew && !isOwnClaim && !isOverdue) return false;
    if (term !== undefined) term.isEnded = true;
    if (!isOwnClaim) this.#backOff(now, state);
    claim.steppedDownAt ??= now;
    const mayWait = !isOverdue || now < claim.steppedDownAt + tuning.drainMs;
    if (state.writesInFlight > 0 && mayWait) return false;
    done(now);
    return true;
  }

  #backOff(now: Millis, state: Leadership): void {
    state.election = undefined;
    state.notBefore = now + retryMs / 2 + this.#deps.random.below(retryMs);
  }

  #stateOf(partition: Partition): Leadership {
    this.#partitions[partition] ??= new Leadership();
    return this.#partitions[partition];
  }
}

/** True once every awaited owner has accepted a claim, or has had enough time. */
export function hasAllReplies(now: Millis, round: Round, peers: PeerView): boolean {
  if (now - round.startedAt >= peerTimeoutMs) return true;
  // After a move, a node in its hold-down may have led until now, because no other owner could.
  const isFormerLeader = (node: NodeId): boolean =>
    round.spec.others?.includes(node) === true &&
    node === leaderOf(promisedIn(round)) &&
    peers.isWorthWaiting(node, "disk");
  return round.votes.every(
    ({ node, reply }) =>
      (reply !== undefined && reply.failure !== hasLeader) ||
      !(peers.isWorthWaiting(node, "handover") || isFormerLeader(node)),
  );
}

export function promisedIn({ votes }: Round): Ballot {
  return highestBallot(votes.map(({ reply }) => reply?.promised ?? noBallot));
}
