/**
 * Forwards a write to an owner for coordination. The receiver never forwards it again
 * (riak_kv#1188). After a timeout, the next owner gets the same operation ID, so the write applies
 * only once.
 */

import { setBounded } from "../base/bounded-map.ts";
import { asUncertain, type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { deadlineMsMin } from "../base/limits.ts";
import {
  type Command,
  isReadOnly,
  isWrite,
  type PutCommand,
  type Result,
  type ResultCallback,
} from "../commands.ts";
import type { ForwardPath, MessageOf, ReplicaMessage } from "../messages.ts";
import { LateCheck } from "../requests/late-writes.ts";
import {
  type CoordinatorDeps,
  PendingCommand,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { readCandidatesOf } from "../requests/placement.ts";
import { Trace } from "../requests/trace.ts";
import type { DataCommand } from "../requests/validate.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";

/** Forwards a client's write to one owner after another, until one of them coordinates it. */
export class PendingForward extends PendingCommand<PutCommand> {
  /** Nodes tried so far. The last one is the current target. */
  readonly #triedNodes: NodeId[] = [];
  #trace: Trace | undefined;
  #sentAt: Millis = 0;
  /** True if a node that was tried earlier may have applied the write. */
  #mayBeApplied = false;
  #lastFailure: Failed | undefined;

  start(now: Millis): Millis {
    this.startedAt = now;
    if (this.command.trace) this.#trace = new Trace(now);
    this.#tryNextOwner(now);
    return now + Math.min(timeoutCheckIntervalMs, this.command.deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "forward-reply" || this.isDone || !this.#triedNodes.includes(from)) return;
    const { result } = message;
    const shouldFailOver = result.kind === "failed" && result.retry !== "none";
    if (!shouldFailOver) {
      this.#finish(now, from, result);
      return;
    }
    this.#trace?.add(now, from, `rejected: ${result.code}`);
    this.#lastFailure = result;
    if (result.applied !== "no") this.#mayBeApplied = true;
    if (from === this.#triedNodes.at(-1)) this.#tryNextOwner(now);
  }

  onTimer(now: Millis): Millis {
    const target = this.#triedNodes.at(-1);
    const { liveness, tuning } = this.deps;
    const { deadlineMs } = this.command;
    const isDead = target !== undefined && !liveness.isLive(target);
    const timeoutMs = Math.min(tuning.forwardTimeoutMs, deadlineMs * 0.4);
    if (now - this.startedAt >= deadlineMs) this.#failWithTimeout(deadlineMs);
    else if (target !== undefined && (isDead || now - this.#sentAt >= timeoutMs)) {
      if (!isDead) liveness.recordTimeout(target, now);
      this.#trace?.add(now, target, isDead ? "is down" : "timed out");
      this.#mayBeApplied = true;
      this.#lastFailure = undefined;
      this.#tryNextOwner(now);
    }
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  #tryNextOwner(now: Millis): void {
    const target = this.#chooseOwner();
    const deadlineMs = Math.ceil(this.startedAt + this.command.deadlineMs - now);
    if (deadlineMs < deadlineMsMin) this.#failWithTimeout(this.command.deadlineMs);
    else if (target !== undefined) {
      this.#triedNodes.push(target);
      this.#sentAt = now;
      this.#trace?.add(now, target, "asked to coordinate");
      const attempt = { ...this.#commandForAttempt(), deadlineMs };
      const command = new LateCheck(this.deps, now).withoutWait(attempt);
      const { started, startedOf, effects, peerClocks } = this.deps;
      const receiver = startedOf(target) ?? 0;
      const fields = peerClocks.toForward(now, target, command);
      effects.send(target, { kind: "forward", request: this.id, started, receiver, ...fields });
    } else if (this.#lastFailure === undefined || this.#lastFailure.code === "NOT_READY")
      this.#coordinateLocally(now, deadlineMs);
    else this.#finish(now, this.deps.self, this.#lastFailure);
  }

  /** Picks an untried owner: the client's preferred node, or else the lowest-latency node. */
  #chooseOwner(): NodeId | undefined {
    const { liveness, self } = this.deps;
    const { key, fastest } = this.command;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const { nodes } = readCandidatesOf({ ring, partition, liveness, strict: true });
    const untried = nodes.filter((node) => node !== self && !this.#triedNodes.includes(node));
    if (fastest !== undefined && untried.includes(fastest)) return fastest;
    return untried[0];
  }

  /** Coordinates the write as a fallback node, because no owner is reachable and ready. */
  #coordinateLocally(now: Millis, deadlineMs: Millis): void {
    this.#trace?.add(now, this.deps.self, "coordinates as a fallback node");
    const command = { ...this.#commandForAttempt(), deadlineMs };
    const answer: ResultCallback = (result) => {
      this.#trace?.append("trace" in result ? result.trace : undefined, now);
      this.answer(this.#toClientResult(result));
    };
    this.replaceWith(now, command, answer);
  }

  /** Returns the command, flagged as a retry if an earlier attempt may have been applied. */
  #commandForAttempt(): PutCommand {
    const { operation } = this.command;
    if (!this.#mayBeApplied || operation.retried) return this.command;
    return { ...this.command, operation: { ...operation, retried: true } };
  }

  #failWithTimeout(deadlineMs: Millis): void {
    const nodes = this.#triedNodes.map((node) => `node ${node}`).join(", ");
    const message = `no answer from ${nodes} within ${deadlineMs} ms; the write may still be applied`;
    this.reply(failed("WRITE_TIMEOUT", message, { applied: "maybe" }));
  }

  #finish(now: Millis, from: NodeId, result: Result): void {
    this.#trace?.add(now, from, result.kind === "failed" ? result.code : "stored the write");
    this.#trace?.append("trace" in result ? result.trace : undefined, this.#sentAt);
    this.reply(this.#toClientResult(result));
  }

  #toClientResult(result: Result): Result {
    if (this.#trace && "trace" in result) return { ...result, trace: this.#trace.text() };
    return this.#mayBeApplied ? asUncertain(result) : result;
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }
}

type CoordinateFunction = (
  now: Millis,
  command: DataCommand,
  answer: ResultCallback,
  path: ForwardPath | undefined,
) => void;
type ForwardMessage = MessageOf<"forward">;

/** Size of the cache of rejected writes, enough for a few seconds on a busy node. */
const rejectionCacheSize = 4_096;
const acceptedUpdatesMax = 65_536;

/** Coordinates forwarded writes, whether or not this node owns the key. */
export class ForwardReceiver {
  readonly #context: CoordinatorDeps;
  readonly #coordinate: CoordinateFunction;
  /**
   * Recently rejected writes. The client was told that they were not applied, so a duplicate of the
   * forwarded message must get the same rejection.
   */
  readonly #rejections = new Map<string, Failed>();
  /** Recent updates. The store cannot recognize a duplicate of their messages, as it can for a put. */
  readonly #acceptedUpdates = new Map<string, true>();
  /** Recent transactions whose callers have closed their connections. */
  readonly #closedCallers = new Map<string, true>();

  constructor(context: CoordinatorDeps, coordinate: CoordinateFunction) {
    this.#context = context;
    this.#coordinate = coordinate;
  }

  receive(now: Millis, from: NodeId, message: ForwardMessage): void {
    const { request, started, receiver } = message;
    const senderStarted = this.#context.startedOf(from);
    // Ignore a message sent before the sender restarted. No client is waiting for the result, and
    // the write may be too old for deduplication.
    if (senderStarted !== undefined && started < senderStarted) return;
    const command = this.#context.peerClocks.fromForward(now, from, message);
    const cacheKey = `${from} ${started} ${request}`;
    const answer: ResultCallback = (result) => {
      if (result.kind === "failed" && result.applied === "no")
        setBounded(this.#rejections, cacheKey, result, rejectionCacheSize);
      this.#context.effects.send(from, { kind: "forward-reply", request, result });
    };
    const rejection =
      this.#rejections.get(cacheKey) ??
      (receiver === this.#context.started
        ? validateForward(command, senderStarted)
        : wrongIncarnationError(receiver));
    if (rejection !== undefined) answer(rejection);
    else if (command.kind !== "admin" && !this.#isDuplicateUpdate(cacheKey, command)) {
      if (command.kind === "atomic") {
        const hasCallerClosed = (): boolean => this.#closedCallers.has(cacheKey);
        this.#coordinate(now, { ...command, hasCallerClosed }, answer, message.path);
      } else if (!this.#isExpiredLock(now, from, message))
        this.#coordinate(now, command, answer, message.path);
      else answer(failed("NOT_READY", "the lock request arrived after its deadline; retry"));
    }
  }

  onCallerClosed(from: NodeId, request: RequestId): void {
    const cacheKey = `${from} ${this.#context.startedOf(from)} ${request}`;
    setBounded(this.#closedCallers, cacheKey, true, acceptedUpdatesMax);
  }

  /** Its transaction has given up, so the lock would block the key until lock recovery removes it. */
  #isExpiredLock(now: Millis, from: NodeId, message: ForwardMessage): boolean {
    const { command } = message;
    if (command.kind !== "update" || command.update.kind !== "lock") return false;
    return this.#context.peerClocks.delayOf(now, from, message) > command.deadlineMs;
  }

  #isDuplicateUpdate(cacheKey: string, command: Command): boolean {
    if (!isWrite(command) || isReadOnly(command)) return false;
    const isConsistent = consistentBucketsOf(this.#context.ring().state).has(command.key.bucket);
    if (command.kind === "put" && !isConsistent) return false;
    if (this.#acceptedUpdates.has(cacheKey)) return true;
    setBounded(this.#acceptedUpdates, cacheKey, true, acceptedUpdatesMax);
    return false;
  }
}

/**
 * Returns the error for a forwarded write whose sender has the wrong start time (`receiver`) for
 * this node. This node may have applied the write before it restarted. If `receiver` is 0, the
 * sender knew no start time, and such a write is never applied.
 */
function wrongIncarnationError(receiver: Millis): Failed {
  const message = "the forwarding node has not learned of the receiver's latest restart yet; retry";
  return failed("NOT_READY", message, { applied: receiver === 0 ? "no" : "maybe" });
}

function validateForward(command: Command, senderStarted: Millis | undefined): Failed | undefined {
  if (command.kind === "admin") {
    return failed("INVALID_ARGUMENT", `${command.kind} commands cannot be forwarded`);
  }
  // Accept the write only if the sender's start time is known from gossip. Without that time, this
  // node cannot detect a stale message from before the sender restarted.
  if (senderStarted !== undefined) return undefined;
  return failed("NOT_READY", "node is starting and has no heartbeat from the sender yet; retry");
}
