/**
 * Coordinates one read. Queries r replicas: one for its versions and the rest for digests. A
 * replica that is down, slow or incomplete is replaced by the next one. On a digest mismatch,
 * fetches and merges the versions, replies, and then repairs the stale replicas.
 *
 * During a move, a strict read needs r replies from the current owners and r from the pending
 * owners, because the move may have finished in an epoch that this node has not seen.
 */

import { failed } from "../base/failure.ts";
import type { Hash, Millis, NodeId } from "../base/ids.ts";
import type { Command, Result } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import { unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";
import { isEmpty, noVersions, type Versions } from "../versions/versions.ts";
import { defaultsOf, PendingCommand, timeoutCheckIntervalMs } from "./pending-request.ts";
import { hasSameQuorums, type Readers, readersOf, standInsOf } from "./placement.ts";
import {
  type Asked,
  askedOf,
  type Count,
  countReplies,
  countStrictVotes,
  countVotes,
  digestIn,
  emptyDigest,
  isBehind,
  isKnown,
  mergeAll,
} from "./read-replies.ts";
import { Trace } from "./trace.ts";
import { foundOf } from "./visible.ts";

export type GetCommand = Command & { readonly kind: "get" };
type ReadReply = ReplicaMessage & { readonly kind: "read-reply" };

/** How long an answered read waits for late replies, to repair those replicas too. */
const repairWaitMs = 1_000;
const noNodes: readonly NodeId[] = [];

export class Get extends PendingCommand<GetCommand> {
  readonly #asked: Asked[] = [];
  /** The ring from which the candidates were chosen. */
  #ring: RingView | undefined;
  #readers: Readers = { nodes: [], owners: 0, farOwners: 0, reachable: 0 };
  #next = 0;
  #need = 0;
  #owners = noNodes;
  /** The second half of a joint quorum; empty unless the read is strict and the partition moves. */
  #futureOwners = noNodes;
  #futureNeed = 0;
  /** When to consider a hedged read, or 0 once that is decided. */
  #hedgeAt: Millis = 0;
  /** At the last hedge check, some queried replica had sent nothing since it was queried. */
  #isOneMute = false;
  #fastest: NodeId | undefined;
  #trace: Trace | undefined;
  #merged: Versions = noVersions;
  #mergedDigest: Hash = emptyDigest;
  #answeredAt: Millis = 0;

  start(now: Millis): Millis {
    const { liveness, standing, tuning, hedges } = this.parts;
    const { key, strict, trace, deadlineMs } = this.command;
    const ring = this.parts.ring();
    const partition = ring.partitionOf(key);
    const owners = ring.near(partition);
    this.#ring = ring;
    this.startedAt = now;
    this.isStrict = strict;
    this.#owners = owners;
    const r = this.command.r ?? defaultsOf(this.parts, key.bucket).r;
    this.#need = Math.min(r, owners.length);
    const isSelfLast = standing.of(partition) === "rebuilding";
    this.#readers = readersOf({ ring, partition, liveness, strict, isSelfLast, turn: key.low });
    if (trace) this.#trace = new Trace(now);
    const where = `partition ${partition}, owners ${owners.join(" ")}`;
    this.#trace?.add(now, ring.self, `coordinates: ${where}, r=${this.#need}`);
    if (this.#readers.reachable < this.#need) {
      this.#giveUp("QUORUM_UNAVAILABLE", "can be reached", owners);
      return now;
    }
    const future = strict ? ring.nearFuture(partition) : undefined;
    if (future !== undefined) {
      this.#startJoint(now, future, r);
      return now + Math.min(deadlineMs, timeoutCheckIntervalMs);
    }
    let slowestMs = 0;
    while (this.#next < this.#need) {
      const node = this.#readers.nodes[this.#next] ?? ring.self;
      slowestMs = Math.max(slowestMs, liveness.latencyMs(node));
      this.#askNext(now, this.#next === 0);
    }
    hedges.recordRead();
    this.#hedgeAt = now + Math.max(tuning.hedgeMsMin, slowestMs * tuning.hedgeFactor);
    return Math.min(this.#hedgeAt, now + Math.min(deadlineMs, timeoutCheckIntervalMs));
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "read-reply" || this.isOver || this.#restartIfMoved(now)) return;
    const asked = this.#asked.find(({ node }) => node === from);
    if (asked === undefined || asked.state === "answered") return;
    if (message.failure === undefined && asked.wantsFull && message.versions === undefined) return;
    this.#take(now, asked, message);
    if (this.isAnswered) this.#repairLate(asked);
    else this.#settle(now);
  }

  wake(now: Millis): Millis {
    if (this.isAnswered) {
      if (now - this.#answeredAt >= repairWaitMs) this.end();
      return now + repairWaitMs;
    }
    if (this.#restartIfMoved(now)) return now;
    const deadlineAt = this.startedAt + this.command.deadlineMs;
    this.#look(now);
    if (!this.isAnswered && now >= deadlineAt) this.#expire(now);
    if (!this.isAnswered && this.#hedgeAt !== 0 && now >= this.#hedgeAt) this.#hedge(now);
    const next = Math.min(deadlineAt, now + timeoutCheckIntervalMs);
    return this.#hedgeAt === 0 ? next : Math.min(next, this.#hedgeAt);
  }

  override hurry(): void {
    if (this.isAnswered) this.end();
  }

  /** Queries all live owners of both sets at once, so a joint read needs no hedging. */
  #startJoint(now: Millis, future: readonly NodeId[], r: number): void {
    const { liveness, self } = this.parts;
    this.#futureOwners = future;
    this.#futureNeed = Math.min(r, future.length);
    this.#trace?.add(now, self, `joint quorum: pending owners ${future.join(" ")}`);
    const live = future.filter((node) => liveness.isLive(node));
    if (live.length < this.#futureNeed) {
      this.#failFutureQuorum(now, "QUORUM_UNAVAILABLE", "can be reached", live.length);
      return;
    }
    const nodes = unionOf(this.#readers.nodes, live);
    this.#readers = { ...this.#readers, nodes };
    while (this.#next < nodes.length) this.#askNext(now, true);
  }

  /** Replaces a strict read with a new one if its owners have changed. Returns true if it ended. */
  #restartIfMoved(now: Millis): boolean {
    if (!this.isStrict || this.isAnswered || this.#ring === undefined) return false;
    const ring = this.parts.ring();
    const partition = ring.partitionOf(this.command.key);
    if (hasSameQuorums(this.#ring, ring, partition)) return false;
    const deadlineMs = Math.max(1, Math.ceil(this.startedAt + this.command.deadlineMs - now));
    this.replaceWith(now, { ...this.command, deadlineMs }, this.answer);
    return true;
  }

  #count(): Count {
    return this.isStrict ? countStrictVotes(this.#asked, this.#owners) : countVotes(this.#asked);
  }

  /** Rebuilding pending owners count, because the current owners cover all earlier writes. */
  #hasFutureQuorum(): boolean {
    if (this.#futureNeed === 0) return true;
    return countReplies(this.#asked, this.#futureOwners) >= this.#futureNeed;
  }

  #failFutureQuorum(now: Millis, code: string, why: string, got: number): void {
    const problem = `${got} of ${this.#futureNeed} required pending owners ${why}`;
    const move = `the partition is moving to nodes ${this.#futureOwners.join(", ")}`;
    this.#replyAt(now, failed(code, `${problem} (${move}); retry, or read without strict`));
    this.end();
  }

  #take(now: Millis, asked: Asked, message: ReadReply): void {
    const tookMs = now - asked.sentAt;
    if (asked.node !== this.parts.self) this.parts.liveness.recordReply(asked.node, now, tookMs);
    asked.failure = message.failure;
    if (message.failure !== undefined) {
      asked.state = message.failure === "NOT_READY" ? "starting" : "failed";
      this.#trace?.add(now, asked.node, `failed: ${message.failure}`);
      return;
    }
    asked.state = "answered";
    asked.standing = message.standing;
    asked.digest = message.digest;
    asked.versions = message.versions;
    if (asked.isOwner) this.#fastest ??= asked.node;
    this.#trace?.add(now, asked.node, described(message));
  }

  #settle(now: Millis): void {
    this.#fetchUnknown(now);
    let count = this.#count();
    if (count.strong >= this.#need && this.#hasFutureQuorum()) {
      this.#succeed(now, false);
      return;
    }
    while (count.strong + count.expected < this.#need && this.#askNext(now, !this.#hasFull())) {
      count = this.#count();
    }
    if (count.waiting === 0) this.#conclude(now, count, "QUORUM_UNAVAILABLE", "answered");
  }

  /** Called when no more replies are expected. Counts weak votes too, and succeeds or fails. */
  #conclude(now: Millis, { strong, weak }: Count, code: string, why: string): void {
    if (strong + weak < this.#need) this.#giveUp(code, why, []);
    else if (this.#hasFutureQuorum()) this.#succeed(now, true);
    else this.#failFutureQuorum(now, code, why, countReplies(this.#asked, this.#futureOwners));
  }

  #expire(now: Millis): void {
    const why = `answered within ${this.command.deadlineMs} ms`;
    for (const { state, node } of this.#asked) {
      if (state === "waiting") this.parts.liveness.recordTimeout(node, now);
    }
    this.#conclude(now, this.#count(), "READ_TIMEOUT", why);
  }

  /** Requests full versions from each replica with a digest that matches no known versions. */
  #fetchUnknown(now: Millis): void {
    const isMismatch = this.#asked.some(({ versions }) => versions !== undefined);
    for (const asked of this.#asked) {
      if (asked.state !== "answered" || isKnown(asked, this.#asked)) continue;
      // A full read is still pending and may match this digest.
      if (!isMismatch && this.#hasFull()) continue;
      asked.wantsFull = true;
      asked.state = "waiting";
      asked.sentAt = now;
      this.#trace?.add(now, asked.node, "digest mismatch: asked for full data");
      this.#send(asked.node, true, now);
    }
  }

  #hasFull(): boolean {
    return this.#asked.some(
      ({ state, wantsFull, versions, isOverdue }) =>
        versions !== undefined || (state === "waiting" && wantsFull && !isOverdue),
    );
  }

  /** Queries the next live candidate. Returns false if there is none. */
  #askNext(now: Millis, wantsFull: boolean): boolean {
    for (;;) {
      if (this.#next === this.#readers.nodes.length) this.#findStandIns();
      const { nodes, owners, farOwners } = this.#readers;
      const node = nodes[this.#next];
      if (node === undefined) return false;
      this.#next += 1;
      if (!this.parts.liveness.isLive(node)) continue;
      const isFar = this.#next > nodes.length - farOwners;
      const isOwner = isFar || this.#next <= owners;
      this.#asked.push(askedOf(node, { isOwner, isFar, wantsFull }, now));
      this.#trace?.add(now, node, wantsFull ? "asked" : "asked for a digest");
      this.#send(node, wantsFull, now);
      return true;
    }
  }

  /** Appends the fallback nodes, which `readCandidatesOf` omits when all owners are live. */
  #findStandIns(): void {
    const { liveness } = this.parts;
    const { key, strict } = this.command;
    const { nodes, owners } = this.#readers;
    const ring = this.#ring;
    if (ring === undefined || strict || nodes.length > owners) return;
    const partition = ring.partitionOf(key);
    if (owners < ring.near(partition).length) return;
    const standIns = standInsOf({ ring, partition, liveness });
    this.#readers = { ...this.#readers, nodes: [...nodes, ...standIns] };
  }

  #send(to: NodeId, full: boolean, now: Millis): void {
    const { key } = this.command;
    const deadlineMs = Math.max(1, this.startedAt + this.command.deadlineMs - now);
    this.parts.out.send(to, { kind: "read", request: this.id, key, full, deadlineMs });
  }

  /** Replaces replicas that are down or overdue, and retries those that were starting. */
  #look(now: Millis): void {
    const { liveness, tuning } = this.parts;
    const missAfterMs = Math.min(tuning.missAfterMs, this.command.deadlineMs / 2);
    let isChanged = false;
    for (const asked of this.#asked) {
      if (asked.state === "starting" && now - asked.sentAt >= tuning.startingMs) {
        this.#askAgain(now, asked);
      }
      if (asked.state !== "waiting") continue;
      if (!liveness.isLive(asked.node)) {
        asked.state = "failed";
        asked.failure = "down";
      } else if (!asked.isOverdue && now - asked.sentAt >= missAfterMs) {
        liveness.recordTimeout(asked.node, now);
        asked.isOverdue = true;
      } else continue;
      this.#trace?.add(now, asked.node, asked.failure ?? "is overdue");
      isChanged = true;
    }
    if (isChanged) this.#settle(now);
  }

  #askAgain(now: Millis, asked: Asked): void {
    asked.state = "waiting";
    asked.failure = undefined;
    asked.sentAt = now;
    this.#trace?.add(now, asked.node, "was starting: asked again");
    this.#send(asked.node, asked.wantsFull, now);
  }

  /**
   * Sends a full read to one more owner if the hedge budget allows. A replica that is silent at two
   * consecutive checks bypasses the budget; later reads rank it last, so the extra load is small.
   * One check is not enough, because this node may have paused with replies still unread.
   */
  #hedge(now: Millis): void {
    const wasMute = this.#isOneMute;
    this.#isOneMute = this.#isAnyMute();
    this.#hedgeAt = 0;
    const node = this.#readers.nodes[this.#next];
    if (node === undefined || this.#next >= this.#readers.owners) return;
    if (this.parts.hedges.tryAcquire() || (wasMute && this.#isOneMute)) {
      if (this.#askNext(now, true)) this.parts.out.notice({ kind: "hedged", node });
    } else if (this.#isOneMute) this.#hedgeAt = now + timeoutCheckIntervalMs;
  }

  #isAnyMute(): boolean {
    let isAny = false;
    for (const { state, node, sentAt } of this.#asked) {
      if (state === "waiting" && this.parts.liveness.recordSlowRequest(node, sentAt)) isAny = true;
    }
    return isAny;
  }

  #succeed(now: Millis, isWeak: boolean): void {
    const { self } = this.parts;
    this.#merged = mergeAll(this.#asked);
    this.#mergedDigest = digestIn(this.#asked, this.#merged);
    const behind = this.#asked.filter((asked) => isBehind(asked, this.#mergedDigest));
    for (const { node } of behind) this.#trace?.add(now, node, "is stale: read repair scheduled");
    this.#trace?.add(now, self, `answers: ${this.#merged.siblings.length} values`);
    const fastest = this.#fastest ?? self;
    const degraded = isWeak && isEmpty(this.#merged);
    const trace = this.#trace?.text();
    const { resolver } = defaultsOf(this.parts, this.command.key.bucket);
    this.#replyAt(now, foundOf(this.#merged, { now, resolver, fastest, degraded, trace }));
    for (const { node } of behind) this.#repair(node);
    if (!this.#asked.some(({ state }) => state === "waiting")) this.end();
  }

  #repairLate(asked: Asked): void {
    if (isBehind(asked, this.#mergedDigest)) this.#repair(asked.node);
    if (!this.#asked.some(({ state }) => state === "waiting")) this.end();
  }

  #repair(node: NodeId): void {
    if (isEmpty(this.#merged)) return;
    const { key } = this.command;
    this.parts.out.notice({ kind: "read-repair", key, node });
    this.parts.out.send(node, {
      kind: "write",
      request: this.id,
      key,
      versions: this.#merged,
      round: 0,
      hintFor: [],
      relay: [],
      repair: true,
      deadlineMs: repairWaitMs,
    });
  }

  #giveUp(code: string, why: string, owners: readonly NodeId[]): void {
    const isDead = (node: NodeId): boolean => !this.parts.liveness.isLive(node);
    const reasons = owners.filter(isDead).map((node) => `node ${node} down`);
    for (const { node, state, failure, isOwner, standing } of this.#asked) {
      if (failure !== undefined) reasons.push(`node ${node} ${failure}`);
      else if (state === "waiting") reasons.push(`node ${node} no answer`);
      else if (isOwner && standing !== "current") reasons.push(`node ${node} ${standing}`);
    }
    const { strong, weak } = this.#count();
    const got = owners.length > 0 ? this.#readers.reachable : strong + weak;
    const whom = this.command.strict ? "owners" : "replicas";
    const whose = reasons.length === 0 ? "" : ` (${reasons.join(", ")})`;
    const message = `${got} of ${this.#need} required ${whom} ${why}${whose}`;
    this.#replyAt(this.startedAt, failed(code, message));
    this.end();
  }

  #replyAt(now: Millis, result: Result): void {
    this.#answeredAt = now;
    this.reply(result);
  }
}

function described({ standing, versions }: ReadReply): string {
  const what = versions === undefined ? "a digest" : `${versions.siblings.length} values`;
  return standing === "current" ? `answers ${what}` : `answers ${what}, ${standing}`;
}
