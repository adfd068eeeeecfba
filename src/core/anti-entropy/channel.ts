/**
 * Runs the peer requests and store operations of one exchange, one at a time. Each request has a
 * unique ID and is resent on timeout, so late and duplicate replies can be ignored. No callback
 * runs after the exchange ends.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { EffectSink, StoreOutcome, StoreWork } from "../events.ts";
import type { TreeMessage } from "../messages.ts";

export type WalkEnd =
  /** The replicas matched at some point during the exchange. */
  | { readonly kind: "equal" }
  /** Unless the exchange was exhaustive, it may have skipped leaves that kept changing. */
  | { readonly kind: "repaired"; readonly sent: number; readonly received: number }
  /**
   * `busy`: the peer or the local tree is not ready. `refused`: the peer is not a replica, sent an
   * invalid reply, or the exchange was cancelled.
   */
  | { readonly kind: "failed"; readonly why: "busy" | "refused" | "silent" | "store" };

export interface DialogueParts {
  readonly peer: NodeId;
  readonly partition: Partition;
  readonly out: EffectSink;
  readonly timeoutMs: Millis;
  nextExchange(): number;
  /** Returns the fraction of time that the exchange may spend working. */
  share(): number;
  onEnd(end: WalkEnd, now: Millis): void;
}

/** A message without its request ID and partition, which `requestAny` adds. */
type Question = TreeMessage extends infer Each
  ? Each extends TreeMessage
    ? Omit<Each, "exchange" | "partition">
    : never
  : never;

type OfKind<Union, Kind> = Union & { readonly kind: Kind };

interface Asked {
  readonly message: TreeMessage;
  readonly then: (answer: TreeMessage, now: Millis) => void;
  at: Millis;
  tries: number;
}

const triesMax = 3;
const pauseMsMax = 1_000;

export class Dialogue {
  readonly #parts: DialogueParts;
  #asked: Asked | undefined;
  #wake: { readonly at: Millis; readonly then: (now: Millis) => void } | undefined;
  #hasEnded = false;
  #pageAt: Millis = 0;

  constructor(parts: DialogueParts) {
    this.#parts = parts;
  }

  get partition(): Partition {
    return this.#parts.partition;
  }

  /** Handles the reply to the pending request. The caller has already matched the request ID. */
  receive(now: Millis, message: TreeMessage): void {
    const asked = this.#asked;
    if (asked === undefined) return;
    this.#asked = undefined;
    const isClose = message.kind === "tree-close";
    if (isClose && (message.outcome === "busy" || message.outcome === "refused")) {
      this.fail(now, message.outcome);
    } else asked.then(message, now);
  }

  tick(now: Millis): void {
    const wake = this.#wake;
    if (wake !== undefined && now >= wake.at) {
      this.#wake = undefined;
      wake.then(now);
    }
    const asked = this.#asked;
    if (asked === undefined || now - asked.at < this.#parts.timeoutMs) return;
    if (asked.tries >= triesMax) this.fail(now, "silent");
    else {
      asked.tries += 1;
      asked.at = now;
      this.#parts.out.send(this.#parts.peer, asked.message);
    }
  }

  ask<Kind extends TreeMessage["kind"]>(
    now: Millis,
    question: Question,
    kind: Kind,
    then: (answer: OfKind<TreeMessage, Kind>, now: Millis) => void,
  ): void {
    this.askAny(now, question, (answer, later) => {
      if (isOfKind(answer, kind)) then(answer, later);
      else this.fail(later, "refused");
    });
  }

  /** Sends a request that has more than one possible kind of reply. */
  askAny(now: Millis, question: Question, then: Asked["then"]): void {
    if (this.#hasEnded) return;
    const { peer, partition, out } = this.#parts;
    const message: TreeMessage = { exchange: this.#parts.nextExchange(), partition, ...question };
    this.#asked = { message, then, at: now, tries: 1 };
    out.send(peer, message);
  }

  store<Kind extends StoreOutcome["kind"]>(
    work: StoreWork,
    kind: Kind,
    then: (outcome: OfKind<StoreOutcome, Kind>, now: Millis) => void,
  ): void {
    this.#parts.out.store(work, (outcome, now) => {
      if (this.#hasEnded) return;
      if (isOfKind(outcome, kind)) then(outcome, now);
      else this.fail(now, "store");
    });
  }

  sleep(now: Millis, ms: Millis, then: (now: Millis) => void): void {
    this.#wake = { at: now + ms, then };
  }

  /** Throttles the exchange: pauses in proportion to the time that the last page took. */
  turnPage(now: Millis, then: (now: Millis) => void): void {
    const pause = (now - this.#pageAt) * (1 / this.#parts.share() - 1);
    this.#pageAt = now;
    if (pause < 1) then(now);
    else {
      this.sleep(now, Math.min(pause, pauseMsMax), (later) => {
        this.#pageAt = later;
        then(later);
      });
    }
  }

  beginPage(now: Millis): void {
    this.#pageAt = now;
  }

  fail(now: Millis, why: OfKind<WalkEnd, "failed">["why"]): void {
    this.end(now, { kind: "failed", why });
  }

  end(now: Millis, end: WalkEnd): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#asked = undefined;
    this.#wake = undefined;
    this.#parts.onEnd(end, now);
  }
}

function isOfKind<Each extends { readonly kind: string }, Kind extends Each["kind"]>(
  value: Each,
  kind: Kind,
): value is Each & { readonly kind: Kind } {
  return value.kind === kind;
}
