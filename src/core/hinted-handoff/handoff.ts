/**
 * Hinted handoff (Dynamo, section 4.6): delivers stored hints once their target is reachable.
 * hint-routing.ts chooses the recipients.
 *
 * Hints never expire. A hint is deleted only after the recipient has made it durable, and only if
 * it has not changed in the meantime. A leaving node transfers undeliverable hints to another node.
 * Peers with no pending hints get `no-hints`, so they can tell when they have caught up.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { pageBytesAim } from "../base/limits.ts";
import type { HintMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { digestOf } from "../versions/digest.ts";
import type { Entry } from "../versions/versions.ts";
import {
  addresseesOf,
  heirsOf,
  isFar,
  keepersOf,
  mayKeepHints,
  neighboursOf,
} from "./hint-routing.ts";

const tuning = {
  countMs: 500,
  /** Maximum random delay before delivery to a recovered target, to stagger the senders. */
  jitterMs: 2_000,
  timeoutMs: 5_000,
  /** Exponential backoff after a failed delivery. */
  retryMs: 500,
  retryMsMax: 30_000,
  /** Limits concurrent inbound batches, since many peers may hold hints for this node. */
  batchesInMax: 4,
} as const;

/** `no-hints` is not acknowledged, so it is sent several times. */
const sayTimes = 3;
const sayAgainMs = 1_000;
const pauseMsMax = 2_000;
/** Only one batch per target is in flight, so batches to remote data centres are larger. */
const farPages = 4;
const shareMin = 0.02;

export interface HandoffParts extends NodeContext {
  /** Called when a peer has no hints for the incarnation of this node that started at `since`. */
  onNoHints(now: Millis, from: NodeId, since: Millis): void;
}

class Target {
  keys = 0;
  isLive = false;
  started: Millis | undefined;
  /** When the target last became reachable or restarted. */
  changedAt: Millis = 0;
  notBefore: Millis = 0;
  failures = 0;
  /** True while a batch is being read, sent, reassigned or deleted. */
  isBusy = false;
  sent: Batch | undefined;
  said = 0;
  sayAt: Millis = 0;
}

interface Batch {
  readonly to: NodeId;
  readonly request: RequestId;
  readonly entries: readonly Entry[];
  readonly at: Millis;
}

export class Handoff {
  readonly #parts: HandoffParts;
  readonly #targets = new Map<NodeId, Target>();
  #lastRequest: RequestId;
  #countAt: Millis = 0;
  #isCounting = false;
  /** The ring at the time of the last hint count. Undefined before the first count. */
  #countedIn: RingView | undefined;
  #batchesIn = 0;

  constructor(parts: HandoffParts) {
    this.#parts = parts;
    // Start at a random ID so that replies to a previous incarnation match no batch.
    this.#lastRequest = parts.random.below(2 ** 30);
  }

  /** True if the last count found no hints and was made under the current ring. */
  get keepsNone(): boolean {
    return this.#countedIn === this.#parts.ring() && this.pending() === 0;
  }

  /** Returns the number of hints for all targets, as of the last count. */
  pending(): number {
    let keys = 0;
    for (const target of this.#targets.values()) keys += target.keys;
    return keys;
  }

  receive(now: Millis, from: NodeId, message: HintMessage): void {
    switch (message.kind) {
      case "hints":
        this.#takeIn(from, message);
        return;
      case "hints-reply":
        this.#answered(now, from, message.request, message.stored);
        return;
      case "no-hints":
        this.#parts.onNoHints(now, from, message.since);
        return;
    }
  }

  tick(now: Millis): void {
    const ring = this.#parts.ring();
    for (const { id } of ring.state.members) {
      if (id !== this.#parts.self && ring.isMember(id)) this.#watch(now, id);
    }
    if (now >= this.#countAt && !this.#isCounting) this.#count(now);
    for (const [node, target] of this.#targets) {
      const { sent } = target;
      if (sent !== undefined) {
        const isLate = now - sent.at >= tuning.timeoutMs;
        if (isLate) this.#parts.liveness.missed(sent.to, now);
        if (isLate || !this.#parts.liveness.isLive(sent.to)) this.#fail(now, target);
      }
      const isReady = target.keys > 0 && !target.isBusy && now >= target.notBefore;
      if (isReady && this.#isReachable(node)) this.#readBatch(now, node, target);
    }
  }

  /** Resets a member's delivery state when it becomes reachable or restarts. */
  #watch(now: Millis, node: NodeId): void {
    const target = this.#target(node);
    const isLive = this.#parts.liveness.isLive(node);
    const started = this.#parts.startedOf(node);
    if (isLive === target.isLive && started === target.started) return;
    if (isLive) {
      target.changedAt = now;
      target.failures = 0;
      target.said = 0;
      target.sayAt = now;
      target.notBefore = now + this.#parts.random.below(tuning.jitterMs + 1);
      this.#countAt = now;
    }
    target.isLive = isLive;
    target.started = started;
  }

  #isReachable(node: NodeId): boolean {
    const { liveness } = this.#parts;
    const ring = this.#parts.ring();
    if (!ring.isMember(node) || liveness.isLive(node) || !mayKeepHints(ring)) return true;
    if (!isFar(ring, node)) return false;
    const dc = ring.dcOf(node);
    return ring.state.members.some(({ id }) => ring.dcOf(id) === dc && liveness.isLive(id));
  }

  #count(now: Millis): void {
    this.#isCounting = true;
    this.#countAt = now + tuning.countMs;
    const ring = this.#parts.ring();
    this.#parts.out.store({ kind: "count-hints" }, (outcome, later) => {
      this.#isCounting = false;
      if (outcome.kind !== "counts") return;
      this.#countedIn = ring;
      const keys = new Map(outcome.hints.map((count) => [count.target, count.keys]));
      for (const node of keys.keys()) this.#target(node);
      for (const [node, target] of this.#targets) {
        target.keys = keys.get(node) ?? 0;
        if (target.keys > 0) target.said = 0;
        else if (!this.#parts.ring().isMember(node)) this.#targets.delete(node);
        // A count that began before the target came up may have missed hints.
        else if (now >= target.changedAt) this.#sayNone(later, node, target);
      }
    });
  }

  #sayNone(now: Millis, node: NodeId, target: Target): void {
    const { isLive, started, said, sayAt } = target;
    if (!isLive || started === undefined) return;
    if (said >= sayTimes || now < sayAt) return;
    target.said += 1;
    target.sayAt = now + sayAgainMs;
    this.#parts.out.send(node, { kind: "no-hints", since: started });
  }

  #readBatch(now: Millis, node: NodeId, target: Target): void {
    target.isBusy = true;
    const pages = isFar(this.#parts.ring(), node) ? farPages : 1;
    const bytes = pages * pageBytesAim;
    const work = { kind: "read-hints", target: node, bytes } as const;
    this.#parts.out.store(work, (outcome, later) => {
      if (outcome.kind !== "hints") {
        this.#fail(later, target);
      } else if (outcome.entries.length === 0) {
        target.keys = 0;
        target.isBusy = false;
      } else {
        const ring = this.#parts.ring();
        const moved = outcome.entries.filter(
          ({ key }) => addresseesOf(ring, node, key).length === 0,
        );
        if (moved.length > 0) this.#moveOn(later, node, target, moved);
        else this.#send(now, node, target, outcome.entries);
      }
    });
  }

  /** Picks a live recipient and sends it the entries of the batch that it can accept. */
  #send(now: Millis, node: NodeId, target: Target, batch: readonly Entry[]): void {
    const { liveness } = this.#parts;
    const ring = this.#parts.ring();
    const liveOf = (find: typeof addresseesOf): readonly NodeId[] =>
      batch.flatMap(({ key }) => find(ring, node, key)).filter((taker) => liveness.isLive(taker));
    const [addressee] = liveOf(addresseesOf);
    const keepers = addressee === undefined ? [...new Set(liveOf(keepersOf))] : [];
    // Rotate on failure, because a fallback node may be out of hint space.
    const to = addressee ?? keepers[target.failures % keepers.length];
    if (to === undefined) {
      this.#fail(now, target);
      return;
    }
    const takersOf = addressee === undefined ? keepersOf : addresseesOf;
    const entries = batch.filter(({ key }) => takersOf(ring, node, key).includes(to));
    const keepFor = addressee === undefined ? node : undefined;
    const request = ++this.#lastRequest;
    target.sent = { to, request, entries, at: now };
    this.#parts.out.send(to, { kind: "hints", request, entries, keepFor });
  }

  #answered(now: Millis, from: NodeId, request: RequestId, stored: boolean): void {
    const found = [...this.#targets].find(([, { sent }]) => sent?.request === request);
    const [node, target] = found ?? [];
    const sent = target?.sent;
    if (node === undefined || target === undefined || sent?.to !== from) return;
    this.#parts.liveness.answered(from, now, now - sent.at);
    target.sent = undefined;
    if (!stored) {
      this.#fail(now, target);
      return;
    }
    this.#parts.out.notice({ kind: "hints-delivered", target: node, keys: sent.entries.length });
    this.#drop(sent.at, node, target, sent.entries);
  }

  /** Stores the hints for the keys' current owners, merging locally if this node is an owner. */
  #moveOn(now: Millis, node: NodeId, target: Target, entries: readonly Entry[]): void {
    const { out, self } = this.#parts;
    const ring = this.#parts.ring();
    const safe: Entry[] = [];
    let waiting = entries.length;
    const settle = (later: Millis, entry: Entry, isKept: boolean): void => {
      if (isKept) safe.push(entry);
      waiting -= 1;
      if (waiting > 0) return;
      if (safe.length > 0) this.#drop(now, node, target, safe);
      else this.#fail(later, target);
    };
    for (const entry of entries) {
      const holders = heirsOf(ring, node, entry.key);
      const targets = holders.filter((holder) => holder !== self && holder !== node);
      let [steps, isKept] = [0, true];
      const step = (later: Millis, isDone: boolean): void => {
        isKept &&= isDone;
        steps -= 1;
        if (steps === 0) settle(later, entry, isKept);
      };
      if (targets.length > 0) {
        steps += 1;
        out.store({ kind: "keep-hints", targets, entry }, ({ kind }, later) =>
          step(later, kind === "durable"),
        );
      }
      if (holders.includes(self)) {
        steps += 1;
        out.store({ kind: "merge", entries: [entry], round: 0 }, ({ kind }, later) =>
          step(later, kind === "merged"),
        );
      }
      // A valid ring always has an owner. If there is none, keep the hint.
      if (steps === 0) settle(now, entry, false);
    }
  }

  #drop(since: Millis, node: NodeId, target: Target, entries: readonly Entry[]): void {
    const dropped = entries.map(({ key, versions }) => ({ key, digest: digestOf(versions) }));
    const work = { kind: "drop-hints", target: node, entries: dropped } as const;
    this.#parts.out.store(work, (outcome, now) => {
      if (outcome.kind === "failed") {
        this.#fail(now, target);
        return;
      }
      const pause = (now - since) * (1 / Math.max(shareMin, this.#parts.share()) - 1);
      target.isBusy = false;
      target.failures = 0;
      target.notBefore = now + Math.min(pause, pauseMsMax);
      target.keys = Math.max(1, target.keys - entries.length);
      this.#countAt = Math.min(this.#countAt, now);
    });
  }

  #fail(now: Millis, target: Target): void {
    const { retryMs, retryMsMax } = tuning;
    const pause = Math.min(retryMsMax, retryMs * 2 ** Math.min(target.failures, 10));
    target.failures += 1;
    target.isBusy = false;
    target.sent = undefined;
    target.notBefore = now + pause / 2 + this.#parts.random.below(Math.ceil(pause / 2) + 1);
  }

  /**
   * Merges an inbound batch, or stores it as hints if `keepFor` is set. A batch from another data
   * centre is also stored as hints for the other local owners before it is acknowledged.
   */
  #takeIn(from: NodeId, message: HintMessage & { readonly kind: "hints" }): void {
    const { liveness, out } = this.#parts;
    const { request, entries, keepFor } = message;
    const ring = this.#parts.ring();
    const held = new Set(ring.held());
    // Reject keys that this node does not replicate: one of the two nodes has an outdated ring.
    const isOurs =
      keepFor === undefined
        ? entries.every(({ key }) => held.has(ring.partitionOf(key)))
        : mayKeepHints(ring) && ring.isMember(keepFor) && !liveness.isLive(keepFor);
    const isWelcome = isOurs && this.#batchesIn < tuning.batchesInMax;
    if (!isWelcome) {
      out.send(from, { kind: "hints-reply", request, stored: false });
      return;
    }
    this.#batchesIn += 1;
    let [left, stored] = [1, true];
    const step = (isDone: boolean): void => {
      left -= 1;
      stored &&= isDone;
      if (left > 0) return;
      this.#batchesIn -= 1;
      out.send(from, { kind: "hints-reply", request, stored });
    };
    const isPassedOn = keepFor !== undefined || isFar(ring, from);
    for (const entry of isPassedOn ? entries : []) {
      const targets = keepFor === undefined ? neighboursOf(ring, entry.key) : [keepFor];
      if (targets.length === 0) continue;
      left += 1;
      out.store({ kind: "keep-hints", targets, entry }, (outcome) => {
        // If a local peer's hint quota is full, anti-entropy delivers the write to it instead.
        const isFull = outcome.kind === "failed" && outcome.code === "HINTS_FULL";
        step(outcome.kind === "durable" || (isFull && keepFor === undefined));
      });
    }
    if (keepFor !== undefined) {
      step(true);
      return;
    }
    // Stale entries are already superseded, so they count as delivered.
    out.store({ kind: "merge", entries, round: 0 }, ({ kind }) => step(kind === "merged"));
  }

  #target(node: NodeId): Target {
    let target = this.#targets.get(node);
    if (target === undefined) {
      target = new Target();
      this.#targets.set(node, target);
    }
    return target;
  }
}
