/**
 * Groups form on one node, and the groups of several nodes refuse each other's locks. So transactions
 * on contended keys all go to one node for each bucket: the leader of its empty key. The leaders of
 * their primaries would differ. A slow or remote node forwards every transaction, because it would hold
 * the locks for several long round trips. Other transactions stay, because a forwarded one has an
 * unknown outcome if that node fails.
 */

import { setBounded } from "../base/bounded-map.ts";
import { allowsTakeover, type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { keyOf } from "../base/key.ts";
import { requestsMax } from "../base/limits.ts";
import { forwardedTimeoutMsMin, lockReplyMarginMs, silentMsMax } from "../base/timeouts.ts";
import { isReadOnly, type Result } from "../commands.ts";
import type { NodeContext } from "../node-context.ts";
import { LateCheck } from "../requests/late-writes.ts";
import type { CoordinatorDeps } from "../requests/pending-request.ts";
import { consistentBucketsOf, homeOwnersOf, servingDcOf } from "../ring/consistent-buckets.ts";
import { supports } from "../ring/features.ts";
import { keysHeldFailure, type Transaction } from "./transaction.ts";

export interface ForwardingDeps
  extends NodeContext,
    Pick<CoordinatorDeps, "probes" | "peerClocks"> {
  nextRequestId(): RequestId;
}

interface Contention {
  endsAt: Millis;
  /** The last forwarded transaction with the key. */
  request: RequestId;
}

/** A key stays contended for this long after its last two transactions that overlapped. */
const contendedMs = 5_000;
const contendedKeysMax = 4_096;
const closeCheckIntervalMs = 1;
const emptyKey = new Uint8Array(0);

export class Forwarding {
  readonly #deps: ForwardingDeps;
  readonly #runLocally: (transaction: Transaction) => void;
  /** By the result of `toMapKey`. */
  readonly #contended = new Map<string, Contention>();
  readonly #pending = new Map<
    RequestId,
    { transaction: Transaction; leader: NodeId; isCloseReported?: true }
  >();
  /** The transactions that wait for the reply to a probe of their leader. */
  readonly #probing = new Map<Transaction, NodeId>();
  #nextCloseCheckAt: Millis = 0;

  constructor(deps: ForwardingDeps, runLocally: (transaction: Transaction) => void) {
    this.#deps = deps;
    this.#runLocally = runLocally;
  }

  get isDrained(): boolean {
    return this.#pending.size + this.#probing.size === 0;
  }

  onContention(now: Millis, names: readonly string[]): void {
    for (const name of names)
      setBounded(
        this.#contended,
        name,
        { endsAt: now + contendedMs, request: 0 },
        contendedKeysMax,
      );
  }

  /** Call as the transaction arrives, and before each attempt. Returns false if this node must run it. */
  forward(now: Millis, transaction: Transaction): boolean {
    const leader = this.#shouldForward(now, transaction)
      ? this.#otherLeaderOf(transaction)
      : undefined;
    if (leader === undefined) return false;
    if (this.#send(now, transaction, leader)) return true;
    const { probes, peers } = this.#deps;
    const waits = this.#isSlowOrRemote(transaction);
    if (waits) this.#probing.set(transaction, leader);
    transaction.isForwarded = waits;
    probes.probe(now, leader, (later) => {
      if (!waits || !this.#probing.delete(transaction)) return;
      if (peers.routeTo(leader) === undefined || !this.#send(later, transaction, leader))
        this.#runLocally(transaction);
    });
    probes.watch(now, leader);
    return waits;
  }

  #send(now: Millis, transaction: Transaction, leader: NodeId): boolean {
    const { probes, peerClocks, effects, started } = this.#deps;
    // Without a recent reply, the leader may be frozen.
    const receiver = probes.startedOf(now, leader);
    if (receiver === undefined || !hasTimeToForward(now, transaction)) return false;
    const request = this.#deps.nextRequestId();
    for (const name of transaction.names) {
      const contention = this.#contended.get(name);
      if (contention === undefined) continue;
      if (this.#pending.has(contention.request)) contention.endsAt = now + contendedMs;
      contention.request = request;
    }
    this.#pending.set(request, { transaction, leader });
    transaction.isForwarded = true;
    const deadlineMs = Math.round(transaction.deadlineAt - now) - lockReplyMarginMs;
    const command = new LateCheck(this.#deps, now).withoutWait({
      ...transaction.command,
      deadlineMs,
    });
    const fields = peerClocks.toForward(now, leader, command);
    effects.send(leader, {
      kind: "forward",
      request,
      started,
      receiver,
      caller: transaction.caller,
      ...fields,
    });
    return true;
  }

  /** Returns false if the reply is for another kind of request. */
  onReply(now: Millis, from: NodeId, request: RequestId, result: Result): boolean {
    const pending = this.#pending.get(request);
    if (pending?.leader !== from) return false;
    const { transaction } = pending;
    this.#pending.delete(request);
    this.#deps.probes.recordReply(now, from);
    if (result.kind === "failed") this.#onFailed(now, transaction, result);
    else transaction.answer(result);
    return true;
  }

  #onFailed(now: Millis, transaction: Transaction, failure: Failed): void {
    const mayRepeat =
      failure.applied === "no" ? allowsTakeover(failure) : isReadOnly(transaction.command);
    if (!mayRepeat) transaction.answer(failure);
    else if (now < transaction.lockDeadlineAt) this.#runLocally(transaction);
    else transaction.answer(failure.applied === "no" ? failure : keysHeldFailure(transaction));
  }

  /** Call at the end of each event, so that a leader learns of a close before the caller's next write ends. */
  reportClosedCallers(now: Millis): void {
    if (this.#pending.size === 0 || now < this.#nextCloseCheckAt) return;
    this.#nextCloseCheckAt = now + closeCheckIntervalMs;
    for (const [request, pending] of this.#pending) {
      if (pending.isCloseReported || !pending.transaction.command.hasCallerClosed?.()) continue;
      pending.isCloseReported = true;
      this.#deps.effects.send(pending.leader, { kind: "caller-closed", request });
    }
  }

  tick(now: Millis): void {
    const { peers, probes } = this.#deps;
    for (const [transaction, leader] of this.#probing) {
      probes.watch(now, leader);
      if (peers.isWorthWaiting(leader, "reply") && hasTimeToForward(now, transaction)) continue;
      this.#probing.delete(transaction);
      this.#runLocally(transaction);
    }
    for (const [name, { endsAt }] of this.#contended)
      if (now >= endsAt) this.#contended.delete(name);
    for (const [request, { transaction, leader }] of this.#pending) {
      const isSilent = !peers.isUp(leader) || probes.watch(now, leader) >= silentMsMax;
      if (!isSilent && !this.#deps.loop.hasExpired(now, transaction.deadlineAt)) continue;
      this.#pending.delete(request);
      const message = `no answer from node ${leader}; all of the transaction may be applied, or none`;
      this.#onFailed(now, transaction, failed("WRITE_TIMEOUT", message, { applied: "maybe" }));
    }
  }

  #shouldForward(now: Millis, transaction: Transaction): boolean {
    const { names, command, isForwarded, arrivedAt } = transaction;
    const isContended = names.some((name) => this.#contended.has(name));
    if (isForwarded || !(isContended || this.#isSlowOrRemote(transaction))) return false;
    if (!supports(this.#deps.ring().state, "groupCommit")) return false;
    // Other writes are checked against their send time, and would count as late after a wait here.
    const mayHaveWaited = command.redis !== undefined || isReadOnly(command);
    return (
      (mayHaveWaited || now === arrivedAt) &&
      hasTimeToForward(now, transaction) &&
      this.#pending.size + this.#probing.size < requestsMax
    );
  }

  #isSlowOrRemote({ command: { key } }: Transaction): boolean {
    const { self, peers } = this.#deps;
    const ring = this.#deps.ring();
    const home = consistentBucketsOf(ring.state).get(key.bucket)?.home;
    if (home === undefined) return false;
    if (!peers.isWorthWaiting(self, "memory")) return true;
    const dc = ring.dcOf(self);
    return dc !== home && dc !== servingDcOf(ring, ring.owners(ring.partitionOf(key)), home);
  }

  #otherLeaderOf({ command: { key } }: Transaction): NodeId | undefined {
    const { self, peers } = this.#deps;
    const ring = this.#deps.ring();
    const home = consistentBucketsOf(ring.state).get(key.bucket)?.home;
    if (home === undefined) return undefined;
    const partition = ring.partitionOf(keyOf(key.bucket, emptyKey));
    const leader = peers.order(homeOwnersOf(ring, partition, home), "lead")[0] ?? self;
    return leader !== self && peers.isWorthWaiting(leader, "reply") ? leader : undefined;
  }
}

function hasTimeToForward(now: Millis, { command, arrivedAt }: Transaction): boolean {
  return command.deadlineMs - (now - arrivedAt) >= forwardedTimeoutMsMin;
}
