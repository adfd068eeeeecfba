/**
 * Hands over and then deletes partitions that this node no longer holds. The handover sends an
 * owner any keys it lacks, because a coordinator with the old ring may have written only to this
 * node. The data is deleted after a grace period, in case the move was a mistake, and only if every
 * owner reports a complete replica.
 */

import type { ExchangePair } from "../anti-entropy/schedule.ts";
import type { Hash, Millis, NodeId, Partition } from "../base/ids.ts";
import type { NodeContext } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";

export const departedDefaults = {
  checkMs: 500,
  /** Delay before the handover, during which coordinators may still write with the old ring. */
  settleMs: 2_000,
  graceMs: 600_000,
};

export type DepartedTuning = Readonly<typeof departedDefaults>;

export interface DepartedParts extends NodeContext {
  readonly tuning: DepartedTuning;
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean;
  askFilled(node: NodeId, partitions: readonly Partition[]): void;
  /** Sends the peer the local keys that it lacks. */
  give(pair: ExchangePair, done: (isGiven: boolean) => void): void;
}

interface Foreign {
  readonly since: Millis;
  isGiven: boolean;
  isGiving: boolean;
  /** An empty partition can be dropped without asking its owners. */
  isEmpty: boolean;
}

/** Limit on concurrent handovers. */
const givesMax = 16;
/** Minimum interval between completeness queries to the owners. */
const askMs = 2_000;

export class Departed {
  readonly #parts: DepartedParts;
  #nextCheck: Millis = 0;
  /** After a restart this includes every partition not held, since any of them may have data. */
  readonly #foreign = new Map<Partition, Foreign>();
  readonly #dropped = new Set<Partition>();
  #waiting: [Partition, Foreign][] = [];
  #giving = 0;
  #isDropping = false;
  #askAt: Millis = 0;
  #ring: RingView | undefined;

  constructor(parts: DepartedParts) {
    this.#parts = parts;
  }

  tick(now: Millis): void {
    this.#watch(now);
    if (now < this.#nextCheck) return;
    this.#nextCheck = now + this.#parts.tuning.checkMs;
    if (this.#waiting.length === 0) this.#waiting = this.#due(now);
    this.#give();
    this.#drop(now);
  }

  /** True if the owners have received all local data of the partition. */
  isGiven(partition: Partition): boolean {
    return this.#dropped.has(partition) || this.#foreign.get(partition)?.isGiven === true;
  }

  #watch(now: Millis): void {
    const ring = this.#parts.ring();
    if (ring === this.#ring) return;
    this.#ring = ring;
    const held = new Set(ring.held());
    for (let partition = 0; partition < ring.partitions; partition++) {
      if (held.has(partition)) {
        this.#foreign.delete(partition);
        this.#dropped.delete(partition);
      } else if (!this.#foreign.has(partition) && !this.#dropped.has(partition)) {
        this.#foreign.set(partition, foreignSince(now));
      }
    }
  }

  #due(now: Millis): [Partition, Foreign][] {
    const isDue = ({ since, isGiven, isGiving }: Foreign): boolean =>
      !isGiven && !isGiving && now - since >= this.#parts.tuning.settleMs;
    return [...this.#foreign].filter(([, foreign]) => isDue(foreign)).reverse();
  }

  #give(): void {
    while (this.#giving < givesMax) {
      const next = this.#waiting.pop();
      if (next === undefined) return;
      const [partition, foreign] = next;
      // Skip a partition that this node has regained since it was queued.
      if (this.#foreign.get(partition) === foreign) this.#giveOne(partition, foreign);
    }
  }

  #giveOne(partition: Partition, foreign: Foreign): void {
    foreign.isGiving = true;
    this.#giving += 1;
    const done = (isGiven: boolean): void => {
      foreign.isGiving = false;
      foreign.isGiven ||= isGiven;
      this.#giving -= 1;
      // After a failure, wait for the next check instead of continuing at once.
      if (isGiven) this.#give();
    };
    const root = { kind: "tree", partition, level: "root", parents: [] } as const;
    this.#parts.out.store(root, (outcome) => {
      const own = outcome.kind === "tree" && outcome.ready ? outcome.hashes[0] : undefined;
      if (own === undefined) done(false);
      else if (isNothing(own)) {
        foreign.isEmpty = true;
        done(true);
      } else {
        const peer = this.#ownerFor(partition);
        if (peer === undefined) done(false);
        else this.#parts.give({ partition, peer }, done);
      }
    });
  }

  #ownerFor(partition: Partition): NodeId | undefined {
    const ring = this.#parts.ring();
    const live = ring.owners(partition).filter((node) => this.#parts.liveness.isLive(node));
    const near = live.filter((node) => ring.dcOf(node) === ring.dcOf(ring.self));
    return near[0] ?? live[0];
  }

  /** Drops one partition at a time, to limit the effect on requests. */
  #drop(now: Millis): void {
    if (this.#isDropping) return;
    const { out, tuning } = this.#parts;
    const due = [...this.#foreign].filter(
      ([, { since, isGiven }]) => isGiven && now - since >= tuning.graceMs,
    );
    const safe = due.find(([partition, foreign]) => this.#isSafe(now, partition, foreign));
    if (safe === undefined) {
      this.#askOwners(
        now,
        due.map(([partition]) => partition),
      );
      return;
    }
    const [partition, foreign] = safe;
    this.#isDropping = true;
    out.store({ kind: "drop-partition", partition }, (outcome, later) => {
      this.#isDropping = false;
      // The node may have regained the partition. A failed drop waits for another grace period.
      if (this.#foreign.get(partition) !== foreign) return;
      if (outcome.kind === "failed") {
        this.#foreign.set(partition, { ...foreignSince(later), isGiven: true });
        return;
      }
      this.#foreign.delete(partition);
      this.#dropped.add(partition);
      this.#drop(later);
    });
  }

  #askOwners(now: Millis, partitions: readonly Partition[]): void {
    if (now < this.#askAt) return;
    this.#askAt = now + askMs;
    const ring = this.#parts.ring();
    const byNode = new Map<NodeId, Partition[]>();
    for (const partition of partitions) {
      for (const node of ring.owners(partition)) {
        const asked = byNode.get(node) ?? [];
        asked.push(partition);
        byNode.set(node, asked);
      }
    }
    for (const [node, asked] of byNode) this.#parts.askFilled(node, asked);
  }

  #isSafe(now: Millis, partition: Partition, { isEmpty }: Foreign): boolean {
    const ring = this.#parts.ring();
    if (ring.holders(partition).includes(this.#parts.self)) return false;
    if (isEmpty) return true;
    if (ring.future(partition) !== undefined) return false;
    return ring.owners(partition).every((node) => this.#parts.isFilled(now, node, partition));
  }
}

function foreignSince(since: Millis): Foreign {
  return { since, isGiven: false, isGiving: false, isEmpty: false };
}

function isNothing({ high, low }: Hash): boolean {
  return high === 0 && low === 0;
}
