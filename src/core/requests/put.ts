/**
 * Coordinates one write. Applies it locally under a new dot, sends the result to the other owners
 * or their fallback nodes, and replies once `w` replicas are durable. The request then continues
 * until every owner has the write or a hint is stored for it.
 */

import { failed } from "../base/failure.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { siblingBytesMax, siblingsMax } from "../base/limits.ts";
import type { ExpiringValue, PutCommand, Result, ResultCallback } from "../commands.ts";
import type { StoreOutcome } from "../events.ts";
import { canStoreHints } from "../hinted-handoff/hint-routing.ts";
import type { ReplicaMessage } from "../messages.ts";
import { unionOf } from "../ring/check-ring.ts";
import { type CausalContext, type Change, emptyContext } from "../versions/versions.ts";
import {
  type Defaults,
  defaultsOf,
  type FlightParts,
  PendingCommand,
  timeoutCheckIntervalMs,
} from "./pending-request.ts";
import { type Placement, placeCopies } from "./placement.ts";
import { FarCopies } from "./remote-replicas.ts";
import { Trace } from "./trace.ts";
import { Copies } from "./write-replicas.ts";

export class Put extends PendingCommand<PutCommand> {
  readonly #defaults: Defaults;
  readonly #w: number;
  #trace: Trace | undefined;
  #copies: Copies | undefined;
  #far: FarCopies | undefined;
  #context: CausalContext = emptyContext;
  /** Replica errors, formatted for the error message. */
  #refusals = "";

  constructor(parts: FlightParts, id: RequestId, command: PutCommand, answer: ResultCallback) {
    super(parts, id, command, answer);
    this.#defaults = defaultsOf(parts, command.key.bucket);
    this.#w = command.w ?? this.#defaults.w;
  }

  start(now: Millis): Millis {
    const { liveness, self } = this.parts;
    const { key, strict, trace, deadlineMs } = this.command;
    this.startedAt = now;
    this.isStrict = strict;
    if (trace) this.#trace = new Trace(now);
    const ring = this.parts.ring();
    const partition = ring.partitionOf(key);
    const placement = placeCopies({ ring, partition, liveness, strict });
    const [own] = placement.copies;
    if (own === undefined) return now;
    this.#copies = new Copies(this.parts, own, {
      id: this.id,
      key,
      w: this.#w,
      deadlineMs,
      placement,
      trace: this.#trace,
      settle: (at) => this.#settle(at),
    });
    const groups = ring.far(partition);
    if (groups.length > 0) {
      const { id } = this;
      const trace = this.#trace;
      this.#far = new FarCopies(this.parts, { id, key, deadlineMs, groups, trace });
    }
    this.#trace?.add(now, self, `coordinates: ${described(placement, partition)} w=${this.#w}`);
    // Fail before writing, so that a rejected write has no effect (see Jepsen on Riak's PW).
    if (this.#copies.verdict() === "impossible") this.#refuse(placement);
    else if (!own.isHolder && !canStoreHints(ring)) {
      const message = `node ${self} is leaving and no longer stores hints`;
      this.#fail(failed("QUORUM_UNAVAILABLE", `${message}; retry on another node`));
    } else {
      // An unreachable owner in any data centre, or a local hint, may hold a duplicate write.
      const isAnyAway = ring.holders(partition).some((node) => !liveness.isLive(node));
      this.#write(now, own.hintFor, isAnyAway || own.hintFor.length > 0);
    }
    return now + Math.min(timeoutCheckIntervalMs, deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "write-reply" || this.isOver) return;
    const { outcome, failure = "" } = message;
    const refusal = outcome === "stored" ? undefined : `${outcome} ${failure}`.trimEnd();
    if (refusal !== undefined) this.#refusals += `, node ${from} ${refusal}`;
    this.#copies?.acknowledge(now, from, refusal);
    this.#far?.acknowledge(now, from, refusal);
    this.#settle(now);
  }

  wake(now: Millis): Millis {
    const { missAfterMs, hintAfterMs } = this.parts.tuning;
    const { deadlineMs } = this.command;
    this.#copies?.look(now, Math.min(missAfterMs, deadlineMs / 2));
    this.#far?.look(now);
    this.#settle(now);
    if (!this.isAnswered && now - this.startedAt >= deadlineMs) {
      this.#expire(`within ${deadlineMs} ms`);
    }
    if (this.isAnswered && (this.#copies?.waitedMs(now) ?? 0) >= hintAfterMs) {
      this.#copies?.giveUp(now);
      this.#settle(now);
    }
    return now + timeoutCheckIntervalMs;
  }

  override hurry(now: Millis): void {
    if (!this.isAnswered || this.isOver) return;
    this.#copies?.giveUp(now);
    this.#far?.giveUp(now);
    this.end();
  }

  #write(now: Millis, targets: readonly NodeId[], isOwnerAway: boolean): void {
    const { key, context = emptyContext, operation, value, olderSiblings } = this.command;
    const ttlMs = this.command.ttlMs ?? this.#defaults.ttlMs;
    const expiresAt = this.command.expiresAt ?? (ttlMs === 0 ? 0 : Math.ceil(now + ttlMs));
    // Only the first attempt may overwrite everything. A newer write may already supersede that
    // attempt; if the retry superseded the newer write in turn, both values would be lost.
    const isFirst = this.command.context === undefined && !operation.retried;
    const replacesAll = isFirst && this.#defaults.resolver === "lww" && !olderSiblings?.length;
    const time = Math.floor(now);
    const change = { operation, time, expiresAt, value, isOwnerAway, replacesAll };
    const olderChanges = olderSiblings && changesBefore(change, olderSiblings);
    this.parts.out.store(
      { kind: "write", key, context, change, olderChanges, targets, siblingsMax, siblingBytesMax },
      (outcome, at) => this.#stored(at, outcome),
    );
  }

  /** Called twice for a successful local write: with `written`, then with `durable`. */
  #stored(now: Millis, outcome: StoreOutcome): void {
    const copies = this.#copies;
    if (this.isOver || copies === undefined) return;
    if (outcome.kind === "written") {
      const what = outcome.isDuplicate
        ? "duplicate operation: resends the version"
        : "sends the version";
      this.#trace?.add(now, this.parts.self, what);
      if (copies.written !== undefined) return;
      this.#context = outcome.context;
      copies.send(now, outcome);
      this.#far?.send(now, outcome);
    } else if (outcome.kind === "durable") {
      copies.acknowledge(now, this.parts.self, undefined);
    } else if (outcome.kind === "too-many-siblings") {
      const has = `key would have ${outcome.siblings} siblings of ${outcome.bytes} bytes`;
      const why = `${has}, limit ${siblingsMax} siblings or ${siblingBytesMax} bytes in total`;
      this.#fail(failed("TOO_MANY_SIBLINGS", `${why}; read and resolve first`));
      return;
    } else if (outcome.kind === "failed") {
      const { code, message, applied } = outcome;
      if (copies.written !== undefined) {
        this.#refusals += `, node ${this.parts.self} refused ${code}`;
        copies.lose(copies.own);
      } else {
        this.#fail(failed(code, message, { applied }));
        return;
      }
    }
    this.#settle(now);
  }

  #settle(now: Millis): void {
    const copies = this.#copies;
    if (copies === undefined || this.isOver) return;
    if (!this.isAnswered) {
      if (this.isStrict) copies.reroute();
      const verdict = copies.verdict();
      if (verdict === "met") this.#succeed(now, copies);
      else if (verdict === "impossible") this.#expire("and no other replica can be reached");
    }
    const isAwaited = copies.isAwaited() || (this.#far?.isAwaited() ?? false);
    if (this.isAnswered && !isAwaited) this.end();
  }

  #succeed(now: Millis, copies: Copies): void {
    const acks = copies.acks();
    this.#trace?.add(now, this.parts.self, `answers after ${acks} acks`);
    this.reply({
      kind: "stored",
      context: this.#context,
      fastest: this.parts.self,
      acks,
      trace: this.#trace?.text(),
    });
  }

  /** The write was already sent or stored, so it may apply. Hints are still stored afterwards. */
  #expire(why: string): void {
    const shortfall = this.#copies?.shortfall();
    const message = `${shortfall} ${why}${this.#refusals}; the write may still be applied`;
    this.reply(failed("WRITE_TIMEOUT", message, { applied: "maybe" }));
  }

  #refuse(placement: Placement): void {
    const { present, future } = placement;
    const { liveness } = this.parts;
    const dead = unionOf(present, future).filter((node) => !liveness.isLive(node));
    const who =
      dead.length === 0 ? "" : ` (down: ${dead.map((node) => `node ${node}`).join(", ")})`;
    const kind = this.command.strict ? "owners" : "replicas";
    const live = placement.copies.filter(({ sets }) => sets !== 0).length;
    const message = `w=${this.#w}, but only ${live} of the key's ${kind} can be reached${who}`;
    this.#fail(failed("QUORUM_UNAVAILABLE", message));
  }

  /** Ends a write that was never replicated. Replies unless the request already timed out. */
  #fail(result: Result): void {
    if (!this.isAnswered) this.reply(result);
    this.end();
  }

  protected override reply(result: Result): void {
    this.#copies?.close();
    super.reply(result);
  }
}

/**
 * Gives each sibling an operation ID derived from that of the request, so a retry applies once, and
 * a write time 1 ms before that of the next sibling, so last-write-wins keeps their order.
 */
function changesBefore(newest: Change, siblings: readonly ExpiringValue[]): Change[] {
  const { at, nonce, retried } = newest.operation;
  return siblings.map(({ value, expiresAt }, i) => {
    const age = siblings.length - i;
    const operation = { at, nonce: (nonce + age) >>> 0, retried };
    return { ...newest, operation, time: newest.time - age, value, expiresAt };
  });
}

function described({ present, copies, kept }: Placement, partition: number): string {
  const standIns = copies.filter(({ hintFor }) => hintFor.length > 0);
  const lines = [`partition ${partition}, owners ${present.join(" ")}`];
  for (const { node, hintFor } of standIns)
    lines.push(`${node} is the fallback for ${hintFor.join(" ")}`);
  if (kept.length > 0) lines.push(`local hints for ${kept.join(" ")}`);
  return lines.join(", ");
}
