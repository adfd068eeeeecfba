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
 * arrive asynchronously. With consistent buckets, a local owner must be fenced before its exchange
 * (consistent/rebuild-fence.ts).
 *
 * A replica that lost keys with a damaged file also needs a source: a complete owner that has no such
 * keys itself. Without one, the rebuild ends so that the intact keys are served, but the store keeps
 * failing reads of the lost keys, and the replica syncs with each owner that may become a source.
 * A replica that is incomplete for any other reason cannot tell which keys were lost. It does not
 * count an exchange with such a peer, and so never reports the peer's lost keys as absent.
 *
 * The sync that a move requires (ring/move-rule.ts) uses the same fence and exchanges. A complete
 * replica keeps serving during that sync.
 */

import type { RefillState } from "../../model/base/damage.ts";
import { groupBy } from "../../model/base/group-by.ts";
import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { epochsPerGeneration } from "../../model/base/limits.ts";
import { backgroundRetryMs, recheckIntervalMs } from "../../model/base/timeouts.ts";
import { consistentBucketsOf, majorityOf } from "../../model/ring/consistent-buckets.ts";
import { type MoveSync, moveSyncOf, type OwnerGroup } from "../../model/ring/move-rule.ts";
import { replicaEpochOf } from "../../model/ring/replica-epochs.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import type { ReplicaStatus } from "../../protocol/messages.ts";
import type {
  CompletenessView,
  NodeContext,
  PendingRebuild,
  ReplicaStateView,
  UnfencedRebuild,
  UnrefilledSides,
} from "../node-context.ts";
import { CatchUp } from "./catch-up.ts";
import { decodeReplicaState, encodeReplicaState } from "./replica-state-record.ts";

/**
 * Time allowed for a new ring to reach all coordinators. Until then a new owner may miss writes, so
 * an anti-entropy exchange that starts earlier does not count towards rebuilding its replica.
 */
const ringPropagationDelayMs = 1_000;

/**
 * Time that a rebuild without a source continues after it has synced with enough owners. A source
 * is known only from its reply to a completeness query, and needs another exchange after that.
 */
const sourceWaitMs = 5_000;

export interface ReplicaStateDeps extends NodeContext {
  readonly members: MembersView;
}

export interface MembersView extends CompletenessView {
  /** Returns the epoch that the node last reported. */
  epochOf(node: NodeId): number | undefined;
}

interface RebuildProgress {
  /** Only anti-entropy exchanges that start at or after this time count towards the rebuild. */
  readonly since: Millis;
  /** Minimum ring epoch of a peer to sync with. Peers with older rings may not send writes here. */
  readonly epoch: number;
  readonly syncedPeers: Set<NodeId>;
  /** When each peer was first known to have a complete replica. */
  readonly completeSince: Map<NodeId, Millis>;
  /** Synced peers that were known to have a complete replica when the sync started. */
  readonly syncedCompletePeers: Set<NodeId>;
  /** When each peer was known to have promised a ballot above those that this node has served. */
  readonly fencedAt: Map<NodeId, Millis>;
  /** When the rebuild had first synced with enough owners, but with no source. */
  awaitsSourceSince?: Millis;
}

export const replicaStateRecordName = "standing";
/**
 * Minimum interval between saves of completed rebuilds. Each save costs an fsync. If the node
 * crashes before a save, it only has to repeat those rebuilds.
 */
const saveIntervalMs = 500;

export class ReplicaState implements ReplicaStateView {
  readonly #deps: ReplicaStateDeps;
  /** The ring that `#completeFlags` and `#rebuilds` refer to. */
  #lastRingState: RingState | undefined;
  /** Per partition, 1 if the local replica is complete. Undefined until loaded from disk. */
  #completeFlags: Uint8Array | undefined;
  /** The replicas that are incomplete, or have an unfinished move sync. */
  readonly #rebuilds = new Map<Partition, RebuildProgress>();
  /** Not saved, so a restarted node syncs again. */
  readonly #moveSyncs = new Map<Partition, MoveSync & { isDone: boolean }>();
  readonly #partitionsLostBeforeLoad = new Set<Partition>();
  /** The replicas that had unrefilled keys at their last exchange, which was not with a source. */
  readonly #needingSource = new Set<Partition>();
  /** The replicas that have synced with a source since they last lost data. */
  readonly #syncedWithSource = new Set<Partition>();
  readonly #catchUp: CatchUp;
  #isDirty = false;
  #isSaving = false;
  #saveRetryAt: Millis = 0;
  #hasUnsavedCompletions = false;
  #nextSaveAt: Millis = 0;
  #nextCheckAt: Millis = 0;
  #nextQueryAt: Millis = 0;

  constructor(deps: ReplicaStateDeps) {
    this.#deps = deps;
    this.#catchUp = new CatchUp(deps);
  }

  start(now: Millis): void {
    this.#catchUp.start(now);
    this.#deps.effects.store({ kind: "load-meta", name: replicaStateRecordName }, (outcome, at) => {
      this.#load(at, outcome.kind === "meta" ? outcome.bytes : undefined);
    });
  }

  of(partition: Partition): ReplicaStatus {
    // A fallback node has only some writes, so its "not found" is not authoritative.
    if (!this.#deps.ring().holds(partition)) return "catching-up";
    if (this.#completeFlags?.[partition] !== 1) return "rebuilding";
    return this.#catchUp.isDone ? "current" : "catching-up";
  }

  refillState(partition: Partition): RefillState {
    if (this.#otherOwners(partition).length === 0) return "no-other-replica";
    if (!this.#deps.ring().holds(partition)) return "done";
    const hasSource = this.#syncedWithSource.has(partition);
    if (this.#isComplete(partition)) return hasSource ? "done" : "no-source";
    return hasSource ? "synced-with-source" : "awaiting-source";
  }

  get isLoaded(): boolean {
    return this.#completeFlags !== undefined;
  }

  get isCatchingUp(): boolean {
    return !this.#catchUp.isDone;
  }

  /** True if the replica is complete, and has everything that the partition's move requires. */
  isSynced(partition: Partition): boolean {
    const ring = this.#deps.ring();
    if (this.#lastRingState !== ring.state) return false;
    // As an owner, a node that still awaits hints would make reads of absent keys degraded.
    if (!this.#catchUp.isDone && !ring.owners(partition).includes(ring.self)) return false;
    return this.#isComplete(partition) && this.#moveSyncs.get(partition)?.isDone !== false;
  }

  /** Returns the number of rebuilding replicas, for this node's heartbeat. */
  rebuildingCount(): number {
    // All replicas count as rebuilding until their saved state is loaded from disk.
    if (this.#completeFlags === undefined)
      return Math.max(1, this.#deps.ring().heldPartitions().length);
    // Report at least 1 while a ring change is unprocessed, because the change may add rebuilds.
    const isRingProcessed = this.#lastRingState === this.#deps.ring().state;
    let count = 0;
    for (const partition of this.#rebuilds.keys()) if (!this.#isComplete(partition)) count += 1;
    return isRingProcessed ? count : Math.max(1, count);
  }

  /** Yields each replica that must sync, and its remaining peers, local data centre first. */
  *pendingRebuilds(): IterableIterator<PendingRebuild> {
    for (const [partition, progress] of this.#rebuilds) {
      const missing = (): readonly NodeId[] => this.#peersToSync(partition, progress);
      // Compute `peers` lazily: this loop runs many times a second, and few callers need them.
      yield {
        partition,
        since: progress.since,
        get peers() {
          return missing();
        },
      };
    }
  }

  *unfencedRebuilds(): IterableIterator<UnfencedRebuild> {
    const { peers, ring } = this.#deps;
    if (consistentBucketsOf(ring().state).size === 0) return;
    for (const [partition, progress] of this.#rebuilds) {
      const isWaiting = (peer: NodeId): boolean =>
        peers.isUp(peer, "disk") && !this.#isFenced(partition, progress, peer);
      if (!this.#sourcesOf(partition).some(isWaiting)) continue;
      const { fencedAt } = progress;
      yield {
        partition,
        sources: this.#moveSourcesOf(partition).flat(),
        recordFence: (peer, now) => fencedAt.set(peer, fencedAt.get(peer) ?? now),
      };
    }
  }

  /** True if the peer needs no fence, or was fenced by the time `at`. */
  #isFenced(
    partition: Partition,
    { fencedAt }: RebuildProgress,
    peer: NodeId,
    at = Number.MAX_VALUE,
  ): boolean {
    const ring = this.#deps.ring();
    const needsFence =
      consistentBucketsOf(ring.state).size > 0 &&
      (ring.localOwners(partition).includes(peer) ||
        this.#moveSourcesOf(partition).some((group) => group.includes(peer)));
    return !needsFence || (fencedAt.get(peer) ?? Number.POSITIVE_INFINITY) <= at;
  }

  #peersToSync(partition: Partition, progress: RebuildProgress): readonly NodeId[] {
    const { epoch, syncedPeers, completeSince, syncedCompletePeers } = progress;
    const ring = this.#deps.ring();
    const dc = ring.dcOf(ring.self);
    const isDue = (peer: NodeId): boolean =>
      (!syncedPeers.has(peer) || (completeSince.has(peer) && !syncedCompletePeers.has(peer))) &&
      (this.#deps.members.epochOf(peer) ?? 0) >= epoch &&
      this.#isFenced(partition, progress, peer);
    const missing = this.#sourcesOf(partition).filter(isDue);
    const isNear = (peer: NodeId): boolean =>
      ring.dcOf(peer) === dc && this.#deps.peers.isUp(peer, "disk");
    const near = missing.filter(isNear);
    return near.length > 0 ? near : missing;
  }

  /** Records that anti-entropy has fetched all of the data that `peer` had at time `begunAt`. */
  recordExchange(
    partition: Partition,
    peer: NodeId,
    begunAt: Millis,
    unrefilled: UnrefilledSides,
  ): void {
    const progress = this.#rebuilds.get(partition);
    if (progress === undefined || begunAt < progress.since) return;
    if (!this.#isFenced(partition, progress, peer, begunAt)) return;
    if (unrefilled.local) this.#needingSource.add(partition);
    else this.#needingSource.delete(partition);
    if (unrefilled.local || !unrefilled.peer) progress.syncedPeers.add(peer);
    const wasComplete = begunAt >= (progress.completeSince.get(peer) ?? Number.POSITIVE_INFINITY);
    if (wasComplete && !unrefilled.peer) {
      progress.syncedCompletePeers.add(peer);
      this.#syncedWithSource.add(partition);
      this.#needingSource.delete(partition);
    }
    this.#checkProgress(partition, progress);
  }

  /**
   * Records that a member has delivered all its hints for this node. Ignores the report as stale
   * unless `since` equals this node's start time.
   */
  onHintsDelivered(now: Millis, from: NodeId, since: Millis): void {
    if (since !== this.#deps.started) return;
    this.#catchUp.hintsDelivered(from);
    this.#checkHintsReceived(now);
  }

  onHintBatch(now: Millis, from: NodeId): void {
    this.#catchUp.batchArrived(now, from);
  }

  /** Starts a rebuild because the partition's data is lost or cannot be trusted. */
  markLost(now: Millis, partition: Partition): void {
    if (this.#completeFlags === undefined) {
      this.#partitionsLostBeforeLoad.add(partition);
      return;
    }
    this.#completeFlags[partition] = 0;
    this.#syncedWithSource.delete(partition);
    // If the first exchange starts after the peers have reported, a source needs no second one.
    this.#nextQueryAt = 0;
    this.#isDirty = true;
    this.#rebuilds.delete(partition);
    this.#updateMoveSync(partition, { mayContinue: false });
    // Do not rebuild a partition that the node no longer holds.
    if (this.#deps.ring().holds(partition)) this.#startRebuild(now, partition);
    this.#save(now);
  }

  ringChanged(now: Millis): void {
    if (this.#completeFlags === undefined || this.#lastRingState === undefined) return;
    if (this.#lastRingState === this.#deps.ring().state) return;
    this.#syncWithRing(this.#lastRingState.epoch, now + ringPropagationDelayMs);
    // A ring change discards the peers' completeness reports. An exchange without one may be repeated.
    this.#nextQueryAt = 0;
    this.#save(now);
  }

  tick(now: Millis): void {
    if (this.#completeFlags === undefined) return;
    this.ringChanged(now);
    if (now >= this.#nextCheckAt) {
      this.#nextCheckAt = now + recheckIntervalMs;
      this.#queryPeerCompleteness(now);
      for (const [partition, progress] of this.#rebuilds) {
        this.#updateCompletePeers(now, partition, progress);
        this.#checkProgress(partition, progress, now);
      }
    }
    this.#checkHintsReceived(now);
    this.#save(now);
  }

  #load(now: Millis, bytes: Uint8Array | undefined): void {
    const { partitions, state } = this.#deps.ring();
    const record = decodeReplicaState(bytes, partitions);
    this.#completeFlags = record?.complete ?? new Uint8Array(partitions);
    for (const partition of this.#partitionsLostBeforeLoad) this.#completeFlags[partition] = 0;
    // Apply the ring propagation delay at startup too: peers may not yet know that this node
    // joined.
    this.#syncWithRing(record?.epoch ?? state.epoch, now + ringPropagationDelayMs);
    this.#checkHintsReceived(now);
    this.#save(now);
  }

  /**
   * Updates the replica states after the ring has advanced from `epoch`. A newly gained replica
   * must be rebuilt by anti-entropy exchanges that start at or after `since`.
   */
  #syncWithRing(epoch: number, since: Millis): void {
    const ring = this.#deps.ring();
    const complete = this.#completeFlags;
    if (complete === undefined) return;
    const before = this.#lastRingState;
    this.#lastRingState = ring.state;
    this.#isDirty = true;
    // Count the ring changes since `epoch`. `ring force` makes the epoch jump by
    // `epochsPerGeneration`; the modulo discounts that jump.
    const epochGap = (ring.state.epoch - epoch) % epochsPerGeneration;
    const isConsistent = consistentBucketsOf(ring.state).size > 0;
    // Earlier exchanges were not fenced. A rolled-back node may have served ballots nonetheless.
    if (isConsistent && before !== undefined && consistentBucketsOf(before).size === 0)
      this.#rebuilds.clear();
    // A cluster's first ring has no replica epochs, and all its replicas are new.
    const mustRebuild = (partition: Partition): boolean =>
      (replicaEpochOf(ring, partition, ring.self) ?? ring.state.epoch) > epoch;
    for (let partition = 0; partition < ring.partitions; partition++) {
      const mayLackWrites = !ring.holds(partition) || mustRebuild(partition);
      if (mayLackWrites) {
        complete[partition] = 0;
        this.#rebuilds.delete(partition);
      }
      const mayContinue = epochGap <= 1 && !mayLackWrites;
      this.#updateMoveSync(partition, { mayContinue });
      if (ring.holds(partition)) this.#startRebuild(since, partition);
    }
  }

  /** Starts the sync again if the move has changed: writes may have bypassed this node meanwhile. */
  #updateMoveSync(partition: Partition, { mayContinue }: { mayContinue: boolean }): void {
    const sync = moveSyncOf(this.#deps.ring(), partition, this.#deps.self);
    if (mayContinue && sync?.id === this.#moveSyncs.get(partition)?.id) return;
    if (sync !== undefined || this.#isComplete(partition)) this.#rebuilds.delete(partition);
    if (sync === undefined) this.#moveSyncs.delete(partition);
    else this.#moveSyncs.set(partition, { ...sync, isDone: false });
  }

  #startRebuild(since: Millis, partition: Partition): void {
    const isSynced = this.#isComplete(partition) && this.#moveSourcesOf(partition).length === 0;
    if (isSynced && !this.#needsSource(partition)) return;
    const known = this.#rebuilds.get(partition);
    const { epoch } = this.#deps.ring().state;
    const progress: RebuildProgress = known ?? {
      since,
      epoch,
      syncedPeers: new Set(),
      completeSince: new Map(),
      syncedCompletePeers: new Set(),
      fencedAt: new Map(),
    };
    this.#rebuilds.set(partition, progress);
    this.#checkProgress(partition, progress);
    if (known === undefined && !this.#isComplete(partition)) this.#logState(partition);
  }

  /** Only a call with the time `now` can end a rebuild that has no source. */
  #checkProgress(partition: Partition, progress: RebuildProgress, now?: Millis): void {
    if (!this.#isComplete(partition)) {
      if (!this.#canFinishRebuild(partition, progress)) return;
      if (this.#needsSource(partition)) {
        if (now === undefined) return;
        progress.awaitsSourceSince ??= now;
        if (now - progress.awaitsSourceSince < sourceWaitMs) return;
      }
      this.#finishRebuild(partition);
    }
    const sources = this.#moveSourcesOf(partition);
    if (!sources.every((group) => this.#hasSyncedWith(group, progress))) return;
    const sync = this.#moveSyncs.get(partition);
    if (sync !== undefined && sources.length > 0) sync.isDone = true;
    if (!this.#needsSource(partition)) this.#rebuilds.delete(partition);
  }

  #needsSource(partition: Partition): boolean {
    return this.#needingSource.has(partition) && this.#otherOwners(partition).length > 0;
  }

  #finishRebuild(partition: Partition): void {
    if (this.#completeFlags !== undefined) this.#completeFlags[partition] = 1;
    this.#hasUnsavedCompletions = true;
    this.#logState(partition);
  }

  /**
   * True if the rebuild has synced with every live owner, and with enough owners to have every
   * acknowledged write. If a data centre has P owners, ceil(P / 2) complete replicas are enough,
   * because they intersect every write majority. Syncing with all owners is also enough, so a
   * rebuild finishes even if every owner lost its data. If the local data centre has no other
   * owner, the rule applies to a remote data centre instead.
   */
  #canFinishRebuild(partition: Partition, progress: RebuildProgress): boolean {
    const { syncedPeers, syncedCompletePeers } = progress;
    const others = this.#otherOwners(partition);
    const { peers } = this.#deps;
    if (others.some((peer) => !syncedPeers.has(peer) && peers.isUp(peer, "disk"))) return false;
    const ring = this.#deps.ring();
    // A newer ring may have a consistent bucket, which needs a fence.
    const hasNewerRing = (peer: NodeId): boolean =>
      peers.isUp(peer, "disk") && (this.#deps.members.epochOf(peer) ?? 0) > ring.state.epoch;
    if (others.some(hasNewerRing)) return false;
    const groupOf = (dc: string | undefined): readonly NodeId[] =>
      ring.owners(partition).filter((owner) => ring.dcOf(owner) === dc);
    const isCovered = (group: readonly NodeId[]): boolean => {
      const otherOwners = group.filter((owner) => owner !== ring.self);
      if (otherOwners.every((peer) => syncedPeers.has(peer))) return true;
      const synced = otherOwners.filter((peer) => syncedCompletePeers.has(peer));
      return synced.length >= Math.ceil(group.length / 2);
    };
    const dc = ring.dcOf(ring.self);
    if (others.some((peer) => ring.dcOf(peer) === dc)) return isCovered(groupOf(dc));
    const remoteDcs = new Set(others.map((peer) => ring.dcOf(peer)));
    return others.length === 0 || [...remoteDcs].some((other) => isCovered(groupOf(other)));
  }

  /**
   * True if a move has synced with the group's live owners, and with half of its owners while they were
   * complete. Those overlap every majority. Consistent buckets need a majority of a group without
   * a removed owner: after `--accept-loss` or `ring force`, a write may be on only half of the owners.
   */
  #hasSyncedWith(group: OwnerGroup, progress: RebuildProgress): boolean {
    const { self, peers, ring } = this.#deps;
    const unsynced = group.filter((peer) => peer !== self && !progress.syncedPeers.has(peer));
    if (unsynced.length === 0) return true;
    if (unsynced.some((peer) => peers.isUp(peer, "disk"))) return false;
    const complete = group.filter((one) => one === self || progress.syncedCompletePeers.has(one));
    const isConsistent = consistentBucketsOf(ring().state).size > 0;
    const needsMajority = isConsistent && group.every((owner) => ring().isMember(owner));
    return complete.length >= (needsMajority ? majorityOf(group) : group.length / 2);
  }

  /**
   * Asks live owners whether their replicas are complete. A rebuild needs the answer only if some owner
   * is down, or it needs a source. Only its first exchange shows whether it needs one.
   */
  #queryPeerCompleteness(now: Millis): void {
    if (now < this.#nextQueryAt) return;
    this.#nextQueryAt = now + backgroundRetryMs;
    const { peers } = this.#deps;
    const byPeer = groupBy(this.#rebuilds, ([partition, { syncedPeers }]) => {
      const others = this.#otherOwners(partition);
      const live = others.filter((peer) => peers.isUp(peer, "disk"));
      const mayNeedSource = this.#needsSource(partition) || syncedPeers.size === 0;
      return live.length < others.length || mayNeedSource ? live : [];
    });
    for (const [peer, rebuilds] of byPeer) {
      const partitions = rebuilds.map(([partition]) => partition);
      this.#deps.members.queryCompleteness(peer, partitions);
    }
  }

  #updateCompletePeers(
    now: Millis,
    partition: Partition,
    { completeSince }: RebuildProgress,
  ): void {
    for (const peer of this.#otherOwners(partition)) {
      if (!this.#deps.members.isComplete(now, peer, partition)) completeSince.delete(peer);
      else if (!completeSince.has(peer)) completeSince.set(peer, now);
    }
  }

  #isComplete(partition: Partition): boolean {
    return this.#completeFlags?.[partition] === 1;
  }

  /** Returns the sources of a move sync that is unfinished. */
  #moveSourcesOf(partition: Partition): readonly OwnerGroup[] {
    const sync = this.#moveSyncs.get(partition);
    return sync === undefined || sync.isDone ? [] : sync.sources;
  }

  /** A rebuild copies from all other owners, and a move sync only from its sources. */
  #sourcesOf(partition: Partition): readonly NodeId[] {
    const others = this.#otherOwners(partition);
    if (!this.#isComplete(partition) || this.#needsSource(partition)) return others;
    const sources = this.#moveSourcesOf(partition).flat();
    return others.filter((peer) => sources.includes(peer));
  }

  #otherOwners(partition: Partition): readonly NodeId[] {
    const owners = this.#deps.ring().owners(partition);
    return owners.filter((owner) => owner !== this.#deps.self);
  }

  #checkHintsReceived(now: Millis): void {
    if (this.#completeFlags === undefined || !this.#catchUp.tryFinish(now)) return;
    for (const partition of this.#deps.ring().heldPartitions()) this.#logState(partition);
  }

  #logState(partition: Partition): void {
    const standing = this.of(partition);
    this.#deps.effects.notice({ kind: "standing", partition, standing });
  }

  #save(now: Millis): void {
    const isDue = this.#isDirty || (this.#hasUnsavedCompletions && now >= this.#nextSaveAt);
    if (!isDue || this.#isSaving || now < this.#saveRetryAt) return;
    if (this.#completeFlags === undefined || this.#lastRingState === undefined) return;
    this.#isDirty = false;
    this.#hasUnsavedCompletions = false;
    this.#nextSaveAt = now + saveIntervalMs;
    this.#isSaving = true;
    const bytes = encodeReplicaState(this.#lastRingState.epoch, this.#completeFlags);
    const work = { kind: "save-meta", name: replicaStateRecordName, bytes } as const;
    this.#deps.effects.store(work, (outcome, later) => {
      this.#isSaving = false;
      if (outcome.kind !== "failed") return;
      this.#isDirty = true;
      this.#saveRetryAt = later + backgroundRetryMs;
    });
  }
}
