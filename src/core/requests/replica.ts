/**
 * Serves reads, writes and scan pages for coordinators, including the local one. A write is
 * acknowledged only after the store reports that it is durable.
 */

import { type Millis, type NodeId, type Partition, zeroHash } from "../base/ids.ts";
import { pageBytesTarget } from "../base/limits.ts";
import type { StoreOutcome } from "../events.ts";
import { canStoreHints } from "../hinted-handoff/hint-routing.ts";
import type { MessageOf, ReplicaMessage } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import { digestOf } from "../versions/digest.ts";
import type { Entry } from "../versions/versions.ts";

/** Read repairs are dropped while this many store operations are pending. */
const repairBacklogMax = 512;
const scanPageKeysMax = 1_000;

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

type Write = MessageOf<"write">;
type WriteOutcome = MessageOf<"write-reply">["outcome"];

export interface ReplicaDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  readonly tombstoneGc: { isWatermarkCurrent(partition: Partition): boolean };
}

export class ReplicaHandler {
  readonly #deps: ReplicaDeps;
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

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (this.#isDraining) return;
    if (message.kind === "read" && message.deadlineMs > 0) this.#read(now, from, message);
    else if (message.kind === "write" && message.deadlineMs > 0) this.#write(from, message);
    else if (message.kind === "list") this.#serveScanPage(from, message);
  }

  #read(now: Millis, from: NodeId, { key, request, full, deadlineMs }: MessageOf<"read">): void {
    const { effects, self, replicaState, tombstoneGc } = this.#deps;
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const replicas = ring.replicas(partition);
    const isReplica = replicas.includes(self);
    if (isReplica && !tombstoneGc.isWatermarkCurrent(partition)) {
      effects.send(from, { ...notReadyReply, request });
      return;
    }
    this.#pendingStoreOps += 1;
    effects.store({ kind: "read", key, targets: isReplica ? [] : replicas }, (outcome, at) => {
      this.#pendingStoreOps -= 1;
      // Send no reply if the coordinator's deadline has passed.
      if (at - now > deadlineMs) return;
      const isFound = outcome.kind === "versions";
      effects.send(from, {
        kind: "read-reply",
        request,
        // A fallback node has only hints, so its "not found" is not authoritative.
        replicaState: isReplica ? replicaState.of(partition) : "rebuilding",
        round: isFound ? outcome.round : 0,
        digest: isFound ? digestOf(outcome.versions) : zeroHash,
        versions: isFound && full ? outcome.versions : undefined,
        failure: isFound ? undefined : errorCodeOf(outcome),
      });
    });
  }

  #write(from: NodeId, message: Write): void {
    const { effects, self } = this.#deps;
    const { key, versions, round, repair } = message;
    const ring = this.#deps.ring();
    const isReplica = ring.replicas(ring.partitionOf(key)).includes(self);
    const acceptsHints = message.hintFor.length > 0 && canStoreHints(ring);
    const targets = acceptsHints ? message.hintFor.filter((node) => node !== self) : [];
    const entry = { key, versions };
    if (!isReplica && targets.length === 0) {
      this.#sendWriteReply(from, message, "not-owner");
      return;
    }
    if (repair && this.#pendingStoreOps >= repairBacklogMax) return;
    const answer = this.#createAckCountdown(
      from,
      message,
      Number(isReplica) + Number(targets.length > 0),
    );
    if (isReplica) effects.store({ kind: "merge", entries: [entry], round }, answer);
    if (targets.length === 0) return;
    effects.store({ kind: "store-hints", targets, entry }, (outcome) => {
      if (outcome.kind === "durable") {
        for (const target of targets) effects.notice({ kind: "hint-kept", target });
      }
      answer(outcome);
    });
  }

  /** Returns a callback that replies once `count` store operations succeed, or once one fails. */
  #createAckCountdown(
    from: NodeId,
    message: Write,
    count: number,
  ): (outcome: StoreOutcome) => void {
    let remaining = count;
    let isRefused = false;
    this.#pendingStoreOps += count;
    return (outcome) => {
      remaining -= 1;
      this.#pendingStoreOps -= 1;
      if (isRefused) return;
      const refusal = writeFailureOf(outcome);
      isRefused = refusal !== undefined;
      if (refusal !== undefined) this.#sendWriteReply(from, message, refusal, errorCodeOf(outcome));
      else if (remaining === 0) this.#sendWriteReply(from, message, "stored");
    };
  }

  /** Replies to a write, unless it is a read repair, which needs no acknowledgement. */
  #sendWriteReply(from: NodeId, message: Write, outcome: WriteOutcome, failure?: string): void {
    if (message.repair) return;
    const { request } = message;
    this.#deps.effects.send(from, { kind: "write-reply", request, outcome, failure });
  }

  #serveScanPage(
    from: NodeId,
    { request, partition, after, limit: requested }: MessageOf<"list">,
  ): void {
    const { effects, replicaState, tombstoneGc } = this.#deps;
    const reply = (failure?: string, entries: readonly Entry[] = [], isEnd = true): void => {
      const state = this.#isReplicaOf(partition) ? replicaState.of(partition) : "rebuilding";
      effects.send(from, {
        kind: "list-reply",
        request,
        replicaState: state,
        entries,
        isEnd,
        failure,
      });
    };
    if (!this.#isReplicaOf(partition)) reply("not-owner");
    else if (!tombstoneGc.isWatermarkCurrent(partition)) reply("NOT_READY");
    else {
      const limit = Math.min(Math.max(1, requested), scanPageKeysMax);
      const bytes = pageBytesTarget;
      effects.store(
        { kind: "list", partition, after, limit, bytes, isAwaited: true },
        (outcome) => {
          if (outcome.kind === "entries") reply(undefined, outcome.entries, outcome.isEnd);
          else reply(errorCodeOf(outcome));
        },
      );
    }
  }

  #isReplicaOf(partition: Partition): boolean {
    const ring = this.#deps.ring();
    return partition < ring.partitions && ring.replicas(partition).includes(this.#deps.self);
  }
}

function writeFailureOf(outcome: StoreOutcome): WriteOutcome | undefined {
  if (outcome.kind === "durable") return undefined;
  if (outcome.kind !== "merged") return "refused";
  return outcome.stale > 0 ? "stale-round" : undefined;
}

function errorCodeOf(outcome: StoreOutcome): string | undefined {
  return outcome.kind === "failed" ? outcome.code : undefined;
}
