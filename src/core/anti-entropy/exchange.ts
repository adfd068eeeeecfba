/**
 * Anti-entropy (Dynamo, section 4.7). Continuously compares local replicas with those of other
 * owners, to deliver writes that hints and read repair missed. Rebuilding partitions have priority,
 * then requested repairs, then periodic exchanges.
 *
 * Tree comparisons are cheap, so many run concurrently and unthrottled. Key syncs are expensive:
 * one runs per peer, throttled by the background budget unless it is part of a requested repair.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { NumberTable } from "../base/number-table.ts";
import type { PartitionRound, TreeMessage } from "../messages.ts";
import type { NodeContext, RebuildView } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import type { WalkEnd } from "./channel.ts";
import { Responder } from "./responder.ts";
import { type Pair, Rotation } from "./schedule.ts";
import { Walk } from "./tree-comparison.ts";

const tuning = {
  /** Interval between exchanges of each pair of replicas within a data centre. */
  roundMs: 10_000,
  /** Interval between exchanges of each partition with each other data centre. */
  farRoundMs: 60_000,
  /** A leaf must still differ after this delay before its keys are synced. */
  recheckMs: 500,
  /** Timeout after which a request is resent. */
  timeoutMs: 3_000,
  /** Mean backoff after a failed exchange. */
  retryMs: 500,
  walksPerPeerMax: 32,
  tradesMax: 4,
  /**
   * Maximum fraction of time that a rebuild's key sync may work, even on an idle node. The pauses
   * lower request latency during a join: without them, requests queue behind back-to-back merges.
   */
  fillShareMax: 0.12,
} as const;

/** Exchanges start in batches at this interval, so that their messages share frames. */
const beginMs = 50;
/** Limits latency spikes during a join: larger batches delay requests by tens of milliseconds. */
const fillingsAtOnce = 8;
const shareMin = 0.02;
const howToFill = { isThorough: true, isFilling: true } as const;

export interface ExchangeParts extends NodeContext {
  readonly standing: RebuildView;
  /** Called when the peer is in a different tombstone GC round. */
  onRound(now: Millis, peer: NodeId, theirs: PartitionRound): void;
}

export interface Repaired {
  /** Number of successful exchanges. A partition counts once per peer. */
  readonly partitions: number;
  readonly sent: number;
  readonly received: number;
  /** Number of failed exchanges. */
  readonly failed: number;
}

interface Wish {
  readonly waiting: Set<string>;
  readonly counts: { -readonly [Name in keyof Repaired]: Repaired[Name] };
  readonly done: (repaired: Repaired) => void;
}

interface Running {
  readonly walk: Walk;
  readonly pair: Pair;
  readonly how: How;
  question: number | undefined;
}

interface How {
  readonly isThorough: boolean;
  /** The exchange is part of a rebuild, and is throttled by `rebuildShareMax`. */
  readonly isFilling?: boolean;
  /** This node is a former owner, so it sends keys and pulls none. */
  readonly isGiving?: boolean;
  readonly done?: (end: WalkEnd) => void;
}

interface Due {
  readonly pair: Pair;
  readonly how: How;
  readonly missed: () => void;
}

export class Exchanges {
  readonly #parts: ExchangeParts;
  readonly #responder: Responder;
  readonly #rotation = new Rotation();
  /** Running exchanges by `pairKey`, at most one per pair. */
  readonly #running = new Map<string, Running>();
  readonly #asking = new NumberTable<Walk>();
  /** Exchanges that have found differing leaves and wait for a key sync slot. */
  #ready: Running[] = [];
  readonly #trading = new Map<NodeId, Running>();
  readonly #due: Due[] = [];
  readonly #restUntil = new Map<string, Millis>();
  /** Counter for request IDs. An ID's lowest bit identifies the sender (see `#parity`). */
  #lastExchange: number;
  #beginAt: Millis = 0;

  constructor(parts: ExchangeParts) {
    this.#parts = parts;
    // Start at random, so that replies to a previous incarnation match no request.
    this.#lastExchange = parts.random.below(2 ** 30);
    this.#responder = new Responder(parts);
  }

  receive(now: Millis, from: NodeId, message: TreeMessage): void {
    const isAnswer = message.exchange % 2 === this.#parity(from);
    if (!isAnswer) {
      this.#responder.receive(from, message);
      return;
    }
    const walk = this.#asking.get(message.exchange);
    if (walk?.peer !== from || walk.partition !== message.partition) return;
    this.#asking.take(message.exchange);
    // Keys merged into a partition that this node no longer holds would never be deleted.
    if (this.#isWanted(walk)) walk.receive(now, message);
    else walk.stop(now);
  }

  /** Runs an exhaustive exchange of each partition with every live replica, then calls `done`. */
  exchangeNow(
    done: (repaired: Repaired) => void,
    partitions: readonly Partition[] = this.#parts.ring().held(),
  ): void {
    const ring = this.#parts.ring();
    const pairs = partitions.flatMap((partition) =>
      ring
        .holders(partition)
        .filter((peer) => peer !== ring.self && this.#parts.liveness.isLive(peer))
        .map((peer) => ({ partition, peer })),
    );
    const counts = { partitions: 0, sent: 0, received: 0, failed: 0 };
    const wish: Wish = { waiting: new Set(pairs.map(nameOf)), counts, done };
    for (const pair of pairs) {
      const count = (end?: WalkEnd): void => countEnd(wish, pair, end);
      const how = { isThorough: true, done: count };
      this.#due.push({ pair, how, missed: () => count() });
    }
    if (pairs.length === 0) done(counts);
  }

  /** Sends the peer the keys that it lacks from a partition that this node no longer holds. */
  give(pair: Pair, done: (isGiven: boolean) => void): void {
    const ended = ({ kind }: WalkEnd): void => done(kind !== "failed");
    const how = { isThorough: true, isGiving: true, done: ended };
    this.#due.push({ pair, how, missed: () => done(false) });
  }

  tick(now: Millis): void {
    const ring = this.#parts.ring();
    for (const { walk } of this.#running.values()) {
      if (this.#isWanted(walk)) walk.tick(now);
      else walk.stop(now);
    }
    if (now >= this.#beginAt) {
      this.#beginAt = now + beginMs;
      for (const [name, until] of this.#restUntil) if (now >= until) this.#restUntil.delete(name);
      this.#beginFillings(now);
      this.#beginDue(now);
      this.#beginRotation(now, ring);
    }
    this.#trade(now);
  }

  #isWanted({ partition, peer, isGiving }: Walk): boolean {
    const ring = this.#parts.ring();
    if (partition >= ring.partitions || !ring.isMember(peer)) return false;
    const isHeld = ring.holders(partition).includes(ring.self);
    return isHeld !== isGiving && this.#parts.liveness.isLive(peer);
  }

  #beginFillings(now: Millis): void {
    let left = fillingsAtOnce;
    for (const { partition, peers } of this.#parts.standing.pendingRebuilds()) {
      if (left === 0) return;
      // Use one peer at a time, so that each key is fetched once. Vary the first peer by partition
      // to spread the load.
      if (peers.some((peer) => this.#running.has(nameOf({ partition, peer })))) continue;
      const first = partition % Math.max(1, peers.length);
      const order = [...peers.slice(first), ...peers.slice(0, first)];
      if (order.some((peer) => this.#begin(now, { partition, peer }, howToFill))) {
        left -= 1;
      }
    }
  }

  #beginDue(now: Millis): void {
    if (this.#due.length === 0) return;
    // Requeue exchanges that cannot start yet.
    for (const due of this.#due.splice(0)) {
      if (!this.#parts.liveness.isLive(due.pair.peer)) due.missed();
      else if (!this.#begin(now, due.pair, due.how)) this.#due.push(due);
    }
  }

  #beginRotation(now: Millis, ring: RingView): void {
    const { standing, liveness } = this.#parts;
    const isLive = (node: NodeId): boolean => liveness.isLive(node);
    const { roundMs, farRoundMs } = tuning;
    const pace = { roundMs, farRoundMs, isLive };
    for (const pair of this.#rotation.take(now, ring, pace)) {
      if (standing.of(pair.partition) === "rebuilding") continue;
      this.#begin(now, pair, { isThorough: false });
    }
  }

  /** Returns false if the exchange cannot start now. */
  #begin(now: Millis, pair: Pair, how: How): boolean {
    const { out, random, liveness } = this.#parts;
    const { partition, peer } = pair;
    const name = nameOf(pair);
    if (!liveness.isLive(peer) || this.#running.has(name) || this.#restUntil.has(name)) {
      return false;
    }
    if (this.#walksWith(peer) >= tuning.walksPerPeerMax) return false;
    const { isThorough, isFilling = false, isGiving = false } = how;
    const isAtOnce = isThorough && !isFilling && !isGiving;
    const shareMax = isFilling ? tuning.fillShareMax : 1;
    const walk: Walk = new Walk({
      peer,
      partition,
      isThorough,
      isGiving,
      out,
      random,
      timeoutMs: tuning.timeoutMs,
      recheckMs: tuning.recheckMs,
      nextExchange: () => this.#nextExchange(running),
      share: () => (isAtOnce ? 1 : Math.max(shareMin, shareMax * this.#parts.share())),
      partitionOf: ({ key }) => this.#parts.ring().partitionOf(key),
      onReady: () => this.#ready.push(running),
      onEnd: (end, later) => this.#ended(later, running, end),
    });
    const running: Running = { walk, pair, how, question: undefined };
    this.#running.set(name, running);
    walk.start(now);
    return true;
  }

  #trade(now: Millis): void {
    if (this.#ready.length === 0) return;
    // Exhaustive exchanges go first, because a rebuild or a caller is waiting for them.
    this.#ready.sort((a, b) => Number(b.how.isThorough) - Number(a.how.isThorough));
    this.#ready = this.#ready.filter((running) => {
      const { peer } = running.pair;
      const isFull = this.#trading.size >= tuning.tradesMax;
      if (isFull || this.#trading.has(peer)) return true;
      this.#trading.set(peer, running);
      running.walk.proceed(now);
      return false;
    });
  }

  #ended(now: Millis, running: Running, end: WalkEnd): void {
    const { pair, walk, how } = running;
    const { partition, peer } = pair;
    const name = nameOf(pair);
    this.#running.delete(name);
    this.#ready = this.#ready.filter((each) => each !== running);
    if (this.#trading.get(peer) === running) this.#trading.delete(peer);
    if (running.question !== undefined) this.#asking.take(running.question);
    if (end.kind === "failed") {
      const { retryMs } = tuning;
      this.#restUntil.set(name, now + retryMs / 2 + this.#parts.random.below(retryMs));
      if (end.why === "silent") this.#parts.liveness.recordTimeout(peer, now);
    } else if (end.kind === "equal" || how.isThorough) {
      this.#parts.standing.recordExchange(partition, peer, walk.begunAt);
    }
    if (end.kind === "repaired" && end.sent + end.received > 0) {
      const { sent, received } = end;
      this.#parts.out.notice({ kind: "exchanged", partition, peer, sent, received });
    }
    how.done?.(end);
  }

  #walksWith(peer: NodeId): number {
    let walks = 0;
    for (const { pair } of this.#running.values()) if (pair.peer === peer) walks += 1;
    return walks;
  }

  #nextExchange(running: Running): number {
    this.#lastExchange += 1;
    const exchange = this.#lastExchange * 2 + this.#parity(running.pair.peer);
    running.question = exchange;
    this.#asking.add(exchange, running.walk);
    return exchange;
  }

  /** Between two nodes, the one with the lower ID uses even request IDs. */
  #parity(peer: NodeId): number {
    return this.#parts.self < peer ? 0 : 1;
  }
}

function countEnd({ waiting, counts, done }: Wish, pair: Pair, end: WalkEnd | undefined): void {
  waiting.delete(nameOf(pair));
  if (end === undefined || end.kind === "failed") counts.failed += 1;
  else counts.partitions += 1;
  if (end?.kind === "repaired") {
    counts.sent += end.sent;
    counts.received += end.received;
  }
  if (waiting.size === 0) done(counts);
}

function nameOf({ partition, peer }: Pair): string {
  return `${partition}/${peer}`;
}
