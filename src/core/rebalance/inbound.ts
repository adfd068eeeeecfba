/**
 * The receiving side of one partition transfer. Requests a few chunks at a time in token order, and
 * makes them durable before requesting more. Merging is idempotent, so a lost, duplicate or late
 * chunk costs only a retry.
 *
 * Progress is not saved. After a restart, the transfer skips the Merkle leaves that equal the
 * source's.
 *
 * A transfer can also stream other partitions with its own, in key order (key-order-groups.ts).
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import type { Hash, Millis, NodeId, Partition } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { backgroundTimeoutMs } from "../../model/base/timeouts.ts";
import { payloadBytesOf } from "../../model/versions/versions.ts";
import type { MessageOf } from "../../protocol/messages.ts";
import type { NodeContext } from "../node-context.ts";
import { countSetLeaves, fractionBefore, isLeafSet, leavesQuery } from "./leaves.ts";
import type { TransferThrottle } from "./throttle.ts";
import type { TransferTuning } from "./transfer-tuning.ts";
import { limitedChunkMs } from "./transfer-tuning.ts";

/**
 * The outcome of an inbound transfer or of its initial check. `skipped`: no stream is needed,
 * because the local replica is nearly complete. `differs`: the data must be streamed. `busy`,
 * `refused` and `timeout` are failures of the source node, and `store` is a local failure.
 * `no-space`: the next chunk would take disk space that writes need.
 */
export type InboundResult = "streamed" | "skipped" | "differs" | InboundFailure;
type InboundFailure = "busy" | "refused" | "timeout" | "store" | "no-space";

export interface InboundTransferDeps extends NodeContext {
  readonly partition: Partition;
  readonly tuning: TransferTuning;
  readonly throttle: TransferThrottle;
  /** True if the local replica is complete, so that a stream adds only the writes that it missed. */
  isReplicaComplete(): boolean;
  nextRequestId(): number;
  onEnd(now: Millis, end: InboundResult): void;
}

type Chunk = MessageOf<"transfer-chunk">;
type CloseMessage = MessageOf<"transfer-close">;

interface ChunkRequest {
  readonly requestId: number;
  readonly chunkCount: number;
  readonly partitions: readonly Partition[] | undefined;
  /** When the request was sent, or when a chunk was last received or merged. */
  lastActivityAt: Millis;
  nextChunkIndex: number;
  readonly bufferedChunks: Map<number, Chunk>;
}

const requestAttemptsMax = 3;
const noLeaves = new Uint8Array(0);

export class InboundTransfer {
  readonly #deps: InboundTransferDeps;
  readonly partition: Partition;
  source: NodeId | undefined;
  startedAt: Millis | undefined;
  /** The resume position: all keys up to and including this key are durable locally. */
  resumeAfterKey: Key | undefined;
  /** Number of received keys that changed local data. */
  changedKeyCount = 0;
  receivedKeyCount = 0;
  receivedBytes = 0;
  /** The size of the last chunk that this node tried to merge. */
  lastChunkBytes = 0;
  /** The fraction of the partition's keys up to `resumeAfterKey`, from 0 to 1. */
  fractionDone = 0;
  /** Set if the source has answered the probe with an offer to stream in key order. */
  isOfferedKeyOrder = false;
  /** The partitions of a stream in key order. The scheduler removes those that it no longer needs. */
  group: Set<Partition> | undefined;
  #localMerkleRoot: Hash = { high: 0, low: 0 };
  #skippedLeaves: Uint8Array = noLeaves;
  /** The hashes of `#skippedLeaves`, until the source has compared them with its own. */
  #leafHashes: readonly Hash[] | undefined;
  #hasStartedStream = false;
  #request: ChunkRequest | undefined;
  #isMerging = false;
  #timeoutCount = 0;
  #isThrottled = false;

  constructor(deps: InboundTransferDeps) {
    this.#deps = deps;
    this.partition = deps.partition;
  }

  /** Uses the Merkle tree to check whether the partition needs a bulk transfer. Fetches no keys. */
  probe(source: NodeId): void {
    this.source = source;
    this.#timeoutCount = 0;
    const { partition, effects } = this.#deps;
    effects.store({ kind: "occupied", partition }, (outcome, now) => {
      if (this.source !== source) return;
      if (outcome.kind !== "occupied" || !outcome.ready) {
        this.#end(now, "store");
        return;
      }
      this.#localMerkleRoot = outcome.root;
      this.#skippedLeaves = outcome.leaves;
      this.#leafHashes = undefined;
      if (countSetLeaves(outcome.leaves) > 0) this.#probeLeaves(source);
      else this.#sendRequest(now);
    });
  }

  /**
   * Has the source compare the non-empty leaves. A leaf may hold only the keys that writes, hints
   * and read repair have delivered since the rebuild began.
   */
  #probeLeaves(source: NodeId): void {
    this.#deps.effects.store(leavesQuery(this.partition), (outcome, now) => {
      if (this.source !== source) return;
      if (outcome.kind !== "tree" || !outcome.ready) {
        this.#end(now, "store");
        return;
      }
      this.#leafHashes = outcome.hashes.filter((_, leaf) => isLeafSet(this.#skippedLeaves, leaf));
      this.#sendRequest(now);
    });
  }

  /** Starts streaming, or resumes where the previous source stopped. */
  stream(now: Millis, source: NodeId): void {
    assert(this.source === undefined, "a transfer has one source at a time");
    this.source = source;
    this.#hasStartedStream = true;
    this.startedAt ??= now;
    this.#timeoutCount = 0;
    this.#sendRequest(now);
  }

  /** Changes the order of the next streams, which start from the beginning. Call only while stopped. */
  setGroup(group: Set<Partition> | undefined): void {
    this.group = group;
    this.resumeAfterKey = undefined;
    this.fractionDone = 0;
  }

  /** Abandons the current request but keeps the progress. */
  stop(): void {
    this.source = undefined;
    this.#request = undefined;
    this.#isThrottled = false;
  }

  receive(now: Millis, from: NodeId, message: Chunk | CloseMessage): void {
    const request = this.#request;
    if (request?.requestId !== message.transfer || from !== this.source) return;
    if (message.kind === "transfer-close") {
      this.isOfferedKeyOrder = message.prefersKeyOrder === true;
      if (message.outcome === "differs" && this.#leafHashes !== undefined) {
        this.#skippedLeaves = message.equalLeaves ?? noLeaves;
        this.#leafHashes = undefined;
      }
      this.#end(now, message.outcome === "equal" ? "skipped" : message.outcome);
      return;
    }
    const ring = this.#deps.ring();
    const asked = new Set(request.partitions ?? [this.partition]);
    const isValid =
      message.rounds?.length === request.partitions?.length &&
      message.entries.every(({ key }) => asked.has(ring.partitionOf(key)));
    if (!isValid || message.index >= request.chunkCount) {
      this.#end(now, "refused");
      return;
    }
    if (message.index < request.nextChunkIndex) return;
    request.lastActivityAt = now;
    request.bufferedChunks.set(message.index, message);
    this.#mergeNext(now, request);
  }

  tick(now: Millis): void {
    if (this.#isThrottled) this.#resume(now);
    const request = this.#request;
    const { source } = this;
    if (request === undefined || source === undefined || this.#isMerging || this.#isThrottled)
      return;
    const { markers } = this.#deps;
    const status = markers.poll(now, source, "bulk", request.lastActivityAt + backgroundTimeoutMs);
    if (status === "pending") return;
    this.#timeoutCount += 1;
    if (status === "stalled" || this.#timeoutCount >= requestAttemptsMax) this.#end(now, "timeout");
    else this.#sendRequest(now);
  }

  #sendRequest(now: Millis): void {
    const { source, partition, resumeAfterKey } = this;
    if (source === undefined) return;
    const { effects, tuning, throttle } = this.#deps;
    const allowedChunks = Math.ceil(throttle.bytesIn(limitedChunkMs) / tuning.chunkBytes);
    const chunks = this.#hasStartedStream ? Math.min(tuning.chunks, allowedChunks) : 0;
    const requestId = this.#deps.nextRequestId();
    const partitions = this.group && [...this.group];
    this.#request = {
      requestId,
      partitions,
      chunkCount: chunks,
      lastActivityAt: now,
      nextChunkIndex: 0,
      bufferedChunks: new Map(),
    };
    effects.send(source, {
      kind: "transfer-ask",
      transfer: requestId,
      partition,
      root: this.#localMerkleRoot,
      skip: partitions ? noLeaves : this.#skippedLeaves,
      chunks,
      after: resumeAfterKey,
      ...(partitions && { partitions }),
      ...(this.#leafHashes && !partitions && { leafHashes: this.#leafHashes }),
    });
  }

  #mergeNext(now: Millis, request: ChunkRequest): void {
    if (this.#isMerging || this.#isThrottled) return;
    const chunk = request.bufferedChunks.get(request.nextChunkIndex);
    if (chunk === undefined) return;
    request.bufferedChunks.delete(request.nextChunkIndex);
    const [{ group }, ring] = [this, this.#deps.ring()];
    const entries = group
      ? chunk.entries.filter(({ key }) => group.has(ring.partitionOf(key)))
      : chunk.entries;
    if (entries.length === 0) {
      this.#onMerged(now, request, chunk);
      return;
    }
    this.#isMerging = true;
    const { round } = chunk;
    const rounds =
      request.partitions && new Map(request.partitions.map((one, i) => [one, chunk.rounds![i]!]));
    const bytes = entries.reduce((sum, entry) => sum + payloadBytesOf(entry), 0);
    this.lastChunkBytes = bytes;
    const limit = this.#deps.isReplicaComplete() ? undefined : { spareBytesMin: bytes };
    const work = { kind: "merge", entries, round, rounds, isRange: true, ...limit } as const;
    this.#deps.effects.store(work, (outcome, later) => {
      this.#isMerging = false;
      this.#deps.throttle.record(later, bytes, later - now);
      // The source keeps a key that is too large to merge, as an owner or until its handover succeeds.
      const isMerged =
        outcome.kind === "merged" ||
        (outcome.kind === "partly-merged" && outcome.unmerged.every((one) => one.isTooLarge));
      if (isMerged) {
        this.changedKeyCount += outcome.changed;
        this.receivedKeyCount += entries.length;
        this.receivedBytes += bytes;
      }
      if (this.#request !== request) {
        // A new request was sent during the merge. Continue with the new request's chunks.
        if (this.#request !== undefined) this.#mergeNext(later, this.#request);
      } else if (isMerged) this.#onMerged(later, request, chunk);
      else this.#end(later, outcome.kind === "no-spare-space" ? "no-space" : "store");
    });
  }

  #onMerged(now: Millis, request: ChunkRequest, { index, next, progress }: Chunk): void {
    assert(index === request.nextChunkIndex, "chunks are merged in order");
    request.nextChunkIndex += 1;
    request.lastActivityAt = now;
    this.#timeoutCount = 0;
    if (next === undefined) {
      this.#end(now, "streamed");
      return;
    }
    this.resumeAfterKey = next;
    // The rows of a partition key have adjacent tokens, so a token's position is only a fallback.
    this.fractionDone =
      progress === undefined || progress.total === 0
        ? fractionBefore(next, this.partition, this.#deps.ring().partitions)
        : Math.min(1, this.fractionDone + progress.read / progress.total);
    this.#resume(now);
  }

  /** Merges the next chunk or requests more. The rate limit delays only requests. */
  #resume(now: Millis): void {
    const { throttle } = this.#deps;
    const request = this.#request;
    const hasChunksLeft = request !== undefined && request.nextChunkIndex < request.chunkCount;
    this.#isThrottled = hasChunksLeft ? throttle.isPaused(now) : !throttle.isReady(now);
    if (this.#isThrottled) return;
    if (hasChunksLeft) {
      request.lastActivityAt = now;
      this.#mergeNext(now, request);
    } else this.#sendRequest(now);
  }

  #end(now: Millis, end: InboundResult): void {
    this.#request = undefined;
    this.#isThrottled = false;
    this.#deps.onEnd(now, end);
  }
}
