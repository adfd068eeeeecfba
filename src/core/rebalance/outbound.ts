/**
 * The sending side of partition transfers. Each chunk is one page read from the store. The only
 * state kept between requests is a lease for each transfer. When `outboundMax` leases are in use,
 * new transfers are refused with `busy`.
 */

import { leafMapBytes, MerkleTree } from "../anti-entropy/merkle.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { pageBytesTarget } from "../base/limits.ts";
import { rootOf, rootQuery, type StoreOutcome } from "../events.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import { isSameHash } from "../versions/digest.ts";
import { isLeafSet } from "./leaves.ts";

export interface OutboundTuning {
  /** Limit on concurrent outbound transfers. */
  readonly outboundMax: number;
  /** Idle timeout after which a transfer frees its slot in the `outboundMax` concurrency limit. */
  readonly leaseMs: Millis;
  /** Keys per chunk. Small chunks avoid delaying client requests. A byte limit also applies. */
  readonly chunkKeys: number;
}

export interface OutboundTransfersDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  readonly tuning: OutboundTuning;
}

type TransferRequest = MessageOf<"transfer-ask">;
type Outcome = MessageOf<"transfer-close">["outcome"];

type Page = StoreOutcome & { readonly kind: "entries" };

interface SendTask {
  readonly to: NodeId;
  readonly request: TransferRequest;
  after: Key | undefined;
  nextChunkIndex: number;
  /** Earliest time to read the next chunk. */
  notBefore: Millis;
  isReading: boolean;
}

/** Limit on chunks per request, well above the number that a receiver asks for. */
const chunksPerRequestMax = 16;
const throttlePauseMsMax = 1_000;
const dutyCycleMin = 0.02;

export class OutboundTransfers {
  readonly #deps: OutboundTransfersDeps;
  /** Active transfers, keyed by target and partition. */
  readonly #leases = new Map<string, { at: Millis; task: SendTask | undefined }>();

  constructor(deps: OutboundTransfersDeps) {
    this.#deps = deps;
  }

  receive(now: Millis, from: NodeId, request: TransferRequest): void {
    const { partition, skip, chunks } = request;
    const isHeld = this.#deps.ring().holds(partition);
    const isValid =
      chunks <= chunksPerRequestMax && (skip.length === 0 || skip.length === leafMapBytes);
    if (!isHeld || !isValid) this.#sendClose(from, request, "refused");
    else if (request.after === undefined) this.#compareRoots(from, request);
    else this.#serveChunks(now, from, request);
  }

  tick(now: Millis): void {
    for (const [leaseKey, lease] of this.#leases) {
      const { at, task } = lease;
      if (now - at >= this.#deps.tuning.leaseMs) this.#leases.delete(leaseKey);
      else if (task !== undefined && !task.isReading && now >= task.notBefore) {
        this.#readChunk(now, leaseKey, task);
      }
    }
  }

  /** Skips the transfer if the Merkle roots match. */
  #compareRoots(from: NodeId, request: TransferRequest): void {
    this.#deps.effects.store(rootQuery(request.partition), (outcome, now) => {
      const localRoot = rootOf(outcome);
      if (localRoot !== undefined && isSameHash(localRoot, request.root))
        this.#sendClose(from, request, "equal");
      else if (request.chunks === 0) this.#sendClose(from, request, "differs");
      else this.#serveChunks(now, from, request);
    });
  }

  #serveChunks(now: Millis, from: NodeId, request: TransferRequest): void {
    const { partition, after } = request;
    const leaseKey = `${from}/${partition}`;
    const isFull = this.#leases.size >= this.#deps.tuning.outboundMax;
    if (this.#deps.replicaState.of(partition) === "rebuilding")
      this.#sendClose(from, request, "refused");
    else if (isFull && !this.#leases.has(leaseKey)) this.#sendClose(from, request, "busy");
    else {
      const task = {
        to: from,
        request,
        after,
        nextChunkIndex: 0,
        notBefore: now,
        isReading: false,
      };
      this.#leases.set(leaseKey, { at: now, task });
      this.#readChunk(now, leaseKey, task);
    }
  }

  #readChunk(now: Millis, leaseKey: string, task: SendTask): void {
    if (this.#leases.get(leaseKey)?.task !== task) return;
    const { tuning, effects } = this.#deps;
    const { partition } = task.request;
    const { after } = task;
    task.isReading = true;
    const bounds = { limit: tuning.chunkKeys, bytes: pageBytesTarget };
    effects.store({ kind: "list", partition, after, ...bounds }, (outcome, later) => {
      task.isReading = false;
      const lease = this.#leases.get(leaseKey);
      if (lease?.task !== task) return;
      if (outcome.kind !== "entries") {
        this.#leases.delete(leaseKey);
        this.#sendClose(task.to, task.request, "refused");
        return;
      }
      lease.at = later;
      const isEnd = outcome.isEnd || outcome.entries.length === 0;
      this.#sendChunk(task, outcome, isEnd);
      if (isEnd) this.#leases.delete(leaseKey);
      else if (task.nextChunkIndex >= task.request.chunks) lease.task = undefined;
      else this.#throttle(later, later - now, task);
    });
  }

  #sendChunk(task: SendTask, page: Page, isEnd: boolean): void {
    const { transfer, partition, skip } = task.request;
    const tree = new MerkleTree({ partition, partitions: this.#deps.ring().partitions });
    const { entries: listed, round } = page;
    const entries = listed.filter(({ key }) => !isLeafSet(skip, tree.leafOf(key)));
    const last = listed.at(-1)?.key;
    const next = isEnd ? undefined : last;
    const { nextChunkIndex } = task;
    task.nextChunkIndex += 1;
    task.after = last;
    const header = { transfer, partition, index: nextChunkIndex, round } as const;
    this.#deps.effects.send(task.to, { kind: "transfer-chunk", ...header, entries, next });
  }

  /** Pauses before the next chunk to stay within the time budget for background work. */
  #throttle(now: Millis, elapsedMs: Millis, task: SendTask): void {
    const pause = elapsedMs * (1 / Math.max(dutyCycleMin, this.#deps.share()) - 1);
    task.notBefore = now + Math.min(pause, throttlePauseMsMax);
  }

  #sendClose(to: NodeId, { transfer, partition }: TransferRequest, outcome: Outcome): void {
    this.#deps.effects.send(to, { kind: "transfer-close", transfer, partition, outcome });
  }
}
