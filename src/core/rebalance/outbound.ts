/**
 * The sending side of partition transfers. Each chunk is one page read from the store. The only
 * state kept between requests is a lease for each transfer. When `outboundMax` leases are in use,
 * new transfers are refused with `busy`.
 *
 * A request names one partition, which is read in token order, or several, which are read in key order
 * (key-order-groups.ts).
 */

import type { Hash, Millis, NodeId, Partition } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { isSameHash } from "../../model/versions/digest.ts";
import { payloadBytesOf } from "../../model/versions/versions.ts";
import type { MessageOf } from "../../protocol/messages.ts";
import { smallDifferenceQuery } from "../anti-entropy/digest-page.ts";
import { leafMapBytes, MerkleTree } from "../anti-entropy/merkle.ts";
import { rootOf, rootQuery, type StoreOutcome } from "../events.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import { compareLeaves, countSetLeaves, isLeafSet, leavesQuery } from "./leaves.ts";
import type { TransferThrottle } from "./throttle.ts";
import type { TransferTuning } from "./transfer-tuning.ts";
import { limitedChunkMs } from "./transfer-tuning.ts";

export interface OutboundTransfersDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  readonly tuning: TransferTuning;
  readonly throttle: TransferThrottle;
}

type TransferRequest = MessageOf<"transfer-ask">;
type Outcome = MessageOf<"transfer-close">["outcome"];

type Page = StoreOutcome & { readonly kind: "entries" };

interface SendTask {
  readonly to: NodeId;
  readonly request: TransferRequest;
  after: Key | undefined;
  nextChunkIndex: number;
  isReading: boolean;
}

/** Limit on chunks per request, well above the number that a receiver asks for. */
const chunksPerRequestMax = 16;
/** A transfer that is throttled for this long ends with `busy`, before the target times out. */
const throttledMsMax = 1_500;
/** Anti-entropy is cheaper than a stream if this many leaves are equal per differing leaf. */
const equalLeavesPerDifferingMin = 15;

export class OutboundTransfers {
  readonly #deps: OutboundTransfersDeps;
  /** Active transfers, keyed by target and partition. */
  readonly #leases = new Map<string, { at: Millis; task: SendTask | undefined }>();

  constructor(deps: OutboundTransfersDeps) {
    this.#deps = deps;
  }

  receive(now: Millis, from: NodeId, request: TransferRequest): void {
    const { skip, chunks } = request;
    const isHeld = partitionsOf(request).every((partition) => this.#deps.ring().holds(partition));
    const isValid =
      chunks <= chunksPerRequestMax && (skip.length === 0 || skip.length === leafMapBytes);
    if (!isHeld || !isValid) this.#sendClose(from, request, "refused");
    else if (request.leafHashes !== undefined)
      this.#compareLeaves(from, request, request.leafHashes);
    else if (request.after === undefined && !request.partitions) this.#compareRoots(from, request);
    else this.#serveChunks(now, from, request);
  }

  tick(now: Millis): void {
    for (const [leaseKey, { at, task }] of this.#leases) {
      if (now - at >= this.#deps.tuning.leaseMs) this.#leases.delete(leaseKey);
      else if (task === undefined || task.isReading) continue;
      else if (now - at < throttledMsMax || this.#deps.throttle.isReady(now))
        this.#readChunk(now, leaseKey, task);
      else {
        this.#leases.delete(leaseKey);
        this.#sendClose(task.to, task.request, "busy");
      }
    }
  }

  /** Tells the target which leaves to skip. Without a complete tree, the source sends all keys. */
  #compareLeaves(from: NodeId, request: TransferRequest, leafHashes: readonly Hash[]): void {
    const { transfer, partition, skip } = request;
    const { effects } = this.#deps;
    effects.store(leavesQuery(partition), (outcome) => {
      if (outcome.kind !== "tree" || !outcome.ready) {
        this.#sendDiffers(from, request, outcome);
        return;
      }
      const { equalLeaves, differingLeaves } = compareLeaves(outcome.hashes, skip, leafHashes);
      // A stream in key order cannot skip leaves.
      const prefersKeyOrder =
        outcome.prefersKeyOrder && countSetLeaves(equalLeaves) < differingLeaves.length;
      const requireStream = (): void =>
        effects.send(from, {
          kind: "transfer-close",
          transfer,
          partition,
          outcome: "differs",
          equalLeaves,
          ...(prefersKeyOrder && { prefersKeyOrder }),
        });
      if (countSetLeaves(equalLeaves) < differingLeaves.length * equalLeavesPerDifferingMin)
        requireStream();
      else
        effects.store(smallDifferenceQuery(partition, differingLeaves), (keys) => {
          if (keys.kind === "leaf" && keys.next === undefined)
            this.#sendClose(from, request, "equal");
          else requireStream();
        });
    });
  }

  /** Skips the transfer if the Merkle roots match. */
  #compareRoots(from: NodeId, request: TransferRequest): void {
    this.#deps.effects.store(rootQuery(request.partition), (outcome, now) => {
      const localRoot = rootOf(outcome);
      if (localRoot !== undefined && isSameHash(localRoot, request.root))
        this.#sendClose(from, request, "equal");
      else if (request.chunks === 0) this.#sendDiffers(from, request, outcome);
      else this.#serveChunks(now, from, request);
    });
  }

  #serveChunks(now: Millis, from: NodeId, request: TransferRequest): void {
    const { partition, after } = request;
    const leaseKey = `${from}/${partition}`;
    const isFull = this.#leases.size >= this.#deps.tuning.outboundMax;
    if (partitionsOf(request).some((one) => this.#deps.replicaState.of(one) === "rebuilding"))
      this.#sendClose(from, request, "refused");
    else if (isFull && !this.#leases.has(leaseKey)) this.#sendClose(from, request, "busy");
    else {
      const task = { to: from, request, after, nextChunkIndex: 0, isReading: false };
      this.#leases.set(leaseKey, { at: now, task });
      this.#readChunk(now, leaseKey, task);
    }
  }

  #readChunk(now: Millis, leaseKey: string, task: SendTask): void {
    const { tuning, effects, throttle } = this.#deps;
    if (!throttle.isReady(now)) return;
    const { partition, partitions } = task.request;
    const { after } = task;
    task.isReading = true;
    const bytes = Math.min(tuning.chunkBytes, throttle.bytesIn(limitedChunkMs));
    const bounds = { limit: tuning.chunkKeys, bytes, wantsKeyCount: true };
    effects.store({ kind: "list", partition, partitions, after, ...bounds }, (outcome, later) => {
      task.isReading = false;
      const lease = this.#leases.get(leaseKey);
      if (lease?.task !== task) return;
      if (outcome.kind !== "entries") {
        this.#leases.delete(leaseKey);
        // The store lists its keys once it has rebuilt its entries. Anti-entropy would have to wait too.
        const isTemporary = outcome.kind === "failed" && outcome.code === "NOT_READY";
        this.#sendClose(task.to, task.request, isTemporary ? "busy" : "refused");
        return;
      }
      lease.at = later;
      const isEnd = outcome.isEnd || lastKeyOf(outcome) === undefined;
      throttle.record(later, this.#sendChunk(task, outcome, isEnd), later - now);
      if (isEnd) this.#leases.delete(leaseKey);
      else if (task.nextChunkIndex >= task.request.chunks) lease.task = undefined;
      else this.#readChunk(later, leaseKey, task);
    });
  }

  /** Returns the bytes of keys and values that the chunk carries. */
  #sendChunk(task: SendTask, page: Page, isEnd: boolean): number {
    const { transfer, partition, skip } = task.request;
    const tree = new MerkleTree({ partition, partitions: this.#deps.ring().partitions });
    const { entries: listed, round, rounds, keyCount } = page;
    const entries = listed.filter(({ key }) => !isLeafSet(skip, tree.leafOf(key)));
    const last = lastKeyOf(page);
    const next = isEnd ? undefined : last;
    const { nextChunkIndex } = task;
    task.nextChunkIndex += 1;
    task.after = last;
    const header = { transfer, partition, index: nextChunkIndex, round } as const;
    const progress = keyCount ? { read: listed.length, total: keyCount } : undefined;
    this.#deps.effects.send(task.to, {
      kind: "transfer-chunk",
      ...header,
      entries,
      next,
      progress,
      ...(rounds && { rounds }),
    });
    return entries.reduce((sum, entry) => sum + payloadBytesOf(entry), 0);
  }

  #sendDiffers(to: NodeId, { transfer, partition }: TransferRequest, tree: StoreOutcome): void {
    const prefersKeyOrder = tree.kind === "tree" && tree.prefersKeyOrder;
    const close = { kind: "transfer-close", transfer, partition, outcome: "differs" } as const;
    this.#deps.effects.send(to, prefersKeyOrder ? { ...close, prefersKeyOrder } : close);
  }

  #sendClose(to: NodeId, { transfer, partition }: TransferRequest, outcome: Outcome): void {
    this.#deps.effects.send(to, { kind: "transfer-close", transfer, partition, outcome });
  }
}

function partitionsOf({ partition, partitions }: TransferRequest): readonly Partition[] {
  return partitions ?? [partition];
}

/** A page in key order may have passed only the keys of other partitions. */
function lastKeyOf({ scannedTo, entries }: Page): Key | undefined {
  return scannedTo ?? entries.at(-1)?.key;
}
