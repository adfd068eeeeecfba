/**
 * Commits several transactions with one set of locks and one commit. They form a group, and each is
 * a member. The group stores nothing on this node: its durable state is in the locks of its keys.
 * An attempt is one try to lock and commit. It has its own ID, and four steps:
 *
 * 1. Lock the smallest key, the primary, and then the others. A primary without a lock counts as aborted.
 * 2. Compute the new values and the results, while holding every lock.
 * 3. Commit, by storing the new values in the primary's lock. Then reply.
 * 4. Unlock each key with its new value, the primary last.
 *
 * An attempt waits for a key only while it holds no larger one, so groups cannot deadlock. It sends
 * a lock again only after a refusal: a late copy could apply the commit again. Members can leave a
 * group, but none joins after its start.
 *
 * Example: a transaction moves 10 from key a (100) to key b (0). The group locks a, which is the
 * primary, and then b. It commits by storing a = 90 and b = 10 in the lock of a, and replies. It
 * then unlocks b with 10, and a with 90. If this node fails after the commit, the lock of b names a
 * as its primary, so another node can read the outcome there and finish the commit. That is why the
 * primary is unlocked last.
 *
 * If this node leads the primary, the other locks are requested as soon as it starts to write the primary's.
 * That saves one of the three round trips before the reply. If a majority accepts that write, every leader
 * that is asked for the outcome finds the lock: this one has it first in the key's queue, an earlier one is
 * fenced, and a later one reads a majority. If the write misses its majority, the attempt aborts, even if
 * a later term resumes the write.
 *
 * The key of an appended entry depends on its log's head (updates/append.ts). So step 1 ends by locking the
 * next entry for each append. These locks are out of key order, and therefore never wait. A member whose
 * log needs a search for its highest entry leaves the group until that search has ended (log-heads.ts).
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import type { Failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import {
  concurrentValueBytesMax,
  deadlineMsMin,
  transactionLimits,
} from "../../model/base/limits.ts";
import { peerTimeoutMs, stepRetryMs } from "../../model/base/timeouts.ts";
import type { Wait } from "../../model/base/wait-causes.ts";
import { bucketPending } from "../../model/ring/bucket-changes.ts";
import { findBucket, notConsistent } from "../../model/ring/buckets.ts";
import { logIds, readLocks, supports } from "../../model/ring/features.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { checkValueBytes } from "../../model/updates/atomic.ts";
import type {
  AttemptId,
  KeyWrite,
  LockedKey,
  LockWrite,
} from "../../model/updates/transaction-step.ts";
import { staleLockMs, versionsPerLock } from "../consistent/lock-steps.ts";
import type { NodeContext } from "../node-context.ts";
import { LateCheck } from "../requests/late-writes.ts";
import type { WaitSample } from "../requests/waits.ts";
import { Attempt } from "./attempt.ts";
import { type Evaluate, type EvaluationDeps, GroupEvaluation } from "./group-evaluation.ts";
import { LockOrder } from "./lock-order.ts";
import { checkHeads, type SearchRequest } from "./log-heads.ts";
import { readKeyNamesOf } from "./read-keys.ts";
import {
  mayRepeatCommit,
  mayTryAgain,
  notApplied,
  stepFailure,
  uncertainCommit,
} from "./step-failures.ts";
import { finishCommit, type StepCallback, type StepSender, unlock } from "./steps.ts";
import { keysHeldFailure, partCountOf, type Transaction } from "./transaction.ts";

export interface GroupDeps extends NodeContext, StepSender {
  /** The time of the current event. */
  now(): Millis;
  readonly evaluate: Evaluate;
  /** Runs the callback at the end of the current event. */
  defer(callback: () => void): void;
  /** A group with these keys has met another group's lock. */
  onContention(names: readonly string[]): void;
  /** Returns true if another node now runs the member. */
  forward(member: Transaction): boolean;
  /** Takes over the member, and requeues it once the searches have ended. */
  search(member: Transaction, requests: readonly SearchRequest[]): void;
  /** Asks the primary for the attempt's outcome, and finishes it if there is one. */
  recover(primary: Key, attempt: AttemptId): void;
}

/** Keys are named by the result of `toMapKey`. */
export interface GroupScheduler {
  /** Takes back a member that was not applied. */
  requeue(member: Transaction): void;
  /** Lets other groups start on the group's keys, except on `kept`. */
  release(group: Group, kept: readonly string[]): void;
  /** Lets other groups start on the group's keys, except on its primary, although they are still locked. */
  releaseBeforeCommit(group: Group, primary: string): void;
  /** True if a group that has called `releaseBeforeCommit` may still lock one of the keys. */
  mayBeCommitting(names: readonly string[]): boolean;
  setStalled(names: readonly string[], isStalled: boolean): void;
  /** The group has no member left, and has released its locks or given up on them. */
  onEnd(group: Group): void;
}

const renewIntervalMs = 0.3 * staleLockMs;
/** A transaction that this many groups have left out runs alone, and so waits for its keys. */
const skipsMax = 3;

export class Group {
  readonly #deps: GroupDeps;
  readonly #scheduler: GroupScheduler;
  readonly #bucket: string;
  /** Those that have no result yet, oldest first. */
  readonly #members: Set<Transaction>;
  readonly #lockOrder = new LockOrder();
  #attempt: Attempt | undefined;
  #hasMetLock = false;
  #retry: { readonly at: Millis; run(): void } | undefined;

  constructor(deps: GroupDeps, scheduler: GroupScheduler, members: readonly Transaction[]) {
    assert(partCountOf(members) <= versionsPerLock, "a lock reserves a version for each part");
    this.#deps = deps;
    this.#scheduler = scheduler;
    this.#bucket = members[0]!.command.key.bucket;
    this.#members = new Set(members);
  }

  /** Starts an attempt. */
  start(): void {
    const { ring, random } = this.#deps;
    const refusal = checkBucket(ring().state, this.#bucket);
    if (refusal !== undefined) for (const member of this.#members) this.#exclude(member, refusal);
    for (const member of this.#members)
      if (this.#deps.forward(member)) this.#members.delete(member);
    if (this.#members.size === 0) {
      this.#scheduler.onEnd(this);
      return;
    }
    assert((this.#attempt?.phase ?? "aborted") === "aborted", "one attempt runs at a time");
    const id = { at: random.below(2 ** 31), nonce: random.below(2 ** 32), retried: false };
    const attempt = new Attempt(id, this.#deps.now(), [...this.#members]);
    if (this.#attempt !== undefined) this.#scheduler.release(this, attempt.names);
    this.#attempt = attempt;
    attempt.sortKeys();
    if (supports(ring().state, readLocks)) attempt.readNames = readKeyNamesOf(this.#members);
    this.#lockNextKeys(attempt);
  }

  tick(now: Millis): void {
    const [retry, attempt] = [this.#retry, this.#attempt!];
    const { phase, latest } = attempt;
    if (phase !== "evaluating") this.#checkTimeouts(now, attempt);
    else if (now > latest.deadlineAt && this.#hasWaited(latest)) {
      // The script's result can no longer be committed.
      this.#abort(attempt);
      return;
    }
    if (retry !== undefined && now >= retry.at) {
      this.#retry = undefined;
      retry.run();
    } else if ((phase === "locking" || phase === "unlocking") && now >= attempt.stallsAt)
      this.#onStalled(attempt);
    else if ((phase === "locking" || phase === "evaluating") && now >= attempt.renewAt) {
      attempt.renewAt = Infinity;
      this.#decide(attempt, "renew", [], () => {
        attempt.renewAt = this.#deps.now() + renewIntervalMs;
      });
    }
  }

  sampleWaits(sample: WaitSample): void {
    const waits = this.#waitsOf(this.#attempt!, sample);
    for (const { command } of this.#members) sample.set(command, waits);
  }

  #waitsOf({ phase, keys }: Attempt, sample: WaitSample): readonly Wait[] {
    if (phase === "evaluating") return sample.here("script");
    if (this.#retry !== undefined && this.#hasMetLock) return sample.here("lock");
    return keys.flatMap((key) => sample.of(key));
  }

  /** Fails the members whose timeouts are shorter than those of the steps. */
  #checkTimeouts(now: Millis, attempt: Attempt): void {
    const isCommitting = attempt.phase === "committing";
    const isOutage = attempt.stallsAt === Infinity && !this.#hasMetLock;
    for (const member of this.#members) {
      if (
        member === attempt.latest ||
        (isCommitting
          ? !this.#deps.loop.hasExpired(now, member.deadlineAt)
          : now < member.lockDeadlineAt)
      )
        continue;
      if (isCommitting && attempt.writers?.has(member))
        this.#exclude(member, uncertainCommit(undefined));
      else this.#exclude(member, isOutage ? stepFailure("WRITE_TIMEOUT") : keysHeldFailure(member));
    }
  }

  #onStalled(attempt: Attempt): void {
    const { names, requestedCount, locked, skipped, large } = attempt;
    const pending = names.filter(
      (name, index) =>
        index < requestedCount && !locked.has(name) && !large.has(name) && !skipped.includes(name),
    );
    attempt.stallsAt = Infinity;
    if (this.#splitAt(pending)) this.#abort(attempt);
  }

  /** Excludes the members that use the stalled keys, and returns true, if other members or parts do not. */
  #splitAt(names: readonly string[]): boolean {
    const users = this.#usersOf(names);
    // The scheduler knows a log only by its head.
    const stalled = [...new Set(names.map((name) => this.#attempt!.headOf(name) ?? name))];
    const refusals = users.map((member) => member.checkStalled(stalled));
    const isSplit = users.length < this.#members.size || refusals.some(Boolean);
    this.#scheduler.setStalled(stalled, true);
    if (isSplit) for (const [i, member] of users.entries()) this.#exclude(member, refusals[i]);
    else this.#scheduler.release(this, stalled);
    return isSplit;
  }

  #usersOf(names: readonly string[]): Transaction[] {
    const attempt = this.#attempt!;
    return [...this.#members].filter((one) => names.some((name) => attempt.isUsedBy(one, name)));
  }

  /** Without a failure, the member waits for another group. */
  #exclude(member: Transaction, failure: Failed | undefined): void {
    if (!this.#members.delete(member)) return;
    if (failure === undefined) this.#scheduler.requeue(member);
    else member.answer(failure);
  }

  #lockNextKeys(attempt: Attempt): void {
    const from = attempt.requestedCount;
    const last = this.#lockOrder.nextWaiting(attempt.names, from);
    attempt.requestedCount = last + 1;
    attempt.stallsAt = this.#deps.now() + peerTimeoutMs;
    for (let index = from; index <= last; index++) this.#lock(attempt, index, index === last);
  }

  #lock(
    attempt: Attempt,
    index: number,
    waits: boolean,
    valueBytesMax = Math.floor(concurrentValueBytesMax / attempt.keys.length),
  ): void {
    const { keys, names, latest } = attempt;
    const now = this.#deps.now();
    const step = {
      kind: "lock",
      attempt: attempt.id,
      primary: keys[0]!.bytes,
      waits,
      isReadLock: attempt.readNames?.has(names[index]!) ? true : undefined,
      valueBytesMax,
      ageMs: Math.max(0, Math.round(now - attempt.arrivedAt)),
      onWrite:
        index === 0
          ? (write: LockWrite) => this.#deps.defer(() => this.#onPrimaryWrite(attempt, write))
          : undefined,
    } as const;
    const timeoutMs = latest.lockDeadlineAt - now;
    const ring = this.#deps.ring();
    this.#deps.send(keys[index]!, step, timeoutMs, (result) => {
      const locked = result.kind === "step" ? result.locked : undefined;
      const isLocking = attempt.phase === "locking";
      if (locked !== undefined && isLocking) {
        if (locked.hasWaited) this.#onLockMet(attempt);
        else if (ring === this.#deps.ring()) attempt.stepMs = this.#deps.now() - now;
        this.#onLocked(attempt, index, locked);
        return;
      }
      if (result.kind === "step" && result.valueBytes !== undefined) {
        attempt.large.set(names[index]!, result.valueBytes);
        if (isLocking) this.#continueLocking(attempt);
        return;
      }
      if (locked !== undefined || (result.kind === "failed" && result.applied !== "no"))
        unlock(this.#deps, keys[index]!, attempt.id, undefined);
      else if (result.kind === "step" && !waits) this.#lockOrder.recordRefusal(names[index]!);
      if (!isLocking) return;
      if (result.kind === "failed") return this.#onStepFailed(attempt, index, result, timeoutMs);
      this.#onLockMet(attempt);
      if (!waits) this.#onRefused(attempt, index);
      else if (this.#hasTime(latest.lockDeadlineAt)) this.#lock(attempt, index, waits);
      else this.#abort(attempt);
    });
  }

  #onPrimaryWrite(attempt: Attempt, write: LockWrite): void {
    const { phase, requestedCount, names } = attempt;
    if (phase !== "locking" || requestedCount > 1 || names.length === 1) return;
    // Those keys would refuse their locks now, but are usually free by the time of the primary's reply.
    if (this.#scheduler.mayBeCommitting(names.slice(1))) return;
    attempt.primaryWrite = write;
    // The other locks age from now on, and a request that finds one stale would abort the attempt.
    attempt.renewAt = this.#deps.now() + renewIntervalMs;
    this.#lockNextKeys(attempt);
  }

  /** Most members can commit without the key. Among many keys, some would refuse every attempt. */
  #onRefused(attempt: Attempt, index: number): void {
    const name = attempt.names[index]!;
    attempt.skipped.push(name);
    if (2 * this.#usersOf(attempt.skipped).length <= this.#members.size)
      this.#continueLocking(attempt);
    // No attempt can wait for an entry, so none would stall on it and free the members that do not append.
    else if (attempt.headOf(name) !== undefined)
      this.#abort(attempt, this.#splitAt([name]) ? 0 : stepRetryMs);
    else {
      this.#lockOrder.recordRefusedAttempt();
      this.#abort(attempt);
    }
  }

  #continueLocking(attempt: Attempt): void {
    const { keys, names, locked, skipped, large, requestedCount } = attempt;
    if (locked.size + skipped.length + large.size < requestedCount) return;
    if (large.size > 0) {
      this.#lockLargeValues(attempt);
      return;
    }
    if (requestedCount < names.length) {
      this.#lockNextKeys(attempt);
      return;
    }
    if (skipped.length > 0) {
      attempt.keys = keys.filter((_, index) => locked.has(names[index]!));
      attempt.names = names.filter((name) => locked.has(name));
      for (const member of this.#usersOf(skipped.splice(0))) {
        if (++member.skippedCount >= skipsMax) member.groupSizeMax = 1;
        this.#exclude(member, undefined);
      }
    }
    if (this.#addEntries(attempt).length > 0) this.#lockEntries(attempt);
    else this.#evaluate(attempt);
  }

  /** Excludes the members that cannot append yet, and returns the entries that the others still need. */
  #addEntries(attempt: Attempt): readonly Key[] {
    this.#deferAppends(attempt);
    if (attempt.hasEntries) return [];
    const entries = attempt.addEntries(this.#members);
    // If the members' own keys include every entry, this is the only check of whether one is taken.
    if (entries.length === 0 && attempt.hasEntries) this.#deferAppends(attempt);
    return entries;
  }

  /** Excludes the members whose logs first need a search or a raised head. */
  #deferAppends(attempt: Attempt): void {
    const { ring, random } = this.#deps;
    attempt.hasLogIds = supports(ring().state, logIds);
    const deferred = attempt.hasLogIds ? checkHeads(attempt, this.#members, random) : undefined;
    deferred?.forEach((requests, member) => {
      if (requests.length === 0) this.#exclude(member, undefined);
      else if (this.#members.delete(member)) this.#deps.search(member, requests);
    });
  }

  #lockEntries(attempt: Attempt): void {
    attempt.requestedCount = attempt.names.length;
    attempt.stallsAt = this.#deps.now() + peerTimeoutMs;
    for (let index = attempt.locked.size; index < attempt.names.length; index++)
      this.#lock(attempt, index, false);
  }

  /** Keeps the oldest members whose values fit in one group, and requests their locks again. */
  #lockLargeValues(attempt: Attempt): void {
    const { large, names, skipped } = attempt;
    const needed = new Set<string>();
    let freeBytes = transactionLimits.valueBytes - attempt.oldValueBytes;
    for (const member of this.#members) {
      const own = attempt.namesOf(member);
      const added = own.filter((name) => large.has(name) && !needed.has(name));
      const addedBytes = attempt.valueBytesOf(added);
      const refusal = checkValueBytes("old", attempt.valueBytesOf(own));
      if (refusal !== undefined) this.#exclude(member, refusal);
      else if (added.length > 0 && needed.size > 0 && addedBytes > freeBytes) {
        member.groupSizeMax = Math.ceil(transactionLimits.valueBytes / addedBytes);
        this.#exclude(member, undefined);
      } else {
        freeBytes -= addedBytes;
        for (const name of added) needed.add(name);
      }
    }
    attempt.stallsAt = this.#deps.now() + peerTimeoutMs;
    for (const [name, bytes] of large) {
      if (needed.has(name)) this.#lock(attempt, names.indexOf(name), false, 2 * bytes);
      else skipped.push(name);
    }
    large.clear();
    this.#continueLocking(attempt);
  }

  #onLockMet({ names }: Attempt): void {
    if (!this.#hasMetLock) this.#deps.onContention(names);
    this.#hasMetLock = true;
  }

  /** The failure of a step concerns only the members that use its key, unless the time is over. */
  #onStepFailed(attempt: Attempt, index: number, failure: Failed, timeoutMs: Millis): void {
    const name = attempt.names[index]!;
    for (const member of this.#members) {
      const hasTime = this.#hasTime(member.lockDeadlineAt);
      if (hasTime && (mayTryAgain(failure) || !attempt.isUsedBy(member, name))) continue;
      // A step that times out after other transactions have used up most of the time is no outage.
      const isShort = !hasTime && timeoutMs < member.command.deadlineMs / 2;
      const isContended = failure.code === "CONFLICT" || (isShort && this.#hasWaited(member));
      const refusal = hasTime ? member.checkStalled([attempt.headOf(name) ?? name]) : undefined;
      this.#exclude(
        member,
        refusal ?? (isContended ? keysHeldFailure(member) : notApplied(failure)),
      );
    }
    this.#abort(attempt, this.#splitAt([name]) ? 0 : stepRetryMs);
  }

  #hasWaited(member: Transaction): boolean {
    return this.#hasMetLock || member.hasWaited;
  }

  #onLocked(attempt: Attempt, index: number, key: LockedKey): void {
    const { names, locked, primaryWrite } = attempt;
    assert(!locked.has(names[index]!), "an attempt locks each key once");
    assert(
      index === 0 || primaryWrite !== undefined || locked.has(names[0]!),
      "the primary is locked first",
    );
    attempt.addLocked(index, key);
    if (index === 0 && primaryWrite === undefined)
      attempt.renewAt = this.#deps.now() + renewIntervalMs;
    const refusal = checkValueBytes("old", attempt.oldValueBytes);
    // Another leader may have found no lock on the primary, and so have released another key.
    if (index === 0 && primaryWrite?.isCommitted === false) this.#abort(attempt);
    else if (refusal !== undefined) this.#onTooLarge(attempt, refusal);
    else this.#continueLocking(attempt);
  }

  /** Fails the members whose own values are too large. If there is none, halves the group. */
  #onTooLarge(attempt: Attempt, refusal: Failed): void {
    const members = [...this.#members];
    const tooLarge = members.filter(
      (member) => attempt.valueBytesOf(attempt.namesOf(member)) > transactionLimits.valueBytes,
    );
    const keptCount = tooLarge.length > 0 ? members.length : Math.ceil(members.length / 2);
    for (const member of tooLarge) this.#exclude(member, refusal);
    for (const member of members.slice(keptCount)) {
      member.groupSizeMax = keptCount;
      this.#exclude(member, undefined);
    }
    this.#abort(attempt);
  }

  #evaluate(attempt: Attempt): void {
    const { ring, evaluate, now } = this.#deps;
    const deps: EvaluationDeps = {
      evaluate,
      now,
      bucketTtlMs: findBucket(ring().state, this.#bucket)?.ttlMs ?? 0,
      hasLogIds: attempt.hasLogIds,
      raisedHeads: attempt.raisedHeads,
      lateCheck: new LateCheck(this.#deps, now()),
      lockingMs: now() - attempt.startedAt,
      // A commit that outlasts the timeout would leave the caller with `applied: "maybe"`.
      checkTimeToCommit: (member) =>
        this.#hasWaited(member) && now() + attempt.commitMsFor(member) > member.deadlineAt
          ? keysHeldFailure(member)
          : undefined,
      exclude: (member, failure) => this.#exclude(member, failure),
    };
    attempt.phase = "evaluating";
    this.#scheduler.setStalled(attempt.names, false);
    const evaluation = new GroupEvaluation(deps, attempt.locked, [...this.#members]);
    evaluation.run(() => {
      if (attempt.phase === "aborted") return;
      if (this.#members.size === 0 && !attempt.raisedHeads) return this.#abort(attempt);
      attempt.writers = new Set([...this.#members].filter((one) => evaluation.hasWritten(one)));
      // The next script can lock its own primary during this commit.
      if (attempt.latest.groupSizeMax === 1)
        this.#scheduler.releaseBeforeCommit(this, attempt.names[0]!);
      this.#commit(attempt, evaluation);
    });
  }

  /** Runs without writes too, because only a commit shows that no lock was released as stale. */
  #commit(attempt: Attempt, evaluation: GroupEvaluation): void {
    const { keys, names, latest } = attempt;
    const receipts = evaluation.receiptsOf(attempt.writers!);
    const responses = evaluation.responses();
    const writes = keys.map((key, i) => ({
      key: key.bytes,
      written: evaluation.written.get(names[i]!),
      receipts: receipts.get(names[i]!),
      response: responses.get(names[i]!),
    }));
    const hasWrites = attempt.writers!.size > 0 || attempt.raisedHeads !== undefined;
    assert(attempt.phase !== "aborted", "an aborted attempt never commits");
    assert(attempt.locked.size === keys.length, "a commit holds every lock");
    for (const name of attempt.readNames ?? [])
      assert(!evaluation.written.has(name), "a commit writes no key under a read lock");
    attempt.phase = "committing";
    const timeoutMs = latest.deadlineAt - this.#deps.now();
    this.#decide(attempt, "commit", writes, (decided) => {
      const failure = decided.kind === "failed" ? decided : undefined;
      attempt.mayBeCommitted ||= hasWrites && failure !== undefined && failure.applied !== "no";
      if (decided.kind === "step" && decided.outcome === "committed")
        this.#onCommitted(attempt, evaluation, writes);
      else if (!attempt.mayBeCommitted) {
        if (failure === undefined) this.#abort(attempt, this.#backoffMsAfter(attempt));
        else this.#onStepFailed(attempt, 0, failure, timeoutMs);
      } else if (
        failure !== undefined &&
        mayRepeatCommit(failure) &&
        this.#hasTime(latest.deadlineAt)
      )
        this.#retryLater(() => this.#commit(attempt, evaluation), stepRetryMs);
      // Without its lock, the primary may have been aborted, or committed and finished by another node.
      else this.#onUncertainCommit(attempt, uncertainCommit(failure));
    });
  }

  /** The next group starts as the primary's unlock is sent, so that its lock shares that write. */
  #onCommitted(attempt: Attempt, evaluation: GroupEvaluation, writes: readonly KeyWrite[]): void {
    const scheduler = this.#scheduler;
    attempt.mayBeCommitted = true;
    attempt.phase = "unlocking";
    attempt.stallsAt = this.#deps.now() + peerTimeoutMs;
    // A larger group releases its keys together, or the transactions that wait would form several groups.
    if (this.#members.size === 1) scheduler.release(this, attempt.names.slice(0, 1));
    for (const member of this.#members) member.answer(evaluation.resultOf(member));
    this.#members.clear();
    const onEnd = (): void => scheduler.onEnd(this);
    finishCommit(this.#deps, this.#bucket, attempt.id, writes, onEnd, () =>
      scheduler.release(this, []),
    );
  }

  /** The result of a member without writes may depend on the uncertain ones, so it runs again. */
  #onUncertainCommit({ id, keys, writers }: Attempt, failure: Failed): void {
    // Otherwise a commit that outlasts a short timeout would block its keys until the locks are stale.
    this.#deps.recover(keys[0]!, id);
    for (const member of this.#members) {
      if (writers!.has(member)) this.#exclude(member, failure);
      else
        this.#exclude(
          member,
          this.#hasTime(member.lockDeadlineAt) ? undefined : notApplied(failure),
        );
    }
    this.#scheduler.onEnd(this);
  }

  #decide(
    { id: attempt, keys, latest }: Attempt,
    decision: "commit" | "renew",
    writes: readonly KeyWrite[],
    done: StepCallback,
  ): void {
    const step = { kind: "decide", attempt, decision, writes } as const;
    this.#deps.send(keys[0]!, step, latest.deadlineAt - this.#deps.now(), done);
  }

  /** Releases the locks, and starts another attempt for the members that have time for one. */
  #abort(attempt: Attempt, delayMs: Millis = 0): void {
    assert(!attempt.mayBeCommitted, "an attempt that may be committed never aborts");
    attempt.phase = "aborted";
    for (const [index, key] of attempt.keys.entries())
      if (attempt.locked.has(attempt.names[index]!)) unlock(this.#deps, key, attempt.id, undefined);
    for (const member of this.#members)
      if (!this.#hasTime(member.lockDeadlineAt)) this.#exclude(member, keysHeldFailure(member));
    if (delayMs > 0 && this.#members.size > 0) this.#retryLater(() => this.start(), delayMs);
    else this.start();
  }

  /**
   * While steps take longer than `staleLockMs`, competing groups release each other's locks. A random
   * delay lets one of them run alone. It leaves time for another attempt of the same length.
   */
  #backoffMsAfter({ startedAt, latest }: Attempt): Millis {
    const now = this.#deps.now();
    const attemptMs = now - startedAt;
    const limitMs = Math.min(4 * attemptMs, (latest.lockDeadlineAt - now - attemptMs) / 2);
    return this.#deps.random.below(Math.max(1, Math.floor(limitMs)));
  }

  #hasTime(deadlineAt: Millis): boolean {
    return deadlineAt - this.#deps.now() > stepRetryMs + deadlineMsMin;
  }

  #retryLater(run: () => void, delayMs: Millis): void {
    this.#retry = { at: this.#deps.now() + delayMs, run };
  }
}

export function checkBucket(ring: RingState, name: string): Failed | undefined {
  const consistency = findBucket(ring, name)?.consistency;
  if (consistency !== undefined) return consistency.pending && bucketPending(name);
  return notConsistent(name);
}
