/**
 * Deletes a page of consistent keys on a sole member, for `clear`. The page is one store operation and
 * one sync, which saves each key its request, its read and its round.
 *
 * The store writes the same tombstones as ordinary deletes do, so versions, receipts, watches and late
 * writes need no rules of their own. Later requests of the page's keys wait in their queues meanwhile.
 * The caller sends an ordinary delete for each key that the page skips:
 * - The key has another request in progress, or a transaction's lock.
 * - This node has no term in the key's partition. The ordinary delete starts the election.
 * - The store has refused the tombstone, as on a disk without any space.
 *
 * The caller runs in the node's process and cannot lose the reply, so the deletes leave no receipts.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis, Partition } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { PageDelete, StampedDelete, StoreOutcome } from "../events.ts";
import type { NodeContext } from "../node-context.ts";
import type { KeyQueue } from "../requests/key-queues.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";
import { isSoleMember } from "../ring/ring-state.ts";
import { stampOf } from "../versions/ballots.ts";
import { lockSiblingOf } from "../versions/locks.ts";
import {
  compareDots,
  type Dot,
  isEmpty,
  type Versions,
  withoutBallots,
} from "../versions/versions.ts";
import type { Term } from "./elections.ts";
import type { Leader, LeaderDeps } from "./leader.ts";
import { type ReceiptOptions, Receipts } from "./receipts.ts";
import { recordOf } from "./register.ts";

export interface SoleDeletesDeps
  extends NodeContext,
    Pick<LeaderDeps, "elections" | "promises" | "receiptLimits" | "isComplete"> {
  readonly leader: Pick<Leader, "hold" | "release">;
}

interface HeldKey extends StampedDelete {
  /** The key's position in the caller's page. */
  readonly index: number;
  readonly partition: Partition;
  readonly queue: KeyQueue;
}

interface RunningPage {
  readonly call: PageDelete;
  readonly deadlineAt: Millis;
  readonly bucketEpoch: number;
  readonly epoch: number;
  readonly held: HeldKey[];
  readonly terms: Map<Partition, Term>;
  readonly isDeleted: boolean[];
}

export class SoleDeletes {
  readonly #deps: SoleDeletesDeps;
  readonly #running = new Set<RunningPage>();

  constructor(deps: SoleDeletesDeps) {
    this.#deps = deps;
  }

  get isIdle(): boolean {
    return this.#running.size === 0;
  }

  start(now: Millis, call: PageDelete): void {
    const { state } = this.#deps.ring();
    const consistency = consistentBucketsOf(state).get(call.bucket);
    const page: RunningPage = {
      call,
      deadlineAt: now + call.deadlineMs,
      bucketEpoch: consistency?.createdIn ?? 0,
      epoch: state.epoch,
      held: [],
      terms: new Map(),
      isDeleted: call.keys.map(() => false),
    };
    if (consistency !== undefined && !consistency.pending && isSoleMember(state, this.#deps.self))
      for (const [index, key] of call.keys.entries()) this.#holdKey(page, key, index);
    this.#running.add(page);
    this.#deleteFrom(now, page, 0);
  }

  tick(now: Millis): void {
    for (const page of this.#running) {
      if (!this.#deps.loop.hasExpired(now, page.deadlineAt)) continue;
      this.#end(now, page, uncertain(`the disk took over ${page.call.deadlineMs} ms`));
    }
  }

  #holdKey({ held, terms }: RunningPage, key: Key, index: number): void {
    const { ring, elections, isComplete, leader } = this.#deps;
    const partition = ring().partitionOf(key);
    let term = terms.get(partition);
    if (term === undefined) {
      term = isComplete(partition) ? elections.termOf(partition) : undefined;
      if (term === undefined) return;
      terms.set(partition, term);
      // After a join, the next leader waits for this write before it reads the partition.
      elections.onWriteStarted(partition);
    }
    const queue = leader.hold(key);
    if (queue !== undefined) held.push({ key, stamp: term.nextDot(), index, partition, queue });
  }

  /** The store may stop before the last key, to limit the memory that large values take. */
  #deleteFrom(now: Millis, page: RunningPage, from: number): void {
    const { effects, ring, wallTime, receiptLimits } = this.#deps;
    const deletes = page.held.slice(from);
    if (deletes.length === 0 || ring().state.epoch !== page.epoch) {
      this.#end(now, page, undefined);
      return;
    }
    const { bucketEpoch } = page;
    const options = { now, time: Math.floor(wallTime(now)), receiptLimits, bucketEpoch };
    const tombstoneOf = (stored: Versions, stamp: Dot) => tombstoneFor(stored, stamp, options);
    effects.store({ kind: "delete-batch", deletes, tombstoneOf }, (outcome, later) => {
      if (this.#running.has(page)) this.#onStored(later, page, from, outcome);
    });
  }

  #onStored(now: Millis, page: RunningPage, from: number, outcome: StoreOutcome): void {
    const { promises } = this.#deps;
    if (outcome.kind !== "deleted") {
      const failure = outcome.kind === "failed" ? outcome : uncertain("the store failed");
      this.#end(now, page, failed(failure.code, failure.message, { applied: "maybe" }));
      return;
    }
    for (const [i, isDeleted] of outcome.isDeleted.entries()) {
      const { index, partition, stamp } = page.held[from + i]!;
      page.isDeleted[index] = isDeleted;
      // A new leader stops waiting for a slow disk, and may have written the value again.
      if (isDeleted && stamp.actor < promises.of(partition)) {
        this.#end(now, page, uncertain("another leader was elected before the disk responded"));
        return;
      }
    }
    this.#deleteFrom(now, page, from + outcome.isDeleted.length);
  }

  #end(now: Millis, page: RunningPage, failure: Failed | undefined): void {
    const { leader, elections } = this.#deps;
    this.#running.delete(page);
    for (const { queue } of page.held) leader.release(queue);
    for (const partition of page.terms.keys()) elections.onWriteEnded(now, partition);
    page.call.done(failure ?? page.isDeleted);
  }
}

/** Returns undefined for a lock, a higher stamp or an ordinary bucket's versions, which the leader handles. */
export function tombstoneFor(
  stored: Versions,
  stamp: Dot,
  {
    now,
    time,
    receiptLimits,
    bucketEpoch,
  }: Omit<ReceiptOptions, "term"> & { readonly time: Millis },
): Versions | undefined {
  if (lockSiblingOf(stored) !== undefined || !isEmpty(withoutBallots(stored))) return undefined;
  if (stored.siblings.length === 0) return stored;
  if (compareDots(stampOf(stored)!, stamp) > 0) return undefined;
  const term = { ballot: stamp.actor };
  const receipts = new Receipts(stored, { now, term, receiptLimits, bucketEpoch });
  return recordOf(stored, [], stamp, time, receipts);
}

function uncertain(problem: string): Failed {
  return failed("WRITE_TIMEOUT", `${problem}; the keys may still be deleted`, { applied: "maybe" });
}
