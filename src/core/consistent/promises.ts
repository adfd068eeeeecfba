/** The highest ballot that this node has promised for each partition, and its metadata record. */

import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis, Partition } from "../../model/base/ids.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import {
  type Ballot,
  ballotAfterRestore,
  fenceAbove,
  highestBallot,
  noBallot,
} from "../../model/versions/ballots.ts";
import { type Codec, list, storedRecord } from "../../protocol/codec/layout.ts";
import type { NodeContext } from "../node-context.ts";

export const promisesRecordName = "ballots";
const ballotCodec: Codec<Ballot> = { write: (w, one) => w.hex(one, 8), read: (r) => r.actor() };
const promisesRecord = storedRecord(1, list(ballotCodec, 8));

export interface PromisesDeps extends NodeContext {
  /** Its ballot counts as promised in every partition. It saves that promise before it writes. */
  readonly executor?: { readonly ballot: Ballot } | undefined;
}

export class Promises {
  readonly #deps: PromisesDeps;
  /** Undefined until loaded. Takes effect at once, although a reply must wait for the disk. */
  #promised: Ballot[] | undefined;
  #saved: readonly Ballot[] = [];
  #waiters: ((now: Millis, isSaved: boolean) => void)[] = [];
  #isSaving = false;
  #saveFailure: Failed | undefined;

  constructor(deps: PromisesDeps) {
    this.#deps = deps;
  }

  /** Calls `onLost` if the record exists but cannot be read. */
  load(onLost: (now: Millis) => void): void {
    this.#deps.effects.store({ kind: "load-meta", name: promisesRecordName }, (outcome, now) => {
      const bytes = outcome.kind === "meta" ? outcome.bytes : undefined;
      const saved = promisesRecord.decode(bytes);
      if (outcome.kind !== "meta" || (bytes && !saved)) onLost(now);
      this.#saved = saved ?? new Array<Ballot>(this.#deps.ring().partitions).fill(noBallot);
      this.#promised = [...this.#saved];
    });
  }

  get isLoaded(): boolean {
    return this.#promised !== undefined;
  }

  /** The error of the latest save, if it failed. */
  get saveFailure(): Failed | undefined {
    return this.#saveFailure;
  }

  of(partition: Partition): Ballot {
    const promised = this.#promised?.[partition] ?? noBallot;
    const lowest = this.#deps.executor?.ballot ?? noBallot;
    return promised > lowest ? promised : lowest;
  }

  /** Promises the ballot unless a higher one is promised. Returns true if the disk has that promise. */
  raise(partition: Partition, ballot: Ballot): boolean {
    if (this.#promised !== undefined && ballot > this.of(partition))
      this.#promised[partition] = ballot;
    return (this.#saved[partition] ?? noBallot) >= ballot;
  }

  get highest(): Ballot {
    return highestBallot([...(this.#promised ?? []), this.of(0)]);
  }

  /** Promises a ballot above this one in every partition, and calls `done` after the save. */
  raiseAllAbove(ballot: Ballot, done: () => void): void {
    const fence = fenceAbove(ballot);
    const areSaved = (this.#promised ?? []).map((_, partition) => this.raise(partition, fence));
    if (areSaved.includes(false)) this.save(done);
    else done();
  }

  /** Saves all promises. Calls that arrive during a save share the next one. */
  save(done: (now: Millis, isSaved: boolean) => void): void {
    this.#waiters.push(done);
    if (!this.#isSaving) this.#startSave();
  }

  #startSave(): void {
    const waiters = this.#waiters.splice(0);
    const promised = (this.#promised ?? []).map((_, partition) => this.of(partition));
    const bytes = promisesRecord.encode(promised);
    this.#isSaving = true;
    this.#deps.effects.store(
      { kind: "save-meta", name: promisesRecordName, bytes },
      (outcome, now) => {
        const isSaved = outcome.kind === "durable";
        if (isSaved) this.#saved = promised;
        this.#saveFailure =
          outcome.kind === "failed" ? failed(outcome.code, outcome.message) : undefined;
        for (const done of waiters) done(now, isSaved);
        this.#isSaving = false;
        if (this.#waiters.length > 0) this.#startSave();
      },
    );
  }
}

export function encodePromises(ballots: readonly Ballot[]): Uint8Array {
  return promisesRecord.encode(ballots);
}

/** Returns undefined if the record exists but cannot be read. */
export function highestPromiseIn(saved: Uint8Array | undefined): Ballot | undefined {
  const ballots = saved === undefined ? [] : promisesRecord.decode(saved);
  return ballots && highestBallot(ballots);
}

/**
 * Returns the record for a node that is restored from a checkpoint. The nodes' checkpoints are not
 * simultaneous, so one may hold writes of a ballot that a majority has not seen and would use again.
 */
export function promisesAfterRestore(
  saved: Uint8Array | undefined,
  ring: RingState,
  wallTime: Millis,
): Uint8Array {
  const highest = highestPromiseIn(saved) ?? noBallot;
  const ballot = ballotAfterRestore(highest, ring.epoch, wallTime);
  return promisesRecord.encode(ring.owners.map(() => ballot));
}
