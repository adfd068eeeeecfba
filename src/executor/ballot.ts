/**
 * The ballot of the executor's versions. Each process start takes one above every promise of the node, and
 * saves it as the promise of all partitions just before its first write. The WAL keeps that order, so no
 * crash can leave a version of a ballot that the next start takes again.
 */

import { Term } from "../core/consistent/elections.ts";
import { encodePromises, promisesRecordName } from "../core/consistent/promises.ts";
import type { NodeId } from "../model/base/ids.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import { type Ballot, ballotAbove } from "../model/versions/ballots.ts";
import type { NewestRecords } from "../store/records/newest-records.ts";

export class ExecutorBallot {
  /** Issues the dots of all partitions. */
  term: Term;
  readonly #self: NodeId;
  readonly #ring: RingState;
  /** True from the write of the ballot, unless that write fails. */
  #isSaved = false;

  constructor(self: NodeId, ring: RingState, promised: Ballot) {
    this.#self = self;
    this.#ring = ring;
    this.term = this.#termAbove(promised);
  }

  raiseAbove(ballot: Ballot): void {
    this.term = this.#termAbove(ballot);
    this.#isSaved = false;
  }

  /** Call before each write. If the save fails, so do the writes behind it. */
  save(records: NewestRecords): void {
    if (this.#isSaved) return;
    this.#isSaved = true;
    const bytes = encodePromises(this.#ring.owners.map(() => this.term.ballot));
    records.writeMetadata(promisesRecordName, bytes).onEnd((failure) => {
      if (failure !== undefined) this.#isSaved = false;
    });
  }

  #termAbove(ballot: Ballot): Term {
    const { epoch } = this.#ring;
    return new Term(ballotAbove(ballot, epoch, this.#self), epoch, 0);
  }
}
