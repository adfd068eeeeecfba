/**
 * Coordinates one transaction, and stores nothing. Each attempt has its own ID:
 *
 * 1. Lock the smallest key, the primary. Only after its reply, lock the others.
 * 2. Compute the new values and the result, while holding every lock.
 * 3. Commit, by storing the new values in the primary's lock. Then reply.
 * 4. Unlock each key with its new value, the primary last.
 *
 * An attempt waits for a key only while it holds no larger one, so transactions cannot deadlock. It
 * sends a lock again only after a refusal: a late copy could apply the commit again.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { type Key, toMapKey } from "../base/key.ts";
import { deadlineMsMin, transactionLimits } from "../base/limits.ts";
import type { AtomicCommand, Result, ResultCallback } from "../commands.ts";
import { staleLockMs } from "../consistent/lock-steps.ts";
import type { NodeContext } from "../node-context.ts";
import { LateCheck } from "../requests/late-writes.ts";
import { bucketPending } from "../ring/bucket-changes.ts";
import { findBucket } from "../ring/buckets.ts";
import type { RingState } from "../ring/ring-state.ts";
import { checkValueBytes, keysOf, type TransactionInput } from "../updates/atomic.ts";
import type { AttemptId, KeyWrite, LockedKey } from "../updates/transaction-step.ts";
import type { KeyState } from "../updates/update.ts";
import { finishCommit, type StepCallback, type StepSender, unlock } from "./steps.ts";

/** What a transaction does, given the state of its keys. */
export interface Evaluation {
  readonly result: Result;
  /** The new states of the changed keys, by the result of `toMapKey`. Empty after a failure. */
  readonly written: ReadonlyMap<string, KeyState>;
}

export interface TransactionDeps extends NodeContext, StepSender {
  /** The time of the current event. */
  now(): Millis;
  /** Calls `done` once, possibly synchronously. */
  evaluate(command: AtomicCommand, input: TransactionInput, done: (one: Evaluation) => void): void;
  /** Called once the transaction has replied, and has released its locks or given up on them. */
  onEnd(transaction: Transaction): void;
}

class Attempt {
  readonly id: AttemptId;
  readonly startedAt: Millis;
  /** Indexed like the transaction's keys. */
  readonly locked: LockedKey[] = [];
  lockedCount = 0;
  oldValueBytes = 0;
  /** By this time on the coordinator's clock, a locked value has expired at its leader. */
  expiresAt: Millis = Infinity;
  /** The duration of the latest lock without a wait or a ring change. A commit takes about as long. */
  stepMs: Millis = 0;
  phase: "locking" | "committing" | "aborted" = "locking";
  /** Undefined until the primary is locked, and while a renewal is running. */
  renewAt: Millis | undefined;
  /** A commit has succeeded, or has failed but may have been stored. */
  mayBeCommitted = false;

  constructor(id: AttemptId, startedAt: Millis) {
    this.id = id;
    this.startedAt = startedAt;
  }
}

const renewIntervalMs = 0.3 * staleLockMs;
const retryMs = 25;
/** Locking ends this long before the deadline, so that the commit or the error is in time. */
const commitMarginMsMax = 150;
/**
 * A lock rewrites and returns its key's value. Locks that are sent together share this size. Larger
 * values are locked one by one, which stops at the limit on old values.
 */
const concurrentValueBytesMax = 2 * transactionLimits.valueBytes;

export class Transaction {
  /** Sorted. The first is the primary. */
  readonly keys: readonly Key[];
  readonly #deps: TransactionDeps;
  readonly #command: AtomicCommand;
  readonly #answer: ResultCallback;
  readonly #deadlineAt: Millis;
  /** No lock is requested or awaited after this time. */
  readonly lockDeadlineAt: Millis;
  #attempt: Attempt | undefined;
  /** Set after a key has refused. Each lock then waits, and follows the previous one's reply. */
  #locksInOrder = false;
  #hasWaited = false;
  #hasRestartedForExpiry = false;
  #retry: { readonly at: Millis; run(): void } | undefined;

  constructor(deps: TransactionDeps, command: AtomicCommand, answer: ResultCallback) {
    const { deadlineMs, operations } = command;
    this.keys = keysOf(operations);
    this.#deps = deps;
    this.#command = command;
    this.#answer = answer;
    this.#deadlineAt = deps.now() + deadlineMs;
    this.lockDeadlineAt = this.#deadlineAt - Math.min(commitMarginMsMax, deadlineMs / 5);
  }

  /** Starts an attempt. */
  start(): void {
    const { ring, random } = this.#deps;
    const refusal = checkBucket(ring().state, this.#command.key.bucket);
    if (refusal !== undefined) {
      this.fail(refusal);
      return;
    }
    assert((this.#attempt?.phase ?? "aborted") === "aborted", "one attempt runs at a time");
    const id = { at: random.below(2 ** 31), nonce: random.below(2 ** 32), retried: false };
    this.#attempt = new Attempt(id, this.#deps.now());
    this.#lock(this.#attempt, 0);
  }

  tick(now: Millis): void {
    const [retry, attempt] = [this.#retry, this.#attempt];
    if (retry !== undefined && now >= retry.at) {
      this.#retry = undefined;
      retry.run();
    } else if (attempt?.phase === "locking" && now >= (attempt.renewAt ?? Infinity)) {
      attempt.renewAt = undefined;
      this.#decide(attempt, "renew", [], () => {
        attempt.renewAt = this.#deps.now() + renewIntervalMs;
      });
    }
  }

  /** Call only if no attempt is running. */
  fail(failure: Failed): void {
    this.#answer(failure);
    this.#deps.onEnd(this);
  }

  #lock(attempt: Attempt, index: number): void {
    const { keys } = this;
    const waits = this.#locksInOrder || index === 0 || index === keys.length - 1;
    const now = this.#deps.now();
    const ageMs = Math.max(0, Math.round(now - (this.#deadlineAt - this.#command.deadlineMs)));
    const primary = keys[0]!.bytes;
    const valueBytesMax = Math.floor(concurrentValueBytesMax / keys.length);
    const step = {
      kind: "lock",
      attempt: attempt.id,
      primary,
      waits,
      valueBytesMax,
      ageMs,
    } as const;
    const timeoutMs = this.lockDeadlineAt - now;
    const ring = this.#deps.ring();
    this.#deps.send(keys[index]!, step, timeoutMs, (result) => {
      const locked = result.kind === "step" ? result.locked : undefined;
      if (locked !== undefined && attempt.phase === "locking") {
        if (!locked.hasWaited && ring === this.#deps.ring())
          attempt.stepMs = this.#deps.now() - now;
        this.#onLocked(attempt, index, locked);
        return;
      }
      if (locked !== undefined || (result.kind === "failed" && result.applied !== "no"))
        unlock(this.#deps, keys[index]!, attempt.id, undefined);
      if (attempt.phase !== "locking") return;
      if (result.kind === "step" && waits && this.#hasTime(this.lockDeadlineAt)) {
        this.#hasWaited = true;
        this.#lock(attempt, index);
        return;
      }
      this.#locksInOrder ||= result.kind === "step";
      const isContended = result.kind === "step" || this.#hasWaitedTooLong(timeoutMs);
      this.#abort(attempt, isContended ? undefined : result);
    });
  }

  /** A step that times out after other transactions have used up most of the time is no outage. */
  #hasWaitedTooLong(stepTimeoutMs: Millis): boolean {
    const isShort = stepTimeoutMs < this.#command.deadlineMs / 2;
    return this.#hasWaited && isShort && !this.#hasTime(this.lockDeadlineAt);
  }

  #onLocked(attempt: Attempt, index: number, locked: LockedKey): void {
    const { length } = this.keys;
    assert(attempt.locked[index] === undefined, "an attempt locks each key once");
    assert(index === 0 || attempt.locked[0] !== undefined, "the primary is locked first");
    attempt.locked[index] = locked;
    attempt.lockedCount += 1;
    this.#hasWaited ||= locked.hasWaited;
    attempt.oldValueBytes += locked.state.values[0]?.length ?? 0;
    const ttlMs = (locked.state.expiresAt || Infinity) - locked.lockedAt;
    attempt.expiresAt = Math.min(attempt.expiresAt, this.#deps.now() + ttlMs);
    if (index === 0) attempt.renewAt = this.#deps.now() + renewIntervalMs;
    const refusal = checkValueBytes("old", attempt.oldValueBytes);
    if (refusal !== undefined) this.#abort(attempt, refusal);
    else if (attempt.lockedCount === length) this.#onAllLocked(attempt);
    else if (this.#locksInOrder) this.#lock(attempt, index + 1);
    else if (index === 0) for (let other = 1; other < length; other++) this.#lock(attempt, other);
  }

  /**
   * If a value has expired since its lock, `timeOf` is in the past, and so may be the end of a new TTL.
   * Starts again only once, because others may keep writing values with a short TTL.
   */
  #onAllLocked(attempt: Attempt): void {
    const hasExpired = this.#deps.now() >= attempt.expiresAt;
    if (hasExpired && !this.#hasRestartedForExpiry && this.#hasTime(this.lockDeadlineAt)) {
      this.#hasRestartedForExpiry = true;
      this.#abort(attempt, undefined);
    } else this.#evaluate(attempt);
  }

  #evaluate(attempt: Attempt): void {
    const { ring, evaluate } = this.#deps;
    const keys = new Map(this.keys.map((key, index) => [toMapKey(key), attempt.locked[index]!]));
    const bucketTtlMs = findBucket(ring().state, this.#command.key.bucket)?.ttlMs ?? 0;
    const input = { keys, now: timeOf(attempt.locked), bucketTtlMs };
    // Check first, because the time that a script runs does not make its transaction late.
    const late = this.#checkLate(attempt);
    evaluate(this.#command, input, ({ result, written }) => {
      const writes = this.keys.map((key) => ({
        key: key.bytes,
        written: written.get(toMapKey(key)),
      }));
      const bytes = writes.reduce((sum, one) => sum + (one.written?.values[0]?.length ?? 0), 0);
      const refusal = written.size === 0 ? undefined : late;
      const failure = checkValueBytes("new", bytes) ?? refusal ?? this.#checkTimeToCommit(attempt);
      if (failure === undefined) this.#commit(attempt, writes, result);
      else this.#abort(attempt, failure);
    });
  }

  /** The caller may have given up and written one of the keys. From now on, such a write would wait. */
  #checkLate({ locked }: Attempt): Failed | undefined {
    const { sent } = this.#command;
    const check = new LateCheck(this.#deps, this.#deps.now());
    const writtenAt = Math.max(...locked.map((one) => one.writtenAt));
    const isLate = sent && check.verdict(sent, { kind: "consistent", writtenAt }) === "refuse";
    return isLate ? check.refusal(sent) : undefined;
  }

  /** A commit that outlasts the timeout would leave the caller with `applied: "maybe"`. */
  #checkTimeToCommit({ stepMs }: Attempt): Failed | undefined {
    const isTooLate = this.#hasWaited && this.#deps.now() + stepMs > this.#deadlineAt;
    return isTooLate ? keysHeldFailure(this.#command.deadlineMs) : undefined;
  }

  /** Runs without writes too, because only a commit shows that no lock was released as stale. */
  #commit(attempt: Attempt, writes: readonly KeyWrite[], result: Result): void {
    const deps = this.#deps;
    const hasWrites = writes.some(({ written }) => written !== undefined);
    assert(attempt.phase !== "aborted", "an aborted attempt never commits");
    assert(attempt.lockedCount === this.keys.length, "a commit holds every lock");
    attempt.phase = "committing";
    const timeoutMs = this.#deadlineAt - deps.now();
    this.#decide(attempt, "commit", writes, (decided) => {
      const failure = decided.kind === "failed" ? decided : undefined;
      attempt.mayBeCommitted ||= hasWrites && failure !== undefined && failure.applied !== "no";
      if (decided.kind === "step" && decided.outcome === "committed") {
        attempt.mayBeCommitted = true;
        this.#answer(result);
        finishCommit(deps, this.#command.key.bucket, attempt.id, writes, () => deps.onEnd(this));
      } else if (!attempt.mayBeCommitted)
        this.#abort(attempt, this.#hasWaitedTooLong(timeoutMs) ? undefined : failure);
      else if (failure !== undefined && mayRepeatCommit(failure) && this.#hasTime(this.#deadlineAt))
        this.#retryLater(() => this.#commit(attempt, writes, result));
      // Without its lock, the primary may have been aborted, or committed and finished by another node.
      else this.fail(uncertainCommit(failure));
    });
  }

  #decide(
    { id: attempt }: Attempt,
    decision: "commit" | "renew",
    writes: readonly KeyWrite[],
    done: StepCallback,
  ): void {
    const step = { kind: "decide", attempt, decision, writes } as const;
    this.#deps.send(this.keys[0]!, step, this.#deadlineAt - this.#deps.now(), done);
  }

  /** Releases the locks, and starts another attempt if one can succeed. No failure means contention. */
  #abort(attempt: Attempt, failure: Failed | undefined): void {
    assert(!attempt.mayBeCommitted, "an attempt that may be committed never aborts");
    const wasStale = attempt.phase === "committing";
    attempt.phase = "aborted";
    attempt.locked.forEach((_, index) => {
      unlock(this.#deps, this.keys[index]!, attempt.id, undefined);
    });
    if (failure !== undefined && !(mayTryAgain(failure) && this.#hasTime(this.lockDeadlineAt)))
      this.fail(notApplied(failure, this.#command.deadlineMs));
    else if (failure !== undefined) this.#retryLater(() => this.start());
    else if (!this.#hasTime(this.lockDeadlineAt))
      this.fail(keysHeldFailure(this.#command.deadlineMs));
    else if (wasStale) this.#retryLater(() => this.start(), this.#backoffMsAfter(attempt));
    else this.start();
  }

  /**
   * While steps take longer than `staleLockMs`, competing transactions release each other's locks.
   * A random delay lets one of them run alone. It leaves time for another attempt of the same length.
   */
  #backoffMsAfter({ startedAt }: Attempt): Millis {
    const now = this.#deps.now();
    const attemptMs = now - startedAt;
    const limitMs = Math.min(4 * attemptMs, (this.lockDeadlineAt - now - attemptMs) / 2);
    return this.#deps.random.below(Math.max(1, Math.floor(limitMs)));
  }

  #hasTime(deadlineAt: Millis): boolean {
    return deadlineAt - this.#deps.now() > retryMs + deadlineMsMin;
  }

  #retryLater(run: () => void, delayMs = retryMs): void {
    this.#retry = { at: this.#deps.now() + delayMs, run };
  }
}

function checkBucket(ring: RingState, name: string): Failed | undefined {
  const consistency = findBucket(ring, name)?.consistency;
  if (consistency !== undefined) return consistency.pending && bucketPending(name);
  const remedy = 'create one under an unused name with "kvctl bucket create NAME --consistent"';
  return failed("INVALID_ARGUMENT", `only a consistent bucket has transactions; ${remedy}`);
}

/** The time of the last lock, unless a value that its leader found has expired by then. */
function timeOf(keys: readonly LockedKey[]): Millis {
  const expiries = keys.map(({ state }) => state.expiresAt || Infinity);
  return Math.min(Math.max(...keys.map(({ lockedAt }) => lockedAt)), Math.min(...expiries) - 1);
}

/** A late transaction is repeated by its caller, if that is still waiting. */
function mayTryAgain({ code, retry }: Failed): boolean {
  return code === "WRITE_TIMEOUT" || retry === "later";
}

function mayRepeatCommit({ code, retry }: Failed): boolean {
  return code === "WRITE_TIMEOUT" || retry !== "none";
}

/** A step may have been applied, but the transaction was not. */
function notApplied(failure: Failed, deadlineMs: Millis): Failed {
  // The error of a lock states only the part of the timeout that was left for it.
  if (failure.code === "CONFLICT") return keysHeldFailure(deadlineMs);
  if (failure.applied === "no") return failure;
  const code = failure.code === "WRITE_TIMEOUT" ? "QUORUM_UNAVAILABLE" : failure.code;
  return failed(code, `the transaction was aborted, because a step failed with ${failure.code}`);
}

function uncertainCommit(failure: Failed | undefined): Failed {
  const code = failure?.code === "DISK_FULL" ? failure.code : "WRITE_TIMEOUT";
  const problem = `the commit was not confirmed${failure ? ` (${failure.code})` : ""}`;
  const message = `${problem}; all of the transaction may be applied, or none`;
  return failed(code, message, { applied: "maybe" });
}

function keysHeldFailure(deadlineMs: Millis): Failed {
  const problem = `other transactions held the keys for ${deadlineMs} ms`;
  return failed("CONFLICT", `${problem}; retry, or raise the timeout`);
}
