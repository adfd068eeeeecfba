/**
 * Forwards a write to an owner for coordination. The receiver never forwards it again
 * (riak_kv#1188). After a timeout, the next owner gets the same operation ID, so the write applies
 * only once.
 */

import { unknownCaller } from "../base/caller-counts.ts";
import { asUncertain, type Failed, failed } from "../base/failure.ts";
import type { CallerId, Millis, NodeId } from "../base/ids.ts";
import { deadlineMsMin } from "../base/limits.ts";
import type { PutCommand, Result, ResultCallback } from "../commands.ts";
import type { Forward, ForwardOutcome } from "../requests/forwarder.ts";
import {
  forwardTimeoutOf,
  PendingCommand,
  requestDefaultsOf,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { liveFallbacksOf, readCandidatesOf } from "../requests/placement.ts";
import { Trace } from "../requests/trace.ts";

/** Forwards a client's write to one owner after another, until one of them coordinates it. */
export class PendingForward extends PendingCommand<PutCommand> {
  caller: CallerId = unknownCaller;
  /** Nodes tried so far. The last one is the current target. */
  readonly #triedNodes: NodeId[] = [];
  /** An earlier node may still reply first. */
  readonly #forwards: Forward[] = [];
  readonly #fullNodes: NodeId[] = [];
  #trace: Trace | undefined;
  #sentAt: Millis = 0;
  /** True if a node that was tried earlier may have applied the write. */
  #mayBeApplied = false;
  #lastFailure: Failed | undefined;
  #ownRefusal: Result | undefined;
  #overload: Failed | undefined;

  /** Call before `start` if this node has refused the write with DISK_FULL. */
  markSelfFull(refusal: Result): void {
    this.#ownRefusal = refusal;
    this.#fullNodes.push(this.deps.self);
  }

  start(now: Millis): Millis {
    this.startedAt = now;
    if (this.command.trace) this.#trace = new Trace(now);
    this.#tryNextOwner(now);
    return now + Math.min(timeoutCheckIntervalMs, this.command.deadlineMs);
  }

  /** The forwarder receives the replies. */
  receive(): void {}

  #onOutcome(now: Millis, from: NodeId, result: ForwardOutcome): void {
    if (typeof result === "string") {
      if (from === this.#triedNodes.at(-1)) this.#onSilence(now, from, "is down");
      return;
    }
    const shouldFailOver = result.kind === "failed" && result.retry !== "none";
    if (!shouldFailOver) {
      this.#finish(now, from, result);
      return;
    }
    this.#trace?.add(now, from, `rejected: ${result.code}`);
    this.#lastFailure = result;
    if (result.code === "DISK_FULL") this.#fullNodes.push(from);
    if (result.code === "OVERLOADED") this.#overload = result;
    if (result.applied !== "no") this.#mayBeApplied = true;
    if (from === this.#triedNodes.at(-1)) this.#tryNextOwner(now);
  }

  onTimer(now: Millis): Millis {
    const { peers, loop } = this.deps;
    const target = this.#triedNodes.at(-1)!;
    const { deadlineMs } = this.command;
    if (loop.hasExpired(now, this.startedAt + deadlineMs)) this.#failWithTimeout(deadlineMs);
    else if (loop.hasExpired(now, this.#sentAt + forwardTimeoutOf(this.deps, deadlineMs))) {
      peers.recordTimeout(target);
      this.#onSilence(now, target, "timed out");
    }
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  #onSilence(now: Millis, target: NodeId, what: string): void {
    this.#trace?.add(now, target, what);
    this.#mayBeApplied = true;
    this.#lastFailure = undefined;
    this.#tryNextOwner(now);
  }

  #tryNextOwner(now: Millis): void {
    const target = this.#chooseOwner() ?? this.#chooseFallback();
    const deadlineMs = Math.ceil(this.startedAt + this.command.deadlineMs - now);
    if (deadlineMs < deadlineMsMin) this.#failWithTimeout(this.command.deadlineMs);
    else if (target !== undefined) {
      this.#triedNodes.push(target);
      this.#sentAt = now;
      this.#trace?.add(now, target, "asked to coordinate");
      const forward = this.deps.forwarder.start(now, {
        to: target,
        command: this.#commandForAttempt(),
        deadlineAt: this.startedAt + this.command.deadlineMs,
        caller: this.caller,
        onOutcome: (later, outcome) => this.#onOutcome(later, target, outcome),
      });
      this.#forwards.push(forward);
    } else if (this.#lastFailure !== undefined && !this.#allowsFallback(this.#lastFailure))
      this.#finish(now, this.deps.self, this.#lastFailure);
    else if (this.#ownRefusal !== undefined) this.#finish(now, this.deps.self, this.#ownRefusal);
    else this.#coordinateLocally(now, deadlineMs);
  }

  /** Picks an untried owner: the client's preferred node, or else the lowest-latency node. */
  #chooseOwner(): NodeId | undefined {
    const { peers, self } = this.deps;
    const { key, fastest } = this.command;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const { nodes } = readCandidatesOf({ ring, partition, peers, strict: true });
    const untried = nodes.filter((node) => node !== self && !this.#triedNodes.includes(node));
    if (fastest !== undefined && untried.includes(fastest)) return fastest;
    return untried[0];
  }

  /** Picks a fallback node after a refusal with DISK_FULL, unless this node can still try itself. */
  #chooseFallback(): NodeId | undefined {
    if (this.#fullNodes.length === 0) return undefined;
    const code = this.#lastFailure?.code;
    if (code !== undefined && code !== "DISK_FULL" && code !== "NOT_READY") return undefined;
    if (this.#mayReplaceFullNode()) return undefined;
    return this.#fallbacksOfFullOwners().find((node) => !this.#triedNodes.includes(node));
  }

  #allowsFallback({ code }: Failed): boolean {
    return code === "DISK_FULL" ? this.#mayReplaceFullNode() : code === "NOT_READY";
  }

  /** True if this node may have space, and reads would find the write on it. */
  #mayReplaceFullNode(): boolean {
    if (this.#ownRefusal !== undefined) return false;
    const ring = this.deps.ring();
    const owners = ring.localOwners(ring.partitionOf(this.command.key));
    return [...owners, ...this.#fallbacksOfFullOwners()].includes(this.deps.self);
  }

  /** Full owners count as down, unless they form a read quorum: scans and `clear` would miss the write. */
  #fallbacksOfFullOwners(): readonly NodeId[] {
    const { peers } = this.deps;
    const defaults = requestDefaultsOf(this.deps, this.command.key.bucket);
    const { key, strict, w = defaults.w } = this.command;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const owners = ring.localOwners(partition);
    const isFull = (node: NodeId): boolean => this.#fullNodes.includes(node);
    if (strict || owners.filter(isFull).length >= Math.min(owners.length, defaults.r)) return [];
    // Reads query no other fallback nodes.
    const fallbacks = liveFallbacksOf({ ring, partition, peers }).filter((node) => !isFull(node));
    // With fewer, the write would fail too, and its outcome would be unknown.
    return fallbacks.length >= w ? fallbacks : [];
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
    // An overloaded node may have space, and the caller backs off only if it learns of the overload.
    const isFull =
      result.kind === "failed" && result.code === "DISK_FULL" && result.applied === "no";
    const reported = isFull ? (this.#overload ?? result) : result;
    return this.#mayBeApplied ? asUncertain(reported) : reported;
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }

  protected override end(): void {
    for (const forward of this.#forwards) this.deps.forwarder.cancel(forward);
    super.end();
  }
}
