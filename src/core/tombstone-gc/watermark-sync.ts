/**
 * Keeps this node's GC watermarks as new as its peers'. Nodes exchange round numbers when they
 * connect, and messages about a partition carry its round.
 *
 * If the local store never promised a watermark's round, the node did not take part: it was rolled
 * back or acquired the partition later. Its data below the watermark may have been deleted
 * everywhere else, so the store discards that data. The node then rebuilds the partition and
 * promises the round.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { PartitionGcState } from "../events.ts";
import type { GcMessage, PartitionRound } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import type { WatermarkUpdate } from "../versions/gc-watermark.ts";

export interface NewsroomParts extends NodeContext {
  readonly standing: FloorStanding;
}

export interface FloorStanding extends ReplicaStateView {
  /** Starts a rebuild because the partition's local data cannot be trusted. */
  lost(now: Millis, partition: Partition): void;
}

/** Retry interval for watermark requests and round announcements. */
const askAgainMs = 1_000;
/** After this time, the node serves a partition even if a live owner has not reported its round. */
const settleMsMax = 10_000;

interface Gained {
  readonly until: Millis;
  readonly owners: Set<NodeId>;
}

export class FloorNewsroom {
  readonly #parts: NewsroomParts;
  /** The round of each partition's installed watermark. */
  readonly #rounds = new Map<Partition, number>();
  /** Rounds of the watermarks that are being written to the store. */
  readonly #coming = new Map<Partition, number>();
  readonly #distrusted = new Set<Partition>();
  readonly #vouching = new Set<Partition>();
  readonly #askedAt = new Map<Partition, Millis>();
  /** Peers to which this node has sent its rounds in the current epoch. */
  readonly #greeted = new Set<NodeId>();
  #greetedIn: RingView | undefined;
  #greetAgainAt: Millis = 0;
  #isSurveyed = false;
  /** The partitions held in `#lastRing`. */
  #held: ReadonlySet<Partition> | undefined;
  #watched: RingView | undefined;
  /** Partitions gained at startup or by a ring change, with the owners yet to report a round. */
  readonly #gained = new Map<Partition, Gained>();

  constructor(parts: NewsroomParts) {
    this.#parts = parts;
  }

  roundOf(partition: Partition): number {
    return this.#rounds.get(partition) ?? 0;
  }

  /** True if the node missed the watermark's round and has not finished the resulting rebuild. */
  distrusts(partition: Partition): boolean {
    return this.#distrusted.has(partition);
  }

  receive(
    now: Millis,
    from: NodeId,
    message: GcMessage & { readonly kind: "floor" | "rounds" },
  ): void {
    if (message.kind === "floor") this.takeOver(message.partition, message.floor);
    else {
      for (const theirs of message.rounds) {
        this.compare(now, from, theirs);
        // If the peer is ahead, keep waiting until its watermark arrives.
        const isBehind = theirs.round > this.roundOf(theirs.partition);
        if (!isBehind) this.#gained.get(theirs.partition)?.owners.delete(from);
      }
    }
  }

  /**
   * False until the partition's round has been checked with its owners. A rolled-back node, or one
   * that regains a partition, could otherwise serve values after their tombstones were collected.
   */
  isSettled(partition: Partition): boolean {
    return this.#isSurveyed && !this.#coming.has(partition) && this.#isFamiliar(partition);
  }

  /** Resends the rounds, because messages sent while disconnected were lost. */
  linked(peer: NodeId): void {
    this.#greeted.delete(peer);
  }

  /** Requests the peer's watermark if its message carries a newer round. */
  heard(now: Millis, peer: NodeId, { partition, round }: PartitionRound): void {
    if (round > this.roundOf(partition)) this.#ask(now, peer, partition);
  }

  /** Sends the watermark to a peer that is behind, or requests it from a peer that is ahead. */
  compare(now: Millis, peer: NodeId, { partition, round }: PartitionRound): void {
    const own = this.roundOf(partition);
    if (round > own) this.#ask(now, peer, partition);
    if (round >= own) return;
    this.#parts.out.store({ kind: "read-floor", partition }, (outcome) => {
      if (outcome.kind !== "floor" || outcome.floor.round <= round) return;
      this.#parts.out.send(peer, { kind: "floor", partition, floor: outcome.floor });
    });
  }

  takeOver(partition: Partition, floor: WatermarkUpdate): void {
    const { out } = this.#parts;
    const known = Math.max(this.roundOf(partition), this.#coming.get(partition) ?? 0);
    if (floor.round <= known || partition >= this.#parts.ring().partitions) return;
    this.#coming.set(partition, floor.round);
    out.store({ kind: "read-floor", partition }, (outcome, later) => {
      if (outcome.kind !== "floor") {
        this.#coming.delete(partition);
        return;
      }
      const isUnproven = outcome.promised < floor.round;
      if (isUnproven) this.#distrust(later, partition, floor.round);
      out.store({ kind: "raise-floor", partition, floor }, ({ kind }, at) => {
        if (this.#coming.get(partition) === floor.round) this.#coming.delete(partition);
        if (kind === "durable") this.#learned(partition, floor.round);
        this.#gained.delete(partition);
        // Restart the rebuild: exchanges made before the store discarded the data do not count.
        const isHeld = this.#parts.ring().held().includes(partition);
        if (isUnproven && isHeld) this.#parts.standing.lost(at, partition);
      });
    });
  }

  surveyed(now: Millis, states: readonly PartitionGcState[]): void {
    // Dropping a partition also drops its watermark, so rebuild the map from the store.
    this.#rounds.clear();
    for (const { partition, round, promised } of states) {
      this.#learned(partition, round);
      const isFirst = !this.#isSurveyed && promised < round;
      // The node may have crashed after saving the watermark but before recording the rebuild.
      if (isFirst && !this.#distrusted.has(partition)) this.#distrust(now, partition, round);
      if (this.#distrusted.has(partition)) this.#vouch(partition, { round, promised });
    }
    this.#isSurveyed = true;
  }

  tick(now: Millis): void {
    const ring = this.#parts.ring();
    this.#watch(now, ring);
    if (!this.#isSurveyed) return;
    // Resend while owners have not reported, because messages may have been lost.
    const isAgain = this.#gained.size > 0 && now >= this.#greetAgainAt;
    if (this.#greetedIn !== ring || isAgain) {
      this.#greeted.clear();
      this.#greetAgainAt = now + askAgainMs;
    }
    this.#greetedIn = ring;
    for (const { id } of ring.state.members) {
      const isThere = id !== this.#parts.self && ring.isMember(id);
      if (!isThere || !this.#parts.liveness.isLive(id)) this.#greeted.delete(id);
      else if (!this.#greeted.has(id)) this.#greet(ring, id);
    }
  }

  #watch(now: Millis, ring: RingView): void {
    if (ring !== this.#watched) this.#noteGained(now, ring);
    for (const [partition, { until, owners }] of this.#gained) {
      const isAwaited = [...owners].some((owner) => this.#parts.liveness.isLive(owner));
      if (now >= until || !isAwaited) this.#gained.delete(partition);
    }
  }

  /** At startup, every held partition counts as gained. */
  #noteGained(now: Millis, ring: RingView): void {
    const before = this.#held;
    this.#watched = ring;
    this.#held = new Set(ring.held());
    for (const partition of this.#gained.keys()) {
      if (!this.#held.has(partition)) this.#gained.delete(partition);
    }
    for (const partition of this.#held) {
      if (before?.has(partition)) continue;
      const owners = ring.owners(partition).filter((owner) => owner !== ring.self);
      this.#gained.set(partition, { until: now + settleMsMax, owners: new Set(owners) });
    }
  }

  /** True if the partition is held and no longer waits for its owners to report their rounds. */
  #isFamiliar(partition: Partition): boolean {
    return this.#held?.has(partition) === true && !this.#gained.has(partition);
  }

  #greet(ring: RingView, peer: NodeId): void {
    this.#greeted.add(peer);
    const rounds = ring
      .held()
      .filter((partition) => ring.holders(partition).includes(peer))
      .map((partition) => ({ partition, round: this.roundOf(partition) }));
    if (rounds.length > 0) this.#parts.out.send(peer, { kind: "rounds", rounds });
  }

  #ask(now: Millis, peer: NodeId, partition: Partition): void {
    if (this.#coming.has(partition)) return;
    const askedAt = this.#askedAt.get(partition);
    if (askedAt !== undefined && now - askedAt < askAgainMs) return;
    this.#askedAt.set(partition, now);
    const rounds = [{ partition, round: this.roundOf(partition) }];
    this.#parts.out.send(peer, { kind: "rounds", rounds });
  }

  #learned(partition: Partition, round: number): void {
    if (round > this.roundOf(partition)) this.#rounds.set(partition, round);
  }

  #distrust(now: Millis, partition: Partition, round: number): void {
    const { standing, out } = this.#parts;
    // A replica that is already rebuilding is expected to have missed the round.
    const isOld = standing.of(partition) !== "rebuilding";
    const isHeld = this.#parts.ring().held().includes(partition);
    this.#distrusted.add(partition);
    if (isOld && isHeld) out.notice({ kind: "rolled-back", partition, round });
    if (isHeld) standing.lost(now, partition);
  }

  /** Promises the round once the rebuild has restored the data below the watermark. */
  #vouch(
    partition: Partition,
    { round, promised }: Pick<PartitionGcState, "round" | "promised">,
  ): void {
    const { standing, out } = this.#parts;
    const isHeld = this.#parts.ring().held().includes(partition);
    if (!isHeld || standing.of(partition) === "rebuilding" || this.#vouching.has(partition)) return;
    if (this.#coming.has(partition)) return;
    if (promised >= round) {
      // The store has already promised this round, so no write is needed.
      this.#distrusted.delete(partition);
      return;
    }
    this.#vouching.add(partition);
    out.store({ kind: "promise", partition, round }, ({ kind }) => {
      this.#vouching.delete(partition);
      if (kind === "durable") this.#distrusted.delete(partition);
    });
  }
}
