/**
 * Coordinates a batch of reads. The coordinator asks one replica for the versions and r - 1 replicas
 * for digests. If a replica is down, slow or missing data, another one is queried. If the digests
 * differ, the coordinator fetches and merges the versions, replies, and repairs the stale replicas.
 *
 * Keys stay in one batch while up-to-date owners agree on them. The decisions are then the same
 * for all keys, and are made with the replies for the first.
 *
 * While a partition moves, a strict read needs r replies from the current owners and r from the
 * pending owners, because the move may have finished in an epoch that this node has not seen.
 */

import type { ClusterCode } from "../base/error-codes.ts";
import { failed } from "../base/failure.ts";
import { repliesLate } from "../base/health.ts";
import type { Millis, NodeId, Partition, RequestId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { notReadyRetryMs, peerTimeoutMs } from "../base/timeouts.ts";
import type { CommandOf, Result } from "../commands.ts";
import type { MessageOf, ReplicaMessage } from "../messages.ts";
import { type BatchedCommand, type CommandGroup, PendingBatch } from "../requests/pending-batch.ts";
import {
  type RequestDeps,
  replicaTimeoutOf,
  requestDefaultsOf,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import {
  hasSameQuorums,
  liveByLatency,
  liveFallbacksOf,
  type ReadCandidates,
  readCandidatesOf,
} from "../requests/placement.ts";
import { Trace } from "../requests/trace.ts";
import { toFoundResult } from "../requests/visible.ts";
import { bucketPending } from "../ring/bucket-changes.ts";
import { isSameSet, unionOf } from "../ring/check-ring.ts";
import { consistentBucketsOf, majorityOf } from "../ring/consistent-buckets.ts";
import { supports } from "../ring/features.ts";
import type { RingView } from "../ring/ring.ts";
import type { RingState } from "../ring/ring-state.ts";
import { isSameHash } from "../versions/digest.ts";
import { mergerFor } from "../versions/lww-merge.ts";
import { isEmpty, type Versions } from "../versions/versions.ts";
import { withWatermark } from "../versions/watermark-context.ts";
import {
  countReplies,
  countStrictVotes,
  countVotes,
  emptyDigest,
  isDegradedRead,
  isDigestResolved,
  lacksReplica,
  mergedDigestOf,
  mergeReplies,
  needsReadRepair,
  type ReplicaRead,
  type VoteCount,
  voteOf,
  watermarkOf,
} from "./read-replies.ts";

type GetCommand = CommandOf<"get">;
type ReadReply = MessageOf<"read-reply">;

const noNodes: readonly NodeId[] = [];
const noCandidates: ReadCandidates = { nodes: noNodes, owners: 0, remoteOwners: 0, reachable: 0 };

export class PendingGet extends PendingBatch {
  private readonly group: CommandGroup<GetCommand>;
  private gets: readonly BatchedCommand<GetCommand>[];
  /** The queried replicas, with their replies for the first key. */
  private reads: ReplicaRead[] = [];
  /** The reply of the first replica for each key. */
  private fullReplies: readonly ReadReply[] = [];
  /** The versions of each key that the client received. */
  private merged: readonly Versions[] = [];
  /** The ring that was used to choose the replicas for this read. */
  private readonly ring: RingView;
  private candidates: ReadCandidates = noCandidates;
  private nextCandidateIndex = 0;
  private quorumSize = 0;
  private owners = noNodes;
  /** The partition's future owners if it is moving and the read is strict; otherwise empty. */
  private pendingOwners = noNodes;
  private pendingQuorumSize = 0;
  /** The time at which to decide whether to send a hedged read, or 0 after the decision. */
  private hedgeAt: Millis = 0;
  /** True if the last `#hedge` call found a replica that had sent nothing since it was queried. */
  private sawSilentReplica = false;
  private fastestOwner: NodeId | undefined = undefined;
  private trace: Trace | undefined = undefined;
  private answeredAt: Millis = 0;
  private needsPeerWatermark = false;

  constructor(deps: RequestDeps, id: RequestId, group: CommandGroup<GetCommand>) {
    super(deps, id);
    this.group = group;
    this.gets = group.commands;
    this.size = group.commands.length;
    this.isStrict = this.#command.strict;
    this.ring = deps.ring();
  }

  start(now: Millis): Millis {
    const { liveness, replicaState, tuning, hedgeBudget } = this.deps;
    const { key, strict, trace } = this.#command;
    const { deadlineMs } = this.group;
    const { ring } = this;
    const partition = ring.partitionOf(key);
    const owners = ring.localOwners(partition);
    const r = this.#isForWatch ? majorityOf(owners) : this.group.quorum;
    this.owners = owners;
    this.quorumSize = Math.min(r, owners.length);
    this.needsPeerWatermark = readsPeerWatermark(this.deps, this.#command, partition);
    const isSelfLast = replicaState.of(partition) === "rebuilding";
    const options = { ring, partition, liveness, strict, isSelfLast, rotation: key.low };
    this.candidates = readCandidatesOf(options);
    if (trace) {
      const location = `partition ${partition}, owners ${owners.join(" ")}`;
      this.trace = new Trace(now);
      this.trace.add(now, ring.self, `coordinates: ${location}, r=${this.quorumSize}`);
    }
    if (this.candidates.reachable < this.quorumSize) {
      this.#failQuorum("QUORUM_UNAVAILABLE", "can be reached", owners);
      return now;
    }
    const pending = strict ? ring.localPendingOwners(partition) : undefined;
    if (pending !== undefined) {
      this.#startJointQuorumRead(now, pending, r);
      return now + Math.min(deadlineMs, timeoutCheckIntervalMs);
    }
    let slowestMs = 0;
    const queryCount = this.#isForWatch ? this.candidates.owners : this.quorumSize;
    while (this.nextCandidateIndex < queryCount) {
      const node = this.candidates.nodes[this.nextCandidateIndex] ?? ring.self;
      slowestMs = Math.max(slowestMs, liveness.meanLatencyMs(node));
      this.#queryNext(now, this.nextCandidateIndex === 0);
    }
    while (this.#hasFasterOwnerLeft()) this.#queryNext(now, true);
    hedgeBudget.recordRead(this.size);
    this.hedgeAt = now + Math.max(tuning.hedgeMsMin, slowestMs * tuning.hedgeFactor);
    return Math.min(this.hedgeAt, now + Math.min(deadlineMs, timeoutCheckIntervalMs));
  }

  receiveAll(now: Millis, from: NodeId, replies: readonly ReplicaMessage[]): void {
    if (!replies.every(isReadReply)) return;
    const { reads, fullReplies } = this;
    const read = reads.find(({ node }) => node === from);
    const isFromOwner = read?.isOwner === true && !read.isRemote;
    const isExpected = isFromOwner && !this.isAnswered && this.ring === this.deps.ring();
    const isFirst = read === reads[0] && fullReplies.length === 0;
    const agrees = (reply: ReadReply, index: number): boolean => {
      if (!isExpected || reply.failure !== undefined || reply.replicaState !== "current")
        return false;
      if (reply.isDiskFull && !this.isStrict) return false;
      if (reply.versions !== undefined || reply.watermark !== undefined) return isFirst;
      const full = fullReplies[index];
      return full !== undefined && isSameHash(full.digest, reply.digest);
    };
    this.distribute(replies, agrees, (part, own) => {
      if (isFirst) part.fullReplies = own;
      part.#onReply(now, from, own[0]!);
    });
  }

  onTimer(now: Millis): Millis {
    if (this.isAnswered) {
      if (now - this.answeredAt >= peerTimeoutMs) this.end();
      return this.answeredAt + peerTimeoutMs;
    }
    if ((this.isStrict || this.#awaitsFormerOwner(now)) && this.#restartIfMoved(now)) return now;
    const bucket = this.#newConsistentBucket();
    if (bucket === undefined) this.#checkTimeouts(now);
    else this.#fail(bucketPending(bucket));
    if (!this.isAnswered && this.deps.loop.hasExpired(now, this.#deadlineAt)) this.#onDeadline(now);
    if (!this.isAnswered) this.#resendLostReads(now);
    if (!this.isAnswered && this.hedgeAt !== 0 && now >= this.hedgeAt) this.#hedge(now);
    const next = Math.min(this.#deadlineAt, now + timeoutCheckIntervalMs);
    return this.hedgeAt === 0 ? next : Math.min(next, this.hedgeAt);
  }

  /**
   * Whether a reply may hide a value, because its key has other owners in the sender's ring, which is
   * undefined if unknown. A fallback node's hints always count, because they may be the newest versions.
   */
  mayMissMove(from: NodeId, reply: MessageOf<"read-reply">, newer: RingState | undefined): boolean {
    const partition = this.ring.partitionOf(this.gets[reply.request - this.id]!.command.key);
    const owners = this.ring.owners(partition);
    if (!owners.includes(from) && !isSameHash(reply.digest, emptyDigest)) return false;
    if (newer === undefined) return true;
    const newerOwners = newer.owners[partition]!;
    // A move in a third data centre changes neither the replicas to query nor the sender's data.
    const dcs = [this.ring.dcOf(this.deps.self), this.ring.dcOf(from)];
    const matters = (node: NodeId): boolean =>
      dcs.includes(this.ring.dcOf(node) ?? newer.members.find(({ id }) => id === node)?.dc);
    if (!owners.some(matters)) return !isSameSet(owners, newerOwners);
    return !isSameSet(owners.filter(matters), newerOwners.filter(matters));
  }

  override finishEarly(): void {
    if (this.isAnswered) this.end();
  }

  protected splitOff(index: number): this {
    const { gets, fullReplies, merged } = this;
    const part = Object.assign(new PendingGet(this.deps, this.id, this.group), this);
    [this.gets, part.gets] = [gets.slice(0, index), gets.slice(index)];
    [this.fullReplies, part.fullReplies] = [fullReplies.slice(0, index), fullReplies.slice(index)];
    [this.merged, part.merged] = [merged.slice(0, index), merged.slice(index)];
    part.reads = this.reads.map((read) => ({ ...read }));
    part.#selectKey(0);
    return part;
  }

  get #command(): GetCommand {
    return this.gets[0]!.command;
  }

  /** A watcher must see the write of whichever owner reported it, so it waits for all healthy ones. */
  get #isForWatch(): boolean {
    return this.#command.watchDc !== undefined;
  }

  get #deadlineAt(): Millis {
    return this.group.commands[0]!.admittedAt + this.group.deadlineMs;
  }

  /** A slow owner is queried before one with a worse verdict, such as `flapping`, that replies sooner. */
  #hasFasterOwnerLeft(): boolean {
    const { health, self } = this.deps;
    const { nodes, owners } = this.candidates;
    const isFast = (node: NodeId): boolean => node === self || !repliesLate(health, node, "memory");
    let fastCount = 0;
    for (const { node } of this.reads) if (isFast(node)) fastCount += 1;
    return fastCount < this.quorumSize && nodes.slice(this.nextCandidateIndex, owners).some(isFast);
  }

  /** Makes `reads` describe the key at `index`. All replies for it agree with the first. */
  #selectKey(index: number): void {
    const reply = this.fullReplies[index];
    if (reply === undefined) return;
    for (const read of this.reads) if (read.state === "answered") read.digest = reply.digest;
    this.reads[0]!.versions = reply.versions;
    this.reads[0]!.watermark = reply.watermark;
  }

  #onReply(now: Millis, from: NodeId, message: ReadReply): void {
    if (this.isDone) return;
    if ((this.isStrict || lacksReplica(message)) && this.#restartIfMoved(now)) return;
    const read = this.reads.find(({ node }) => node === from);
    if (read === undefined || read.state === "answered") return;
    if (message.failure === undefined && read.wantsFull && message.versions === undefined) return;
    this.#recordReply(now, read, message);
    if (this.isAnswered) this.#repairAfterLateReply(read);
    else this.#checkQuorum(now);
  }

  /**
   * For a moving partition, queries all live current and future owners: each set needs a quorum.
   */
  #startJointQuorumRead(now: Millis, pending: readonly NodeId[], r: number): void {
    const { liveness, self } = this.deps;
    this.pendingOwners = pending;
    this.pendingQuorumSize = Math.min(r, pending.length);
    this.trace?.add(now, self, `joint quorum: pending owners ${pending.join(" ")}`);
    const live = pending.filter((node) => liveness.isLive(node));
    if (live.length < this.pendingQuorumSize) {
      this.#failPendingOwnerQuorum("QUORUM_UNAVAILABLE", "can be reached", live.length);
      return;
    }
    const nodes = unionOf(this.candidates.nodes, live);
    this.candidates = { ...this.candidates, nodes };
    while (this.nextCandidateIndex < nodes.length) this.#queryNext(now, true);
  }

  /**
   * True if the quorum depends on a former owner's reply, and the new owners can form one instead.
   * If the former owner has the new ring, its reply only restarts the read, perhaps too late.
   */
  #awaitsFormerOwner(now: Millis): boolean {
    const ring = this.deps.ring();
    if (ring === this.ring || now >= this.#deadlineAt) return false;
    this.split();
    const partition = ring.partitionOf(this.#command.key);
    const others = this.reads.filter(
      ({ node, isOwner, state }) =>
        !isOwner || state !== "waiting" || ring.owners(partition).includes(node),
    );
    const { strong, expected } = countVotes(others);
    if (others.length === this.reads.length || strong + expected >= this.quorumSize) return false;
    const owners = ring.localOwners(partition);
    const live = owners.filter((node) => this.deps.liveness.isLive(node));
    return live.length >= Math.min(this.group.quorum, owners.length);
  }

  /** Restarts the read if the key's owners have changed. Returns true if it restarted. */
  #restartIfMoved(now: Millis): boolean {
    const ring = this.deps.ring();
    if (this.isAnswered || ring === this.ring) return false;
    // The keys may no longer have the same owners.
    this.split();
    const { command, answer } = this.gets[0]!;
    if (hasSameQuorums(this.ring, ring, ring.partitionOf(command.key))) return false;
    this.markAnswered();
    this.end();
    const deadlineMs = Math.max(1, Math.ceil(this.#deadlineAt - now));
    this.deps.table.coordinate(now, { ...command, deadlineMs }, answer);
    return true;
  }

  /** Counts the replica replies towards the read quorum. */
  #countVotes(): VoteCount {
    return this.isStrict ? countStrictVotes(this.reads, this.owners) : countVotes(this.reads);
  }

  /**
   * True if a quorum of the moving partition's future owners has replied. A future owner counts
   * even if its replica is incomplete, because the current owners supply the earlier writes.
   */
  #hasPendingOwnerQuorum(): boolean {
    if (this.pendingQuorumSize === 0) return true;
    return countReplies(this.reads, this.pendingOwners) >= this.pendingQuorumSize;
  }

  #failPendingOwnerQuorum(code: ClusterCode, condition: string, got: number): void {
    const problem = `${got} of ${this.pendingQuorumSize} required pending owners ${condition}`;
    const move = `the partition is moving to nodes ${this.pendingOwners.join(", ")}`;
    this.#fail(failed(code, `${problem} (${move}); retry, or read without strict`));
  }

  #recordReply(now: Millis, read: ReplicaRead, message: ReadReply): void {
    const tookMs = now - read.sentAt;
    if (read.node !== this.deps.self) this.deps.liveness.recordReply(read.node, now, tookMs);
    read.failure = message.failure;
    if (message.failure !== undefined) {
      read.state = message.failure === "NOT_READY" ? "starting" : "failed";
      this.trace?.add(now, read.node, `failed: ${message.failure}`);
      return;
    }
    read.state = "answered";
    read.replicaState = message.replicaState;
    read.isDiskFull = message.isDiskFull === true;
    read.digest = message.digest;
    read.versions = message.versions;
    read.watermark = message.watermark;
    if (read.isOwner) this.fastestOwner ??= read.node;
    this.trace?.add(now, read.node, describeReply(message));
  }

  #countExpectedFromHealthyNodes(): number {
    const { health } = this.deps;
    const isCounted = ({ node, state }: ReplicaRead): boolean =>
      state !== "waiting" ||
      !(repliesLate(health, node, "disk") || health.causeOf(node) === "flapping");
    return countVotes(this.reads.filter(isCounted)).expected;
  }

  #hasFullDiskReply(): boolean {
    return !this.isStrict && this.reads.some(({ isDiskFull }) => isDiskFull);
  }

  /**
   * Other nodes store the puts of a full replica, so a sloppy read also queries one in its place.
   * Returns true while the read should wait for such a reply. It succeeds without one.
   */
  #queryNodesWithSpace(now: Millis): boolean {
    if (!this.#hasFullDiskReply()) return false;
    const { strong } = countVotes(this.reads, (read) => (read.isDiskFull ? "weak" : voteOf(read)));
    if (strong >= this.quorumSize) return false;
    while (strong + this.#countExpectedFromHealthyNodes() < this.quorumSize)
      if (!this.#queryNext(now, true) && !this.#addRemoteOwners()) break;
    for (const { state, node } of this.reads)
      if (state === "waiting") this.deps.health.expectReply(now, node);
    return this.#countExpectedFromHealthyNodes() > 0;
  }

  /** If every live local owner is full, only other data centres have the latest writes. */
  #addRemoteOwners(): boolean {
    const { ring, reads, deps } = this;
    const isFullOrFailed = ({ isOwner, isDiskFull, state }: ReplicaRead): boolean =>
      !isOwner || isDiskFull || state === "failed";
    if (!this.#hasFullDiskReply() || !reads.every(isFullOrFailed)) return false;
    if (reads.some(({ isRemote }) => isRemote)) return false;
    const remote = ring.remoteReplicas(ring.partitionOf(this.#command.key)).flat();
    const added = liveByLatency(remote, deps.self, deps.liveness);
    const nodes = [...this.candidates.nodes, ...added];
    this.candidates = { ...this.candidates, nodes, remoteOwners: added.length };
    return added.length > 0;
  }

  #checkQuorum(now: Millis): void {
    this.#fetchMismatches(now);
    let count = this.#countVotes();
    if (count.strong >= this.quorumSize && this.#hasPendingOwnerQuorum()) {
      if (this.#queryNodesWithSpace(now)) return;
      // A write that only a skipped owner has is reported again when the other owners store it.
      if (!this.#isForWatch || this.#countExpectedFromHealthyNodes() === 0) this.#succeed(now);
      return;
    }
    while (count.strong + count.expected < this.quorumSize) {
      if (!this.#queryNext(now, !this.#hasFullRead()) && !this.#addRemoteOwners()) break;
      count = this.#countVotes();
    }
    // The reply of a node that has just stopped being an owner counts only as a weak vote.
    if ((count.waiting === 0 || this.#maySkipSlowNodes(count)) && !this.#restartIfMoved(now))
      this.#finishWithWeakVotes(now, count, "QUORUM_UNAVAILABLE", "answered");
  }

  /** Waiting until the deadline for a better reply would leave an update no time for its write. */
  #maySkipSlowNodes({ strong, weak }: VoteCount): boolean {
    if (this.isStrict || strong + weak < this.quorumSize) return false;
    return this.reads.every(
      ({ state, isOverdue, mayBeLost, node }) =>
        state !== "starting" &&
        (state !== "waiting" ||
          (isOverdue && (mayBeLost || repliesLate(this.deps.health, node, "memory")))),
    );
  }

  /**
   * Ends a read that has too few up-to-date replies. The read succeeds if counting the possibly
   * stale replies completes the quorum.
   */
  #finishWithWeakVotes(now: Millis, count: VoteCount, code: ClusterCode, condition: string): void {
    if (count.strong + count.weak < this.quorumSize) this.#failQuorum(code, condition, []);
    else if (this.#hasPendingOwnerQuorum()) this.#succeed(now);
    else
      this.#failPendingOwnerQuorum(code, condition, countReplies(this.reads, this.pendingOwners));
  }

  #onDeadline(now: Millis): void {
    const condition = `answered within ${this.group.deadlineMs} ms`;
    for (const { state, node } of this.reads) {
      if (state === "waiting") this.deps.liveness.recordTimeout(node, now);
    }
    this.#finishWithWeakVotes(now, this.#countVotes(), "READ_TIMEOUT", condition);
  }

  /** Requests full data from each replica whose digest matches none of the data received so far. */
  #fetchMismatches(now: Millis): void {
    for (const read of this.reads) {
      if (read.state !== "answered" || isDigestResolved(read, this.reads)) continue;
      const hasFullReply = this.reads.some(({ versions }) => versions !== undefined);
      // Wait for the outstanding full read first, because its versions may match this digest.
      if (!hasFullReply && this.#hasFullRead()) continue;
      read.wantsFull = true;
      read.state = "waiting";
      read.sentAt = now;
      this.trace?.add(now, read.node, "digest mismatch: asked for full data");
      this.#sendRead(read.node, true, now);
    }
  }

  /** True if some replica has sent full data instead of a digest, or is still expected to. */
  #hasFullRead(): boolean {
    return this.reads.some(
      ({ state, wantsFull, versions, isOverdue }) =>
        versions !== undefined || (state === "waiting" && wantsFull && !isOverdue),
    );
  }

  /** Queries the next live candidate. Returns false if there is none. */
  #queryNext(now: Millis, wantsFull: boolean): boolean {
    for (;;) {
      if (this.nextCandidateIndex === this.candidates.nodes.length) this.#addFallbacks();
      const { nodes, owners, remoteOwners } = this.candidates;
      const node = nodes[this.nextCandidateIndex];
      if (node === undefined) return false;
      this.nextCandidateIndex += 1;
      if (!this.deps.liveness.isLive(node)) continue;
      const isRemote = this.nextCandidateIndex > nodes.length - remoteOwners;
      const isOwner = isRemote || this.nextCandidateIndex <= owners;
      this.reads.push({
        node,
        isOwner,
        isRemote,
        wantsFull,
        sentAt: now,
        state: "waiting",
        isOverdue: false,
        mayBeLost: false,
        replicaState: "current",
        isDiskFull: false,
        digest: emptyDigest,
        versions: undefined,
        watermark: undefined,
        failure: undefined,
      });
      this.trace?.add(now, node, wantsFull ? "asked" : "asked for a digest");
      this.#sendRead(node, wantsFull, now);
      return true;
    }
  }

  /**
   * Appends the fallback nodes, which `readCandidatesOf` omits when all owners are live, and replaces
   * those that have failed since.
   */
  #addFallbacks(): void {
    const { ring } = this;
    const { liveness, health } = this.deps;
    const { nodes, owners, remoteOwners } = this.candidates;
    if (this.isStrict) return;
    const fallbacks = nodes.slice(owners, nodes.length - remoteOwners);
    const areOmitted = fallbacks.length === 0 && owners === this.owners.length;
    const hasFailed = (node: NodeId): boolean =>
      fallbacks.includes(node) && !health.isResponsive(node);
    const isLive = (node: NodeId): boolean => liveness.isLive(node) && !hasFailed(node);
    if (!areOmitted && fallbacks.every(isLive)) return;
    // Each key has its own fallback nodes.
    this.split();
    const partition = ring.partitionOf(this.#command.key);
    const added = liveFallbacksOf({ ring, partition, liveness: { isLive } }).filter(
      (node) => !nodes.includes(node),
    );
    // The remote owners have been queried, and are no longer last.
    this.candidates = { ...this.candidates, nodes: [...nodes, ...added], remoteOwners: 0 };
  }

  #sendRead(to: NodeId, full: boolean, now: Millis): void {
    const deadlineMs = Math.max(1, Math.ceil(this.#deadlineAt - now));
    const reads = this.gets.map(
      ({ command: { key } }, i) =>
        ({ kind: "read", request: this.id + i, key, full, deadlineMs }) as const,
    );
    const { effects } = this.deps;
    if (reads.length > 1) effects.send(to, { kind: "read-batch", reads });
    else
      effects.send(
        to,
        this.needsPeerWatermark ? { ...reads[0]!, wantsWatermark: true } : reads[0]!,
      );
  }

  /** Replicas refuse the read of a bucket that has become consistent since the read began. */
  #newConsistentBucket(): string | undefined {
    if (!this.reads.some(({ state }) => state === "starting")) return undefined;
    const consistent = consistentBucketsOf(this.deps.ring().state);
    return this.gets.map(({ command }) => command.key.bucket).find((name) => consistent.has(name));
  }

  /** Queries another node for each replica that is down or slow. Retries after NOT_READY. */
  #checkTimeouts(now: Millis): void {
    const { liveness } = this.deps;
    const overdueAfterMs = replicaTimeoutOf(this.deps, this.group.deadlineMs);
    // The wait for a node with space ends with a verdict on its health.
    let isChanged = this.#hasFullDiskReply();
    for (const read of this.reads) {
      if (read.state === "starting" && now - read.sentAt >= notReadyRetryMs) {
        this.#retryRead(now, read, "was starting");
      }
      if (read.state !== "waiting") continue;
      if (!read.mayBeLost && !this.deps.health.isResponsive(read.node)) {
        read.mayBeLost = true;
        isChanged ||= read.isOverdue;
      }
      if (!liveness.isLive(read.node)) {
        read.state = "failed";
        read.failure = "down";
      } else if (!read.isOverdue && now - read.sentAt >= overdueAfterMs) {
        liveness.recordTimeout(read.node, now);
        read.isOverdue = true;
      } else continue;
      this.trace?.add(now, read.node, read.failure ?? "is overdue");
      isChanged = true;
    }
    // The verdict on a slow node can come after its reply is overdue.
    isChanged ||=
      this.reads.some(({ isOverdue }) => isOverdue) && this.#maySkipSlowNodes(this.#countVotes());
    if (isChanged) for (const part of this.split()) part.#checkQuorum(now);
  }

  /** An outage can drop a message and be too short for a verdict. Only a read without alternatives resends. */
  #resendLostReads(now: Millis): void {
    const { self, markers } = this.deps;
    for (const read of this.reads) {
      if (read.state !== "waiting" || !read.isOverdue || read.node === self) continue;
      if (this.#countVotes().expected > 0 || !supports(this.ring.state, "markers")) return;
      const dueAt = read.sentAt + replicaTimeoutOf(this.deps, this.group.deadlineMs);
      if (markers.poll(now, read.node, "data", dueAt) === "cleared")
        this.#retryRead(now, read, "lost a message");
    }
  }

  #retryRead(now: Millis, read: ReplicaRead, reason: string): void {
    read.state = "waiting";
    read.failure = undefined;
    read.sentAt = now;
    this.trace?.add(now, read.node, `${reason}: asked again`);
    this.#sendRead(read.node, read.wantsFull, now);
  }

  /**
   * Sends a hedged read to one more owner, subject to a rate limit. Bypasses the limit if two
   * consecutive checks find an unresponsive replica. A single check could be a false alarm caused
   * by a pause of the coordinator. Bypasses are rare, because later reads query an unresponsive
   * replica last.
   */
  #hedge(now: Millis): void {
    const wasSilent = this.sawSilentReplica;
    this.sawSilentReplica = this.#isAnyReplicaSilent();
    this.hedgeAt = 0;
    const node = this.candidates.nodes[this.nextCandidateIndex];
    if (node === undefined || this.nextCandidateIndex >= this.candidates.owners) return;
    if (this.deps.hedgeBudget.tryAcquire(this.size) || (wasSilent && this.sawSilentReplica)) {
      if (!this.#queryNext(now, true)) return;
      for (const _ of this.gets) this.deps.effects.notice({ kind: "hedged", node });
    } else if (this.sawSilentReplica) this.hedgeAt = now + timeoutCheckIntervalMs;
  }

  #isAnyReplicaSilent(): boolean {
    let isAny = false;
    for (const { state, node, sentAt } of this.reads) {
      if (state === "waiting" && this.deps.liveness.recordSlowRequest(node, sentAt)) isAny = true;
    }
    return isAny;
  }

  #succeed(now: Millis): void {
    const merged: Versions[] = [];
    this.merged = merged;
    this.answeredAt = now;
    this.markAnswered();
    this.gets.forEach((get, index) => {
      if (index > 0) this.#selectKey(index);
      merged.push(this.#answerKey(now, get, this.id + index));
    });
    if (this.size > 1) this.#selectKey(0);
    if (!this.reads.some(({ state }) => state === "waiting")) this.end();
  }

  /** Sends the result of the selected key, repairs its stale replicas and returns its versions. */
  #answerKey(
    now: Millis,
    { command, answer }: BatchedCommand<GetCommand>,
    id: RequestId,
  ): Versions {
    const { deps, reads } = this;
    const { resolver } = requestDefaultsOf(deps, command.key.bucket);
    const wallTime = deps.wallTime(now);
    const merged = mergeReplies(reads, mergerFor(resolver === "lww", wallTime));
    const digest = mergedDigestOf(reads, merged);
    const stale = reads.filter((read) => needsReadRepair(read, digest));
    for (const { node } of stale) this.trace?.add(now, node, "is stale: read repair scheduled");
    this.trace?.add(now, deps.self, `answers: ${merged.siblings.length} values`);
    const fastest = this.#preferredCoordinator(stale);
    const degraded = isDegradedRead(reads, merged, this.quorumSize);
    const trace = this.trace?.text();
    const { wantsStored } = command;
    const isFromOwner = !degraded || !isDegradedRead(reads, merged, 1);
    const options = { now: wallTime, resolver, fastest, degraded, trace, wantsStored, isFromOwner };
    const found = toFoundResult(merged, options);
    const watermark = wantsWatermark(deps, command) && watermarkOf(reads, merged);
    answer(watermark ? { ...found, context: withWatermark(found.context, watermark) } : found);
    for (const { node } of stale) this.#sendReadRepair(node, id, command.key, merged);
    return merged;
  }

  /** The next put should run where the versions that it replaces are stored. */
  #preferredCoordinator(stale: readonly ReplicaRead[]): NodeId {
    const fastest = this.fastestOwner ?? this.deps.self;
    // A stale replica never stores these versions if a later write arrives before the read repair.
    if (!stale.some(({ node }) => node === fastest)) return fastest;
    const isCurrent = (read: ReplicaRead): boolean =>
      read.isOwner && !read.isRemote && read.state === "answered" && !stale.includes(read);
    return this.reads.find(isCurrent)?.node ?? fastest;
  }

  #repairAfterLateReply(read: ReplicaRead): void {
    const merged = this.merged[0]!;
    if (needsReadRepair(read, mergedDigestOf(this.reads, merged)))
      this.#sendReadRepair(read.node, this.id, this.#command.key, merged);
    if (!this.reads.some(({ state }) => state === "waiting")) this.end();
  }

  #sendReadRepair(node: NodeId, request: RequestId, key: Key, versions: Versions): void {
    if (isEmpty(versions)) return;
    this.deps.effects.notice({ kind: "read-repair", key, node });
    this.deps.effects.send(node, {
      kind: "write",
      request,
      key,
      versions,
      round: 0,
      hintFor: [],
      relay: [],
      repair: true,
      deadlineMs: peerTimeoutMs,
    });
  }

  #failQuorum(code: ClusterCode, condition: string, owners: readonly NodeId[]): void {
    const isDead = (node: NodeId): boolean => !this.deps.liveness.isLive(node);
    const reasons = owners.filter(isDead).map((node) => `node ${node} is down`);
    for (const { node, state, failure, isOwner, replicaState } of this.reads) {
      if (failure !== undefined) reasons.push(`node ${node}: ${failure}`);
      else if (state === "waiting") reasons.push(`node ${node} did not answer`);
      else if (isOwner && replicaState !== "current")
        reasons.push(`node ${node} is ${replicaState}`);
    }
    const { strong, weak } = this.#countVotes();
    const got = owners.length > 0 ? this.candidates.reachable : strong + weak;
    const role = this.isStrict ? "owners" : "replicas";
    const details = reasons.length === 0 ? "" : ` (${reasons.join(", ")})`;
    const message = `${got} of ${this.quorumSize} required ${role} ${condition}${details}`;
    this.#fail(failed(code, message));
  }

  #fail(result: Result): void {
    this.markAnswered();
    for (const { answer } of this.gets) answer(result);
    this.end();
  }
}

/** Whether the result's context includes the GC watermark. */
function wantsWatermark({ hasOlderPeers }: RequestDeps, { watermark }: GetCommand): boolean {
  // An older node cannot add the watermark, so a session that has seen one would fail there.
  return watermark === "wanted" || (watermark === "implied" && !hasOlderPeers?.());
}

/** Whether peers must send the watermark, because this node has no complete replica. */
export function readsPeerWatermark(
  deps: RequestDeps,
  get: GetCommand,
  partition: Partition,
): boolean {
  if (!wantsWatermark(deps, get)) return false;
  const isOwner = deps.ring().localOwners(partition).includes(deps.self);
  return !isOwner || deps.replicaState.of(partition) === "rebuilding";
}

function isReadReply(message: ReplicaMessage): message is ReadReply {
  return message.kind === "read-reply";
}

function describeReply({ replicaState, versions }: ReadReply): string {
  const content = versions === undefined ? "a digest" : `${versions.siblings.length} values`;
  return replicaState === "current" ? `answers ${content}` : `answers ${content}, ${replicaState}`;
}
