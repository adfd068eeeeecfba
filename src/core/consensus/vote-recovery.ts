/**
 * Recovers Paxos votes after the vote record was corrupted or the data directory was rolled back.
 *
 * Voting twice could decide two rings for one epoch, so the node abstains until every other voter
 * has promised it a new ballot. The promises block all lower ballots and carry any ring that may
 * have been chosen. This also works with only two voters.
 *
 * If another voter is permanently lost, remove it while the rest still form a majority. Without a
 * majority, or if several recovering nodes wait for each other, use `ring force`. It announces a
 * new generation, in which no node can have voted yet (admin/force.ts).
 *
 * Record format: a version byte, then the last affected epoch as a varint (0 if unknown).
 */

import type { Millis, NodeId } from "../base/ids.ts";
import type { StoreOutcome } from "../events.ts";
import type { Ballot, EpochMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { Malformed, Reader } from "../protocol/reader.ts";
import { Writer } from "../protocol/writer.ts";
import { type Accepted, compareBallots, latestAccepted } from "./vote.ts";

export interface RecallParts extends NodeContext {
  nextEpoch(): number;
  voters(): readonly NodeId[];
  /** Saves the recovered vote and reports whether the write succeeded. */
  restore(ballot: Ballot, accepted: Accepted | undefined, then: (isDurable: boolean) => void): void;
}

type Promised = Extract<EpochMessage, { kind: "promise" }>;
type Rejected = Extract<EpochMessage, { kind: "rejected" }>;

interface Round {
  readonly epoch: number;
  readonly ballot: Ballot;
  readonly promises: Map<NodeId, Accepted | undefined>;
}

export const recallName = "recall";
const recordVersion = 1;
const unknown = 0;
/** A record that forces vote recovery, whatever the epoch. */
export const forgottenVotes = Uint8Array.of(recordVersion, unknown);
/** Epoch 1 is created without a vote, so it serves as the value for "no votes lost". */
const over = 1;
const repeatMs = 1_000;
/** Rounds are drawn at random below this bound, which makes reusing a lost ballot unlikely. */
const roundsMax = 1 << 30;

export class Recall {
  readonly #parts: RecallParts;
  #isLoaded = false;
  /** A generation that was announced to this process before being created. */
  #unborn: number | undefined;
  /** The last epoch for which a vote may be lost; Infinity if unknown. */
  #until = over;
  #round: Round | undefined;
  #isRestoring = false;
  #repeatAt: Millis = 0;

  constructor(parts: RecallParts) {
    this.#parts = parts;
  }

  start(): void {
    this.#parts.out.store({ kind: "load-meta", name: recallName }, (outcome) => {
      this.#until = Math.max(this.#until, untilIn(outcome));
      this.#isLoaded = true;
    });
  }

  /** True if no vote for the next epoch can have been lost. */
  get isOver(): boolean {
    return this.#isLoaded && this.#parts.nextEpoch() > this.#until;
  }

  /** Abstains from epochs up to and including `lastEpoch` until recovery completes. */
  begin(until: number): void {
    if (until <= this.#until) return;
    this.#until = until;
    this.#round = undefined;
    this.#save();
  }

  /** Lost votes predate this process, so none can belong to a generation that is created later. */
  expect(generation: number): void {
    this.#unborn = generation;
  }

  entered(generation: number): void {
    if (generation === this.#unborn) this.#end();
  }

  #end(): void {
    if (this.#until === over) return;
    this.#until = over;
    this.#save();
  }

  tick(now: Millis): void {
    if (!this.#isLoaded || this.isOver || this.#isRestoring || now < this.#repeatAt) return;
    this.#repeatAt = now + repeatMs;
    const { self, out, random } = this.#parts;
    const epoch = this.#parts.nextEpoch();
    if (!this.#parts.voters().includes(self)) return;
    if (this.#round?.epoch !== epoch) {
      const ballot = { round: 1 + random.below(roundsMax), node: self };
      this.#round = { epoch, ballot, promises: new Map() };
    }
    const { ballot, promises } = this.#round;
    for (const node of this.#others()) {
      if (!promises.has(node)) out.send(node, { kind: "prepare", epoch, ballot });
    }
    this.#judge(this.#round);
  }

  promised(from: NodeId, { epoch, ballot, accepted }: Promised): void {
    const round = this.#round;
    if (round?.epoch !== epoch || compareBallots(ballot, round.ballot) !== 0) return;
    round.promises.set(from, accepted);
    this.#judge(round);
  }

  /** Retries with a ballot above the competing one. */
  rejected({ epoch, ballot: by }: Rejected): void {
    const round = this.#round;
    if (round?.epoch !== epoch || compareBallots(by, round.ballot) <= 0) return;
    const next = by.round + 1 + this.#parts.random.below(16);
    this.#round = {
      epoch,
      ballot: { round: next, node: this.#parts.self },
      promises: new Map(),
    };
  }

  #judge(round: Round): void {
    const { epoch, ballot, promises } = round;
    if (this.#isRestoring || epoch !== this.#parts.nextEpoch()) return;
    if (!this.#others().every((node) => promises.has(node))) return;
    this.#isRestoring = true;
    const accepted = latestAccepted([...promises.values()]);
    this.#parts.restore(ballot, accepted, (isDurable) => {
      this.#isRestoring = false;
      this.#round = undefined;
      if (isDurable) this.#end();
    });
  }

  #others(): readonly NodeId[] {
    return this.#parts.voters().filter((node) => node !== this.#parts.self);
  }

  /** Ignores write errors. If the end of recovery is not saved, the next start repeats it. */
  #save(): void {
    const writer = new Writer(16);
    writer.u8(recordVersion);
    writer.varint(Number.isFinite(this.#until) ? this.#until : unknown);
    const bytes = writer.bytes.slice(0, writer.at);
    this.#parts.out.store({ kind: "save-meta", name: recallName, bytes }, () => {});
  }
}

/** Treats an unreadable record as votes lost for every epoch, which is the safe assumption. */
function untilIn(outcome: StoreOutcome): number {
  if (outcome.kind !== "meta") return Number.POSITIVE_INFINITY;
  if (outcome.bytes === undefined) return over;
  const reader = new Reader(outcome.bytes);
  try {
    if (reader.u8() !== recordVersion) return Number.POSITIVE_INFINITY;
    const until = reader.varint();
    reader.finish();
    return until === unknown ? Number.POSITIVE_INFINITY : until;
  } catch (error) {
    if (error instanceof Malformed) return Number.POSITIVE_INFINITY;
    throw error;
  }
}
