/**
 * Keeps this node's GC watermarks up to date. Nodes exchange GC round numbers when they connect,
 * and each message about a partition carries that partition's round number.
 *
 * The store records the last round in which this node took part (`promised`). A watermark from a
 * later round means that the node was rolled back or acquired the partition afterwards. Local data
 * below that watermark may have been deleted everywhere else, so the store discards it. The node
 * then rebuilds the partition and updates `promised`.
 *
 * Example: node 3 is restored from a backup in which `promised` is 4 and key k has a value. Since
 * the backup, k was deleted, and round 5 removed its tombstone from every owner. Anti-entropy would
 * copy the old value back to those owners. But a peer reports round 5, so node 3 requests that
 * watermark, discards the value, and rebuilds the partition.
 */

import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { backgroundRetryMs } from "../../model/base/timeouts.ts";
import type { RingView } from "../../model/ring/ring.ts";
import type { WatermarkUpdate } from "../../model/versions/gc-watermark.ts";
import type { MessageOf, PartitionRound } from "../../protocol/messages.ts";
import type { PartitionGcState } from "../events.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";

export interface WatermarkSyncDeps extends NodeContext {
  readonly replicaState: GcReplicaState;
}

export interface GcReplicaState extends ReplicaStateView {
  /** Starts a rebuild because the partition's local data cannot be trusted. */
  markLost(now: Millis, partition: Partition): void;
}

/** How long to wait for live owners to report their GC round before serving a partition anyway. */
const roundCheckTimeoutMs = 10_000;

interface PendingRoundCheck {
  readonly deadline: Millis;
  readonly owners: Set<NodeId>;
}

export class WatermarkSync {
  readonly #deps: WatermarkSyncDeps;
  /** For each partition, the GC round that produced its installed watermark. */
  readonly #installedRounds = new Map<Partition, number>();
  /** Per partition, the GC round number of the watermark that is being written to the store. */
  readonly #installingRounds = new Map<Partition, number>();
  readonly #partitionsWithMissedRound = new Set<Partition>();
  readonly #partitionsSavingRound = new Set<Partition>();
  readonly #watermarkRequestedAt = new Map<Partition, Millis>();
  /** Peers that have been sent this node's GC round numbers in the current epoch. */
  readonly #notifiedPeers = new Set<NodeId>();
  #announcedRing: RingView | undefined;
  #reannounceAt: Millis = 0;
  #isLoaded = false;
  /** The partitions held in `#lastRing`. */
  #heldPartitions: ReadonlySet<Partition> | undefined;
  #lastRing: RingView | undefined;
  /** Newly held partitions, each with the owners that have not yet reported their GC round. */
  readonly #pendingChecks = new Map<Partition, PendingRoundCheck>();

  constructor(deps: WatermarkSyncDeps) {
    this.#deps = deps;
  }

  roundOf(partition: Partition): number {
    return this.#installedRounds.get(partition) ?? 0;
  }

  /** Like `roundOf`, but counts a watermark from the start of its write to the store. */
  latestRoundOf(partition: Partition): number {
    const installing = this.#installingRounds;
    // A page asks for every partition, and mostly no round is being installed.
    if (installing.size === 0) return this.roundOf(partition);
    return Math.max(this.roundOf(partition), installing.get(partition) ?? 0);
  }

  /** True if this node missed a GC round of the partition and is still rebuilding as a result. */
  hasMissedRound(partition: Partition): boolean {
    return this.#partitionsWithMissedRound.has(partition);
  }

  receive(now: Millis, from: NodeId, message: MessageOf<"floor" | "rounds">): void {
    if (message.kind === "floor") this.install(message.partition, message.watermark);
    else {
      if (message.wantsReply && this.#isLoaded)
        this.#announceRounds(this.#deps.ring(), from, false);
      for (const theirs of message.rounds) {
        this.reconcile(now, from, theirs);
        // Keep waiting for a peer that has a newer GC watermark until that watermark is installed.
        const isBehind = theirs.round > this.roundOf(theirs.partition);
        if (!isBehind) this.#pendingChecks.get(theirs.partition)?.owners.delete(from);
      }
    }
  }

  get isLoaded(): boolean {
    return this.#isLoaded;
  }

  get isInstalling(): boolean {
    return this.#installingRounds.size > 0;
  }

  /** False while the partition's watermark is being loaded or replaced. */
  isInstalled(partition: Partition): boolean {
    return this.#isLoaded && !this.#installingRounds.has(partition);
  }

  /**
   * True once this node has checked with the other owners that its GC watermark is up to date. A
   * node with an old watermark, for example after a restore, could serve deleted values.
   */
  isCurrent(partition: Partition): boolean {
    if (!this.isInstalled(partition)) return false;
    return this.#heldPartitions?.has(partition) === true && !this.#pendingChecks.has(partition);
  }

  /** Schedules a resend of this node's GC round numbers, which the peer may have missed. */
  onPeerConnected(peer: NodeId): void {
    this.#notifiedPeers.delete(peer);
  }

  /** Requests the peer's GC watermark if the peer is in a newer GC round. */
  onPeerRound(now: Millis, peer: NodeId, { partition, round }: PartitionRound): void {
    if (round > this.roundOf(partition)) this.#requestWatermark(now, peer, partition);
  }

  /** Sends the watermark to a peer that is behind, or requests it from a peer that is ahead. */
  reconcile(now: Millis, peer: NodeId, { partition, round }: PartitionRound): void {
    const own = this.roundOf(partition);
    if (round > own) this.#requestWatermark(now, peer, partition);
    if (round >= own) return;
    this.#deps.effects.store({ kind: "read-watermark", partition }, (outcome) => {
      if (outcome.kind !== "watermark" || outcome.watermark.round <= round) return;
      this.#deps.effects.send(peer, { kind: "floor", partition, watermark: outcome.watermark });
    });
  }

  install(partition: Partition, watermark: WatermarkUpdate): void {
    const { effects } = this.#deps;
    const known = this.latestRoundOf(partition);
    if (watermark.round <= known || partition >= this.#deps.ring().partitions) return;
    this.#installingRounds.set(partition, watermark.round);
    effects.store({ kind: "read-watermark", partition }, (outcome, later) => {
      if (outcome.kind !== "watermark") {
        this.#installingRounds.delete(partition);
        return;
      }
      const hasMissed = outcome.promised < watermark.round;
      if (hasMissed) this.#onMissedRound(later, partition, watermark.round);
      effects.store({ kind: "install-watermark", partition, watermark }, ({ kind }, at) => {
        if (this.#installingRounds.get(partition) === watermark.round)
          this.#installingRounds.delete(partition);
        if (kind === "durable") this.#advanceRound(partition, watermark.round);
        this.#pendingChecks.delete(partition);
        // Restart the rebuild: installing the watermark may have deleted keys fetched so far.
        if (hasMissed && this.#deps.ring().holds(partition))
          this.#deps.replicaState.markLost(at, partition);
      });
    });
  }

  onStorePolled(now: Millis, states: readonly PartitionGcState[]): void {
    // Dropping a partition also drops its watermark, so rebuild the map from the store.
    this.#installedRounds.clear();
    for (const { partition, round, promised } of states) {
      this.#advanceRound(partition, round);
      const isMissedAtStartup = !this.#isLoaded && promised < round;
      // Rebuild after a missed GC round, in case a crash kept the rebuild from being recorded.
      if (isMissedAtStartup && !this.#partitionsWithMissedRound.has(partition))
        this.#onMissedRound(now, partition, round);
      if (this.#partitionsWithMissedRound.has(partition))
        this.#confirmRoundIfRebuilt(partition, round, promised);
    }
    this.#isLoaded = true;
  }

  tick(now: Millis): void {
    const ring = this.#deps.ring();
    this.#updatePendingChecks(now, ring);
    if (!this.#isLoaded) return;
    // Ask again while an owner's report is missing. It may be lost, or have arrived before the ring.
    const isRetryDue = this.#pendingChecks.size > 0 && now >= this.#reannounceAt;
    if (this.#announcedRing !== ring || isRetryDue) {
      this.#notifiedPeers.clear();
      this.#reannounceAt = now + backgroundRetryMs;
    }
    this.#announcedRing = ring;
    for (const { id } of ring.state.members) {
      const isPeer = id !== this.#deps.self && ring.isMember(id);
      if (!isPeer || !this.#deps.peers.isUp(id)) this.#notifiedPeers.delete(id);
      else if (!this.#notifiedPeers.has(id)) this.#announceRounds(ring, id, this.#isAwaited(id));
    }
  }

  #isAwaited(peer: NodeId): boolean {
    return [...this.#pendingChecks.values()].some(({ owners }) => owners.has(peer));
  }

  #updatePendingChecks(now: Millis, ring: RingView): void {
    if (ring !== this.#lastRing) this.#trackGainedPartitions(now, ring);
    for (const [partition, { deadline, owners }] of this.#pendingChecks) {
      // A node that has given up the partition no longer reports its round.
      const mayReport = (owner: NodeId): boolean =>
        this.#deps.peers.isUp(owner) && ring.replicas(partition).includes(owner);
      const isAwaited = [...owners].some(mayReport);
      if (now >= deadline || !isAwaited) this.#pendingChecks.delete(partition);
    }
  }

  /** Starts waiting for the owners' GC round numbers for each partition that this node gained. */
  #trackGainedPartitions(now: Millis, ring: RingView): void {
    const before = this.#heldPartitions;
    this.#lastRing = ring;
    this.#heldPartitions = new Set(ring.heldPartitions());
    for (const partition of this.#pendingChecks.keys()) {
      if (!this.#heldPartitions.has(partition)) this.#pendingChecks.delete(partition);
    }
    for (const partition of this.#heldPartitions) {
      if (before?.has(partition)) continue;
      const owners = ring.owners(partition).filter((owner) => owner !== ring.self);
      const deadline = now + roundCheckTimeoutMs;
      this.#pendingChecks.set(partition, { deadline, owners: new Set(owners) });
    }
  }

  #announceRounds(ring: RingView, peer: NodeId, wantsReply: boolean): void {
    if (wantsReply || !this.#isAwaited(peer)) this.#notifiedPeers.add(peer);
    const rounds = ring
      .heldPartitions()
      .filter((partition) => ring.replicas(partition).includes(peer))
      .map((partition) => ({ partition, round: this.roundOf(partition) }));
    if (rounds.length === 0) return;
    this.#deps.effects.send(peer, { kind: "rounds", rounds, ...(wantsReply && { wantsReply }) });
  }

  #requestWatermark(now: Millis, peer: NodeId, partition: Partition): void {
    if (this.#installingRounds.has(partition)) return;
    const requestedAt = this.#watermarkRequestedAt.get(partition);
    if (requestedAt !== undefined && now - requestedAt < backgroundRetryMs) return;
    this.#watermarkRequestedAt.set(partition, now);
    const rounds = [{ partition, round: this.roundOf(partition) }];
    this.#deps.effects.send(peer, { kind: "rounds", rounds });
  }

  #advanceRound(partition: Partition, round: number): void {
    if (round > this.roundOf(partition)) this.#installedRounds.set(partition, round);
  }

  #onMissedRound(now: Millis, partition: Partition, round: number): void {
    const { replicaState, effects } = this.#deps;
    // Every owner takes part in each GC round. If a complete replica has no record of the round,
    // its data directory must have been restored from an older copy.
    const isRolledBack = replicaState.of(partition) !== "rebuilding";
    const isHeld = this.#deps.ring().holds(partition);
    this.#partitionsWithMissedRound.add(partition);
    if (isRolledBack && isHeld) effects.notice({ kind: "rolled-back", partition, round });
    if (isHeld) replicaState.markLost(now, partition);
  }

  /** After the rebuild finishes, records that the store has all data up to the GC watermark. */
  #confirmRoundIfRebuilt(partition: Partition, round: number, promised: number): void {
    const { replicaState, effects } = this.#deps;
    const isHeld = this.#deps.ring().holds(partition);
    if (!isHeld || replicaState.of(partition) === "rebuilding") return;
    if (this.#partitionsSavingRound.has(partition) || this.#installingRounds.has(partition)) return;
    if (promised >= round) {
      this.#partitionsWithMissedRound.delete(partition);
      return;
    }
    this.#partitionsSavingRound.add(partition);
    effects.store({ kind: "promise-round", partition, round }, ({ kind }) => {
      this.#partitionsSavingRound.delete(partition);
      if (kind === "durable") this.#partitionsWithMissedRound.delete(partition);
    });
  }
}
