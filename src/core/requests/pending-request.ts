/** What requests in flight have in common: what they may use, and what their table asks of them. */

import type { HedgeBudget } from "../base/hedge-budget.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { hedgeOneIn, requestsMax } from "../base/limits.ts";
import type { Result, ResultCallback } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import { bucketIn } from "../ring/buckets.ts";
import type { RingView } from "../ring/ring.ts";
import type { Resolver } from "../ring/ring-state.ts";
import type { DataCommand } from "./validate.ts";

export const quorumDefaults = {
  /** A read asks one replica more when an answer takes so many times longer than usual … */
  hedgeFactor: 3,
  /** … and at least so long. */
  hedgeMsMin: 2,
  hedgeOneIn,
  /** A replica that has not answered after so long is given up for this request. */
  missAfterMs: 1_000,
  /** A replica that has only just started is asked again after so long. */
  startingMs: 100,
  /** After success a copy that is not acknowledged for so long becomes a hint. */
  hintAfterMs: 2_000,
  /** An owner in another data centre that was to pass a write on is given up after so long. */
  relayAfterMs: 4_000,
  /** A node that was to coordinate in our stead is given up after so long. */
  forwardAfterMs: 1_500,
  /** Requests of clients not answered yet. */
  requestsMax,
  /** Answered writes that still wait for a copy; beyond it the oldest become hints at once. */
  tailsMax: 8_192,
};

export type QuorumTuning = Readonly<typeof quorumDefaults>;

export interface CoordinatorParts extends NodeContext {
  readonly standing: ReplicaStateView;
  /** Quorums of requests that name none. */
  readonly r: number;
  readonly w: number;
  readonly tuning?: QuorumTuning;
}

/** The coordinator's parts as each of its requests sees them. */
export interface FlightParts extends CoordinatorParts {
  readonly tuning: QuorumTuning;
  readonly hedges: HedgeBudget;
  readonly table: Table;
}

/** What a request in flight tells the table that holds it. */
export interface Table {
  /** The client has its answer; what remains is repair. */
  answered(): void;
  /** Nothing is waited for any more. */
  over(id: RequestId): void;
  /** Takes the command over, at this node and nowhere else. */
  coordinate(now: Millis, command: DataCommand, answer: ResultCallback): void;
}

/** Interval between timeout checks of a pending request. */
export const timeoutCheckIntervalMs = 50;

/** The state machine of one request in flight (Dynamo, section 5). */
export abstract class PendingRequest {
  readonly id: RequestId;
  protected readonly parts: FlightParts;
  isAnswered = false;
  isOver = false;
  /** Set by strict reads and writes, which must not count replies from a newer epoch. */
  isStrict = false;

  constructor(parts: FlightParts, id: RequestId) {
    this.id = id;
    this.parts = parts;
  }

  /** Returns the time of the first timeout check. */
  abstract start(now: Millis): Millis;
  abstract receive(now: Millis, from: NodeId, message: ReplicaMessage): void;
  /** Checks timeouts and returns the time of the next check. */
  abstract wake(now: Millis): Millis;
  /** Finishes the work that remains after the reply. Called when the request table is full. */
  hurry?(now: Millis): void;

  protected end(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.parts.table.over(this.id);
  }
}

/** A pending request that owes a client exactly one result. */
export abstract class PendingCommand<C extends DataCommand> extends PendingRequest {
  protected readonly command: C;
  protected readonly answer: ResultCallback;
  protected startedAt: Millis = 0;

  constructor(parts: FlightParts, id: RequestId, command: C, answer: ResultCallback) {
    super(parts, id);
    this.command = command;
    this.answer = answer;
  }

  protected reply(result: Result): void {
    this.isAnswered = true;
    this.parts.table.answered();
    this.answer(result);
  }

  /** Ends this request and starts a new one on this node, which replies instead. */
  protected replaceWith(now: Millis, command: C, answer: ResultCallback): void {
    this.isAnswered = true;
    this.parts.table.answered();
    this.end();
    this.parts.table.coordinate(now, command, answer);
  }
}

/** What a request gets that does not say: its bucket's, else the node's own. */

export interface Defaults {
  readonly r: number;
  readonly w: number;
  /** 0: never expires. */
  readonly ttlMs: Millis;
  readonly resolver: Resolver;
}

export function defaultsOf(
  own: { readonly r: number; readonly w: number; ring(): RingView },
  bucket: string,
): Defaults {
  const { r, w } = own;
  const record = bucketIn(own.ring().state, bucket);
  if (record === undefined) return { r, w, ttlMs: 0, resolver: "siblings" };
  const { ttlMs, resolver } = record;
  return { r: record.r || r, w: record.w || w, ttlMs, resolver };
}
