/**
 * Coordinates one read. The coordinator asks one replica for the key's versions and r - 1 replicas
 * for digests. If a replica is down, slow or missing data, another one is queried. If the digests
 * differ, the coordinator fetches and merges the versions, replies, and repairs the stale replicas.
 *
 * While a partition moves, a strict read needs r replies from the current owners and r from the
 * pending owners, because the move may have finished in an epoch that this node has not seen.
 */

import { failed } from "../base/failure.ts";
import type { Hash, Millis, NodeId } from "../base/ids.ts";
import type { CommandOf, Result } from "../commands.ts";
import type { MessageOf, ReplicaMessage } from "../messages.ts";
import {
  PendingCommand,
  requestDefaultsOf,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import {
  hasSameQuorums,
  liveFallbacksOf,
  type ReadCandidates,
  readCandidatesOf,
} from "../requests/placement.ts";
import { Trace } from "../requests/trace.ts";
import { toFoundResult } from "../requests/visible.ts";
import { unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";
import { mergerFor } from "../versions/lww-merge.ts";
import { isEmpty, noVersions, type Versions } from "../versions/versions.ts";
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
  watermarkOf,
} from "./read-replies.ts";

type ReadReply = MessageOf<"read-reply">;

/** After replying to the client, a read waits this long for slow replicas, to repair them too. */
const repairWaitMs = 1_000;
const noNodes: readonly NodeId[] = [];
const noCandidates: ReadCandidates = { nodes: noNodes, owners: 0, remoteOwners: 0, reachable: 0 };

export class PendingGet extends PendingCommand<CommandOf<"get">> {
  readonly #reads: ReplicaRead[] = [];
  /** The ring that was used to choose the replicas for this read. */
  #ring: RingView | undefined;
  #candidates: ReadCandidates = noCandidates;
  #nextCandidateIndex = 0;
  #quorumSize = 0;
  #owners = noNodes;
  /** The partition's future owners if it is moving and the read is strict; otherwise empty. */
  #pendingOwners = noNodes;
  #pendingQuorumSize = 0;
  /** The time at which to decide whether to send a hedged read, or 0 after the decision. */
  #hedgeAt: Millis = 0;
  /** True if the last `#hedge` call found a replica that had sent nothing since it was queried. */
  #sawSilentReplica = false;
  #fastestOwner: NodeId | undefined;
  #trace: Trace | undefined;
  #mergedVersions: Versions = noVersions;
  #mergedDigest: Hash = emptyDigest;
  #answeredAt: Millis = 0;
  /** Whether the result's context includes the GC watermark. */
  #withWatermark = false;
  /** Whether peers must send the watermark, because this node has no complete replica. */
  #needsPeerWatermark = false;

  start(now: Millis): Millis {
    const { liveness, replicaState, tuning, hedgeBudget } = this.deps;
    const { key, strict, trace, deadlineMs } = this.command;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const owners = ring.localOwners(partition);
    this.#ring = ring;
    this.startedAt = now;
    this.isStrict = strict;
    this.#owners = owners;
    const r = this.command.r ?? requestDefaultsOf(this.deps, key.bucket).r;
    this.#quorumSize = Math.min(r, owners.length);
    const isSelfLast = replicaState.of(partition) === "rebuilding";
    const { watermark } = this.command;
    // An older node cannot add the watermark, so a session that has seen one would fail there.
    this.#withWatermark =
      watermark === "wanted" || (watermark === "implied" && !this.deps.hasOlderPeers?.());
    this.#needsPeerWatermark = this.#withWatermark && (isSelfLast || !owners.includes(ring.self));
    const rotation = this.deps.readRotation.at(now, key);
    const options = { ring, partition, liveness, strict, isSelfLast, rotation };
    this.#candidates = readCandidatesOf(options);
    if (trace) {
      const location = `partition ${partition}, owners ${owners.join(" ")}`;
      this.#trace = new Trace(now);
      this.#trace.add(now, ring.self, `coordinates: ${location}, r=${this.#quorumSize}`);
    }
    if (this.#candidates.reachable < this.#quorumSize) {
      this.#failQuorum("QUORUM_UNAVAILABLE", "can be reached", owners);
      return now;
    }
    const pending = strict ? ring.localPendingOwners(partition) : undefined;
    if (pending !== undefined) {
      this.#startJointQuorumRead(now, pending, r);
      return now + Math.min(deadlineMs, timeoutCheckIntervalMs);
    }
    let slowestMs = 0;
    while (this.#nextCandidateIndex < this.#quorumSize) {
      const node = this.#candidates.nodes[this.#nextCandidateIndex] ?? ring.self;
      slowestMs = Math.max(slowestMs, liveness.latencyMs(node));
      this.#queryNext(now, this.#nextCandidateIndex === 0);
    }
    hedgeBudget.recordRead();
    this.#hedgeAt = now + Math.max(tuning.hedgeMsMin, slowestMs * tuning.hedgeFactor);
    return Math.min(this.#hedgeAt, now + Math.min(deadlineMs, timeoutCheckIntervalMs));
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "read-reply" || this.isDone) return;
    if ((this.isStrict || lacksReplica(message)) && this.#restartIfMoved(now)) return;
    const read = this.#reads.find(({ node }) => node === from);
    if (read === undefined || read.state === "answered") return;
    if (message.failure === undefined && read.wantsFull && message.versions === undefined) return;
    this.#recordReply(now, read, message);
    if (this.isAnswered) this.#repairAfterLateReply(read);
    else this.#checkQuorum(now);
  }

  onTimer(now: Millis): Millis {
    if (this.isAnswered) {
      if (now - this.#answeredAt >= repairWaitMs) this.end();
      return now + repairWaitMs;
    }
    if (this.isStrict && this.#restartIfMoved(now)) return now;
    const deadlineAt = this.startedAt + this.command.deadlineMs;
    this.#checkTimeouts(now);
    if (!this.isAnswered && now >= deadlineAt) this.#onDeadline(now);
    if (!this.isAnswered && this.#hedgeAt !== 0 && now >= this.#hedgeAt) this.#hedge(now);
    const next = Math.min(deadlineAt, now + timeoutCheckIntervalMs);
    return this.#hedgeAt === 0 ? next : Math.min(next, this.#hedgeAt);
  }

  override finishEarly(): void {
    if (this.isAnswered) this.end();
  }

  /**
   * For a moving partition, queries all live current and future owners: each set needs a quorum.
   */
  #startJointQuorumRead(now: Millis, pending: readonly NodeId[], r: number): void {
    const { liveness, self } = this.deps;
    this.#pendingOwners = pending;
    this.#pendingQuorumSize = Math.min(r, pending.length);
    this.#trace?.add(now, self, `joint quorum: pending owners ${pending.join(" ")}`);
    const live = pending.filter((node) => liveness.isLive(node));
    if (live.length < this.#pendingQuorumSize) {
      this.#failPendingOwnerQuorum(now, "QUORUM_UNAVAILABLE", "can be reached", live.length);
      return;
    }
    const nodes = unionOf(this.#candidates.nodes, live);
    this.#candidates = { ...this.#candidates, nodes };
    while (this.#nextCandidateIndex < nodes.length) this.#queryNext(now, true);
  }

  /** Restarts the read if the key's owners have changed. Returns true if it restarted. */
  #restartIfMoved(now: Millis): boolean {
    if (this.isAnswered || this.#ring === undefined) return false;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(this.command.key);
    if (hasSameQuorums(this.#ring, ring, partition)) return false;
    const deadlineMs = Math.max(1, Math.ceil(this.startedAt + this.command.deadlineMs - now));
    this.replaceWith(now, { ...this.command, deadlineMs }, this.answer);
    return true;
  }

  /** Counts the replica replies towards the read quorum. */
  #countVotes(): VoteCount {
    return this.isStrict ? countStrictVotes(this.#reads, this.#owners) : countVotes(this.#reads);
  }

  /**
   * True if a quorum of the moving partition's future owners has replied. A future owner counts
   * even if its replica is incomplete, because the current owners supply the earlier writes.
   */
  #hasPendingOwnerQuorum(): boolean {
    if (this.#pendingQuorumSize === 0) return true;
    return countReplies(this.#reads, this.#pendingOwners) >= this.#pendingQuorumSize;
  }

  #failPendingOwnerQuorum(now: Millis, code: string, condition: string, got: number): void {
    const problem = `${got} of ${this.#pendingQuorumSize} required pending owners ${condition}`;
    const move = `the partition is moving to nodes ${this.#pendingOwners.join(", ")}`;
    this.#replyToClient(now, failed(code, `${problem} (${move}); retry, or read without strict`));
    this.end();
  }

  #recordReply(now: Millis, read: ReplicaRead, message: ReadReply): void {
    const tookMs = now - read.sentAt;
    if (read.node !== this.deps.self) this.deps.liveness.recordReply(read.node, now, tookMs);
    read.failure = message.failure;
    if (message.failure !== undefined) {
      read.state = message.failure === "NOT_READY" ? "starting" : "failed";
      this.#trace?.add(now, read.node, `failed: ${message.failure}`);
      return;
    }
    read.state = "answered";
    read.replicaState = message.replicaState;
    read.digest = message.digest;
    read.versions = message.versions;
    read.watermark = message.watermark;
    if (read.isOwner) this.#fastestOwner ??= read.node;
    this.#trace?.add(now, read.node, describeReply(message));
  }

  #checkQuorum(now: Millis): void {
    this.#fetchMismatches(now);
    let count = this.#countVotes();
    if (count.strong >= this.#quorumSize && this.#hasPendingOwnerQuorum()) {
      this.#succeed(now);
      return;
    }
    while (count.strong + count.expected < this.#quorumSize) {
      if (!this.#queryNext(now, !this.#hasFullRead())) break;
      count = this.#countVotes();
    }
    // The reply of a node that has just stopped being an owner counts only as a weak vote.
    if (count.waiting === 0 && !this.#restartIfMoved(now))
      this.#finishWithWeakVotes(now, count, "QUORUM_UNAVAILABLE", "answered");
  }

  /**
   * Ends a read that has too few up-to-date replies. The read succeeds if counting the possibly
   * stale replies completes the quorum.
   */
  #finishWithWeakVotes(now: Millis, count: VoteCount, code: string, condition: string): void {
    if (count.strong + count.weak < this.#quorumSize) this.#failQuorum(code, condition, []);
    else if (this.#hasPendingOwnerQuorum()) this.#succeed(now);
    else
      this.#failPendingOwnerQuorum(
        now,
        code,
        condition,
        countReplies(this.#reads, this.#pendingOwners),
      );
  }

  #onDeadline(now: Millis): void {
    const condition = `answered within ${this.command.deadlineMs} ms`;
    for (const { state, node } of this.#reads) {
      if (state === "waiting") this.deps.liveness.recordTimeout(node, now);
    }
    this.#finishWithWeakVotes(now, this.#countVotes(), "READ_TIMEOUT", condition);
  }

  /** Requests full data from each replica whose digest matches none of the data received so far. */
  #fetchMismatches(now: Millis): void {
    for (const read of this.#reads) {
      if (read.state !== "answered" || isDigestResolved(read, this.#reads)) continue;
      const hasFullReply = this.#reads.some(({ versions }) => versions !== undefined);
      // Wait for the outstanding full read first, because its versions may match this digest.
      if (!hasFullReply && this.#hasFullRead()) continue;
      read.wantsFull = true;
      read.state = "waiting";
      read.sentAt = now;
      this.#trace?.add(now, read.node, "digest mismatch: asked for full data");
      this.#sendRead(read.node, true, now);
    }
  }

  /** True if some replica has sent full data instead of a digest, or is still expected to. */
  #hasFullRead(): boolean {
    return this.#reads.some(
      ({ state, wantsFull, versions, isOverdue }) =>
        versions !== undefined || (state === "waiting" && wantsFull && !isOverdue),
    );
  }

  /** Queries the next live candidate. Returns false if there is none. */
  #queryNext(now: Millis, wantsFull: boolean): boolean {
    for (;;) {
      if (this.#nextCandidateIndex === this.#candidates.nodes.length) this.#addFallbacks();
      const { nodes, owners, remoteOwners } = this.#candidates;
      const node = nodes[this.#nextCandidateIndex];
      if (node === undefined) return false;
      this.#nextCandidateIndex += 1;
      if (!this.deps.liveness.isLive(node)) continue;
      const isRemote = this.#nextCandidateIndex > nodes.length - remoteOwners;
      const isOwner = isRemote || this.#nextCandidateIndex <= owners;
      this.#reads.push({
        node,
        isOwner,
        isRemote,
        wantsFull,
        sentAt: now,
        state: "waiting",
        isOverdue: false,
        replicaState: "current",
        digest: emptyDigest,
        versions: undefined,
        watermark: undefined,
        failure: undefined,
      });
      this.#trace?.add(now, node, wantsFull ? "asked" : "asked for a digest");
      this.#sendRead(node, wantsFull, now);
      return true;
    }
  }

  /** Appends the fallback nodes, which `readCandidatesOf` omits when all owners are live. */
  #addFallbacks(): void {
    const { liveness } = this.deps;
    const { key, strict } = this.command;
    const { nodes, owners } = this.#candidates;
    const ring = this.#ring;
    if (ring === undefined || strict || nodes.length > owners) return;
    const partition = ring.partitionOf(key);
    if (owners < ring.localOwners(partition).length) return;
    const fallbacks = liveFallbacksOf({ ring, partition, liveness });
    this.#candidates = { ...this.#candidates, nodes: [...nodes, ...fallbacks] };
  }

  #sendRead(to: NodeId, full: boolean, now: Millis): void {
    const { key } = this.command;
    const deadlineMs = Math.max(1, Math.ceil(this.command.deadlineMs - (now - this.startedAt)));
    const read = { kind: "read", request: this.id, key, full, deadlineMs } as const;
    this.deps.effects.send(to, this.#needsPeerWatermark ? { ...read, wantsWatermark: true } : read);
  }

  /** Queries another node for each replica that is down or slow. Retries after NOT_READY. */
  #checkTimeouts(now: Millis): void {
    const { liveness, tuning } = this.deps;
    const overdueAfterMs = Math.min(tuning.replicaTimeoutMs, this.command.deadlineMs / 2);
    let isChanged = false;
    for (const read of this.#reads) {
      if (read.state === "starting" && now - read.sentAt >= tuning.notReadyRetryMs) {
        this.#retryRead(now, read);
      }
      if (read.state !== "waiting") continue;
      if (!liveness.isLive(read.node)) {
        read.state = "failed";
        read.failure = "down";
      } else if (!read.isOverdue && now - read.sentAt >= overdueAfterMs) {
        liveness.recordTimeout(read.node, now);
        read.isOverdue = true;
      } else continue;
      this.#trace?.add(now, read.node, read.failure ?? "is overdue");
      isChanged = true;
    }
    if (isChanged) this.#checkQuorum(now);
  }

  #retryRead(now: Millis, read: ReplicaRead): void {
    read.state = "waiting";
    read.failure = undefined;
    read.sentAt = now;
    this.#trace?.add(now, read.node, "was starting: asked again");
    this.#sendRead(read.node, read.wantsFull, now);
  }

  /**
   * Sends a hedged read to one more owner, subject to a rate limit. Bypasses the limit if two
   * consecutive checks find an unresponsive replica. A single check could be a false alarm caused
   * by a pause of the coordinator. Bypasses are rare, because later reads query an unresponsive
   * replica last.
   */
  #hedge(now: Millis): void {
    const wasSilent = this.#sawSilentReplica;
    this.#sawSilentReplica = this.#isAnyReplicaSilent();
    this.#hedgeAt = 0;
    const node = this.#candidates.nodes[this.#nextCandidateIndex];
    if (node === undefined || this.#nextCandidateIndex >= this.#candidates.owners) return;
    if (this.deps.hedgeBudget.tryAcquire() || (wasSilent && this.#sawSilentReplica)) {
      if (this.#queryNext(now, true)) this.deps.effects.notice({ kind: "hedged", node });
    } else if (this.#sawSilentReplica) this.#hedgeAt = now + timeoutCheckIntervalMs;
  }

  #isAnyReplicaSilent(): boolean {
    let isAny = false;
    for (const { state, node, sentAt } of this.#reads) {
      if (state === "waiting" && this.deps.liveness.recordSlowRequest(node, sentAt)) isAny = true;
    }
    return isAny;
  }

  #succeed(now: Millis): void {
    const { self } = this.deps;
    const { resolver } = requestDefaultsOf(this.deps, this.command.key.bucket);
    const wallTime = this.deps.wallTime(now);
    this.#mergedVersions = mergeReplies(this.#reads, mergerFor(resolver === "lww", wallTime));
    this.#mergedDigest = mergedDigestOf(this.#reads, this.#mergedVersions);
    const stale = this.#reads.filter((read) => needsReadRepair(read, this.#mergedDigest));
    for (const { node } of stale) this.#trace?.add(now, node, "is stale: read repair scheduled");
    this.#trace?.add(now, self, `answers: ${this.#mergedVersions.siblings.length} values`);
    const fastest = this.#fastestOwner ?? self;
    const degraded = isDegradedRead(this.#reads, this.#mergedVersions, this.#quorumSize);
    const trace = this.#trace?.text();
    const options = { now: wallTime, resolver, fastest, degraded, trace };
    const found = toFoundResult(this.#mergedVersions, options);
    const watermark = this.#withWatermark && watermarkOf(this.#reads, this.#mergedVersions);
    this.#replyToClient(
      now,
      watermark ? { ...found, context: withWatermark(found.context, watermark) } : found,
    );
    for (const { node } of stale) this.#sendReadRepair(node);
    if (!this.#reads.some(({ state }) => state === "waiting")) this.end();
  }

  #repairAfterLateReply(read: ReplicaRead): void {
    if (needsReadRepair(read, this.#mergedDigest)) this.#sendReadRepair(read.node);
    if (!this.#reads.some(({ state }) => state === "waiting")) this.end();
  }

  #sendReadRepair(node: NodeId): void {
    if (isEmpty(this.#mergedVersions)) return;
    const { key } = this.command;
    this.deps.effects.notice({ kind: "read-repair", key, node });
    this.deps.effects.send(node, {
      kind: "write",
      request: this.id,
      key,
      versions: this.#mergedVersions,
      round: 0,
      hintFor: [],
      relay: [],
      repair: true,
      deadlineMs: repairWaitMs,
    });
  }

  #failQuorum(code: string, condition: string, owners: readonly NodeId[]): void {
    const isDead = (node: NodeId): boolean => !this.deps.liveness.isLive(node);
    const reasons = owners.filter(isDead).map((node) => `node ${node} is down`);
    for (const { node, state, failure, isOwner, replicaState } of this.#reads) {
      if (failure !== undefined) reasons.push(`node ${node}: ${failure}`);
      else if (state === "waiting") reasons.push(`node ${node} did not answer`);
      else if (isOwner && replicaState !== "current")
        reasons.push(`node ${node} is ${replicaState}`);
    }
    const { strong, weak } = this.#countVotes();
    const got = owners.length > 0 ? this.#candidates.reachable : strong + weak;
    const role = this.command.strict ? "owners" : "replicas";
    const details = reasons.length === 0 ? "" : ` (${reasons.join(", ")})`;
    const message = `${got} of ${this.#quorumSize} required ${role} ${condition}${details}`;
    this.#replyToClient(this.startedAt, failed(code, message));
    this.end();
  }

  #replyToClient(now: Millis, result: Result): void {
    this.#answeredAt = now;
    this.reply(result);
  }
}

function describeReply({ replicaState, versions }: ReadReply): string {
  const content = versions === undefined ? "a digest" : `${versions.siblings.length} values`;
  return replicaState === "current" ? `answers ${content}` : `answers ${content}, ${replicaState}`;
}
