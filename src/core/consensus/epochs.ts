/**
 * Consensus on the ring. Each epoch is one instance of single-decree Paxos among the voters of the
 * previous epoch. Ownership changes only through epochs. Reads and writes never wait for consensus.
 *
 * An epoch is one numbered version of the ring. A voter is a member that owns at least one
 * partition. A ring is decided once a majority of voters has accepted it under one ballot
 * (proposer.ts, acceptor.ts).
 *
 * Example: nodes 1, 2 and 3 are the voters of epoch 7, and node 3 is down. Node 1 proposes a ring
 * for epoch 8, and nodes 1 and 2 accept it. Node 1 saves the ring, installs it, and sends it to the
 * other members. When node 3 returns, the cluster may be at epoch 10. Node 3 then installs that
 * ring from a peer, and never sees epochs 8 and 9.
 *
 * A lagging node can safely skip to the newest epoch: peers announce only decided rings, and each
 * ring contains the full state. The node's votes for skipped epochs are harmless, because it
 * answers any request about a decided epoch with its current ring.
 *
 * `ring force` starts a new generation, which supersedes every epoch of older generations. By
 * running the command, an administrator declares that the unreachable voters are lost.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import { compare } from "../../../native-free-engine/base/bytes.ts";
import { failed } from "../../model/base/failure.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { resendMs } from "../../model/base/timeouts.ts";
import { checkRing, checkSuccessor } from "../../model/ring/check-ring.ts";
import { forceGeneration } from "../../model/ring/membership-changes.ts";
import { withReplicaEpochs } from "../../model/ring/replica-epochs.ts";
import { currentMemberIds, type RingState } from "../../model/ring/ring-state.ts";
import { decodeRing, encodeRing } from "../../protocol/codec/ring.ts";
import type { EpochMessage } from "../../protocol/messages.ts";
import type { NodeContext, Propose, RingCallback } from "../node-context.ts";
import { RingAcceptor } from "./acceptor.ts";
import { Proposer, votersOf } from "./proposer.ts";
import type { VoterPosition } from "./vote.ts";
import { VoteRecovery } from "./vote-recovery.ts";

export interface EpochDeps extends NodeContext {
  /**
   * True once a majority of voters has checked whether this node's data directory was rolled back.
   * The node must not vote earlier, because after a rollback it could vote twice in one epoch. A
   * decision needs a majority anyway, so the check does not reduce availability.
   */
  isRollbackChecked(): boolean;
  /** Called just before the write of a ring. */
  onSaving?(state: RingState): void;
  /** Installs a decided ring that is already on disk. Afterwards `ring()` must return that ring. */
  onDecided(state: RingState, now: Millis): void;
}

type VoteRequest = Extract<EpochMessage, { kind: "prepare" | "accept" }>;

export class Epochs {
  readonly #deps: EpochDeps;
  readonly #acceptor: RingAcceptor;
  readonly recovery: VoteRecovery;
  readonly #proposer: Proposer;
  /** The newest ring that is being written to disk. */
  #ringBeingSaved: RingState | undefined;
  #ringOfFailedSave: RingState | undefined;
  readonly #ringSentAt = new Map<NodeId, Millis>();
  readonly #ringRequestedAt = new Map<NodeId, Millis>();
  /**
   * Each peer's last request for a later epoch than the next one. A proposer's next request often
   * arrives while this node saves the previous ring, and would otherwise wait for a resend.
   */
  readonly #earlyRequests = new Map<NodeId, VoteRequest>();

  constructor(deps: EpochDeps) {
    this.#deps = deps;
    const onVotesLost = (epoch: number): void => this.recovery.begin(epoch);
    this.#acceptor = new RingAcceptor({ onVotesLost, ...deps });
    this.recovery = new VoteRecovery(deps, this.#acceptor);
    this.#proposer = new Proposer({
      acceptor: this.#acceptor,
      mayVote: () => this.#mayVote(),
      isRecovering: () => this.recovery.isRunning && deps.isRollbackChecked(),
      decide: (ring) => this.#saveAndInstallRing(ring, "decided"),
      ...deps,
    });
  }

  /** Loads the saved votes. The node neither votes nor proposes until they are loaded. */
  start(): void {
    this.#acceptor.start();
    this.recovery.start();
  }

  /**
   * Called after a rollback of the data directory. The node may have voted on any epoch, so it
   * abstains until every other voter has reported its vote.
   */
  startVoteRecovery(): void {
    this.recovery.begin(Number.POSITIVE_INFINITY);
    this.#proposer.abandonBallot();
  }

  tick(now: Millis): void {
    this.recovery.tick(now);
    this.#proposer.tick(now);
  }

  readonly propose: Propose = (...args) => this.#proposer.propose(...args);

  /**
   * Starts a new generation without the `lost` nodes, bypassing consensus. Calls `done` once the
   * ring is installed locally and sent to the survivors.
   */
  force(lost: readonly NodeId[], done: RingCallback): void {
    const next = forceGeneration(this.#deps.ring().state, lost);
    const problem = "kind" in next ? undefined : checkRing(next)[0];
    if ("kind" in next) done(next);
    else if (problem === undefined) {
      this.recovery.expectGeneration(next.generation);
      this.#saveAndInstallRing(withReplicaEpochs(this.#deps.ring(), next), "decided", done);
    } else done(failed("INTERNAL", `the forced ring would be invalid: ${problem}`));
  }

  /** Sends the ring to a peer that is behind, or requests it from a peer that is ahead. */
  onPeerEpoch(now: Millis, node: NodeId, epoch: number): void {
    const { state } = this.#deps.ring();
    if (epoch < state.epoch) this.#sendCurrentRing(now, node);
    else if (epoch > state.epoch) this.#requestRing(now, node);
  }

  receive(now: Millis, from: NodeId, message: EpochMessage): void {
    switch (message.kind) {
      case "prepare":
      case "accept":
        if (this.#admitVoteRequest(now, from, message)) this.#handleVoteRequest(now, from, message);
        return;
      case "promise":
        this.recovery.onPromise(from, message);
        this.#proposer.receive(now, from, message);
        return;
      case "rejected":
        this.recovery.onRejected(message);
        this.#proposer.receive(now, from, message);
        return;
      case "accepted":
        this.#proposer.receive(now, from, message);
        return;
      case "ring-ask":
        this.#sendCurrentRing(now, from);
        return;
      case "ring":
        this.#onPeerRing(now, from, message.state);
        return;
      default:
        unreachable(message);
    }
  }

  /**
   * True if this node may vote on the request, which must come from a current voter and be for the
   * next epoch. If either node has an outdated ring, sends or requests the newer ring instead.
   */
  #admitVoteRequest(now: Millis, from: NodeId, request: VoteRequest): boolean {
    const { epoch, ballot } = request;
    const { state } = this.#deps.ring();
    if (epoch > state.epoch + 1) {
      this.#earlyRequests.set(from, request);
      this.#requestRing(now, from);
    } else if (epoch <= state.epoch || !votersOf(state).includes(from))
      this.#sendCurrentRing(now, from);
    else return ballot.node === from && this.#mayVote();
    return false;
  }

  #mayVote(): boolean {
    return this.#acceptor.isLoaded && this.recovery.isDone && this.#deps.isRollbackChecked();
  }

  #handleVoteRequest(now: Millis, from: NodeId, message: VoteRequest): void {
    const { epoch, ballot } = message;
    const { effects } = this.#deps;
    const state = message.kind === "accept" ? message.state : undefined;
    const current = this.#deps.ring().state;
    const problem = state && (checkRing(state)[0] ?? checkSuccessor(current, state)[0]);
    if (problem !== undefined) {
      this.#logRejection("accept", from, problem);
      return;
    }
    this.#acceptor.vote(now, ballot, state, (reply) => {
      if (reply.kind === "rejected")
        effects.send(from, { kind: "rejected", epoch, ballot: reply.by });
      else if (state !== undefined) effects.send(from, { kind: "accepted", epoch, ballot });
      else effects.send(from, { kind: "promise", epoch, ballot, accepted: reply.accepted });
    });
  }

  #onPeerRing(now: Millis, from: NodeId, state: RingState): void {
    const installed = this.#deps.ring().state;
    const order = compareRings(state, installed);
    const problem = this.#validatePeerRing(state, installed);
    if (problem !== undefined) this.#logRejection("ring", from, problem);
    else if (order > 0) this.#saveAndInstallRing(state, "learnt");
    if (order < 0 && state.clusterId === installed.clusterId) this.#sendCurrentRing(now, from);
  }

  #validatePeerRing(state: RingState, installed: RingState): string | undefined {
    if (state.clusterId !== installed.clusterId)
      return `the ring is from cluster ${state.clusterId}`;
    if (state.generation < installed.generation)
      return `generation ${state.generation} is fenced off`;
    if (compareRings(state, installed) === 0) {
      const isSame = compare(encodeRing(state), encodeRing(installed)) === 0;
      return isSame ? undefined : `two different rings exist for epoch ${state.epoch}`;
    }
    if (state.n !== installed.n) return `n cannot change from ${installed.n} to ${state.n}`;
    if (state.owners.length !== installed.owners.length) return "the number of partitions differs";
    return checkRing(state)[0];
  }

  /** A newer ring that is being saved, or whose save has failed. */
  get unsavedRing(): RingState | undefined {
    return this.#ringBeingSaved ?? this.#ringOfFailedSave;
  }

  /** Undefined while this node may have forgotten a vote. */
  get position(): VoterPosition | undefined {
    if (!this.#mayVote()) return undefined;
    const unsaved = this.unsavedRing;
    if (unsaved !== undefined) return { epoch: unsaved.epoch, hasAcceptedNext: false };
    return { epoch: this.#deps.ring().state.epoch, hasAcceptedNext: this.#acceptor.hasAccepted };
  }

  /** True if the node knows a newer ring, but could not save and install it. */
  get isRingOutdated(): boolean {
    return this.#ringOfFailedSave !== undefined;
  }

  /** Saves the ring before installing it, so that a crash cannot revert to an older epoch. */
  #saveAndInstallRing(
    state: RingState,
    origin: "decided" | "learnt",
    done: RingCallback = () => {},
  ): void {
    // Skip this save if the same ring or a newer ring is already being written.
    if (this.#ringBeingSaved !== undefined && compareRings(state, this.#ringBeingSaved) <= 0) {
      done(failed("OVERLOADED", "another ring is being saved; try again"));
      return;
    }
    this.#ringBeingSaved = state;
    this.#deps.onSaving?.(state);
    const bytes = encodeRing(state);
    this.#deps.effects.store({ kind: "save-meta", name: "ring", bytes }, (outcome, later) => {
      if (this.#ringBeingSaved === state) this.#ringBeingSaved = undefined;
      this.#ringOfFailedSave = outcome.kind === "failed" ? state : undefined;
      if (outcome.kind === "failed") {
        this.#deps.effects.notice({ kind: "refused", what: "ring", why: outcome.message });
        this.#proposer.onSaveFailed(later);
        done(failed("LOG_FAILED", `cannot save the ring: ${outcome.message}`));
      } else {
        // Install a decoded copy of the ring. All rings then have the same V8 object shapes, so the
        // code that reads them stays optimized.
        this.#installRing(later, decodeRing(bytes) ?? state, origin);
        done(this.#deps.ring().state);
      }
    });
  }

  #installRing(now: Millis, state: RingState, origin: "decided" | "learnt"): void {
    const before = this.#deps.ring().state;
    if (compareRings(state, before) <= 0) return;
    // Notify departing members first, because installing the ring closes their connections.
    const departing = new Set(currentMemberIds(before));
    for (const node of currentMemberIds(state)) departing.delete(node);
    if (origin === "decided") for (const node of departing) this.#sendRing(node, state);
    this.#deps.onDecided(state, now);
    this.recovery.onGenerationInstalled(state.generation);
    this.#ringSentAt.clear();
    this.#ringRequestedAt.clear();
    // The deciding node may not reach a peer with a cut link. Others that miss the ring get it by gossip.
    for (const node of currentMemberIds(state))
      if (origin === "decided" || this.#deps.peers.hasCutLink(node))
        this.#sendCurrentRing(now, node);
    this.#proposer.onInstalled(now, before);
    const early = [...this.#earlyRequests];
    this.#earlyRequests.clear();
    if (state.generation !== before.generation) return;
    for (const [from, request] of early) this.receive(now, from, request);
  }

  #sendCurrentRing(now: Millis, node: NodeId): void {
    if (passesRateLimit(this.#ringSentAt, node, now)) this.#sendRing(node, this.#deps.ring().state);
  }

  #sendRing(node: NodeId, state: RingState): void {
    if (node !== this.#deps.self) this.#deps.effects.send(node, { kind: "ring", state });
  }

  #requestRing(now: Millis, node: NodeId): void {
    if (passesRateLimit(this.#ringRequestedAt, node, now))
      this.#deps.effects.send(node, { kind: "ring-ask" });
  }

  #logRejection(what: string, from: NodeId, why: string): void {
    this.#deps.effects.notice({ kind: "refused", what: `${what} of node ${from}`, why });
  }
}

function compareRings(a: RingState, b: RingState): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}

function passesRateLimit(last: Map<NodeId, Millis>, node: NodeId, now: Millis): boolean {
  const at = last.get(node);
  if (at !== undefined && now - at < resendMs) return false;
  last.set(node, now);
  return true;
}
