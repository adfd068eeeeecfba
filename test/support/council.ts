/**
 * Runs epoch consensus on a simulated network and disks. Messages are dropped, duplicated and
 * reordered, and a crash loses unfinished saves. Checks that all installed rings and durable votes
 * agree on one ring per epoch.
 */

import type { Failed } from "../../src/core/base/failure.ts";
import { type Random, seededRandom } from "../../src/core/base/random.ts";
import { Epochs } from "../../src/core/consensus/epochs.ts";
import { type ProposedChange, votersOf } from "../../src/core/consensus/proposer.ts";
import { compareBallots, decodeVote } from "../../src/core/consensus/vote.ts";
import type { EffectSink, StoreOutcome, StoreWork } from "../../src/core/events.ts";
import type { EpochMessage, Message } from "../../src/core/messages.ts";
import { decodeRing, encodeRing } from "../../src/core/protocol/ring.ts";
import { checkRing } from "../../src/core/ring/check-ring.ts";
import { planOwners } from "../../src/core/ring/planner.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import type { Member, RingState } from "../../src/core/ring/ring-state.ts";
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

interface Seat {
  readonly id: number;
  readonly meta: Map<string, Uint8Array>;
  state: RingState;
  epochs: Epochs | undefined;
  life: number;
  /** Completion time of the last queued save. Saves complete in order. */
  savedUntil: number;
}

export interface CouncilOptions {
  readonly seed: number;
  readonly members: number;
  readonly loss?: number;
  readonly repeat?: number;
  readonly delayMsMax?: number;
  readonly saveMsMax?: number;
  /** Whether to start a node for each member that an epoch adds. Default: true. */
  readonly seatsNewcomers?: boolean;
}

export class Council {
  now = 1_000;
  readonly random: Random;
  readonly seats = new Map<number, Seat>();
  /** Every decided ring, keyed by "generation/epoch". */
  readonly history = new Map<string, RingState>();
  readonly notices: string[] = [];
  readonly faults: string[] = [];
  messages = 0;
  loss: number;
  failsSaves: (seat: number, name: string) => boolean = () => false;
  isCut: (from: number, to: number) => boolean = () => false;
  readonly #options: Required<CouncilOptions>;
  readonly #events: { at: number; run: () => void }[] = [];
  readonly #ballots = new Map<string, number>();
  readonly #accepted = new Map<string, Map<string, Set<number>>>();

  constructor(options: CouncilOptions) {
    const filled = { loss: 0, repeat: 0, delayMsMax: 5, saveMsMax: 5, seatsNewcomers: true };
    this.#options = { ...filled, ...options };
    this.loss = this.#options.loss;
    this.random = seededRandom(options.seed);
    const ids = Array.from({ length: options.members }, (_, i) => i + 1);
    const state = ringOf(ids.map((id) => memberOf(id)));
    this.history.set(nameOf(state), state);
    for (const id of ids) this.seat(id, state);
  }

  get live(): readonly Seat[] {
    return [...this.seats.values()].filter(({ epochs }) => epochs !== undefined);
  }

  get newest(): RingState {
    const epochOf = ({ generation, epoch }: RingState): number => generation * 1e6 + epoch;
    return [...this.history.values()].reduce((a, b) => (epochOf(b) > epochOf(a) ? b : a));
  }

  seat(id: number, state: RingState): void {
    const meta = new Map([["ring", encodeRing(state)]]);
    this.seats.set(id, { id, meta, state, epochs: undefined, life: 0, savedUntil: 0 });
    this.start(id);
  }

  start(id: number): void {
    const seat = this.#seat(id);
    const saved = seat.meta.get("ring");
    const state = saved === undefined ? undefined : decodeRing(saved);
    if (state === undefined) throw new Error(`node ${id} has no stored ring`);
    seat.state = state;
    seat.life += 1;
    seat.savedUntil = this.now;
    seat.epochs = new Epochs({
      ...stubContext(),
      isRollbackChecked: () => true,
      self: id,
      out: this.#outOf(seat),
      random: seededRandom(this.#options.seed * 1_000 + id * 10 + seat.life),
      ring: () => new Ring(seat.state, id),
      onDecided: (next) => this.#installed(seat, next),
    });
    seat.epochs.start();
  }

  crash(id: number): void {
    const seat = this.#seat(id);
    seat.epochs = undefined;
    seat.life += 1;
  }

  /**
   * Sets `outcome` on the returned object when the proposal completes, unless the node crashes
   * first.
   */
  propose(id: number, change: ProposedChange, timeoutMs = 5_000): { outcome?: RingState | Failed } {
    const box: { outcome?: RingState | Failed } = {};
    const done = (outcome: RingState | Failed): void => {
      if (box.outcome !== undefined) this.faults.push("proposal callback was called twice");
      box.outcome = outcome;
    };
    this.#seat(id).epochs?.propose(this.now, change, done, timeoutMs);
    return box;
  }

  receive(id: number, from: number, message: EpochMessage): void {
    this.#seat(id).epochs?.receive(this.now, from, message);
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
        if (from === to || this.isCut(from, to) || this.#happens(this.loss)) continue;
        epochs?.onPeerEpoch(this.now, from, state.epoch);
      }
    }
  }

  #outOf(seat: Seat): EffectSink {
    const { life } = seat;
    return {
      send: (to, message) => {
        if (seat.life !== life) return;
        this.#watch(seat, message as EpochMessage);
        this.#send(seat.id, to, message);
      },
      store: (work, then) => this.#store(seat, work, then),
      notice: (notice) => {
        if (notice.kind === "refused") this.notices.push(`${notice.what}: ${notice.why}`);
      },
    };
  }

  /**
   * Checks that no ballot is reused after a restart and that votes are durable before they are
   * sent.
   */
  #watch(seat: Seat, message: EpochMessage): void {
    if (message.kind === "prepare") {
      const { epoch, ballot } = message;
      const name = `${epoch}/${ballot.round}.${ballot.node}`;
      const life = this.#ballots.get(name) ?? seat.life;
      if (life !== seat.life) this.faults.push(`ballot ${name} was reused after a crash`);
      this.#ballots.set(name, life);
    } else if (message.kind === "promise" || message.kind === "accepted") {
      const bytes = seat.meta.get("vote");
      const vote = bytes === undefined ? undefined : decodeVote(bytes);
      const ballot = message.kind === "promise" ? vote?.promised : vote?.accepted?.ballot;
      const isLater = vote !== undefined && vote.epoch > message.epoch;
      const isBehind = ballot === undefined || compareBallots(ballot, message.ballot) < 0;
      if (!isLater && isBehind)
        this.faults.push(`node ${seat.id} sent a vote before it was durable`);
    }
  }

  #send(from: number, to: number, message: Message): void {
    this.messages += 1;
    const copies = this.#happens(this.#options.repeat) ? 2 : 1;
    for (let i = 0; i < copies; i++) {
      if (this.#happens(this.loss)) continue;
      this.#after(this.random.below(this.#options.delayMsMax + 1), () => {
        const target = this.seats.get(to)?.epochs;
        if (!this.isCut(from, to)) target?.receive(this.now, from, message as EpochMessage);
      });
    }
  }

  #store(seat: Seat, work: StoreWork, then: (outcome: StoreOutcome, now: number) => void): void {
    const { life } = seat;
    const answer = (outcome: StoreOutcome): void => {
      if (seat.life === life) then(outcome, this.now);
    };
    if (work.kind === "load-meta") {
      const bytes = seat.meta.get(work.name);
      this.#after(1, () => answer({ kind: "meta", bytes }));
    } else if (work.kind === "save-meta") {
      const took = this.random.below(this.#options.saveMsMax + 1);
      seat.savedUntil = Math.max(seat.savedUntil, this.now) + took;
      this.#after(seat.savedUntil - this.now, () => {
        if (seat.life !== life) return;
        if (this.failsSaves(seat.id, work.name)) {
          answer({ kind: "failed", code: "IO", message: "no disk", applied: "no" });
          return;
        }
        seat.meta.set(work.name, work.bytes);
        if (work.name === "vote") this.#voted(seat, work.bytes);
        answer({ kind: "durable" });
      });
    }
  }

  #installed(seat: Seat, state: RingState): void {
    seat.state = state;
    this.#compare(state, `node ${seat.id}`);
    for (const fault of checkRing(state)) this.faults.push(`epoch ${state.epoch}: ${fault}`);
    const saved = seat.meta.get("ring");
    const savedEpoch = saved === undefined ? 0 : (decodeRing(saved)?.epoch ?? 0);
    if (savedEpoch < state.epoch) this.faults.push(`epoch ${state.epoch} is not durable`);
    if (!this.#options.seatsNewcomers) return;
    for (const { id } of state.members) if (!this.seats.has(id)) this.seat(id, state);
  }

  /**
   * A ring is decided once a majority durably accepts it under one ballot, even if no node has
   * learned the result.
   */
  #voted(seat: Seat, bytes: Uint8Array): void {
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
    byState.set(text, voters.add(seat.id));
    if (byState.size > 1) this.faults.push(`two different rings were accepted under ballot ${key}`);
    if (voters.size > votersOf(before).length / 2) this.#compare(state, `votes under ${key}`);
  }

  #compare(state: RingState, whose: string): void {
    const known = this.history.get(nameOf(state));
    if (known === undefined) this.history.set(nameOf(state), state);
    else if (JSON.stringify(known) !== JSON.stringify(state)) {
      this.faults.push(`${whose}: conflicting ring for epoch ${nameOf(state)}`);
    }
  }

  #after(ms: number, run: () => void): void {
    this.#events.push({ at: this.now + ms, run });
  }

  #happens(chance: number): boolean {
    return chance > 0 && this.random.below(10_000) < chance * 10_000;
  }

  #seat(id: number): Seat {
    const seat = this.seats.get(id);
    if (seat === undefined) throw new Error(`unknown node ${id}`);
    return seat;
  }
}

function nameOf({ generation, epoch }: RingState): string {
  return `${generation}/${epoch}`;
}
