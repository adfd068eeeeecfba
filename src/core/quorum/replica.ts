/**
 * Serves reads, writes and scan pages for coordinators, including the local one. A write is
 * acknowledged only after the store reports that it is durable.
 */

import { type Millis, type NodeId, type Partition, zeroHash } from "../../model/base/ids.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import { digestOf } from "../../model/versions/digest.ts";
import type { Message, MessageOf } from "../../protocol/messages.ts";
import type { KeyRead, StoreOutcome } from "../events.ts";
import { canStoreHints } from "../hinted-handoff/hint-routing.ts";
import {
  errorCodeOf,
  type ReplicaDeps,
  servePartitionPage,
  serveRangePage,
} from "../pages/page-replica.ts";
import { WriteReplies } from "./write-replies.ts";

/** Read repairs are dropped while this many store operations are pending. */
const repairBacklogMax = 512;

/**
 * The reply to reads after startup, until the node has checked whether it missed a tombstone GC
 * round. If it did, its store may hold values that were deleted elsewhere.
 */
const notReadyReply = {
  kind: "read-reply",
  replicaState: "rebuilding",
  round: 0,
  digest: zeroHash,
  versions: undefined,
  failure: "NOT_READY",
} as const;

const noNodes: readonly NodeId[] = [];

interface AcceptedRead extends KeyRead {
  readonly message: Read;
  readonly partition: Partition;
}

type Read = MessageOf<"read">;
type ReadReply = MessageOf<"read-reply">;
type Write = MessageOf<"write">;

export class ReplicaHandler {
  readonly #deps: ReplicaDeps;
  /** A batch counts once for each of its keys. */
  #pendingStoreOps = 0;
  #isDraining = false;

  constructor(deps: ReplicaDeps) {
    this.#deps = deps;
  }

  /** Ignores further requests. Their coordinators reroute them when the connections close. */
  drain(): void {
    this.#isDraining = true;
  }

  get isDrained(): boolean {
    return this.#pendingStoreOps === 0;
  }

  /**
   * Serves a request. A single read or write is handled as a batch of one. `epoch` is that of the
   * sender's ring, or 0 if this node is the sender.
   */
  receive(now: Millis, from: NodeId, message: Message, epoch = 0): void {
    if (this.#isDraining) return;
    if (message.kind === "read-batch") this.#read(now, from, message.reads);
    else if (message.kind === "read") this.#read(now, from, [message]);
    else if (message.kind === "write-batch") this.#write(from, message.writes);
    else if (message.kind === "write") {
      // The copy of a consistent write reaches one owner in each other data centre.
      for (const node of message.relay)
        this.#deps.effects.send(node, { ...message, relay: noNodes });
      this.#write(from, [message]);
    } else if (message.kind === "list") servePartitionPage(this.#deps, from, message, epoch);
    else if (message.kind === "range") serveRangePage(this.#deps, from, message, epoch);
    else if (message.kind === "committed-deletes")
      this.#deps.effects.store({ kind: "unindex", tombstones: message.tombstones }, () => {});
    else if (message.kind === "committed-expiries")
      this.#deps.effects.store({ kind: "skip-expired", run: message.run }, () => {});
  }

  /** Serves a batch of reads: from data for this node's partitions, and otherwise from hints. */
  #read(now: Millis, from: NodeId, batch: readonly Read[]): void {
    const { effects, self, watermarks } = this.#deps;
    const ring = this.#deps.ring();
    const consistentBuckets = consistentBucketsOf(ring.state);
    const reads: AcceptedRead[] = [];
    for (const message of batch) {
      const { key, request, deadlineMs } = message;
      if (deadlineMs <= 0) continue;
      const partition = ring.partitionOf(key);
      const replicas = ring.replicas(partition);
      const isReplica = replicas.includes(self);
      // The coordinator has not seen the ring in which the bucket became consistent.
      const isConsistent = consistentBuckets.has(key.bucket);
      if (isConsistent || (isReplica && !watermarks.isCurrent(partition))) {
        effects.send(from, { ...notReadyReply, request });
      } else reads.push({ key, targets: isReplica ? noNodes : replicas, message, partition });
    }
    if (reads.length === 0) return;
    this.#pendingStoreOps += reads.length;
    effects.store({ kind: "read-batch", reads }, (outcome, at) => {
      this.#pendingStoreOps -= reads.length;
      this.#sendReadReplies(from, reads, outcome, at - now);
    });
  }

  #sendReadReplies(
    to: NodeId,
    reads: readonly AcceptedRead[],
    outcome: StoreOutcome,
    tookMs: Millis,
  ): void {
    const { effects, self } = this.#deps;
    const isDiskFull = outcome.kind === "read-results" && outcome.isDiskFull;
    const replies: ReadReply[] = [];
    reads.forEach((read, i) => {
      // Send no reply if the coordinator's deadline has passed.
      if (tookMs > read.message.deadlineMs) return;
      const result = outcome.kind === "read-results" ? outcome.results[i]! : outcome;
      let reply = this.#readReplyOf(
        read,
        to === self || read.message.wantsWatermark === true,
        result,
      );
      const isUnmerged = result.kind === "versions" && result.isUnmerged;
      if (isUnmerged) reply = { ...reply, isUnmerged };
      if (isDiskFull) reply = { ...reply, isDiskFull };
      // Send values to a peer separately, because a batch of them could exceed the frame limit.
      if (reply.versions !== undefined && to !== self) effects.send(to, reply);
      else replies.push(reply);
    });
    if (replies.length === 1) effects.send(to, replies[0]!);
    else if (replies.length > 1) effects.send(to, { kind: "read-batch-reply", replies });
  }

  #readReplyOf(
    { message, partition, targets }: AcceptedRead,
    withWatermark: boolean,
    result: StoreOutcome,
  ): ReadReply {
    const isFound = result.kind === "versions";
    // The partition may have moved away during the read.
    const isReplica = targets.length === 0 && this.#deps.ring().holds(partition);
    return {
      kind: "read-reply",
      request: message.request,
      // A fallback node has only hints, so its "not found" is not authoritative.
      replicaState: isReplica ? this.#deps.replicaState.of(partition) : "rebuilding",
      round: isFound ? result.round : 0,
      digest: isFound ? digestOf(result.versions) : zeroHash,
      versions: isFound && message.full ? result.versions : undefined,
      watermark: isFound && withWatermark ? result.watermark : undefined,
      failure: isFound ? undefined : errorCodeOf(result),
    };
  }

  /** Stores a batch of writes: as data for this node's partitions, and as hints where requested. */
  #write(from: NodeId, batch: readonly Write[]): void {
    const { effects, self } = this.#deps;
    const ring = this.#deps.ring();
    const isBusy = this.#pendingStoreOps >= repairBacklogMax;
    const writes = batch.filter(({ deadlineMs, repair }) => deadlineMs > 0 && !(repair && isBusy));
    const replies = new WriteReplies(effects, from, writes);
    const owned: Write[] = [];
    const consistentBuckets = consistentBucketsOf(ring.state);
    for (const write of writes) {
      // Only a leader writes a consistent key. Other data centres receive its copies as repairs.
      if (!write.repair && consistentBuckets.has(write.key.bucket)) {
        replies.refuse(write, "refused", "NOT_READY");
        continue;
      }
      const isReplica = ring.replicas(ring.partitionOf(write.key)).includes(self);
      if (isReplica) owned.push(write);
      const hasHints = write.hintFor.some((node) => node !== self);
      if (hasHints && canStoreHints(ring)) this.#storeHints(write, replies);
      else if (!isReplica) replies.refuse(write, "not-owner");
    }
    if (owned.length > 0) this.#storeData(owned, replies);
  }

  #storeData(writes: readonly Write[], replies: WriteReplies): void {
    this.#pendingStoreOps += writes.length;
    replies.beginStoreOp();
    this.#deps.effects.store({ kind: "replicate", writes }, (outcome) => {
      this.#pendingStoreOps -= writes.length;
      if (outcome.kind === "replicated") {
        for (const { index, reason } of outcome.rejected) {
          if (reason.kind === "failed") replies.refuse(writes[index]!, "refused", reason.code);
          else replies.refuse(writes[index]!, "stale-round");
        }
      } else for (const write of writes) replies.refuse(write, "refused", errorCodeOf(outcome));
      replies.endStoreOp();
    });
  }

  #storeHints(write: Write, replies: WriteReplies): void {
    const { effects, self } = this.#deps;
    const targets = write.hintFor.filter((node) => node !== self);
    this.#pendingStoreOps += 1;
    replies.beginStoreOp();
    effects.store({ kind: "store-hints", targets, entry: write }, (outcome) => {
      this.#pendingStoreOps -= 1;
      if (outcome.kind === "durable") {
        for (const target of targets) effects.notice({ kind: "hint-kept", target });
      } else replies.refuse(write, "refused", errorCodeOf(outcome));
      replies.endStoreOp();
    });
  }
}
