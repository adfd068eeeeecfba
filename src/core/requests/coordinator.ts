/**
 * Tracks the requests that this node coordinates, runs their timers and sheds load. Any node
 * coordinates reads. A write is forwarded unless this node is an owner with a complete replica.
 */

import { failed } from "../base/failure.ts";
import { HedgeBudget } from "../base/hedge-budget.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { NumberTable } from "../base/number-table.ts";
import type { PutCommand, ResultCallback } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import { Forward, Forwarded } from "./forward.ts";
import { Get } from "./get.ts";
import { Pace } from "./load-shedding.ts";
import {
  type CoordinatorParts,
  type FlightParts,
  PendingRequest,
  quorumDefaults,
} from "./pending-request.ts";
import { Put } from "./put.ts";
import { Relay, type RelayedWrite } from "./relay.ts";
import { Scan } from "./scan.ts";
import { Wheel } from "./timer-wheel.ts";
import { type DataCommand, refusalOf } from "./validate.ts";

/** Request start times kept to measure the latency of replies that arrive after completion. */
const startsKept = 4_096;
/** Minimum and random jitter of the retry delay in an OVERLOADED error. */
const retryMsMin = 20;
const retryMsSpread = 80;

interface Reply {
  readonly from: NodeId;
  /** The replica's epoch when it sent the reply. */
  readonly epoch: number;
  readonly message: ReplicaMessage;
}

export class Coordinator {
  readonly #parts: FlightParts;
  readonly #flights = new NumberTable<PendingRequest>();
  /** A snapshot of pending request IDs, oldest first, consumed by `#oldestAnswered`. */
  #line: readonly RequestId[] = [];
  #looked = 0;
  /** Holds IDs, not requests, so that a finished request can be freed before its timer fires. */
  readonly #wheel = new Wheel<RequestId>();
  readonly #starts = new Float64Array(startsKept);
  readonly #forwarded: Forwarded;
  readonly #pace = new Pace();
  /** Replies to unanswered strict requests, waiting for this node to install their epoch. */
  #deferred: Reply[] = [];
  #unanswered = 0;
  #lastId: RequestId;
  #now: Millis = 0;
  readonly #wake = (id: RequestId): void => this.#wakeOne(id);

  constructor(parts: CoordinatorParts) {
    const tuning = parts.tuning ?? quorumDefaults;
    // Start at a random ID so that replies to a previous incarnation match no request.
    this.#lastId = parts.random.below(2 ** 30);
    this.#parts = {
      hedges: new HedgeBudget(tuning.hedgeOneIn),
      ...parts,
      tuning,
      table: {
        answered: () => this.#answered(),
        over: (id) => void this.#flights.take(id),
        coordinate: (now, command, answer) => this.#launch(now, this.#own(command, answer)),
      },
    };
    this.#forwarded = new Forwarded(this.#parts, (now, command, answer) => {
      this.#begin(now, command, answer, false);
    });
  }

  /** `answer` is called once, perhaps before this returns. */
  request(now: Millis, command: DataCommand, answer: ResultCallback): void {
    this.#begin(now, command, answer, true);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    this.#advance(now);
    if (message.kind === "forward") {
      this.#forwarded.receive(now, from, message);
      return;
    }
    if (message.kind === "write") {
      if (message.deadlineMs > 0) this.#pass(now, from, message);
      return;
    }
    const flight = this.#flights.get(message.request);
    if (flight !== undefined) flight.receive(now, from, message);
    else if (message.kind === "read-reply") this.#timeLate(now, from, message.request);
  }

  /**
   * Holds back a reply to a strict request if the replica is in a newer epoch, and returns true if
   * it did. The partition may have moved in that epoch, and a quorum of its former owners need not
   * intersect a quorum of its current owners. The coordinator makes this check because replica
   * requests carry no strict flag, and non-strict requests must succeed with an outdated ring.
   */
  defer(reply: Reply): boolean {
    if (reply.epoch <= this.#parts.ring().state.epoch) return false;
    const flight = this.#flights.get(reply.message.request);
    if (flight?.isStrict !== true || flight.isAnswered) return false;
    this.#deferred.push(reply);
    return true;
  }

  /** Delivers each deferred reply once its epoch is installed or its request is answered. */
  deliverDeferred(now: Millis): void {
    if (this.#deferred.length === 0) return;
    const replies = this.#deferred;
    this.#deferred = [];
    for (const reply of replies) {
      if (!this.defer(reply)) this.receive(now, reply.from, reply.message);
    }
  }

  tick(now: Millis): void {
    this.deliverDeferred(now);
    this.#pace.tick(now);
    this.#advance(now);
  }

  /** Number of client requests waiting for a result. */
  get unanswered(): number {
    return this.#unanswered;
  }

  /** Number of pending requests, including answered ones that still wait for replicas. */
  get inFlight(): number {
    return this.#flights.size;
  }

  #begin(now: Millis, command: DataCommand, answer: ResultCallback, mayForward: boolean): void {
    this.#advance(now);
    const { state, partitions } = this.#parts.ring();
    const refusal = refusalOf(command, { n: state.n, partitions });
    if (refusal !== undefined) answer(refusal);
    else if (this.#isFull(now, command.deadlineMs)) answer(this.#overloaded());
    else if (command.kind === "put" && mayForward && !this.#mayCoordinate(command)) {
      this.#launch(now, new Forward(this.#parts, this.#nextId(), command, answer));
    } else this.#launch(now, this.#own(command, answer));
  }

  #own(command: DataCommand, answer: ResultCallback): PendingRequest {
    const id = this.#nextId();
    switch (command.kind) {
      case "get":
        return new Get(this.#parts, id, command, answer);
      case "put":
        return new Put(this.#parts, id, command, answer);
      default:
        return new Scan(this.#parts, id, command, answer);
    }
  }

  #launch(now: Millis, flight: PendingRequest): void {
    if (!flight.isAnswered) this.#unanswered += 1;
    this.#flights.add(flight.id, flight);
    this.#starts[flight.id % startsKept] = now;
    const wakeAt = flight.start(now);
    if (!flight.isOver) this.#wheel.add(flight.id, wakeAt);
  }

  /** Relays a write from another data centre to the local owners. */
  #pass(now: Millis, from: NodeId, message: RelayedWrite): void {
    this.#launch(now, new Relay(this.#parts, this.#nextId(), from, message));
    this.#hurry();
  }

  /** Excludes rebuilding owners, which could miss siblings and duplicate operations. */
  #mayCoordinate({ key }: PutCommand): boolean {
    const ring = this.#parts.ring();
    const partition = ring.partitionOf(key);
    const isOwner = ring.owners(partition).includes(ring.self);
    return isOwner && this.#parts.standing.of(partition) !== "rebuilding";
  }

  #isFull(now: Millis, deadlineMs: Millis): boolean {
    if (this.#unanswered >= this.#parts.tuning.requestsMax) return true;
    return this.#pace.isTooSlow(now, this.#unanswered, deadlineMs);
  }

  #overloaded() {
    const { random } = this.#parts;
    const why = `node is overloaded with ${this.#unanswered} pending requests; retry later`;
    return failed("OVERLOADED", why, { retryAfterMs: retryMsMin + random.below(retryMsSpread) });
  }

  #answered(): void {
    this.#unanswered -= 1;
    if (this.#unanswered > 0) this.#pace.answered(this.#now);
    else this.#pace.idle();
    this.#hurry();
  }

  #hurry(): void {
    if (this.#flights.size - this.#unanswered <= this.#parts.tuning.tailsMax) return;
    this.#oldestAnswered()?.hurry?.(this.#now);
  }

  /** Walks a snapshot of the table, because the ID range may span millions of finished requests. */
  #oldestAnswered(): PendingRequest | undefined {
    for (let isNew = false; ; isNew = true) {
      while (this.#looked < this.#line.length) {
        const flight = this.#flights.get(this.#line[this.#looked++] ?? 0);
        if (flight?.isAnswered) return flight;
      }
      if (isNew) return undefined;
      this.#line = this.#flights.keys();
      this.#looked = 0;
    }
  }

  #advance(now: Millis): void {
    this.#now = now;
    this.#wheel.advance(now, this.#wake);
  }

  #wakeOne(id: RequestId): void {
    const flight = this.#flights.get(id);
    if (flight === undefined) return;
    const wakeAt = flight.wake(this.#now);
    if (!flight.isOver) this.#wheel.add(flight.id, wakeAt);
  }

  /** Records the latency of a reply to a finished request. */
  #timeLate(now: Millis, from: NodeId, request: RequestId): void {
    const isRemembered = request > this.#lastId - startsKept && request <= this.#lastId;
    const startedAt = this.#starts[request % startsKept];
    if (!isRemembered || startedAt === undefined || from === this.#parts.self) return;
    this.#parts.liveness.recordReply(from, now, now - startedAt);
  }

  #nextId(): RequestId {
    this.#lastId += 1;
    return this.#lastId;
  }
}
