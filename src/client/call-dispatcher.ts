/**
 * Dispatches calls to connections and handles timeouts, retries and hedging. One deadline covers
 * all attempts of a call. All attempts of a write share an operation ID, so it applies once. A write
 * that nodes do not deduplicate is sent again only if it was certainly not applied.
 */

import {
  clearInterval,
  performance,
  setInterval,
} from "../../native-free-engine/base/real-timers.ts";
import type { Failed } from "../core/base/failure.ts";
import { deadlineMsMin } from "../core/base/limits.ts";
import { silentMsMax } from "../core/base/timeouts.ts";
import { ClusterError } from "../errors.ts";
import { AbandonedTransactions } from "./abandoned-transactions.ts";
import { AbortWatch } from "./abort-watch.ts";
import {
  type AttemptObserver,
  abortedError,
  Call,
  CallAttempt,
  type CallRequest,
  type ConnectionSource,
  callAbortedError,
  callFailedError,
  callTimeoutError,
  clientClosedError,
  commandForAttempt,
  connectionLostFailure,
  hasSideEffects,
  isRepeatableCall,
  isServedByFirstOwner,
  type NodeConnection,
  retryPolicyOf,
  silentNodeError,
} from "./call.ts";
import type { NodeReply } from "./connection.ts";
import { Hedging } from "./hedging.ts";
import { HotKeyLimit } from "./hot-key-limit.ts";
import type { OutageRetries } from "./outage-retries.ts";
import { isLate } from "./request-window.ts";

/** Interval of the single timer that checks all calls for timeouts and hedging. */
const tickIntervalMs = 5;
/** A longer gap between ticks means that the event loop stalled and replies may be unread. */
const stallThresholdMs = 2 * tickIntervalMs;
const attemptsMax = 12;
/** Maximum retries of a call on other nodes after errors specific to one node, like DISK_FULL. */
const failoversMax = 2;
const backoffMsMin = 20;
const backoffMsMax = 500;

export class CallDispatcher {
  readonly #connections: ConnectionSource;
  readonly #callsMax: number;
  readonly #hedging: Hedging;
  readonly #outageRetries: OutageRetries | undefined;
  /** All pending calls, in no particular order. An array costs less per call than a Set. */
  readonly #calls: Call[] = [];
  /** Calls that wait for a usable connection, oldest first. */
  readonly #waitingCalls = new Set<Call>();
  readonly #callsInBackoff = new Set<Call>();
  readonly #abandoned = new AbandonedTransactions();
  /** Writes that wait for an abandoned transaction to end, oldest first. */
  readonly #heldCalls = new Set<Call>();
  readonly #hotKeys = new HotKeyLimit((call) =>
    (this.#abandoned.mayUndo(call) ? this.#heldCalls : this.#waitingCalls).add(call),
  );
  readonly #abortWatch = new AbortWatch<Call>((call) =>
    this.#abandon(call, callAbortedError(call)),
  );
  readonly #attemptObserver: AttemptObserver = {
    onReply: (call, attempt, reply) => this.#onReply(call, attempt, reply),
    onDisconnect: (call, attempt, reason) => this.#onDisconnect(call, attempt, reason),
  };
  #timer: NodeJS.Timeout | undefined;
  #lastTickAt = 0;
  #skippedLastTick = false;
  #isClosed = false;

  constructor(options: {
    connections: ConnectionSource;
    callsMax: number;
    hedge: boolean;
    outageRetries?: OutageRetries | undefined;
  }) {
    this.#outageRetries = options.outageRetries;
    this.#connections = options.connections;
    this.#callsMax = options.callsMax;
    this.#hedging = new Hedging(options.connections, options.hedge);
  }

  get pendingCount(): number {
    return this.#calls.length;
  }

  /** True if one more call fits in half of the pending-call limit. Scans prefetch only if true. */
  get hasSpareCapacity(): boolean {
    return 2 * (this.#calls.length + 1) <= this.#callsMax;
  }

  /** Maximum concurrent requests of one multi-key call. It leaves capacity for other calls. */
  get batchConcurrency(): number {
    return Math.min(256, Math.ceil(this.#callsMax / 2));
  }

  run(request: CallRequest): Promise<NodeReply> {
    const { signal } = request;
    if (this.#isClosed) return Promise.reject(new ClusterError("CLOSED", "the client was closed"));
    if (signal?.aborted) return Promise.reject(abortedError(signal, "no"));
    if (this.#calls.length >= this.#callsMax) {
      const message = `${this.#callsMax} calls are pending; wait for some to finish, or raise requestsMax`;
      return Promise.reject(new ClusterError("OVERLOADED", message));
    }
    return new Promise((resolve, reject) => {
      const now = performance.now();
      const call = new Call(request, now, resolve, reject);
      call.index = this.#calls.length;
      this.#calls.push(call);
      if (signal !== undefined) this.#abortWatch.add(signal, call);
      this.#startTimer(now);
      this.#hedging.budget.recordRead();
      if (!this.#hotKeys.admit(call)) return;
      if (this.#abandoned.mayUndo(call)) this.#heldCalls.add(call);
      // A new call must not overtake waiting calls.
      else if (this.#waitingCalls.size > 0) this.#waitingCalls.add(call);
      else this.#tryDispatch(call, now);
    });
  }

  /** Sends waiting calls in order until no connection is usable. */
  dispatchWaiting(): void {
    const now = performance.now();
    for (const call of this.#waitingCalls) if (!this.#tryDispatch(call, now)) break;
  }

  close(): void {
    this.#isClosed = true;
    for (const call of [...this.#calls]) this.#fail(call, clientClosedError(call));
  }

  /** Sends an attempt of the call. Returns false if the call must wait for a connection. */
  #tryDispatch(call: Call, now: number): boolean {
    const connection = this.#connections.choose(call.request, call.triedConnections, now);
    if (connection === undefined) {
      call.nextAttemptAt = 0;
      if (this.#connections.describeFailures()?.isPermanent !== true) {
        this.#waitingCalls.add(call);
        return false;
      }
      this.#fail(call, this.#timeoutError(call));
      return true;
    }
    if (this.#waitingCalls.size > 0) this.#waitingCalls.delete(call);
    this.#send(call, connection, now);
    return true;
  }

  #send(call: Call, connection: NodeConnection, now: number, isRepeat = false): void {
    const remainingMs = call.deadline - now;
    const attemptMs = this.#outageRetries?.attemptTimeoutMs(call, remainingMs) ?? remainingMs;
    const command = commandForAttempt(call, attemptMs, now);
    const attempt = new CallAttempt(call, connection, now, this.#attemptObserver);
    attempt.isRepeat = isRepeat;
    attempt.requestId = connection.send(command, call.request.signedContext, attempt);
    call.addAttempt(attempt);
  }

  #onReply(call: Call, attempt: CallAttempt, reply: NodeReply): void {
    const now = attempt.connection.lastReceivedAt;
    const waitedMs = now - attempt.sentAt;
    attempt.connection.recordLatency(waitedMs);
    call.removeAttempt(attempt);
    const { result } = reply;
    if (result.kind === "failed") this.#onFailure(call, attempt, result, now);
    else {
      const { command, timeoutMs } = call.request;
      // A late transaction may have waited for its keys, which says nothing about its node.
      if (command.kind !== "atomic" || !isLate(waitedMs, timeoutMs))
        attempt.connection.adjustWindow(now, waitedMs, timeoutMs);
      if (this.#finish(call)) call.resolve(reply);
    }
    if (this.#waitingCalls.size > 0) this.dispatchWaiting();
  }

  #onFailure(call: Call, attempt: CallAttempt, failed: Failed, now: number): void {
    call.lastFailure = failed;
    if (failed.applied !== "no") call.mayBeApplied = true;
    const maySendAgain = !call.mayBeApplied || isRepeatableCall(call);
    // Do not wait for the other attempts, because their nodes may be paused.
    if (maySendAgain && failed.retry === "repeat" && !attempt.isRepeat) {
      this.#send(call, attempt.connection, now, true);
      return;
    }
    if (call.attempts.length > 0) return;
    // A set's first attempt fails if it finds its hedged copy or a later write. A repeat is marked
    // `retried`, and succeeds in both cases.
    if (failed.code === "CONFLICT" && isSet(call) && call.mayBeApplied && !attempt.isRepeat) {
      this.#send(call, attempt.connection, now, true);
      return;
    }
    if (!maySendAgain) {
      this.#fail(call, callFailedError(call, failed));
      return;
    }
    const policy = retryPolicyOf(failed, call.deadline - now);
    const connection =
      policy === "none"
        ? undefined
        : this.#connections.choose(call.request, call.triedConnections, now);
    const isUntried = connection !== undefined && !call.triedConnections.includes(connection);
    // Another node needs the same owners. A silent one would turn DISK_FULL into an unknown outcome.
    const isFutile =
      isUntried &&
      failed.code === "DISK_FULL" &&
      call.request.bucket?.home !== undefined &&
      this.#connections.isSuspect?.(connection);
    if (policy === "elsewhere" && isUntried && !isFutile && call.failoverCount < failoversMax) {
      call.failoverCount += 1;
      if (now - attempt.sentAt > call.request.timeoutMs / 2) call.slowFailure = failed;
      this.#send(call, connection, now);
    } else if (
      (policy === "later" && call.attemptCount < attemptsMax) ||
      this.#outageRetries?.shouldRetry(failed, now)
    ) {
      const backoffMs = isUntried ? 0 : backoffDelayMs(call.attemptCount);
      const delayMs = Math.max(failed.retryAfterMs, backoffMs);
      if (now + delayMs >= call.deadline) this.#fail(call, callFailedError(call, failed));
      else if (isUntried && delayMs === 0) this.#send(call, connection, now);
      else {
        call.nextAttemptAt = now + delayMs;
        this.#callsInBackoff.add(call);
      }
    } else this.#fail(call, callFailedError(call, failed));
  }

  #onDisconnect(call: Call, attempt: CallAttempt, reason: string): void {
    call.removeAttempt(attempt);
    const failed = connectionLostFailure(call, reason);
    call.lastFailure = failed;
    if (hasSideEffects(call)) call.mayBeApplied = true;
    if (call.attempts.length > 0) return;
    const hasAttemptsLeft = call.attemptCount < attemptsMax || this.#outageRetries !== undefined;
    if (hasAttemptsLeft && isRepeatableCall(call)) this.#tryDispatch(call, performance.now());
    else this.#fail(call, callFailedError(call, failed));
  }

  #fail(call: Call, error: ClusterError): void {
    if (this.#finish(call)) call.reject(error);
  }

  /** Like `fail`, but a transaction that was sent stays pending until its node has ended it. */
  #abandon(call: Call, error: ClusterError): void {
    if (this.#abandoned.add(call)) {
      // This also prevents further attempts.
      call.mayBeApplied = true;
      call.reject(error);
    } else this.#fail(call, error);
  }

  #releaseHeldCalls(): void {
    for (const call of this.#heldCalls) {
      if (this.#abandoned.mayUndo(call)) continue;
      this.#heldCalls.delete(call);
      this.#waitingCalls.add(call);
    }
  }

  /** Removes the call and cancels its attempts. Returns false if the call had already finished. */
  #finish(call: Call): boolean {
    if (this.#calls[call.index] !== call) return false;
    const last = this.#calls.pop();
    if (last !== undefined && last !== call) {
      this.#calls[call.index] = last;
      last.index = call.index;
    }
    if (this.#waitingCalls.size > 0) this.#waitingCalls.delete(call);
    if (this.#callsInBackoff.size > 0) this.#callsInBackoff.delete(call);
    if (this.#heldCalls.size > 0) this.#heldCalls.delete(call);
    if (this.#abandoned.delete(call)) this.#releaseHeldCalls();
    this.#hotKeys.delete(call);
    for (const { connection, requestId } of call.attempts) connection.cancel(requestId);
    const { signal } = call.request;
    if (signal !== undefined) this.#abortWatch.delete(signal, call);
    if (this.#calls.length === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
    return true;
  }

  #startTimer(now: number): void {
    if (this.#timer !== undefined) return;
    this.#lastTickAt = now;
    this.#timer = setInterval(() => this.#onTick(), tickIntervalMs);
  }

  #onTick(): void {
    const now = performance.now();
    // After an event-loop stall, skip one tick so that unread replies are not treated as timeouts.
    // Never skip two ticks in a row, or calls in a constantly slow process would never time out.
    this.#skippedLastTick = !this.#skippedLastTick && now - this.#lastTickAt > stallThresholdMs;
    this.#hedging.budget.recordRead();
    this.#lastTickAt = now;
    if (this.#skippedLastTick) return;
    const allConnectionsBusy =
      this.#waitingCalls.size > 0 && this.#connections.describeFailures() === undefined;
    for (const call of [...this.#calls]) {
      if (this.#calls[call.index] !== call) continue;
      if (now >= call.deadline) this.#onTimeout(call, now);
      else if ((allConnectionsBusy || this.#hotKeys.isWaiting(call)) && shouldShed(call, now))
        this.#fail(call, this.#timeoutError(call));
      else if (this.#checkSilence(call, now)) this.#fail(call, silentNodeError());
      else {
        const target = this.#hedging.chooseTarget(call, now);
        if (target !== undefined) this.#send(call, target, now);
      }
    }
    for (const call of this.#callsInBackoff) {
      if (now < call.nextAttemptAt) continue;
      this.#callsInBackoff.delete(call);
      this.#tryDispatch(call, now);
    }
    this.dispatchWaiting();
  }

  /** Returns true if the call waits for a silent node, and can neither fail over nor wait longer. */
  #checkSilence(call: Call, now: number): boolean {
    const last = call.attempts.at(-1);
    if (last === undefined || !isServedByFirstOwner(call.request)) return false;
    const silentMs = Math.min(last.connection.checkSilence(now), now - last.sentAt);
    if (silentMs < silentMsMax || isRepeatableCall(call) || this.#outageRetries !== undefined)
      return false;
    // Failing early helps only if the caller's next call can go to another node.
    const next = this.#connections.choose(call.request, [last.connection], now);
    return next !== undefined && next !== last.connection;
  }

  #onTimeout(call: Call, now: number): void {
    if (this.#abandoned.has(call)) {
      // A node gets at least `deadlineMsMin`, even for an attempt just before the deadline.
      if (now >= call.deadline + deadlineMsMin) this.#finish(call);
      return;
    }
    const { timeoutMs } = call.request;
    for (const { connection, sentAt } of call.attempts) {
      // Report the timeout to the connection's adaptive in-flight limit only if the attempt itself
      // was slow. An attempt sent just before the deadline does not show that its node is slow.
      if (isLate(now - sentAt, timeoutMs)) connection.adjustWindow(now, now - sentAt, timeoutMs);
    }
    this.#abandon(call, this.#timeoutError(call));
  }

  #timeoutError(call: Call): ClusterError {
    if (this.#heldCalls.has(call)) {
      const problem = "an aborted transaction of this client may still write the same key";
      return new ClusterError("OVERLOADED", `${problem}; retry, or raise timeoutMs`);
    }
    const connectFailure = this.#connections.describeFailures();
    if (connectFailure === undefined && this.#hotKeys.isWaiting(call)) {
      const problem = "too many transactions of this client use the same key or have large values";
      return new ClusterError("OVERLOADED", `${problem}; retry later, or raise timeoutMs`);
    }
    const error = callTimeoutError(call, connectFailure);
    const holder = this.#connections.describeHolder?.();
    if (holder === undefined) return error;
    return new ClusterError(error.code, `${error.message}; ${holder}`, { applied: error.applied });
  }
}

/** Exponential backoff with jitter, so that failed calls do not all retry at the same time. */
function backoffDelayMs(tries: number): number {
  return Math.min(backoffMsMax, backoffMsMin * 2 ** (tries - 1)) * (0.5 + Math.random() / 2);
}

/** Load shedding: true if a call was never sent and has at most a quarter of its timeout left. */
function shouldShed({ attemptCount, deadline, request }: Call, now: number): boolean {
  return attemptCount === 0 && !isLate(deadline - now, request.timeoutMs);
}

function isSet({ request: { command } }: Call): boolean {
  return command.kind === "put" && command.readFirst !== undefined;
}
