/**
 * Dispatches calls to connections and handles timeouts, retries and hedging. One deadline covers
 * all attempts of a call. All attempts of a write share an operation ID, so it applies once.
 */
import type { Failed } from "../core/base/failure.ts";
import { ClusterError } from "../errors.ts";
import { AbortWatch } from "./abort-watch.ts";
import {
  type Attempt,
  abortedBy,
  abortOf,
  type Call,
  closeOf,
  commandOf,
  failureOf,
  type Line,
  type Lines,
  lostOf,
  mayChange,
  type Request,
  remedyOf,
  timeoutOf,
} from "./call.ts";
import type { Answer } from "./connection.ts";
import { Hedging } from "./hedging.ts";
import { isLate } from "./request-window.ts";
import { TriedFew } from "./routing.ts";

/** Interval of the single timer that checks all calls for timeouts and hedging. */
const sweepMs = 5;
/** A longer gap between ticks means that the event loop stalled and replies may be unread. */
const stallMs = 2 * sweepMs;
const attemptsMax = 12;
/** Maximum number of other nodes to try after node-local errors. */
const elsewhereMax = 2;
const pauseMsMin = 20;
const pauseMsMax = 500;

export class Calls {
  readonly #lines: Lines;
  readonly #callsMax: number;
  readonly #hedging: Hedging;
  /** Unordered. An array with swap removal costs less per call than a Set. */
  readonly #calls: Call[] = [];
  /** Calls that wait for a usable connection, oldest first. */
  readonly #waiting = new Set<Call>();
  readonly #resting = new Set<Call>();
  readonly #aborts = new AbortWatch<Call>((call) => this.#fail(call, abortOf(call)));
  #timer: NodeJS.Timeout | undefined;
  #sweptAt = 0;
  #isForgiven = false;
  #isClosed = false;

  constructor(parts: { lines: Lines; callsMax: number; hedge: boolean }) {
    this.#lines = parts.lines;
    this.#callsMax = parts.callsMax;
    this.#hedging = new Hedging(parts.lines, parts.hedge);
  }

  /** True if one more call would leave half of `callsMax` free. Limits scan prefetching. */
  get hasRoomToSpare(): boolean {
    return 2 * (this.#calls.length + 1) <= this.#callsMax;
  }

  run(request: Request): Promise<Answer> {
    const { signal, timeoutMs } = request;
    if (this.#isClosed) return Promise.reject(new ClusterError("CLOSED", "the client was closed"));
    if (signal?.aborted) return Promise.reject(abortedBy(signal, "no"));
    if (this.#calls.length >= this.#callsMax) {
      const message = `${this.#callsMax} calls are pending; wait for some, or raise requestsMax`;
      return Promise.reject(new ClusterError("OVERLOADED", message));
    }
    return new Promise((resolve, reject) => {
      const now = performance.now();
      const call: Call = {
        request,
        until: now + timeoutMs,
        resolve,
        reject,
        attempts: [],
        tried: new TriedFew(),
        place: this.#calls.length,
        tries: 0,
        elsewhere: 0,
        notBefore: 0,
        isInDoubt: false,
        lastFailure: undefined,
      };
      this.#calls.push(call);
      if (signal !== undefined) this.#aborts.add(signal, call);
      this.#watch(now);
      this.#hedging.budget.recordRead();
      // A new call must not overtake waiting calls.
      if (this.#waiting.size > 0) this.#waiting.add(call);
      else this.#start(call, now);
    });
  }

  /** Sends waiting calls in order until no connection is usable. */
  retry(): void {
    const now = performance.now();
    for (const call of this.#waiting) if (!this.#start(call, now)) break;
  }

  close(): void {
    this.#isClosed = true;
    for (const call of [...this.#calls]) this.#fail(call, closeOf(call));
  }

  /** Returns false if the call must wait for a connection. */
  #start(call: Call, now: number): boolean {
    const line = this.#lines.choose(call.request, call.tried);
    if (line === undefined) {
      call.notBefore = 0;
      if (this.#lines.describeFailures()?.isFinal !== true) {
        this.#waiting.add(call);
        return false;
      }
      this.#fail(call, this.#timeoutOf(call));
      return true;
    }
    this.#waiting.delete(call);
    this.#send(call, line, now);
    return true;
  }

  #send(call: Call, line: Line, now: number): void {
    const command = commandOf(call, call.until - now);
    call.tried.add(line);
    call.tries += 1;
    const attempt: Attempt = {
      line,
      since: now,
      request: line.send(command, call.request.token, {
        answered: (answer) => this.#answered(call, attempt, answer),
        lost: (why) => this.#lost(call, attempt, why),
      }),
    };
    call.attempts.push(attempt);
  }

  #answered(call: Call, attempt: Attempt, answer: Answer): void {
    const now = performance.now();
    const waitedMs = now - attempt.since;
    attempt.line.took(waitedMs);
    remove(call.attempts, attempt);
    const { result } = answer;
    if (result.kind === "failed") this.#refused(call, result, now);
    else {
      attempt.line.waited(now, waitedMs, call.request.timeoutMs);
      if (this.#end(call)) call.resolve(answer);
    }
    if (this.#waiting.size > 0) this.retry();
  }

  #refused(call: Call, failed: Failed, now: number): void {
    call.lastFailure = failed;
    if (failed.applied !== "no") call.isInDoubt = true;
    if (call.attempts.length > 0) return;
    const remedy = remedyOf(failed);
    const line = remedy === "none" ? undefined : this.#lines.choose(call.request, call.tried);
    const isNew = line !== undefined && !call.tried.has(line);
    if (remedy === "elsewhere" && isNew && call.elsewhere < elsewhereMax) {
      call.elsewhere += 1;
      this.#send(call, line, now);
    } else if (remedy === "later" && call.tries < attemptsMax) {
      const pauseMs = Math.max(failed.retryAfterMs, isNew ? 0 : pauseAfter(call.tries));
      if (now + pauseMs >= call.until) this.#fail(call, failureOf(call, failed));
      else if (isNew && pauseMs === 0) this.#send(call, line, now);
      else {
        call.notBefore = now + pauseMs;
        this.#resting.add(call);
      }
    } else this.#fail(call, failureOf(call, failed));
  }

  #lost(call: Call, attempt: Attempt, why: string): void {
    remove(call.attempts, attempt);
    const failed = lostOf(call, why);
    call.lastFailure = failed;
    if (mayChange(call)) call.isInDoubt = true;
    if (call.attempts.length > 0) return;
    if (call.tries < attemptsMax) this.#start(call, performance.now());
    else this.#fail(call, failureOf(call, failed));
  }

  #fail(call: Call, error: ClusterError): void {
    if (this.#end(call)) call.reject(error);
  }

  /** Returns false if the call had already finished. */
  #end(call: Call): boolean {
    if (this.#calls[call.place] !== call) return false;
    const last = this.#calls.pop();
    if (last !== undefined && last !== call) {
      this.#calls[call.place] = last;
      last.place = call.place;
    }
    this.#waiting.delete(call);
    this.#resting.delete(call);
    for (const { line, request } of call.attempts) line.forget(request);
    const { signal } = call.request;
    if (signal !== undefined) this.#aborts.delete(signal, call);
    if (this.#calls.length === 0) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
    return true;
  }

  #watch(now: number): void {
    if (this.#timer !== undefined) return;
    this.#sweptAt = now;
    this.#timer = setInterval(() => this.#sweep(), sweepMs);
  }

  #sweep(): void {
    const now = performance.now();
    // Never skip two ticks in a row, or calls in a constantly slow process would never time out.
    this.#isForgiven = !this.#isForgiven && now - this.#sweptAt > stallMs;
    this.#hedging.budget.recordRead();
    this.#sweptAt = now;
    if (this.#isForgiven) return;
    const isFull = this.#waiting.size > 0 && this.#lines.describeFailures() === undefined;
    for (const call of [...this.#calls]) {
      if (this.#calls[call.place] !== call) continue;
      if (now >= call.until) this.#late(call, now);
      else if (isFull && isTooLate(call, now)) this.#fail(call, this.#timeoutOf(call));
      else {
        const target = this.#hedging.chooseTarget(call, now);
        if (target !== undefined) this.#send(call, target, now);
      }
    }
    for (const call of this.#resting) {
      if (now < call.notBefore) continue;
      this.#resting.delete(call);
      this.#start(call, now);
    }
    this.retry();
  }

  #late(call: Call, now: number): void {
    const { timeoutMs } = call.request;
    for (const { line, since } of call.attempts) {
      // An attempt sent just before the deadline does not show that its node is slow.
      if (isLate(now - since, timeoutMs)) line.waited(now, now - since, timeoutMs);
    }
    this.#fail(call, this.#timeoutOf(call));
  }

  #timeoutOf(call: Call): ClusterError {
    return timeoutOf(call, this.#lines.describeFailures());
  }
}

/** Exponential backoff. Jitter keeps calls that failed together from retrying together. */
function pauseAfter(tries: number): number {
  return Math.min(pauseMsMax, pauseMsMin * 2 ** (tries - 1)) * (0.5 + Math.random() / 2);
}

/** True if an unsent call has too little time left to get a reply from an overloaded node. */
function isTooLate({ tries, until, request }: Call, now: number): boolean {
  return tries === 0 && !isLate(until - now, request.timeoutMs);
}

function remove<T>(from: T[], item: T): void {
  if (from.length === 1 && from[0] === item) {
    from.pop();
    return;
  }
  const at = from.indexOf(item);
  if (at >= 0) from.splice(at, 1);
}
