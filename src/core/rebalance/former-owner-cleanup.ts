/**
 * Hands over and then deletes partitions that this node no longer holds. The handover copies
 * missing keys to a current owner, because a coordinator with the old ring may have written only to
 * this node. The data is kept for a grace period, in case the move was a mistake. It is then
 * deleted once every owner reports a complete replica.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import type { ExchangePair } from "../anti-entropy/schedule.ts";
import { groupBy } from "../base/group-by.ts";
import { type Millis, type NodeId, type Partition, zeroHash } from "../base/ids.ts";
import { peerPollIntervalMs } from "../base/timeouts.ts";
import { rootOf, rootQuery } from "../events.ts";
import type { CompletenessView, NodeContext } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { isSameHash } from "../versions/digest.ts";

export const formerOwnerDefaults = {
  checkMs: 500,
  /**
   * Delay before copying a partition to its new owner, so that writes routed by the old ring can
   * arrive first.
   */
  settleMs: 2_000,
  /** Minimum time to keep a partition's data after this node stops being its replica. */
  graceMs: 600_000,
};

export type FormerOwnerTuning = Readonly<typeof formerOwnerDefaults>;

export interface FormerOwnerCleanupDeps extends NodeContext, CompletenessView {
  readonly tuning: FormerOwnerTuning;
  /** Copies to the peer any keys of the partition that the peer lacks. */
  handOver(pair: ExchangePair, done: (isHandedOver: boolean) => void): void;
}

interface FormerReplica {
  /** When this node noticed that it is no longer a replica of the partition. */
  readonly releasedAt: Millis;
  isHandedOver: boolean;
  isHandingOver: boolean;
  /** An empty partition can be dropped without asking its owners. */
  isEmpty: boolean;
}

const handoversMax = 16;

export class FormerOwnerCleanup {
  readonly #deps: FormerOwnerCleanupDeps;
  #nextCheckAt: Millis = 0;
  /** Partitions to hand over and delete. At startup, every partition not assigned to this node. */
  readonly #formerReplicas = new Map<Partition, FormerReplica>();
  readonly #droppedPartitions = new Set<Partition>();
  #handoverQueue: [Partition, FormerReplica][] = [];
  #activeHandoverCount = 0;
  #isDropping = false;
  #nextQueryAt: Millis = 0;
  #ring: RingView | undefined;

  constructor(deps: FormerOwnerCleanupDeps) {
    this.#deps = deps;
  }

  tick(now: Millis): void {
    this.#syncWithRing(now);
    if (now < this.#nextCheckAt) return;
    this.#nextCheckAt = now + this.#deps.tuning.checkMs;
    if (this.#handoverQueue.length === 0) this.#handoverQueue = this.#dueHandovers(now);
    this.#startHandovers();
    this.#dropNext(now);
  }

  /** True if the owners have received all local data of the partition. */
  isHandedOver(partition: Partition): boolean {
    return (
      this.#droppedPartitions.has(partition) ||
      this.#formerReplicas.get(partition)?.isHandedOver === true
    );
  }

  #syncWithRing(now: Millis): void {
    const ring = this.#deps.ring();
    if (ring === this.#ring) return;
    this.#ring = ring;
    for (let partition = 0; partition < ring.partitions; partition++) {
      if (ring.holds(partition)) {
        this.#formerReplicas.delete(partition);
        this.#droppedPartitions.delete(partition);
      } else if (!this.#formerReplicas.has(partition) && !this.#droppedPartitions.has(partition)) {
        this.#formerReplicas.set(partition, newFormerReplica(now));
      }
    }
  }

  #dueHandovers(now: Millis): [Partition, FormerReplica][] {
    const isDue = ({ releasedAt, isHandedOver, isHandingOver }: FormerReplica): boolean =>
      !isHandedOver && !isHandingOver && now - releasedAt >= this.#deps.tuning.settleMs;
    return [...this.#formerReplicas].filter(([, replica]) => isDue(replica)).reverse();
  }

  #startHandovers(): void {
    while (this.#activeHandoverCount < handoversMax) {
      const next = this.#handoverQueue.pop();
      if (next === undefined) return;
      const [partition, replica] = next;
      // Skip a partition that this node has regained since it was queued.
      if (this.#formerReplicas.get(partition) === replica) this.#handOver(partition, replica);
    }
  }

  #handOver(partition: Partition, replica: FormerReplica): void {
    replica.isHandingOver = true;
    this.#activeHandoverCount += 1;
    const done = (isHandedOver: boolean): void => {
      assert(replica.isHandingOver, "each handover ends once");
      replica.isHandingOver = false;
      replica.isHandedOver ||= isHandedOver;
      this.#activeHandoverCount -= 1;
      // Start the next queued handover only after a success. After a failure, `tick` starts it.
      if (isHandedOver) this.#startHandovers();
    };
    this.#deps.effects.store(rootQuery(partition), (outcome) => {
      const localRoot = rootOf(outcome);
      if (localRoot === undefined) done(false);
      else if (isSameHash(localRoot, zeroHash)) {
        replica.isEmpty = true;
        done(true);
      } else {
        const peer = this.#pickHandoverTarget(partition);
        if (peer === undefined) done(false);
        else this.#deps.handOver({ partition, peer }, done);
      }
    });
  }

  #pickHandoverTarget(partition: Partition): NodeId | undefined {
    const ring = this.#deps.ring();
    const live = ring.owners(partition).filter((node) => this.#deps.peers.isUp(node, "disk"));
    const near = live.filter((node) => ring.dcOf(node) === ring.dcOf(ring.self));
    return near[0] ?? live[0];
  }

  /** Drops one partition at a time, to limit the effect on requests. */
  #dropNext(now: Millis): void {
    if (this.#isDropping) return;
    const { effects, tuning } = this.#deps;
    const due = [...this.#formerReplicas].filter(
      ([, { releasedAt, isHandedOver }]) => isHandedOver && now - releasedAt >= tuning.graceMs,
    );
    const safe = due.find(([partition, replica]) => this.#isSafeToDrop(now, partition, replica));
    if (safe === undefined) {
      const partitions = due.map(([partition]) => partition);
      this.#queryOwners(now, partitions);
      return;
    }
    const [partition, replica] = safe;
    assert(replica.isHandedOver, "a partition is handed over before it is dropped");
    assert(!this.#deps.ring().holds(partition), "a replica never drops its partition");
    this.#isDropping = true;
    effects.store({ kind: "drop-partition", partition }, (outcome, later) => {
      this.#isDropping = false;
      // Stop if the node has regained the partition. Retry a failed drop after another grace
      // period.
      if (this.#formerReplicas.get(partition) !== replica) return;
      if (outcome.kind === "failed") {
        this.#formerReplicas.set(partition, { ...newFormerReplica(later), isHandedOver: true });
        return;
      }
      this.#formerReplicas.delete(partition);
      this.#droppedPartitions.add(partition);
      this.#dropNext(later);
    });
  }

  #queryOwners(now: Millis, partitions: readonly Partition[]): void {
    if (now < this.#nextQueryAt) return;
    this.#nextQueryAt = now + peerPollIntervalMs;
    const byNode = groupBy(partitions, (partition) => this.#deps.ring().owners(partition));
    for (const [node, asked] of byNode) this.#deps.queryCompleteness(node, asked);
  }

  #isSafeToDrop(now: Millis, partition: Partition, { isEmpty }: FormerReplica): boolean {
    const ring = this.#deps.ring();
    if (ring.holds(partition)) return false;
    if (isEmpty) return true;
    if (ring.pendingOwners(partition) !== undefined) return false;
    return ring.owners(partition).every((node) => this.#deps.isComplete(now, node, partition));
  }
}

function newFormerReplica(releasedAt: Millis): FormerReplica {
  return { releasedAt, isHandedOver: false, isHandingOver: false, isEmpty: false };
}
