/**
 * Schedules inbound transfers for rebuilding partitions. A few run at a time, each from one live
 * owner, preferring the local data centre and then the source with the fewest streams to this node.
 * The anti-entropy exchanges that follow make the replica complete, so a stream can safely be
 * interrupted, repeated or skipped.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { TransferMessage } from "../messages.ts";
import type { NodeContext, PendingRebuild, ReplicaStateView } from "../node-context.ts";
import { Inbound, type InboundEnd, type InboundTuning } from "./inbound.ts";
import { partBefore } from "./leaves.ts";
import { Outbound, type OutboundTuning } from "./outbound.ts";

export interface TransferTuning extends InboundTuning, OutboundTuning {
  /** Limit on concurrent inbound streams. */
  readonly inboundMax: number;
  /** Mean backoff from a source that is busy or timed out. */
  readonly retryMs: Millis;
  /**
   * Delay before a new transfer starts. It lowers the latency spike at each epoch of a join: every
   * node is briefly busy installing the ring, and transfers would add to that load.
   */
  readonly calmMs: Millis;
}

export const transferDefaults: TransferTuning = {
  inboundMax: 2,
  outboundMax: 2,
  chunks: 4,
  chunkKeys: 64,
  timeoutMs: 3_000,
  leaseMs: 5_000,
  retryMs: 250,
  calmMs: 500,
  shareMax: 0.08,
};

export interface TransferParts extends NodeContext {
  readonly standing: ReplicaStateView & { pendingRebuilds(): Iterable<PendingRebuild> };
  readonly tuning: TransferTuning;
}

/** Progress of one inbound transfer. */
export interface TransferReport {
  readonly partition: Partition;
  /** Set only in the `streaming` phase. */
  readonly source: NodeId | undefined;
  readonly target: NodeId;
  readonly phase: "waiting" | "streaming" | "verifying";
  readonly keysDone: number;
  /** Extrapolated from the token range covered so far. Undefined before the first chunk. */
  readonly keysTotal: number | undefined;
  readonly bytesDone: number;
  readonly startedAt: Millis | undefined;
  readonly etaMs: Millis | undefined;
}

type StreamMessage = Exclude<TransferMessage, { readonly kind: "filled-ask" | "filled" }>;

interface Arrival {
  readonly inbound: Inbound;
  /** Owners that recently refused. If all refuse, anti-entropy fetches the whole partition. */
  readonly refusedBy: Map<NodeId, Millis>;
  /** The probe found that the partition needs a stream. */
  isProbed: boolean;
  isStreamed: boolean;
  /** Earliest time to start or resume. */
  notBefore: Millis;
}

const lookMs = 50;
/** Limit on concurrent probes. */
const probesMax = 8;
/** Backoff from an owner that refused, usually because it is rebuilding too. */
const refusedMs = 2_000;

export class Transfers {
  readonly #parts: TransferParts;
  readonly #outbound: Outbound;
  readonly #arrivals = new Map<Partition, Arrival>();
  /** End times of the pauses after finished streams. Each pause occupies a stream slot. */
  #rests: Millis[] = [];
  readonly #avoidUntil = new Map<NodeId, Millis>();
  #last: number;
  #lookAt: Millis = 0;
  #now: Millis = 0;

  constructor(parts: TransferParts) {
    this.#parts = parts;
    // Start at random, so that replies to a previous incarnation match no request.
    this.#last = parts.random.below(2 ** 30);
    this.#outbound = new Outbound(parts);
  }

  receive(now: Millis, from: NodeId, message: StreamMessage): void {
    if (message.kind === "transfer-ask") this.#outbound.receive(now, from, message);
    else this.#arrivals.get(message.partition)?.inbound.receive(now, from, message);
  }

  tick(now: Millis): void {
    this.#now = now;
    this.#outbound.tick(now);
    for (const { inbound } of this.#arrivals.values()) {
      if (inbound.source === undefined) continue;
      if (this.#parts.liveness.isLive(inbound.source)) inbound.tick(now);
      else inbound.stop();
    }
    if (now >= this.#lookAt) {
      this.#lookAt = now + lookMs;
      this.#follow();
    }
    this.#begin(now);
  }

  /** Yields the rebuilds that have finished streaming and are ready for anti-entropy. */
  *streamed(): IterableIterator<PendingRebuild> {
    for (const filling of this.#parts.standing.pendingRebuilds()) {
      if (filling.since > this.#now) continue;
      if (this.#arrivals.get(filling.partition)?.isStreamed === true) yield filling;
    }
  }

  report(): readonly TransferReport[] {
    return [...this.#arrivals.values()].map((arrival) => this.#describe(arrival));
  }

  /** Keeps exactly one task per rebuilding partition. */
  #follow(): void {
    const wanted = new Set<Partition>();
    for (const { partition } of this.#parts.standing.pendingRebuilds()) {
      wanted.add(partition);
      if (!this.#arrivals.has(partition)) this.#expect(partition);
    }
    for (const [partition, { inbound }] of this.#arrivals) {
      if (wanted.has(partition)) continue;
      inbound.stop();
      this.#arrivals.delete(partition);
    }
  }

  #expect(partition: Partition): void {
    const inbound = new Inbound({
      partition,
      nextTransfer: () => ++this.#last,
      onEnd: (now, end) => this.#ended(now, arrival, end),
      ...this.#parts,
    });
    const arrival: Arrival = {
      inbound,
      refusedBy: new Map(),
      isProbed: false,
      isStreamed: false,
      notBefore: this.#now + this.#parts.tuning.calmMs,
    };
    this.#arrivals.set(partition, arrival);
  }

  /**
   * Runs once per tick instead of after each transfer. A joining node has hundreds of tasks, and
   * rescanning them after each one blocked the event loop for 60 ms.
   */
  #begin(now: Millis): void {
    if (this.#rests.length > 0) this.#rests = this.#rests.filter((until) => now < until);
    if (this.#arrivals.size === 0) return;
    const { inboundMax } = this.#parts.tuning;
    const room = { streams: inboundMax - this.#rests.length, probes: probesMax };
    for (const { inbound, isProbed } of this.#arrivals.values()) {
      if (inbound.source !== undefined) room[isProbed ? "streams" : "probes"] -= 1;
    }
    if (room.streams <= 0 && room.probes <= 0) return;
    const coming = this.#comingFrom();
    for (const arrival of this.#arrivals.values()) {
      const { inbound, isProbed, isStreamed, notBefore } = arrival;
      const what = isProbed ? "streams" : "probes";
      if (isStreamed || inbound.source !== undefined || now < notBefore) continue;
      const source = room[what] > 0 ? this.#sourceOf(now, arrival, coming) : undefined;
      if (source === undefined) continue;
      room[what] -= 1;
      if (isProbed) coming.set(source, (coming.get(source) ?? 0) + 1);
      if (isProbed) inbound.stream(now, source);
      else inbound.probe(source);
    }
  }

  #sourceOf(
    now: Millis,
    { inbound, refusedBy }: Arrival,
    coming: ReadonlyMap<NodeId, number>,
  ): NodeId | undefined {
    const { self, liveness } = this.#parts;
    const { partition } = inbound;
    const ring = this.#parts.ring();
    for (const [node, at] of refusedBy) if (now - at >= refusedMs) refusedBy.delete(node);
    const owners = ring.owners(partition).filter((node) => node !== self && !refusedBy.has(node));
    const first = owners.length === 0 ? 0 : partition % owners.length;
    const near = ring.dcOf(self);
    let best: { readonly node: NodeId; readonly cost: number } | undefined;
    for (const node of [...owners.slice(first), ...owners.slice(0, first)]) {
      if (!liveness.isLive(node) || now < (this.#avoidUntil.get(node) ?? 0)) continue;
      const cost = (coming.get(node) ?? 0) + (ring.dcOf(node) === near ? 0 : 1_000);
      if (best === undefined || cost < best.cost) best = { node, cost };
    }
    return best?.node;
  }

  #comingFrom(): Map<NodeId, number> {
    const coming = new Map<NodeId, number>();
    for (const { inbound, isProbed } of this.#arrivals.values()) {
      const { source } = inbound;
      if (isProbed && source !== undefined) coming.set(source, (coming.get(source) ?? 0) + 1);
    }
    return coming;
  }

  #ended(now: Millis, arrival: Arrival, end: InboundEnd): void {
    const { inbound } = arrival;
    const { partition, source, keys, bytes } = inbound;
    inbound.stop();
    if (source === undefined) return;
    if (arrival.isProbed) this.#rests.push(now + inbound.restMs(now));
    const { retryMs } = this.#parts.tuning;
    const owners = this.#parts.ring().owners(partition);
    const pause = retryMs / 2 + this.#parts.random.below(retryMs);
    switch (end) {
      case "streamed":
      case "here":
        arrival.isStreamed = true;
        this.#parts.out.notice({ kind: "streamed", partition, source, keys, bytes });
        break;
      case "differs":
        arrival.isProbed = true;
        break;
      case "refused":
        arrival.refusedBy.set(source, now);
        arrival.isStreamed = owners.every(
          (node) => node === this.#parts.self || arrival.refusedBy.has(node),
        );
        break;
      case "silent":
        this.#parts.liveness.recordTimeout(source, now);
        this.#avoidUntil.set(source, now + pause);
        break;
      case "busy":
        this.#avoidUntil.set(source, now + pause);
        break;
      case "store":
        arrival.notBefore = now + pause;
        break;
      default:
        unreachable(end);
    }
  }

  #describe({ inbound, isProbed, isStreamed }: Arrival): TransferReport {
    const { partition, source, startedAt, keys, keysAgain, bytes, after } = inbound;
    const part = isStreamed ? 1 : this.#partDone(inbound);
    const keysDone = keys + keysAgain;
    const tookMs = startedAt === undefined ? 0 : this.#now - startedAt;
    const isStreaming = isProbed && source !== undefined;
    const isTold = isStreamed || (after !== undefined && part > 0);
    return {
      partition,
      source: isStreaming ? source : undefined,
      target: this.#parts.self,
      phase: isStreamed ? "verifying" : isStreaming ? "streaming" : "waiting",
      keysDone,
      keysTotal: isTold ? Math.round(keysDone / part) : undefined,
      bytesDone: bytes,
      startedAt,
      etaMs: isTold ? Math.round((tookMs * (1 - part)) / part) : undefined,
    };
  }

  #partDone({ after, partition }: Inbound): number {
    return after === undefined ? 0 : partBefore(after, partition, this.#parts.ring().partitions);
  }
}
