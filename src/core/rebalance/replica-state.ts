/**
 * How far this node's own copies may be believed when they have nothing. It lies in two facts:
 *
 * - Which partitions are *filled*: everything acknowledged that this node should hold of them was
 *   here once. What is held by the ring and not filled is `rebuilding`: a disk that was lost, or a
 *   new owner. The filled ones are what is saved, so a start that finds no record, an old one or a
 *   damaged one rebuilds too much and never too little, in whatever order a crash cuts the writes.
 * - Whether the node has *caught up* since it started: every live member has delivered its hints.
 *   Until then what is filled is `catching-up`.
 *
 * Filling ends after a full comparison with each live owner, and with so many owners in all that a
 * majority of them cannot lie outside: whatever a majority acknowledged was met in one of them.
 * Who is being filled, too, may have lost just that, and counts only where every owner was met.
 * That majority is one of the own data centre, where quorums are counted: what was acknowledged
 * elsewhere comes here in the background, and no reader here may count on it yet.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { epochsPerGeneration } from "../base/limits.ts";
import type { ReplicaStatus as Level } from "../messages.ts";
import type { NodeContext, PendingRebuild, ReplicaStateView } from "../node-context.ts";
import type { RingState } from "../ring/ring-state.ts";
import { CatchUp } from "./catch-up.ts";
import { decodeFilled, encodeFilled } from "./replica-state-record.ts";

/**
 * After a new epoch comparisons count only from then on: until then a coordinator that has not
 * heard of the epoch may still write past a new owner.
 */
const settleMs = 1_000;

export interface StandingParts extends NodeContext {
  readonly members: MembersView;
}

/** What other members say of themselves. */
export interface MembersView {
  /** The epoch that it has last said it is in. */
  epochOf(node: NodeId): number | undefined;
  /** It has said, not long ago, that it holds all of the partition. */
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean;
  askFilled(node: NodeId, partitions: readonly Partition[]): void;
}

interface Visits {
  /** Comparisons count that began then or later. */
  readonly since: Millis;
  /** And only with peers that know this epoch: others may write past this node. */
  readonly epoch: number;
  readonly peers: Set<NodeId>;
  /** Since when it is known of a peer that it holds all of the partition. */
  readonly filled: Map<NodeId, Millis>;
  /** Those that were compared with since. */
  readonly whole: Set<NodeId>;
}

/** The name of its record. */
export const standingName = "standing";
const saveAgainMs = 1_000;
/**
 * What was filled is saved no more often than this: each time syncs the disk, and a start that
 * does not know of it compares those partitions again.
 */
const saveFilledMs = 500;
/** Whether an owner that was waited for is gone is looked at so often. */
const lookMs = 100;
const askMs = 1_000;

export class Standing implements ReplicaStateView {
  readonly #parts: StandingParts;
  /** The ring that the facts below were brought in line with. */
  #state: RingState | undefined;
  /** Unknown until the record was read: everything is rebuilding. */
  #filled: Uint8Array | undefined;
  readonly #visits = new Map<Partition, Visits>();
  /** Found lost before the record was read. */
  readonly #lostEarly = new Set<Partition>();
  readonly #catchUp: CatchUp;
  #isDirty = false;
  #isSaving = false;
  #saveAt: Millis = 0;
  /** More is filled than was saved. */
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
    // A stand-in holds some writes by chance: that it knows of none says little.
    if (!ring.holders(partition).includes(ring.self)) return "catching-up";
    if (this.#filled?.[partition] !== 1) return "rebuilding";
    return this.#catchUp.isDone ? "current" : "catching-up";
  }

  /** Partitions that this node holds and has not filled; what gossip tells. */
  filling(): number {
    // Before its record was read, none that it knows of is.
    if (this.#filled === undefined) return Math.max(1, this.#parts.ring().held().length);
    // An epoch that was not looked at yet may ask for more.
    const isAligned = this.#state === this.#parts.ring().state;
    return isAligned ? this.#visits.size : Math.max(1, this.#visits.size);
  }

  /** What has to be compared with whom, so that filling can end; near owners come first. */
  *pendingRebuilds(): IterableIterator<PendingRebuild> {
    for (const [partition, visits] of this.#visits) {
      const missing = (): readonly NodeId[] => this.#missing(partition, visits);
      // Of most of them nobody asks that, many times a second.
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

  /** A comparison that began at `begunAt` has brought over all that the peer had then. */
  recordExchange(partition: Partition, peer: NodeId, begunAt: Millis): void {
    const visits = this.#visits.get(partition);
    if (visits === undefined || begunAt < visits.since) return;
    visits.peers.add(peer);
    if (begunAt >= (visits.filled.get(peer) ?? Number.POSITIVE_INFINITY)) visits.whole.add(peer);
    if (this.#isComplete(partition, visits)) this.#finish(partition);
  }

  /** A member keeps nothing (any more) for the process that started at `since`. */
  noHints(now: Millis, from: NodeId, since: Millis): void {
    if (since !== this.#parts.started) return;
    this.#catchUp.hintsDelivered(from);
    this.#judgeCatchUp(now);
  }

  /** Data of the partition is gone, or cannot be trusted. */
  lost(now: Millis, partition: Partition): void {
    if (this.#filled === undefined) {
      this.#lostEarly.add(partition);
      return;
    }
    this.#filled[partition] = 0;
    this.#isDirty = true;
    this.#visits.delete(partition);
    // What it holds no longer it does not fill either.
    const ring = this.#parts.ring();
    if (ring.holders(partition).includes(ring.self)) this.#fill(now, partition);
    this.#save(now);
  }

  /** A new epoch is in force. */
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
      // An owner that was waited for may be gone now.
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
    // A newcomer starts in the epoch that made it one: there too the others have to hear of it.
    this.#align(record?.epoch ?? state.epoch, now + settleMs);
    this.#judgeCatchUp(now);
    this.#save(now);
  }

  /** Brings the facts in line with the ring; `epoch` is the one that they are from. */
  #align(epoch: number, since: Millis): void {
    const ring = this.#parts.ring();
    const filled = this.#filled;
    if (filled === undefined) return;
    const before = this.#state;
    this.#state = ring.state;
    this.#isDirty = true;
    // A generation that was forced from the epoch before follows it as any other does.
    const leap = (ring.state.epoch - epoch) % epochsPerGeneration;
    const held = new Set(ring.held());
    for (let partition = 0; partition < ring.partitions; partition++) {
      // An epoch not seen may have taken the partition away, and a later one have given it back.
      // An owner that was to stay needs three for that: one that plans its going, one that does it,
      // one back.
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
   * With P owners in a data centre, each write acknowledged by a majority is met once at most a
   * minority of them is unvisited: after ceil(P / 2) visits. This node's own copy, if it is an
   * owner, counts as one that has been lost. Where this node is the first of its data centre, or
   * the only one, another data centre has to stand for all that was acknowledged. Once every owner
   * was visited, nobody is left who could have more: so a cluster that lost all is filled, too.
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

  /** While all owners live, all are compared with, and it does not matter who holds all. */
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

/** The node owned the partition, and no move was planned that takes it away. */
function wasToStay(before: RingState | undefined, partition: Partition, self: NodeId): boolean {
  const move = before?.moves.find((one) => one.partition === partition);
  const isOwner = before?.owners[partition]?.includes(self) ?? false;
  return isOwner && (move === undefined || move.to.includes(self));
}
