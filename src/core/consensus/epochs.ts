/**
 * Consensus on the ring. Each epoch is one instance of single-decree Paxos among the voters of the
 * previous epoch. Ownership changes only through epochs. Reads and writes never wait for consensus.
 *
 * A node may skip epochs. Peers announce only decided rings, the decided epochs of a generation
 * form a single chain, and each ring is a complete state. Votes for skipped epochs are harmless,
 * because the node answers any request about a decided epoch with its current ring.
 *
 * A forced generation supersedes every epoch of older generations, because an administrator has
 * declared their remaining voters lost.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import { compare } from "../../../native-free-engine/base/bytes.ts";
import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { EpochMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { decodeRing, encodeRing } from "../protocol/ring.ts";
import { checkRing, checkSuccessor } from "../ring/check-ring.ts";
import { forced } from "../ring/membership-changes.ts";
import { presentIn, type RingState } from "../ring/ring-state.ts";
import { Acceptor } from "./acceptor.ts";
import { type Change, Proposer, votersOf } from "./proposer.ts";
import { Recall } from "./vote-recovery.ts";

export interface EpochParts extends NodeContext {
  /**
   * True once a majority of voters has answered this node's rollback check. Before that, the node
   * could vote twice in one epoch. A decision needs a majority anyway, so the check does not reduce
   * availability.
   */
  knowsItself(): boolean;
  /** Called once the ring is durable. `ring()` must return it after this call. */
  onDecided(state: RingState, now: Millis): void;
}

type Question = Extract<EpochMessage, { kind: "prepare" | "accept" }>;

/** Minimum interval between sending the ring to, or requesting it from, the same peer. */
const repeatMs = 200;

export class Epochs {
  readonly #parts: EpochParts;
  readonly #acceptor: Acceptor;
  readonly #recall: Recall;
  readonly #proposer: Proposer;
  /** The newest state that is being saved. */
  #saving: RingState | undefined;
  readonly #toldAt = new Map<NodeId, Millis>();
  readonly #askedAt = new Map<NodeId, Millis>();

  constructor(parts: EpochParts) {
    this.#parts = parts;
    const state = (): RingState => parts.ring().state;
    this.#recall = new Recall({
      nextEpoch: () => state().epoch + 1,
      voters: () => votersOf(state()),
      restore: (ballot, accepted, then) => this.#acceptor.restore(ballot, accepted, then),
      ...parts,
    });
    const onForgotten = (epoch: number): void => this.#recall.begin(epoch);
    this.#acceptor = new Acceptor({ out: parts.out, state, onForgotten });
    this.#proposer = new Proposer({
      acceptor: this.#acceptor,
      state,
      mayVote: () => this.#mayVote(),
      decide: (ring) => this.#save(ring, "decided"),
      ...parts,
    });
  }

  /** Loads the saved votes. The node neither votes nor proposes until they are loaded. */
  start(): void {
    this.#acceptor.start();
    this.#recall.start();
  }

  /**
   * Called after a rollback of the data directory. The node may have voted on any epoch, so it
   * abstains until every other voter has reported its vote.
   */
  forgetVotes(): void {
    this.#recall.begin(Number.POSITIVE_INFINITY);
    this.#proposer.votesForgotten();
  }

  get hasForgottenVotes(): boolean {
    return !this.#recall.isOver;
  }

  /** Announces a forced generation, in which this node may vote without vote recovery. */
  expectForced(generation: number): void {
    this.#recall.expect(generation);
  }

  tick(now: Millis): void {
    this.#recall.tick(now);
    this.#proposer.tick(now);
  }

  /**
   * Calls `done` with the ring that contains the change, or with an error. `applied: "maybe"` means
   * that the outcome is unknown. `change` may run several times, on different rings.
   */
  propose(
    now: Millis,
    change: Change,
    done: (outcome: RingState | Failed) => void,
    timeoutMs: Millis,
  ): void {
    this.#proposer.propose(now, change, done, timeoutMs);
  }

  /**
   * Starts a new generation without the `lost` nodes, bypassing consensus. Calls `done` once the
   * ring is installed locally and sent to the survivors.
   */
  force(lost: readonly NodeId[], done: (outcome: RingState | Failed) => void): void {
    const next = forced(this.#parts.ring().state, lost);
    const fault = "kind" in next ? undefined : checkRing(next)[0];
    if ("kind" in next) done(next);
    else if (fault === undefined) {
      this.#recall.expect(next.generation);
      this.#save(next, "decided", done);
    } else done(failed("INTERNAL", `the forced ring would be invalid: ${fault}`));
  }

  /** Sends the ring to a peer that is behind, or requests it from a peer that is ahead. */
  seen(now: Millis, node: NodeId, epoch: number): void {
    const { state } = this.#parts.ring();
    if (epoch < state.epoch) this.#tell(now, node);
    else if (epoch > state.epoch) this.#ask(now, node);
  }

  receive(now: Millis, from: NodeId, message: EpochMessage): void {
    switch (message.kind) {
      case "prepare":
      case "accept":
        if (this.#mayAnswer(now, from, message)) this.#answer(now, from, message);
        return;
      case "promise":
        this.#recall.promised(from, message);
        this.#proposer.receive(now, from, message);
        return;
      case "rejected":
        this.#recall.rejected(message);
        this.#proposer.receive(now, from, message);
        return;
      case "accepted":
        this.#proposer.receive(now, from, message);
        return;
      case "ring-ask":
        this.#tell(now, from);
        return;
      case "ring":
        this.#learn(now, from, message.state);
        return;
      default:
        unreachable(message);
    }
  }

  /** The sender must be a current voter, and the request must be for the next epoch. */
  #mayAnswer(now: Millis, from: NodeId, { epoch, ballot }: Question): boolean {
    const { state } = this.#parts.ring();
    if (epoch > state.epoch + 1) this.#ask(now, from);
    else if (epoch <= state.epoch || !votersOf(state).includes(from)) this.#tell(now, from);
    else return ballot.node === from && this.#mayVote();
    return false;
  }

  #mayVote(): boolean {
    return this.#acceptor.isLoaded && this.#recall.isOver && this.#parts.knowsItself();
  }

  #answer(now: Millis, from: NodeId, message: Question): void {
    const { epoch, ballot } = message;
    const { out } = this.#parts;
    if (message.kind === "prepare") {
      this.#acceptor.prepare(now, ballot, (answer) => {
        if (answer.kind === "outdone") {
          out.send(from, { kind: "rejected", epoch, ballot: answer.by });
        } else out.send(from, { kind: "promise", epoch, ballot, accepted: answer.accepted });
      });
      return;
    }
    const { state } = message;
    const current = this.#parts.ring().state;
    const [fault] = [...checkRing(state), ...checkSuccessor(current, state)];
    if (fault !== undefined) {
      this.#refuse("accept", from, fault);
      return;
    }
    this.#acceptor.accept(now, { ballot, state }, (answer) => {
      if (answer.kind === "outdone") {
        out.send(from, { kind: "rejected", epoch, ballot: answer.by });
      } else out.send(from, { kind: "accepted", epoch, ballot });
    });
  }

  #learn(now: Millis, from: NodeId, state: RingState): void {
    const known = this.#parts.ring().state;
    const order = compareRings(state, known);
    const fault = this.#faultOf(state, known);
    if (fault !== undefined) this.#refuse("ring", from, fault);
    else if (order > 0) this.#save(state, "learnt");
    if (order < 0 && state.clusterId === known.clusterId) this.#tell(now, from);
  }

  #faultOf(state: RingState, known: RingState): string | undefined {
    if (state.clusterId !== known.clusterId) return `the ring is from cluster ${state.clusterId}`;
    if (state.generation < known.generation) return `generation ${state.generation} is fenced off`;
    if (compareRings(state, known) === 0) {
      const isSame = compare(encodeRing(state), encodeRing(known)) === 0;
      return isSame ? undefined : `two different rings exist for epoch ${state.epoch}`;
    }
    if (state.n !== known.n) return `n cannot change from ${known.n} to ${state.n}`;
    if (state.owners.length !== known.owners.length) return "the number of partitions differs";
    return checkRing(state)[0];
  }

  /** Persists the ring before installing it, so that a crash cannot undo an epoch that was used. */
  #save(
    state: RingState,
    how: "decided" | "learnt",
    done: (outcome: RingState | Failed) => void = () => {},
  ): void {
    // The write in progress has the same ring or a newer one.
    if (this.#saving !== undefined && compareRings(state, this.#saving) <= 0) {
      done(failed("OVERLOADED", "another ring is being saved; try again"));
      return;
    }
    this.#saving = state;
    const bytes = encodeRing(state);
    this.#parts.out.store({ kind: "save-meta", name: "ring", bytes }, (outcome, later) => {
      if (this.#saving === state) this.#saving = undefined;
      if (outcome.kind === "failed") {
        this.#parts.out.notice({ kind: "refused", what: "ring", why: outcome.message });
        this.#proposer.undecided(later);
        done(failed("LOG_FAILED", `cannot save the ring: ${outcome.message}`));
      } else {
        // Decoding gives every ring the same V8 object shapes, which avoids deoptimization.
        this.#install(later, decodeRing(bytes) ?? state, how);
        done(this.#parts.ring().state);
      }
    });
  }

  #install(now: Millis, state: RingState, how: "decided" | "learnt"): void {
    const before = this.#parts.ring().state;
    if (compareRings(state, before) <= 0) return;
    // Notify departing members first, because installing the ring closes their connections.
    const gone = new Set(presentIn(before));
    for (const node of presentIn(state)) gone.delete(node);
    if (how === "decided") for (const node of gone) this.#send(node, state);
    this.#parts.onDecided(state, now);
    this.#recall.entered(state.generation);
    this.#toldAt.clear();
    this.#askedAt.clear();
    // Peers that miss the broadcast catch up through gossip.
    if (how === "decided") for (const node of presentIn(state)) this.#tell(now, node);
    this.#proposer.installed(now, before);
  }

  #tell(now: Millis, node: NodeId): void {
    if (isDue(this.#toldAt, node, now)) this.#send(node, this.#parts.ring().state);
  }

  #send(node: NodeId, state: RingState): void {
    if (node !== this.#parts.self) this.#parts.out.send(node, { kind: "ring", state });
  }

  #ask(now: Millis, node: NodeId): void {
    if (isDue(this.#askedAt, node, now)) this.#parts.out.send(node, { kind: "ring-ask" });
  }

  #refuse(what: string, from: NodeId, why: string): void {
    this.#parts.out.notice({ kind: "refused", what: `${what} of node ${from}`, why });
  }
}

function compareRings(a: RingState, b: RingState): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}

function isDue(last: Map<NodeId, Millis>, node: NodeId, now: Millis): boolean {
  const at = last.get(node);
  if (at !== undefined && now - at < repeatMs) return false;
  last.set(node, now);
  return true;
}
