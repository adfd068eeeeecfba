/**
 * The receiving side of one partition transfer. Requests a few chunks at a time in token order, and
 * makes them durable before requesting more. Merging is idempotent, so a lost, duplicate or late
 * chunk costs only a retry.
 *
 * Progress is not saved. After a restart, the transfer skips Merkle leaves that already have keys,
 * and the anti-entropy exchange that follows completes any partly transferred leaf.
 */

import { leavesPerTree } from "../anti-entropy/merkle.ts";
import type { Hash, Millis, NodeId, Partition } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { payloadBytesOf } from "../versions/versions.ts";
import { countSetLeaves } from "./leaves.ts";

/**
 * The outcome of an inbound transfer or of its initial check. `skipped`: no stream is needed,
 * because the local replica is nearly complete. `differs`: the data must be streamed. `busy`,
 * `refused` and `timeout` are failures of the source node, and `store` is a local failure.
 */
export type InboundResult = "streamed" | "skipped" | "differs" | InboundFailure;
type InboundFailure = "busy" | "refused" | "timeout" | "store";

export interface InboundTuning {
  /** Chunks per request. */
  readonly chunks: number;
  readonly timeoutMs: Millis;
  /**
   * Maximum duty cycle of a transfer, from 0 to 1. The transfer pauses between chunks, even on an
   * idle node, so that a client request waits for at most one chunk.
   */
  readonly shareMax: number;
}

export interface InboundTransferDeps extends NodeContext {
  readonly partition: Partition;
  readonly tuning: InboundTuning;
  nextRequestId(): number;
  onEnd(now: Millis, end: InboundResult): void;
}

type Chunk = MessageOf<"transfer-chunk">;
type CloseMessage = MessageOf<"transfer-close">;

interface ChunkRequest {
  readonly requestId: number;
  /** When the request was sent, or when a chunk was last received or merged. */
  lastActivityAt: Millis;
  /** Index of the next chunk to merge. */
  nextChunkIndex: number;
  readonly bufferedChunks: Map<number, Chunk>;
}

/**
 * Minimum number of empty local Merkle leaves for a bulk transfer. With fewer, the replica already
 * has most of its data, and anti-entropy is cheaper.
 */
const emptyLeavesMin = leavesPerTree / 4;
const requestAttemptsMax = 3;
/** Limit on the pause after a chunk, so that the source does not time out the transfer. */
const pauseMsMax = 500;
const dutyCycleMin = 0.01;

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
  #localMerkleRoot: Hash = { high: 0, low: 0 };
  #occupiedLeaves: Uint8Array = new Uint8Array(0);
  #hasStartedStream = false;
  #request: ChunkRequest | undefined;
  #isMerging = false;
  #timeoutCount = 0;
  /** When work on the current chunk began. For the first chunk, when the request was sent. */
  #busySince: Millis = 0;
  #resumeAt: Millis | undefined;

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
      this.#occupiedLeaves = outcome.leaves;
      const empty = leavesPerTree - countSetLeaves(this.#occupiedLeaves);
      if (empty < emptyLeavesMin) this.#end(now, "skipped");
      else this.#sendRequest(now);
    });
  }

  /** Starts streaming, or resumes where the previous source stopped. */
  stream(now: Millis, source: NodeId): void {
    this.source = source;
    this.#hasStartedStream = true;
    this.startedAt ??= now;
    this.#timeoutCount = 0;
    this.#sendRequest(now);
  }

  /** Abandons the current request but keeps the progress. */
  stop(): void {
    this.source = undefined;
    this.#request = undefined;
    this.#resumeAt = undefined;
  }

  receive(now: Millis, from: NodeId, message: Chunk | CloseMessage): void {
    const request = this.#request;
    if (request?.requestId !== message.transfer || from !== this.source) return;
    if (message.kind === "transfer-close") {
      this.#end(now, message.outcome === "equal" ? "skipped" : message.outcome);
      return;
    }
    const ring = this.#deps.ring();
    const isValid = message.entries.every(({ key }) => ring.partitionOf(key) === this.partition);
    if (!isValid || message.index >= this.#deps.tuning.chunks) {
      this.#end(now, "refused");
      return;
    }
    if (message.index < request.nextChunkIndex) return;
    request.lastActivityAt = now;
    request.bufferedChunks.set(message.index, message);
    this.#mergeNext(now, request);
  }

  tick(now: Millis): void {
    if (this.#resumeAt !== undefined) {
      if (now < this.#resumeAt) return;
      this.#resumeAt = undefined;
      this.#resume(now);
    }
    const request = this.#request;
    if (request === undefined || this.#isMerging) return;
    if (now - request.lastActivityAt < this.#deps.tuning.timeoutMs) return;
    this.#timeoutCount += 1;
    if (this.#timeoutCount >= requestAttemptsMax) this.#end(now, "timeout");
    else this.#sendRequest(now);
  }

  /** Returns how long to pause so that the transfer stays within its background time budget. */
  pauseMs(now: Millis): Millis {
    const share = Math.max(dutyCycleMin, this.#deps.tuning.shareMax * this.#deps.share());
    return Math.min(pauseMsMax, (now - this.#busySince) * (1 / share - 1));
  }

  #sendRequest(now: Millis): void {
    const { source, partition, resumeAfterKey } = this;
    if (source === undefined) return;
    const { effects, tuning } = this.#deps;
    const requestId = this.#deps.nextRequestId();
    this.#request = {
      requestId,
      lastActivityAt: now,
      nextChunkIndex: 0,
      bufferedChunks: new Map(),
    };
    this.#busySince = now;
    const [root, skip] = [this.#localMerkleRoot, this.#occupiedLeaves];
    const chunks = this.#hasStartedStream ? tuning.chunks : 0;
    effects.send(source, {
      kind: "transfer-ask",
      transfer: requestId,
      partition,
      root,
      skip,
      chunks,
      after: resumeAfterKey,
    });
  }

  #mergeNext(now: Millis, request: ChunkRequest): void {
    if (this.#isMerging || this.#resumeAt !== undefined) return;
    const chunk = request.bufferedChunks.get(request.nextChunkIndex);
    if (chunk === undefined) return;
    request.bufferedChunks.delete(request.nextChunkIndex);
    if (request.nextChunkIndex > 0) this.#busySince = now;
    if (chunk.entries.length === 0) {
      this.#onMerged(now, request, chunk);
      return;
    }
    this.#isMerging = true;
    const { entries, round } = chunk;
    this.#deps.effects.store({ kind: "merge", entries, round }, (outcome, later) => {
      this.#isMerging = false;
      if (outcome.kind === "merged") {
        this.changedKeyCount += outcome.changed;
        this.receivedKeyCount += entries.length;
        for (const entry of entries) this.receivedBytes += payloadBytesOf(entry);
      }
      if (this.#request !== request) {
        // A new request was sent during the merge. Continue with the new request's chunks.
        if (this.#request !== undefined) this.#mergeNext(later, this.#request);
      } else if (outcome.kind === "merged") this.#onMerged(later, request, chunk);
      else this.#end(later, "store");
    });
  }

  #onMerged(now: Millis, request: ChunkRequest, { next }: Chunk): void {
    request.nextChunkIndex += 1;
    request.lastActivityAt = now;
    this.#timeoutCount = 0;
    if (next === undefined) {
      this.#end(now, "streamed");
      return;
    }
    this.resumeAfterKey = next;
    const pause = this.pauseMs(now);
    // Pause after every chunk, so that client requests wait for at most one merge.
    if (pause >= 1) this.#resumeAt = now + pause;
    else this.#resume(now);
  }

  #resume(now: Millis): void {
    const request = this.#request;
    if (request !== undefined && request.nextChunkIndex < this.#deps.tuning.chunks) {
      request.lastActivityAt = now;
      this.#mergeNext(now, request);
    } else this.#sendRequest(now);
  }

  #end(now: Millis, end: InboundResult): void {
    this.#request = undefined;
    this.#resumeAt = undefined;
    this.#deps.onEnd(now, end);
  }
}
