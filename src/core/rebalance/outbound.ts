/**
 * The sending side of partition transfers. Answers each request with one store page per chunk, and
 * keeps only a lease between requests. Requests beyond `outboundMax` leases get `busy`.
 */

import { leafMapBytes, MerkleTree } from "../anti-entropy/merkle.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { pageBytesTarget } from "../base/limits.ts";
import type { StoreOutcome } from "../events.ts";
import type { TransferMessage } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import { isSameHash } from "../versions/digest.ts";
import { isMarked } from "./leaves.ts";

export interface OutboundTuning {
  /** Limit on concurrent outbound transfers. */
  readonly outboundMax: number;
  /** A transfer's slot is freed after this time without activity. */
  readonly leaseMs: Millis;
  /** Keys per chunk. Small chunks avoid delaying client requests. A byte limit also applies. */
  readonly chunkKeys: number;
}

export interface OutboundParts extends NodeContext {
  readonly standing: ReplicaStateView;
  readonly tuning: OutboundTuning;
}

type Ask = TransferMessage & { readonly kind: "transfer-ask" };
type Outcome = (TransferMessage & { readonly kind: "transfer-close" })["outcome"];

type Page = StoreOutcome & { readonly kind: "entries" };

interface Errand {
  readonly to: NodeId;
  readonly ask: Ask;
  after: Key | undefined;
  index: number;
  /** Earliest time to read the next chunk. */
  notBefore: Millis;
  isReading: boolean;
}

/** Limit on chunks per request, well above the number that a receiver asks for. */
const chunksMax = 16;
const pauseMsMax = 1_000;
const shareMin = 0.02;

export class Outbound {
  readonly #parts: OutboundParts;
  /** Active transfers, keyed by target and partition. */
  readonly #leases = new Map<string, { at: Millis; errand: Errand | undefined }>();

  constructor(parts: OutboundParts) {
    this.#parts = parts;
  }

  receive(now: Millis, from: NodeId, ask: Ask): void {
    const { partition, skip, chunks } = ask;
    const ring = this.#parts.ring();
    const isHeld = partition < ring.partitions && ring.holders(partition).includes(ring.self);
    const isSound = chunks <= chunksMax && (skip.length === 0 || skip.length === leafMapBytes);
    if (!isHeld || !isSound) this.#close(from, ask, "refused");
    else if (ask.after === undefined) this.#compare(from, ask);
    else this.#serve(now, from, ask);
  }

  tick(now: Millis): void {
    for (const [name, lease] of this.#leases) {
      const { at, errand } = lease;
      if (now - at >= this.#parts.tuning.leaseMs) this.#leases.delete(name);
      else if (errand !== undefined && !errand.isReading && now >= errand.notBefore) {
        this.#read(now, name, errand);
      }
    }
  }

  /** Skips the transfer if the Merkle roots match. */
  #compare(from: NodeId, ask: Ask): void {
    const work = { kind: "tree", partition: ask.partition, level: "root", parents: [] } as const;
    this.#parts.out.store(work, (outcome, now) => {
      const own = outcome.kind === "tree" && outcome.ready ? outcome.hashes[0] : undefined;
      if (own !== undefined && isSameHash(own, ask.root)) this.#close(from, ask, "equal");
      else if (ask.chunks === 0) this.#close(from, ask, "differs");
      else this.#serve(now, from, ask);
    });
  }

  #serve(now: Millis, from: NodeId, ask: Ask): void {
    const { partition, after } = ask;
    const name = `${from}/${partition}`;
    const isFull = this.#leases.size >= this.#parts.tuning.outboundMax;
    if (this.#parts.standing.of(partition) === "rebuilding") this.#close(from, ask, "refused");
    else if (isFull && !this.#leases.has(name)) this.#close(from, ask, "busy");
    else {
      const errand = { to: from, ask, after, index: 0, notBefore: now, isReading: false };
      this.#leases.set(name, { at: now, errand });
      this.#read(now, name, errand);
    }
  }

  #read(now: Millis, name: string, errand: Errand): void {
    if (this.#leases.get(name)?.errand !== errand) return;
    const { tuning, out } = this.#parts;
    const { partition } = errand.ask;
    const { after } = errand;
    errand.isReading = true;
    const bounds = { limit: tuning.chunkKeys, bytes: pageBytesTarget };
    out.store({ kind: "list", partition, after, ...bounds }, (outcome, later) => {
      errand.isReading = false;
      const lease = this.#leases.get(name);
      if (lease?.errand !== errand) return;
      if (outcome.kind !== "entries") {
        this.#leases.delete(name);
        this.#close(errand.to, errand.ask, "refused");
        return;
      }
      lease.at = later;
      const isEnd = outcome.isEnd || outcome.entries.length === 0;
      this.#send(errand, outcome, isEnd);
      if (isEnd) this.#leases.delete(name);
      else if (errand.index >= errand.ask.chunks) lease.errand = undefined;
      else this.#pace(later, later - now, errand);
    });
  }

  #send(errand: Errand, page: Page, isEnd: boolean): void {
    const { transfer, partition, skip } = errand.ask;
    const tree = new MerkleTree({ partition, partitions: this.#parts.ring().partitions });
    const { entries: listed, round } = page;
    const entries = listed.filter(({ key }) => !isMarked(skip, tree.leafOf(key)));
    const last = listed.at(-1)?.key;
    const next = isEnd ? undefined : last;
    const { index } = errand;
    errand.index += 1;
    errand.after = last;
    const about = { transfer, partition, index, round } as const;
    this.#parts.out.send(errand.to, { kind: "transfer-chunk", ...about, entries, next });
  }

  /** Delays the next chunk according to the background budget, at least until the next tick. */
  #pace(now: Millis, took: Millis, errand: Errand): void {
    const pause = took * (1 / Math.max(shareMin, this.#parts.share()) - 1);
    errand.notBefore = now + Math.min(pause, pauseMsMax);
  }

  #close(to: NodeId, { transfer, partition }: Ask, outcome: Outcome): void {
    this.#parts.out.send(to, { kind: "transfer-close", transfer, partition, outcome });
  }
}
