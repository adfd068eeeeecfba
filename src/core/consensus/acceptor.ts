/**
 * The Paxos acceptor for epochs. It grants a promise or an accept only after the vote is durable,
 * so the vote still holds after a crash.
 */

import type { Millis } from "../base/ids.ts";
import type { EffectSink } from "../events.ts";
import type { Ballot } from "../messages.ts";
import type { RingState } from "../ring/ring-state.ts";
import {
  type Accepted,
  compareBallots,
  decodeVote,
  encodeVote,
  latestAccepted,
  noBallot,
  type Vote,
} from "./vote.ts";

export interface AcceptorParts {
  readonly out: EffectSink;
  /** Returns the installed ring. Votes apply to the next epoch. */
  state(): RingState;
  /** Called if the vote record is corrupt. The record may have held a vote for `epoch`. */
  onForgotten(epoch: number): void;
}

/** A rejection carries the higher ballot that the acceptor has promised. */
export type Answer =
  | { readonly kind: "granted"; readonly accepted: Accepted | undefined }
  | { readonly kind: "outdone"; readonly by: Ballot };
type Then = (answer: Answer, now: Millis) => void;

const metaName = "vote";

export class Acceptor {
  readonly #parts: AcceptorParts;
  #saved: Vote | undefined;
  #isLoaded = false;

  constructor(parts: AcceptorParts) {
    this.#parts = parts;
  }

  start(): void {
    this.#parts.out.store({ kind: "load-meta", name: metaName }, (outcome) => {
      if (outcome.kind === "meta" && outcome.bytes === undefined) this.#isLoaded = true;
      else if (outcome.kind === "meta" && outcome.bytes !== undefined) this.#load(outcome.bytes);
      else
        this.#parts.out.notice({
          kind: "refused",
          what: "vote",
          why: "cannot read the vote record",
        });
    });
  }

  get isLoaded(): boolean {
    return this.#isLoaded;
  }

  /** The highest ballot promised for the next epoch. */
  get promised(): Ballot {
    return this.#vote().promised;
  }

  prepare(now: Millis, ballot: Ballot, then: Then): void {
    const vote = this.#vote();
    const order = compareBallots(ballot, vote.promised);
    if (order < 0) then({ kind: "outdone", by: vote.promised }, now);
    else {
      const { accepted } = vote;
      const next = { ...vote, promised: ballot };
      this.#save(next, (later) => then({ kind: "granted", accepted }, later));
    }
  }

  accept(now: Millis, { ballot, state }: Accepted, then: Then): void {
    const vote = this.#vote();
    if (compareBallots(ballot, vote.promised) < 0) {
      then({ kind: "outdone", by: vote.promised }, now);
      return;
    }
    const accepted = { ballot, state };
    const next = { ...vote, promised: ballot, accepted };
    this.#save(next, (later) => then({ kind: "granted", accepted }, later));
  }

  /** Saves the vote that was recovered from the other voters (vote-recovery.ts). */
  restore(
    ballot: Ballot,
    accepted: Accepted | undefined,
    then: (isDurable: boolean) => void,
  ): void {
    const { generation, epoch } = this.#parts.state();
    const known = latestAccepted([accepted, this.#vote().accepted]);
    const vote = { generation, epoch: epoch + 1, promised: ballot, accepted: known };
    this.#save(
      vote,
      () => then(true),
      () => then(false),
    );
  }

  /** Returns the vote for the next epoch, ignoring a saved vote for a decided epoch. */
  #vote(): Vote {
    const { generation, epoch } = this.#parts.state();
    const saved = this.#saved;
    if (saved?.generation === generation && saved.epoch === epoch + 1) return saved;
    return { generation, epoch: epoch + 1, promised: noBallot, accepted: undefined };
  }

  /**
   * Updates memory first, so that requests during the write see the new vote. If the write fails,
   * the node still honours the vote, which at worst wastes a ballot.
   */
  #save(vote: Vote, then: (now: Millis) => void, orElse: () => void = () => {}): void {
    const { out } = this.#parts;
    this.#saved = vote;
    const bytes = encodeVote(vote);
    out.store({ kind: "save-meta", name: metaName, bytes }, (outcome, now) => {
      if (outcome.kind !== "failed") then(now);
      else {
        out.notice({ kind: "refused", what: "vote", why: outcome.message });
        orElse();
      }
    });
  }

  #load(bytes: Uint8Array): void {
    const vote = decodeVote(bytes);
    this.#isLoaded = true;
    this.#saved = vote;
    if (vote !== undefined) return;
    const epoch = this.#parts.state().epoch + 1;
    const why = `the vote record is corrupt; voting on epoch ${epoch} must wait for vote recovery`;
    this.#parts.out.notice({ kind: "refused", what: "vote", why });
    this.#parts.onForgotten(epoch);
  }
}
