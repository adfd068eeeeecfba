/**
 * A write on its way to a node that can coordinate it, because this one owns no copy of the key.
 * It is passed on once: the receiver coordinates it and never forwards (riak_kv#1188). When no
 * answer comes it goes elsewhere under the same operation, so that it still takes effect once.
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

/** The receiver's own trouble: another node may fare better. */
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
  /** Who has been asked, the present target last. */
  readonly #tried: NodeId[] = [];
  #trace: Trace | undefined;
  #sentAt: Millis = 0;
  /** An earlier target may have written it. */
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
    this.#trace?.add(now, from, `refuses: ${result.code}`);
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
      this.#trace?.add(now, target, isDead ? "is dead" : "does not answer");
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

  /** Who answered the client's read fastest, then the other owners by latency. */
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

  /** No owner answers, or none is ready to coordinate: this node stands in for them. */
  #takeOver(now: Millis, deadlineMs: Millis): void {
    this.#trace?.add(now, this.parts.self, "coordinates as a stand-in");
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
    this.#trace?.add(now, from, result.kind === "failed" ? result.code : "has stored it");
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

/**
 * Writes from nodes that own no copy: coordinated here, whatever this node owns, never passed on.
 * The one who sent it tells a client how it went, so nothing may be done later that it was told
 * will not be.
 */

type Begin = (now: Millis, command: DataCommand, answer: ResultCallback) => void;
type ForwardMessage = ReplicaMessage & { readonly kind: "forward" };

/** Refusals that are remembered: as many as a busy node gives in some seconds. */
const refusalsKept = 4_096;

export class Forwarded {
  readonly #parts: NodeContext;
  readonly #begin: Begin;
  /** A second copy of a refused write may come when it could be done, but nobody expects that. */
  readonly #refused = new Map<string, Failed>();

  constructor(parts: NodeContext, begin: Begin) {
    this.#parts = parts;
    this.#begin = begin;
  }

  receive(now: Millis, from: NodeId, message: ForwardMessage): void {
    const { request, started, receiver, command } = message;
    const present = this.#parts.startedOf(from);
    // What an earlier process of that node sent may be late by more than a key remembers operations
    // for, and nobody waits for it.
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

/** What the process before refused is forgotten with it; what it did may not be. */
function meantForAnother(receiver: Millis): Failed {
  const why = "this node has started since it was last heard of";
  return failed("NOT_READY", why, { applied: receiver === 0 ? "no" : "maybe" });
}

function refusalOf(
  command: ForwardMessage["command"],
  present: Millis | undefined,
): Failed | undefined {
  if (command.kind === "admin") {
    return failed("INVALID_ARGUMENT", "an operator's command is not forwarded");
  }
  // Whether its sender still runs cannot be said: another owner will know.
  if (present !== undefined) return undefined;
  return failed("NOT_READY", "this node has just started, and has yet to hear of the others");
}
