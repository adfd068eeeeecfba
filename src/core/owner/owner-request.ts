/**
 * Carries an update, or a read of a consistent key, to the key's first usable owner. The request
 * moves on to the next owner only if it was certainly not applied, or can be repeated safely.
 *
 * A node that gets the request from a peer passes it on if it knows a better owner. So a peer that
 * cannot reach the first owner, or has an older verdict, does not make a second one.
 */

import {
  allowsTakeover,
  asUncertain,
  type Failed,
  failed,
  lockTimeoutProblem,
  overloaded,
} from "../base/failure.ts";
import type { CallerId, Millis, NodeId, RequestId } from "../base/ids.ts";
import { deadlineMsMin } from "../base/limits.ts";
import { lockReplyMarginMs, replyMarginMs, retryMs, silentMsMax } from "../base/timeouts.ts";
import {
  isReadOnly,
  isRepeatable,
  type OwnerCommand,
  type Result,
  type ResultCallback,
} from "../commands.ts";
import { canStoreHints } from "../hinted-handoff/hint-routing.ts";
import type { ForwardPath, ReplicaMessage } from "../messages.ts";
import type { OwnerProbes } from "../peers/owner-probes.ts";
import type { KeyTask } from "../requests/key-queues.ts";
import { LateCheck } from "../requests/late-writes.ts";
import {
  PendingRequest,
  type RequestDeps,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { Trace } from "../requests/trace.ts";
import { homeOwnersOf } from "../ring/consistent-buckets.ts";
import { supports } from "../ring/features.ts";

export interface OwnerRoute {
  readonly probes: OwnerProbes;
  /** The home data centre of a consistent bucket, or undefined for an ordinary bucket. */
  readonly home: string | undefined;
  /** False for a request that another node forwarded. */
  readonly isOrigin: boolean;
  readonly caller: CallerId;
  /** Set if the forwarding node lets this one pass the request on, or return it. */
  readonly path: ForwardPath | undefined;
  /** This node's queues for the bucket's kind. */
  readonly queues: {
    submit(task: KeyTask): void;
    checkBeforeWrite?(now: Millis): Failed | undefined;
  };
}

const noNodes: readonly NodeId[] = [];

export class PendingOwnerRequest extends PendingRequest implements KeyTask {
  command: OwnerCommand;
  deadlineAt: Millis = 0;
  mayBeApplied = false;
  hasMetLock = false;
  readonly #route: OwnerRoute;
  readonly #answer: ResultCallback;
  #state: "waiting" | "probing" | "forwarded" | "local" = "waiting";
  /** The chosen owner, or its relay. */
  #target: NodeId = 0;
  /** The chosen owner is the last. */
  #triedNodes: readonly NodeId[];
  #refusedBy: readonly NodeId[];
  /** The nodes that know the request under its current ID. */
  #sentTo = noNodes;
  /** An earlier attempt of a deduplicated update may have been applied. */
  #isRetry = false;
  #lastFailure: Failed | undefined;
  /** Only for a consistent key. In an ordinary bucket, the result has the trace of its put. */
  #trace: Trace | undefined;
  #attemptedAt: Millis = 0;

  constructor(
    deps: RequestDeps,
    id: RequestId,
    command: OwnerCommand,
    route: OwnerRoute,
    answer: ResultCallback,
  ) {
    super(deps, id);
    this.command = command;
    this.#route = route;
    this.#answer = answer;
    this.#refusedBy = route.path?.refusedBy ?? noNodes;
    this.#triedNodes = this.#refusedBy;
  }

  start(now: Millis): Millis {
    this.deadlineAt = now + this.command.deadlineMs;
    if (this.command.trace && this.#route.home !== undefined) this.#trace = new Trace(now);
    if (this.#mayForward) this.#tryNextOwner(now);
    else this.#runLocally(now);
    return Math.min(now + timeoutCheckIntervalMs, this.deadlineAt);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "forward-reply" || this.#state !== "forwarded" || from !== this.#target)
      return;
    this.#route.probes.recordReply(now, from);
    this.finish(now, message.result);
  }

  finish(now: Millis, result: Result): void {
    if (this.isAnswered) return;
    if (result.kind !== "failed" || !this.#mayForward || !this.#mayTryAgain(result)) {
      this.#reply(this.#withTrace(now, result));
      return;
    }
    this.#trace?.add(now, this.#target, `failed with ${result.code}`);
    this.#lastFailure = result;
    this.#refusedBy = [...this.#refusedBy, ...this.#triedNodes.slice(-1)];
    this.#retry(now, result.applied !== "no");
  }

  refuseIfOutOfTime(now: Millis): void {
    const refusal = this.mayBeApplied ? undefined : this.#route.queues.checkBeforeWrite?.(now);
    if (refusal !== undefined) this.finish(now, refusal);
  }

  handOver(now: Millis, isForced: boolean): boolean {
    const { self } = this.deps;
    // An older node would not tell the next owner about this refusal.
    if (!this.#route.isOrigin && this.#route.path === undefined && !isForced) return false;
    const others = isForced ? noNodes : this.#triedNodes.filter((node) => node !== self);
    if ((this.#chooseOwner(others) ?? self) === self) return false;
    this.hasMetLock = false;
    const refusal = this.#refusalByNextOwner(now);
    if (refusal !== undefined) this.#reply(refusal);
    else if (this.#route.isOrigin) {
      this.#triedNodes = others;
      if (isForced) this.#refusedBy = noNodes;
      this.#tryNextOwner(now);
    } else this.#reply(failed("NOT_READY", `node ${self} is not the key's first owner; retry`));
    return true;
  }

  /**
   * The next owner can refuse a write that has waited here for long, but only at the head of its queue.
   * The client's repeat would then wait for a second turn, and for this node's link if that is slow.
   */
  #refusalByNextOwner(now: Millis): Failed | undefined {
    const { command } = this;
    if (command.kind !== "update") return undefined;
    if (!this.#route.isOrigin || command.sent?.caller !== "first") return undefined;
    const check = new LateCheck(this.deps, now);
    const sent = { ...command.sent, arrivedAt: now };
    const verdict = check.verdict(sent, { kind: "consistent", writtenAt: 0 });
    return verdict === "refuse" ? check.refusal(sent) : undefined;
  }

  onTimer(now: Millis): Millis {
    if (this.deps.loop.hasExpired(now, this.deadlineAt))
      this.#failWithTimeout(`within ${this.command.deadlineMs} ms`);
    else if (this.#state === "waiting") {
      // An owner repeats its refusal of a known ID, and a late copy of that refusal would pass for
      // the result of the next attempt.
      this.deps.table.renumber(this);
      this.#sentTo = noNodes;
      this.#tryNextOwner(now);
    } else if (this.#state !== "local") this.#checkTarget(now);
    return Math.min(now + timeoutCheckIntervalMs, this.deadlineAt);
  }

  /** A node that got the request from a peer tries the owners only as far as itself. */
  get #mayForward(): boolean {
    const { isOrigin, path } = this.#route;
    return isOrigin || (path?.isRelayed === false && this.#state !== "local");
  }

  get #isRepeatable(): boolean {
    return isRepeatable(this.command, this.#route.home !== undefined);
  }

  #mayTryAgain(failure: Failed): boolean {
    return allowsTakeover(failure) && (failure.applied === "no" || this.#isRepeatable);
  }

  #checkTarget(now: Millis): void {
    const { probes } = this.#route;
    const isLive = this.deps.peers.isUp(this.#target);
    const silentMs = isLive ? probes.watch(now, this.#target) : silentMsMax;
    if (this.deps.peers.isWorthWaiting(this.#target, "reply") && !this.#hasHealthierOwner) return;
    if (this.#state === "probing") this.#retry(now, false);
    else if (this.#isRepeatable) this.#retry(now, true);
    else if (silentMs >= silentMsMax) this.#failWithTimeout(`from node ${this.#target}`);
  }

  /** A node that is passed over returns its queued requests, but not those that have yet to reach it. */
  get #hasHealthierOwner(): boolean {
    const { peers } = this.deps;
    const tried = this.#triedNodes.at(-1)!;
    if (peers.rankOf(tried) === 0) return false;
    const next = this.#chooseOwner(this.#triedNodes);
    return next !== undefined && peers.isHealthier(next, tried);
  }

  #retry(now: Millis, mayHaveRun: boolean): void {
    const { command } = this;
    const mayBeApplied = mayHaveRun && !isReadOnly(command);
    this.mayBeApplied = false;
    this.#isRetry ||= mayBeApplied;
    if (mayBeApplied && command.kind === "update")
      this.command = { ...command, operation: { ...command.operation, retried: true } };
    this.#tryNextOwner(now);
  }

  #tryNextOwner(now: Millis): void {
    const { self, peers } = this.deps;
    const target = this.#chooseOwner(this.#triedNodes);
    const failure = this.#lastFailure;
    this.#state = "waiting";
    if (this.deadlineAt - now < deadlineMsMin / 2) return;
    if (target !== undefined) {
      this.#target = peers.routeTo(target)!;
      if (this.#sentTo.includes(this.#target)) return;
      this.#triedNodes = [...this.#triedNodes, target];
      if (target === self) this.#runLocally(now);
      else this.#forward(now);
    } else if (!this.#route.isOrigin) {
      this.#reply(failure ?? failed("NOT_READY", `node ${self} reaches no other owner; retry`));
    } else if (
      this.#route.home === undefined &&
      !this.#triedNodes.includes(self) &&
      canStoreHints(this.deps.ring()) &&
      (failure?.code ?? "NOT_READY") === "NOT_READY"
    ) {
      // An ordinary bucket stays writeable without its owners.
      this.#triedNodes = [...this.#triedNodes, self];
      this.#runLocally(now);
    } else if (failure?.code === "NOT_READY" && this.deadlineAt - now > 2 * retryMs) {
      // The owners are starting, or have not seen the latest ring. The timer tries them again.
      this.#triedNodes = noNodes;
      this.#refusedBy = noNodes;
    } else
      this.#reply(
        failure ?? failed("QUORUM_UNAVAILABLE", "none of the key's owners can be reached"),
      );
  }

  #chooseOwner(excluded: readonly NodeId[]): NodeId | undefined {
    const { home } = this.#route;
    const { peers } = this.deps;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(this.command.key);
    const owners =
      home === undefined ? ring.localOwners(partition) : homeOwnersOf(ring, partition, home);
    const ordered = peers.order(owners, "lead");
    const next = ordered.find((node) => !excluded.includes(node));
    if (home === undefined || next === undefined || this.#refusedBy.length === 0) return next;
    // The first owner still leads for other requests, and only a claim makes it finish their writes.
    // It then runs again at once, and its claim would miss a candidate that it cannot reach.
    const first = ordered[0]!;
    if (!this.#refusedBy.includes(first) || peers.reaches(next, first)) return next;
    const isConnected = (node: NodeId): boolean =>
      peers.reaches(node, first) && peers.rankOf(node) <= peers.rankOf(next);
    return ordered.slice(1).find((node) => !excluded.includes(node) && isConnected(node)) ?? next;
  }

  #runLocally(now: Millis): void {
    this.#recordAttempt(now, "queued at the leader");
    this.#state = "local";
    this.#route.queues.submit(this);
  }

  #forward(now: Millis): void {
    const { probes } = this.#route;
    const target = this.#target;
    const receiver = probes.startedOf(now, target);
    if (receiver === undefined) {
      this.#state = "probing";
      probes.probe(now, target, (later) => {
        if (this.isAnswered || this.#state !== "probing" || this.#target !== target) return;
        if (this.deps.peers.routeTo(target) !== undefined) this.#forward(later);
        else this.#retry(later, false);
      });
      return;
    }
    this.#recordAttempt(now, "forwarded to the leader");
    this.#state = "forwarded";
    this.#sentTo = [...this.#sentTo, target];
    this.mayBeApplied = true;
    // The owner's timeout error arrives before this request times out.
    const remainingMs = this.deadlineAt - now;
    const marginMs = isLockOrReadStep(this.command)
      ? Math.min(lockReplyMarginMs, remainingMs / 4)
      : Math.min(replyMarginMs, remainingMs / 10);
    const deadlineMs = Math.max(deadlineMsMin, Math.floor(remainingMs - marginMs));
    const { effects, started, peerClocks } = this.deps;
    const command = new LateCheck(this.deps, now).withoutWait({ ...this.command, deadlineMs });
    const fields = peerClocks.toForward(now, target, command);
    const path = supports(this.deps.ring().state, "nodeHealth")
      ? { isRelayed: !this.#route.isOrigin, refusedBy: this.#refusedBy }
      : undefined;
    effects.send(target, {
      kind: "forward",
      request: this.id,
      started,
      receiver,
      path,
      caller: this.#route.caller,
      ...fields,
    });
  }

  #recordAttempt(now: Millis, what: string): void {
    this.#attemptedAt = now;
    this.#trace?.add(now, this.deps.self, what);
  }

  #withTrace(now: Millis, result: Result): Result {
    const trace = this.#trace;
    if (trace === undefined || (result.kind !== "found" && result.kind !== "stored")) return result;
    trace.append(result.trace, this.#attemptedAt);
    const what = this.#state === "local" ? "confirmed by a majority" : "the leader replied";
    trace.add(now, this.deps.self, what);
    return { ...result, trace: trace.text() };
  }

  #failWithTimeout(when: string): void {
    const problem = `no answer ${when}`;
    if (this.hasMetLock && !this.mayBeApplied) this.#reply(lockTimeoutFailure(this.command, when));
    else if (isReadOnly(this.command)) this.#reply(failed("READ_TIMEOUT", problem));
    else if (this.mayBeApplied)
      this.#reply(
        failed("WRITE_TIMEOUT", `${problem}; the write may still be applied`, { applied: "maybe" }),
      );
    else this.#reply(failed("QUORUM_UNAVAILABLE", `too few of the key's owners answered ${when}`));
  }

  #reply(result: Result): void {
    this.markAnswered();
    this.end();
    this.#answer(this.#isRetry ? asUncertain(result) : result);
  }
}

function isLockOrReadStep(command: OwnerCommand): boolean {
  return (
    command.kind === "update" && (command.update.kind === "lock" || command.update.kind === "read")
  );
}

function lockTimeoutFailure(command: OwnerCommand, when: string): Failed {
  const message = `${lockTimeoutProblem} ${when}; retry, or raise the timeout`;
  if (isLockOrReadStep(command)) return failed("CONFLICT", message);
  if (isReadOnly(command)) return failed("READ_TIMEOUT", message);
  return overloaded(message, retryMs);
}
