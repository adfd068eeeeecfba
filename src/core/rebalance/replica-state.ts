/**
 * Tracks the state of each local replica, which determines whether its "not found" can be trusted.
 *
 * - `rebuilding`: the replica may lack acknowledged writes, because the node is a new owner or lost
 *   data. Only complete partitions are recorded, so a missing, stale or corrupt record can cause
 *   extra rebuilds but never skip one.
 * - `catching-up`: the replica is complete, but peers may still hold hints from before the node
 *   started.
 * - `current`: the replica is complete and catch-up has ended.
 *
 * A rebuild needs an exhaustive exchange with every live owner, and with enough owners to intersect
 * every write majority. A peer that is itself rebuilding counts only if all owners were synced.
 * Majorities are counted within the data centre, as quorums are. Writes from other data centres
 * arrive asynchronously.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { epochsPerGeneration } from "../base/limits.ts";
import type { ReplicaStatus as Level } from "../messages.ts";
import type { NodeContext, PendingRebuild, ReplicaStateView } from "../node-context.ts";
import type { RingState } from "../ring/ring-state.ts";
import { CatchUp } from "./catch-up.ts";
import { decodeFilled, encodeFilled } from "./replica-state-record.ts";

/**
 * Exchanges count toward a rebuild only after this delay following an epoch change. Until then,
 * coordinators with the old ring may omit the new owner from writes.
 */
const settleMs = 1_000;

export interface StandingParts extends NodeContext {
  readonly members: MembersView;
}

export interface MembersView {
  /** Returns the epoch that the node last reported. */
  epochOf(node: NodeId): number | undefined;
  /** True if the node recently reported a complete replica of the partition. */
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean;
  askFilled(node: NodeId, partitions: readonly Partition[]): void;
}

interface Visits {
  /** Only exchanges that started at or after this time count. */
  readonly since: Millis;
  /** Peers must have reached this epoch, or their writes may still omit this node. */
  readonly epoch: number;
  readonly peers: Set<NodeId>;
  /** When each peer was first known to have a complete replica. */
  readonly filled: Map<NodeId, Millis>;
  /** Peers that were known to be complete when their exchange started. */
  readonly whole: Set<NodeId>;
}

export const standingName = "standing";
const saveAgainMs = 1_000;
/**
 * Minimum interval between saves of completed rebuilds. Each save costs an fsync, and losing one
 * only repeats the exchanges after a restart.
 */
const saveFilledMs = 500;
/** Interval between checks for rebuilds that can finish because an owner went down. */
const lookMs = 100;
const askMs = 1_000;

export class Standing implements ReplicaStateView {
  readonly #parts: StandingParts;
  /** The ring that `#complete` and `#rebuilds` refer to. */
  #state: RingState | undefined;
  /** One flag per partition. Until the record is loaded, all replicas count as rebuilding. */
  #filled: Uint8Array | undefined;
  readonly #visits = new Map<Partition, Visits>();
  readonly #lostEarly = new Set<Partition>();
  readonly #catchUp: CatchUp;
  #isDirty = false;
  #isSaving = false;
  #saveAt: Millis = 0;
  #hasFilled = false;
  #saveFilledAt: Millis = 0;
  #lookAt: Millis = 0;
  #askAt: Millis = 0;

  constructor(parts: StandingParts) {
    this.#parts = parts;
    this.#catchUp = new CatchUp(parts);
  }

  start(now: Millis): void {
    this.#catchUp.start(now);
    this.#parts.out.store({ kind: "load-meta", name: standingName }, (outcome, later) => {
      const bytes = outcome.kind === "meta" ? outcome.bytes : undefined;
      this.#load(later, bytes);
    });
  }

  of(partition: Partition): Level {
    const ring = this.#parts.ring();
    // A fallback node has only some writes, so its "not found" is not authoritative.
    if (!ring.holders(partition).includes(ring.self)) return "catching-up";
    if (this.#filled?.[partition] !== 1) return "rebuilding";
    return this.#catchUp.isDone ? "current" : "catching-up";
  }

  /** Returns the number of rebuilding replicas, for this node's heartbeat. */
  filling(): number {
    // All replicas count as rebuilding until the record is loaded.
    if (this.#filled === undefined) return Math.max(1, this.#parts.ring().held().length);
    // A ring change that has not been processed yet may add rebuilds.
    const isAligned = this.#state === this.#parts.ring().state;
    return isAligned ? this.#visits.size : Math.max(1, this.#visits.size);
  }

  /** Yields each rebuild with the peers that it still needs, preferring the local data centre. */
  *pendingRebuilds(): IterableIterator<PendingRebuild> {
    for (const [partition, visits] of this.#visits) {
      const missing = (): readonly NodeId[] => this.#missing(partition, visits);
      // `peers` is lazy, because this runs many times a second and most callers do not read it.
      yield {
        partition,
        since: visits.since,
        get peers() {
          return missing();
        },
      };
    }
  }

  #missing(partition: Partition, { epoch, peers, filled, whole }: Visits): readonly NodeId[] {
    const ring = this.#parts.ring();
    const dc = ring.dcOf(ring.self);
    const isDue = (peer: NodeId): boolean =>
      (!peers.has(peer) || (filled.has(peer) && !whole.has(peer))) &&
      (this.#parts.members.epochOf(peer) ?? 0) >= epoch;
    const missing = this.#others(partition).filter(isDue);
    const isNear = (peer: NodeId): boolean =>
      ring.dcOf(peer) === dc && this.#parts.liveness.isLive(peer);
    const near = missing.filter(isNear);
    return near.length > 0 ? near : missing;
  }

  /** Records an exchange that fetched everything the peer had when the exchange started. */
  recordExchange(partition: Partition, peer: NodeId, begunAt: Millis): void {
    const visits = this.#visits.get(partition);
    if (visits === undefined || begunAt < visits.since) return;
    visits.peers.add(peer);
    if (begunAt >= (visits.filled.get(peer) ?? Number.POSITIVE_INFINITY)) visits.whole.add(peer);
    if (this.#isComplete(partition, visits)) this.#finish(partition);
  }

  /** Records that a member has no more hints for the incarnation that started at `since`. */
  noHints(now: Millis, from: NodeId, since: Millis): void {
    if (since !== this.#parts.started) return;
    this.#catchUp.hintsDelivered(from);
    this.#judgeCatchUp(now);
  }

  /** Starts a rebuild because the partition's data is lost or cannot be trusted. */
  lost(now: Millis, partition: Partition): void {
    if (this.#filled === undefined) {
      this.#lostEarly.add(partition);
      return;
    }
    this.#filled[partition] = 0;
    this.#isDirty = true;
    this.#visits.delete(partition);
    // Do not rebuild a partition that the node no longer holds.
    const ring = this.#parts.ring();
    if (ring.holders(partition).includes(ring.self)) this.#fill(now, partition);
    this.#save(now);
  }

  ringChanged(now: Millis): void {
    if (this.#filled === undefined || this.#state === undefined) return;
    if (this.#state === this.#parts.ring().state) return;
    this.#align(this.#state.epoch, now + settleMs);
    this.#save(now);
  }

  tick(now: Millis): void {
    if (this.#filled === undefined) return;
    this.ringChanged(now);
    if (now >= this.#lookAt) {
      this.#lookAt = now + lookMs;
      this.#askWhoIsFilled(now);
      // A rebuild may be able to finish because an unsynced owner went down.
      for (const [partition, visits] of this.#visits) {
        this.#hearWhoIsFilled(now, partition, visits);
        if (this.#isComplete(partition, visits)) this.#finish(partition);
      }
    }
    this.#judgeCatchUp(now);
    this.#save(now);
  }

  #load(now: Millis, bytes: Uint8Array | undefined): void {
    const { partitions, state } = this.#parts.ring();
    const record = decodeFilled(bytes, partitions);
    this.#filled = record?.filled ?? new Uint8Array(partitions);
    for (const partition of this.#lostEarly) this.#filled[partition] = 0;
    // The delay applies at startup too: peers may not have the epoch that added this node yet.
    this.#align(record?.epoch ?? state.epoch, now + settleMs);
    this.#judgeCatchUp(now);
    this.#save(now);
  }

  /** Updates the replica states, last valid in `epoch`, for the installed ring. */
  #align(epoch: number, since: Millis): void {
    const ring = this.#parts.ring();
    const filled = this.#filled;
    if (filled === undefined) return;
    const before = this.#state;
    this.#state = ring.state;
    this.#isDirty = true;
    // Discount the jump in epoch numbers that a forced generation adds.
    const leap = (ring.state.epoch - epoch) % epochsPerGeneration;
    const held = new Set(ring.held());
    for (let partition = 0; partition < ring.partitions; partition++) {
      // Skipped epochs may have removed the partition and given it back. For an owner with no
      // planned move, that takes three epochs: plan the move, complete it, and regain ownership.
      const isOwner = ring.owners(partition).includes(ring.self);
      const isSure =
        leap <= 1 || (leap === 2 && isOwner && wasToStay(before, partition, ring.self));
      if (!isSure || !held.has(partition)) {
        filled[partition] = 0;
        this.#visits.delete(partition);
      }
      if (held.has(partition)) this.#fill(since, partition);
    }
  }

  #fill(since: Millis, partition: Partition): void {
    if (this.#filled?.[partition] === 1) return;
    const known = this.#visits.get(partition);
    const { epoch } = this.#parts.ring().state;
    const none = { peers: new Set<NodeId>(), filled: new Map(), whole: new Set<NodeId>() };
    const visits = known ?? { since, epoch, ...none };
    if (this.#isComplete(partition, visits)) this.#finish(partition);
    else if (known === undefined) {
      this.#visits.set(partition, visits);
      this.#notice(partition);
    }
  }

  #finish(partition: Partition): void {
    if (this.#filled !== undefined) this.#filled[partition] = 1;
    this.#visits.delete(partition);
    this.#hasFilled = true;
    this.#notice(partition);
  }

  /**
   * With P owners in a data centre, syncing with ceil(P / 2) complete owners intersects every write
   * majority. The local replica counts as lost. If the local data centre has no other owner,
   * another data centre is used. Syncing with all owners always suffices, so rebuilds finish even
   * if every owner lost its data.
   */
  #isComplete(partition: Partition, { peers, whole }: Visits): boolean {
    const others = this.#others(partition);
    const { liveness } = this.#parts;
    if (others.some((peer) => !peers.has(peer) && liveness.isLive(peer))) return false;
    const ring = this.#parts.ring();
    const groupOf = (dc: string | undefined): readonly NodeId[] =>
      ring.owners(partition).filter((owner) => ring.dcOf(owner) === dc);
    const isMet = (group: readonly NodeId[]): boolean => {
      const askable = group.filter((owner) => owner !== ring.self);
      if (askable.every((peer) => peers.has(peer))) return true;
      return askable.filter((peer) => whole.has(peer)).length >= Math.ceil(group.length / 2);
    };
    const dc = ring.dcOf(ring.self);
    if (others.some((peer) => ring.dcOf(peer) === dc)) return isMet(groupOf(dc));
    const elsewhere = new Set(others.map((peer) => ring.dcOf(peer)));
    return others.length === 0 || [...elsewhere].some((other) => isMet(groupOf(other)));
  }

  /** Completeness matters only while an owner is down. Otherwise the rebuild syncs with all. */
  #askWhoIsFilled(now: Millis): void {
    if (now < this.#askAt) return;
    this.#askAt = now + askMs;
    const { liveness } = this.#parts;
    const asked = new Map<NodeId, Partition[]>();
    for (const partition of this.#visits.keys()) {
      const others = this.#others(partition);
      const live = others.filter((peer) => liveness.isLive(peer));
      if (live.length === others.length) continue;
      for (const peer of live) asked.set(peer, [...(asked.get(peer) ?? []), partition]);
    }
    for (const [peer, partitions] of asked) this.#parts.members.askFilled(peer, partitions);
  }

  #hearWhoIsFilled(now: Millis, partition: Partition, { filled }: Visits): void {
    for (const peer of this.#others(partition)) {
      if (!this.#parts.members.isFilled(now, peer, partition)) filled.delete(peer);
      else if (!filled.has(peer)) filled.set(peer, now);
    }
  }

  #others(partition: Partition): readonly NodeId[] {
    const { self } = this.#parts;
    return this.#parts
      .ring()
      .owners(partition)
      .filter((owner) => owner !== self);
  }

  #judgeCatchUp(now: Millis): void {
    if (this.#filled === undefined || !this.#catchUp.tryFinish(now)) return;
    for (const partition of this.#parts.ring().held()) this.#notice(partition);
  }

  #notice(partition: Partition): void {
    const standing = this.of(partition);
    this.#parts.out.notice({ kind: "standing", partition, standing });
  }

  #save(now: Millis): void {
    const isDue = this.#isDirty || (this.#hasFilled && now >= this.#saveFilledAt);
    if (!isDue || this.#isSaving || now < this.#saveAt) return;
    if (this.#filled === undefined || this.#state === undefined) return;
    this.#isDirty = false;
    this.#hasFilled = false;
    this.#saveFilledAt = now + saveFilledMs;
    this.#isSaving = true;
    const bytes = encodeFilled(this.#state.epoch, this.#filled);
    this.#parts.out.store({ kind: "save-meta", name: standingName, bytes }, (outcome, later) => {
      this.#isSaving = false;
      if (outcome.kind !== "failed") return;
      this.#isDirty = true;
      this.#saveAt = later + saveAgainMs;
    });
  }
}

/** True if the node owned the partition and no planned move removed it. */
function wasToStay(before: RingState | undefined, partition: Partition, self: NodeId): boolean {
  const move = before?.moves.find((one) => one.partition === partition);
  const isOwner = before?.owners[partition]?.includes(self) ?? false;
  return isOwner && (move === undefined || move.to.includes(self));
}
