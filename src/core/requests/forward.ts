/**
 * Forwards a write to an owner for coordination. The receiver never forwards it again
 * (riak_kv#1188). After a timeout, the next owner gets the same operation ID, so the write applies
 * only once.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { deadlineMsMin } from "../base/limits.ts";
import type { PutCommand, Result, ResultCallback } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { PendingCommand, timeoutCheckIntervalMs } from "./pending-request.ts";
import { readersOf } from "./placement.ts";
import { Trace } from "./trace.ts";
import type { DataCommand } from "./validate.ts";

/** Errors specific to the receiving node, after which another owner may succeed. */
const codesElsewhere: ReadonlySet<string> = new Set([
  "OVERLOADED",
  "NOT_READY",
  "QUORUM_UNAVAILABLE",
  "CLOSED",
  "DISK_FULL",
  "HINTS_FULL",
  "CORRUPTION",
  "IO",
  "LOG_FAILED",
  "INTERNAL",
]);

export class Forward extends PendingCommand<PutCommand> {
  /** Nodes tried so far. The last one is the current target. */
  readonly #tried: NodeId[] = [];
  #trace: Trace | undefined;
  #sentAt: Millis = 0;
  /** An earlier target may have applied the write. */
  #isInDoubt = false;
  #lastFailure: Failed | undefined;

  start(now: Millis): Millis {
    this.startedAt = now;
    if (this.command.trace) this.#trace = new Trace(now);
    this.#next(now);
    return now + Math.min(timeoutCheckIntervalMs, this.command.deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "forward-reply" || this.isOver || !this.#tried.includes(from)) return;
    const { result } = message;
    const isElsewhere = result.kind === "failed" && codesElsewhere.has(result.code);
    if (!isElsewhere) {
      this.#finish(now, from, result);
      return;
    }
    this.#trace?.add(now, from, `rejected: ${result.code}`);
    this.#lastFailure = result;
    if (result.applied !== "no") this.#isInDoubt = true;
    if (from === this.#tried.at(-1)) this.#next(now);
  }

  wake(now: Millis): Millis {
    const target = this.#tried.at(-1);
    const { liveness, tuning } = this.parts;
    const { deadlineMs } = this.command;
    const isDead = target !== undefined && !liveness.isLive(target);
    const patienceMs = Math.min(tuning.forwardAfterMs, deadlineMs * 0.4);
    if (now - this.startedAt >= deadlineMs) this.#expire(deadlineMs);
    else if (target !== undefined && (isDead || now - this.#sentAt >= patienceMs)) {
      if (!isDead) liveness.recordTimeout(target, now);
      this.#trace?.add(now, target, isDead ? "is down" : "timed out");
      this.#isInDoubt = true;
      this.#lastFailure = undefined;
      this.#next(now);
    }
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  #next(now: Millis): void {
    const target = this.#choose();
    const deadlineMs = this.startedAt + this.command.deadlineMs - now;
    if (deadlineMs < deadlineMsMin) this.#expire(this.command.deadlineMs);
    else if (target !== undefined) {
      this.#tried.push(target);
      this.#sentAt = now;
      this.#trace?.add(now, target, "asked to coordinate");
      const command = { ...this.#repeated(), deadlineMs };
      const { started, startedOf, out } = this.parts;
      const receiver = startedOf(target) ?? 0;
      out.send(target, { kind: "forward", request: this.id, started, receiver, command });
    } else if (this.#lastFailure === undefined || this.#lastFailure.code === "NOT_READY")
      this.#takeOver(now, deadlineMs);
    else this.#finish(now, this.parts.self, this.#lastFailure);
  }

  /** Prefers the owner that answered the client's read first, then the lowest latency. */
  #choose(): NodeId | undefined {
    const { liveness, self } = this.parts;
    const { key, fastest } = this.command;
    const ring = this.parts.ring();
    const partition = ring.partitionOf(key);
    const { nodes } = readersOf({ ring, partition, liveness, strict: true });
    const left = nodes.filter((node) => node !== self && !this.#tried.includes(node));
    if (fastest !== undefined && left.includes(fastest)) return fastest;
    return left[0];
  }

  /** Coordinates the write as a fallback node, because no owner is reachable and ready. */
  #takeOver(now: Millis, deadlineMs: Millis): void {
    this.#trace?.add(now, this.parts.self, "coordinates as a fallback node");
    const command = { ...this.#repeated(), deadlineMs };
    const answer: ResultCallback = (result) => {
      this.#trace?.append("trace" in result ? result.trace : undefined, now);
      this.answer(this.#inDoubt(this.#traced(result)));
    };
    this.replaceWith(now, command, answer);
  }

  #repeated(): PutCommand {
    const { operation } = this.command;
    if (!this.#isInDoubt || operation.retried) return this.command;
    return { ...this.command, operation: { ...operation, retried: true } };
  }

  #expire(deadlineMs: Millis): void {
    const who = this.#tried.map((node) => `node ${node}`).join(", ");
    const why = `no answer from ${who} within ${deadlineMs} ms; the write may still be applied`;
    this.reply(failed("WRITE_TIMEOUT", why, { applied: "maybe" }));
  }

  #finish(now: Millis, from: NodeId, result: Result): void {
    this.#trace?.add(now, from, result.kind === "failed" ? result.code : "stored the write");
    this.#trace?.append("trace" in result ? result.trace : undefined, this.#sentAt);
    this.reply(this.#inDoubt(this.#traced(result)));
  }

  #traced(result: Result): Result {
    if (this.#trace === undefined || result.kind !== "stored") return result;
    return { ...result, trace: this.#trace.text() };
  }

  #inDoubt(result: Result): Result {
    const isWrong = this.#isInDoubt && result.kind === "failed" && result.applied === "no";
    return isWrong ? { ...result, applied: "maybe" } : result;
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }
}

/** Starts coordinating a command on this node, without forwarding it. */

type Begin = (now: Millis, command: DataCommand, answer: ResultCallback) => void;
type ForwardMessage = ReplicaMessage & { readonly kind: "forward" };

/** Covers a few seconds of rejections on a busy node. */
const refusalsKept = 4_096;

export class Forwarded {
  readonly #parts: NodeContext;
  readonly #begin: Begin;
  /** The client was told that these writes were not applied, so duplicates must be rejected too. */
  readonly #refused = new Map<string, Failed>();

  constructor(parts: NodeContext, begin: Begin) {
    this.#parts = parts;
    this.#begin = begin;
  }

  receive(now: Millis, from: NodeId, message: ForwardMessage): void {
    const { request, started, receiver, command } = message;
    const present = this.#parts.startedOf(from);
    // Ignore earlier incarnations of the sender. No client is waiting, and the write may be too old
    // for deduplication.
    if (present !== undefined && started < present) return;
    const name = `${from} ${started} ${request}`;
    const answer: ResultCallback = (result) => {
      if (result.kind === "failed" && result.applied === "no") this.#remember(name, result);
      this.#parts.out.send(from, { kind: "forward-reply", request, result });
    };
    const refusal =
      this.#refused.get(name) ??
      (receiver === this.#parts.started ? refusalOf(command, present) : meantForAnother(receiver));
    if (refusal !== undefined) answer(refusal);
    else if (command.kind !== "admin") this.#begin(now, command, answer);
  }

  #remember(name: string, refusal: Failed): void {
    this.#refused.set(name, refusal);
    if (this.#refused.size <= refusalsKept) return;
    const [oldest = ""] = this.#refused.keys();
    this.#refused.delete(oldest);
  }
}

/**
 * A restart clears the rejection cache, and the previous incarnation may have applied the write.
 */
function meantForAnother(receiver: Millis): Failed {
  const why = "the write was forwarded to a different incarnation of this node; retry";
  return failed("NOT_READY", why, { applied: receiver === 0 ? "no" : "maybe" });
}

function refusalOf(
  command: ForwardMessage["command"],
  present: Millis | undefined,
): Failed | undefined {
  if (command.kind === "admin") {
    return failed("INVALID_ARGUMENT", "admin commands cannot be forwarded");
  }
  // Until gossip reports the sender's incarnation, this node cannot detect a stale message.
  if (present !== undefined) return undefined;
  return failed("NOT_READY", "node is starting and has no heartbeat from the sender yet; retry");
}
