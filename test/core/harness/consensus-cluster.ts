/**
 * Runs the Paxos protocol for ring changes on a simulated network and simulated disks. The network
 * drops, duplicates and reorders messages, and a crash loses unfinished disk writes. The harness
 * checks that only one ring is decided for each epoch.
 */

import type { Failed } from "../../../src/core/base/failure.ts";
import { type Random, seededRandom } from "../../../src/core/base/random.ts";
import { Epochs } from "../../../src/core/consensus/epochs.ts";
import { votersOf } from "../../../src/core/consensus/proposer.ts";
import { compareBallots, decodeVote } from "../../../src/core/consensus/vote.ts";
import type { EffectSink, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import type { EpochMessage, Message } from "../../../src/core/messages.ts";
import type { RingChange } from "../../../src/core/node-context.ts";
import { decodeRing, encodeRing } from "../../../src/core/protocol/ring.ts";
import { checkRing } from "../../../src/core/ring/check-ring.ts";
import { planOwners } from "../../../src/core/ring/planner.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import type { Member, RingState } from "../../../src/core/ring/ring-state.ts";
import { stubContext } from "./node-context.ts";

export const clusterId = "5eed".repeat(8);
const tickMs = 10;

export function memberOf(id: number, more: Partial<Member> = {}): Member {
  const address = `n${id}:7400`;
  return { id, address, dc: "dc1", rack: "r1", weight: 1, state: "member", ...more };
}

/** Builds a ring at epoch 1 with all partitions assigned. */
export function ringOf(members: readonly Member[], partitions = 8, n = 3): RingState {
  const empty = Array.from({ length: partitions }, () => []);
  const owners = planOwners(members, n, empty);
  return {
    clusterId,
    generation: 1,
    epoch: 1,
    n,
    members,
    owners,
    moves: [],
    buckets: [],
    staged: [],
  };
}

interface ConsensusNode {
  readonly id: number;
  readonly meta: Map<string, Uint8Array>;
  state: RingState;
  epochs: Epochs | undefined;
  incarnation: number;
  /** Time at which the last queued disk write completes. Disk writes complete in order. */
  diskBusyUntil: number;
}

export interface ConsensusClusterOptions {
  readonly seed: number;
  readonly members: number;
  readonly loss?: number;
  readonly repeat?: number;
  readonly delayMsMax?: number;
  readonly saveMsMax?: number;
  /** Whether to start a node automatically when a ring change adds a member. Default: true. */
  readonly startsNewMembers?: boolean;
}

export class ConsensusCluster {
  now = 1_000;
  readonly random: Random;
  readonly nodes = new Map<number, ConsensusNode>();
  /** Every decided ring, keyed by "generation/epoch". */
  readonly history = new Map<string, RingState>();
  readonly notices: string[] = [];
  readonly violations: string[] = [];
  messages = 0;
  loss: number;
  shouldFailSave: (node: number, name: string) => boolean = () => false;
  isCut: (from: number, to: number) => boolean = () => false;
  readonly #options: Required<ConsensusClusterOptions>;
  readonly #events: { at: number; run: () => void }[] = [];
  readonly #ballots = new Map<string, number>();
  readonly #accepted = new Map<string, Map<string, Set<number>>>();

  constructor(options: ConsensusClusterOptions) {
    const defaults = { loss: 0, repeat: 0, delayMsMax: 5, saveMsMax: 5, startsNewMembers: true };
    this.#options = { ...defaults, ...options };
    this.loss = this.#options.loss;
    this.random = seededRandom(options.seed);
    const ids = Array.from({ length: options.members }, (_, i) => i + 1);
    const state = ringOf(ids.map((id) => memberOf(id)));
    this.history.set(epochKey(state), state);
    for (const id of ids) this.addNode(id, state);
  }

  get live(): readonly ConsensusNode[] {
    return [...this.nodes.values()].filter(({ epochs }) => epochs !== undefined);
  }

  get newest(): RingState {
    const epochOf = ({ generation, epoch }: RingState): number => generation * 1e6 + epoch;
    return [...this.history.values()].reduce((a, b) => (epochOf(b) > epochOf(a) ? b : a));
  }

  addNode(id: number, state: RingState): void {
    const meta = new Map([["ring", encodeRing(state)]]);
    this.nodes.set(id, { id, meta, state, epochs: undefined, incarnation: 0, diskBusyUntil: 0 });
    this.start(id);
  }

  start(id: number): void {
    const node = this.#node(id);
    const saved = node.meta.get("ring");
    const state = saved === undefined ? undefined : decodeRing(saved);
    if (state === undefined) throw new Error(`node ${id} has no stored ring`);
    node.state = state;
    node.incarnation += 1;
    node.diskBusyUntil = this.now;
    node.epochs = new Epochs({
      ...stubContext(),
      isRollbackChecked: () => true,
      self: id,
      effects: this.#effectSinkFor(node),
      random: seededRandom(this.#options.seed * 1_000 + id * 10 + node.incarnation),
      ring: () => new Ring(node.state, id),
      onDecided: (next) => this.#onDecided(node, next),
    });
    node.epochs.start();
  }

  crash(id: number): void {
    const node = this.#node(id);
    node.epochs = undefined;
    node.incarnation += 1;
  }

  /**
   * Proposes a ring change at node `id`. The `outcome` field of the returned object is set when the
   * proposal completes, and stays unset if the node crashes first.
   */
  propose(id: number, change: RingChange, timeoutMs = 5_000): { outcome?: RingState | Failed } {
    const box: { outcome?: RingState | Failed } = {};
    const done = (outcome: RingState | Failed): void => {
      if (box.outcome !== undefined) this.violations.push("proposal callback was called twice");
      box.outcome = outcome;
    };
    this.#node(id).epochs?.propose(this.now, change, done, timeoutMs);
    return box;
  }

  receive(id: number, from: number, message: EpochMessage): void {
    this.#node(id).epochs?.receive(this.now, from, message);
  }

  run(ms: number): void {
    const end = this.now + ms;
    while (this.now < end) {
      this.now += tickMs;
      const due = this.#events.filter(({ at }) => at <= this.now).sort((a, b) => a.at - b.at);
      for (const event of due) {
        this.#events.splice(this.#events.indexOf(event), 1);
        event.run();
      }
      for (const { epochs } of this.live) epochs?.tick(this.now);
      if (this.now % 1_000 === 0) this.#gossip();
    }
  }

  /** Simulates heartbeats, which announce each node's epoch to its peers. */
  #gossip(): void {
    for (const { id: from, state } of this.live) {
      for (const { id: to, epochs } of this.live) {
        if (from === to || this.isCut(from, to) || this.#chance(this.loss)) continue;
        epochs?.onPeerEpoch(this.now, from, state.epoch);
      }
    }
  }

  #effectSinkFor(node: ConsensusNode): EffectSink {
    const { incarnation } = node;
    return {
      send: (to, message) => {
        if (node.incarnation !== incarnation) return;
        this.#checkOutgoing(node, message as EpochMessage);
        this.#send(node.id, to, message);
      },
      store: (work, then) => this.#store(node, work, then),
      notice: (notice) => {
        if (notice.kind === "refused") this.notices.push(`${notice.what}: ${notice.why}`);
      },
    };
  }

  /**
   * Checks that no ballot is reused after a restart and that votes are durable before they are
   * sent.
   */
  #checkOutgoing(node: ConsensusNode, message: EpochMessage): void {
    if (message.kind === "prepare") {
      const { epoch, ballot } = message;
      const name = `${epoch}/${ballot.round}.${ballot.node}`;
      const incarnation = this.#ballots.get(name) ?? node.incarnation;
      if (incarnation !== node.incarnation)
        this.violations.push(`ballot ${name} was reused after a crash`);
      this.#ballots.set(name, incarnation);
    } else if (message.kind === "promise" || message.kind === "accepted") {
      const bytes = node.meta.get("vote");
      const vote = bytes === undefined ? undefined : decodeVote(bytes);
      const ballot = message.kind === "promise" ? vote?.promised : vote?.accepted?.ballot;
      const isLater = vote !== undefined && vote.epoch > message.epoch;
      const isBehind = ballot === undefined || compareBallots(ballot, message.ballot) < 0;
      if (!isLater && isBehind)
        this.violations.push(`node ${node.id} sent a vote before it was durable`);
    }
  }

  #send(from: number, to: number, message: Message): void {
    this.messages += 1;
    const copies = this.#chance(this.#options.repeat) ? 2 : 1;
    for (let i = 0; i < copies; i++) {
      if (this.#chance(this.loss)) continue;
      this.#schedule(this.random.below(this.#options.delayMsMax + 1), () => {
        const target = this.nodes.get(to)?.epochs;
        if (!this.isCut(from, to)) target?.receive(this.now, from, message as EpochMessage);
      });
    }
  }

  #store(
    node: ConsensusNode,
    work: StoreWork,
    then: (outcome: StoreOutcome, now: number) => void,
  ): void {
    const { incarnation } = node;
    const answer = (outcome: StoreOutcome): void => {
      if (node.incarnation === incarnation) then(outcome, this.now);
    };
    if (work.kind === "load-meta") {
      const bytes = node.meta.get(work.name);
      this.#schedule(1, () => answer({ kind: "meta", bytes }));
    } else if (work.kind === "save-meta") {
      const durationMs = this.random.below(this.#options.saveMsMax + 1);
      node.diskBusyUntil = Math.max(node.diskBusyUntil, this.now) + durationMs;
      this.#schedule(node.diskBusyUntil - this.now, () => {
        if (node.incarnation !== incarnation) return;
        if (this.shouldFailSave(node.id, work.name)) {
          answer({ kind: "failed", code: "IO", message: "no disk", applied: "no" });
          return;
        }
        node.meta.set(work.name, work.bytes);
        if (work.name === "vote") this.#onVoteSaved(node, work.bytes);
        answer({ kind: "durable" });
      });
    }
  }

  #onDecided(node: ConsensusNode, state: RingState): void {
    node.state = state;
    this.#checkAgreement(state, `node ${node.id}`);
    for (const fault of checkRing(state)) this.violations.push(`epoch ${state.epoch}: ${fault}`);
    const saved = node.meta.get("ring");
    const savedEpoch = saved === undefined ? 0 : (decodeRing(saved)?.epoch ?? 0);
    if (savedEpoch < state.epoch) this.violations.push(`epoch ${state.epoch} is not durable`);
    if (!this.#options.startsNewMembers) return;
    for (const { id } of state.members) if (!this.nodes.has(id)) this.addNode(id, state);
  }

  /**
   * Counts a durable vote and checks agreement. A ring is decided once a majority durably accepts
   * it under one ballot, even if no node has learned the result.
   */
  #onVoteSaved(node: ConsensusNode, bytes: Uint8Array): void {
    const vote = decodeVote(bytes);
    if (vote?.accepted === undefined) return;
    const { ballot, state } = vote.accepted;
    const before = this.history.get(`${vote.generation}/${vote.epoch - 1}`);
    if (before === undefined) return;
    const key = `${vote.generation}/${vote.epoch}/${ballot.round}.${ballot.node}`;
    const byState = this.#accepted.get(key) ?? new Map<string, Set<number>>();
    this.#accepted.set(key, byState);
    const text = JSON.stringify(state);
    const voters = byState.get(text) ?? new Set();
    byState.set(text, voters.add(node.id));
    if (byState.size > 1)
      this.violations.push(`two different rings were accepted under ballot ${key}`);
    if (voters.size > votersOf(before).length / 2)
      this.#checkAgreement(state, `votes under ${key}`);
  }

  #checkAgreement(state: RingState, source: string): void {
    const known = this.history.get(epochKey(state));
    if (known === undefined) this.history.set(epochKey(state), state);
    else if (JSON.stringify(known) !== JSON.stringify(state)) {
      this.violations.push(`${source}: conflicting ring for epoch ${epochKey(state)}`);
    }
  }

  #schedule(ms: number, run: () => void): void {
    this.#events.push({ at: this.now + ms, run });
  }

  #chance(chance: number): boolean {
    return chance > 0 && this.random.below(10_000) < chance * 10_000;
  }

  #node(id: number): ConsensusNode {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`unknown node ${id}`);
    return node;
  }
}

function epochKey({ generation, epoch }: RingState): string {
  return `${generation}/${epoch}`;
}
