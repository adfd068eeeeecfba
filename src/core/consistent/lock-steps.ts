/**
 * Applies the steps of transactions to the record of one key. Has no effects.
 *
 * A read lock is the lock of a key that its transaction cannot change. The key has the same value and
 * version after a commit and after an abort, so reads do not wait for it. Writes and other locks do.
 */

import type { Millis } from "../../model/base/ids.ts";
import { groupTransactionsMax } from "../../model/base/limits.ts";
import {
  isTransactionStep,
  type KeyChange,
  type KeyWrite,
  type LockedKey,
  type TransactionStep,
} from "../../model/updates/transaction-step.ts";
import { formatKeyVersion, stampOf } from "../../model/versions/ballots.ts";
import { lockSiblingOf, storedValueOf } from "../../model/versions/locks.ts";
import { isSameOperation } from "../../model/versions/operations.ts";
import { type Dot, isExpired, type Sibling, type Versions } from "../../model/versions/versions.ts";
import { type LockContent, lockRecord } from "../../protocol/codec/transaction.ts";
import type { OwnerCommand, Result, ResultOf } from "../../protocol/commands.ts";
import type { KeyTask } from "../requests/key-queues.ts";
import { type ReceiptOptions, Receipts } from "./receipts.ts";
import {
  type BatchOptions,
  type BatchOutcome,
  foundResult,
  keyStateOf,
  needsRestamp,
  recordOf,
  restamp,
  revisionOf,
  writeTimeOf,
  writtenValueOf,
} from "./register.ts";

export interface Lock extends LockContent {
  readonly attempt: TransactionStep["attempt"];
  /** When the lock was taken or renewed, by its leader's clock. */
  readonly time: Millis;
}

type StepResult = ResultOf<"step">;
type Task = Pick<KeyTask, "command" | "deadlineAt" | "hasMetLock">;
type KeyOptions = ReceiptOptions & Pick<BatchOptions, "term" | "wallTime" | "leader">;
type StepOf<K> = Extract<TransactionStep, { readonly kind: K }>;

/** A request that meets an older lock recovers it. The time affects only progress. */
export const staleLockMs = 1_000;
/**
 * A `lock` that has waited this long is refused, and its coordinator sends it again. Otherwise each
 * waiting `lock` of a dead coordinator would take the key in turn, and hold it until it is stale.
 */
const lockWaitMsMax = 1_000;
/** A lock reserves one version for each transaction of a group. It stores the last of them. */
export const versionsPerLock = groupTransactionsMax;
const noWrites: readonly KeyWrite[] = [];

/** Ignores a lock that was left in a dropped bucket of the same name. */
export function lockOf(stored: Versions, bucketEpoch: number): Lock | undefined {
  const sibling = lockSiblingOf(stored);
  const content = sibling && lockRecord.decode(sibling.value);
  if (content?.bucketEpoch !== bucketEpoch) return undefined;
  const { primary, reserved, writes, isReadLock } = content;
  return {
    bucketEpoch,
    primary,
    reserved,
    writes,
    isReadLock,
    attempt: sibling!.operation!,
    time: sibling!.time,
  };
}

/** Returns the commit record of the lock's transaction, if the record of its primary has one. */
export function committedWritesOf(lock: Lock, primary: Versions): readonly KeyWrite[] | undefined {
  const decision = lockOf(primary, lock.bucketEpoch);
  return decision && isSameOperation(decision.attempt, lock.attempt) ? decision.writes : undefined;
}

/** A time in the future comes from a wrong clock. */
export function isStale({ time }: Lock, wallTime: Millis): boolean {
  return Math.abs(wallTime - time) >= staleLockMs;
}

/** Returns the record as a read sees it under a read lock: without the lock, and with the same stamp. */
export function recordUnderReadLock(stored: Versions, options: ReceiptOptions): Versions {
  const value = storedValueOf(stored);
  const receipts = new Receipts(stored, options);
  return recordOf(stored, value ? [value] : [], stampOf(stored)!, writeTimeOf(stored), receipts);
}

export function stepOf(command: OwnerCommand): TransactionStep | undefined {
  return command.kind === "update" && isTransactionStep(command.update)
    ? command.update
    : undefined;
}

/** True for a step that runs before the requests that wait for a lock. */
export function passesLock(command: OwnerCommand): boolean {
  const step = stepOf(command);
  return step !== undefined && (step.kind !== "lock" || !step.waits);
}

/**
 * Runs every `decide` and `unlock`, and then grants or refuses `lock` steps. The outcome covers the
 * tasks at `indices`, which also include the gets that a committed primary can answer. The others must wait. On a free key, steps also wait for an earlier request.
 */
export function applySteps(
  now: Millis,
  stored: Versions,
  lock: Lock | undefined,
  tasks: readonly Task[],
  options: BatchOptions,
): BatchOutcome & { readonly indices: readonly number[] } {
  const key = new LockableKey(stored, lock, options);
  const indices: number[] = [];
  const results: Result[] = [];
  const hasChanged: boolean[] = [];
  const run = (index: number, apply: () => Result): void => {
    const before = key.lock;
    indices.push(index);
    results.push(apply());
    hasChanged.push(key.lock !== before);
  };
  const steps = tasks.map(({ command }) => stepOf(command));
  // Later steps could not change a free key, and their round would delay its first request.
  if (lock === undefined && steps[0] === undefined)
    return { indices, results, hasChanged, record: undefined };
  steps.forEach((step, index) => {
    if (step?.kind === "decide") run(index, () => key.decide(step));
    else if (step?.kind === "unlock") run(index, () => key.unlock(step));
  });
  const mustRefuse = (step: StepOf<"lock">, task: Task): boolean =>
    step.waits
      ? hasWaitedTooLong(now, task)
      : key.lock !== undefined || key.valueBytes > step.valueBytesMax;
  const next = key.lock === undefined ? nextHolderIn(tasks, mustRefuse) : undefined;
  if (next !== undefined)
    run(next.index, () => key.acquire(next.step, tasks[next.index]!.hasMetLock));
  steps.forEach((step, index) => {
    if (step?.kind !== "lock" || index === next?.index) return;
    if (!mustRefuse(step, tasks[index]!)) return;
    const size = !step.waits && key.lock === undefined ? { valueBytes: key.valueBytes } : {};
    run(index, () => ({ ...resultOf("refused"), ...size }));
  });
  // A get need not wait for the unlock of a committed transaction's primary.
  const committed = key.readCommitted();
  tasks.forEach(({ command, hasMetLock }, index) => {
    if (committed && hasMetLock && command.kind === "get") run(index, () => committed);
  });
  // A decision is revealed only after this leader has written it, as a value is.
  const mustRestamp = needsRestamp(stored, options);
  if (hasChanged.includes(true)) return { indices, results, hasChanged, record: key.toRecord() };
  // A restamp keeps the lock's dot, so it may use the reserved space of a full disk.
  const record = mustRestamp && indices.length > 0 ? restamp(stored, options) : undefined;
  return { indices, results, hasChanged, record };
}

/**
 * Returns the `lock` of the oldest transaction, unless another kind of request is first in the queue.
 * In order of arrival, a transaction of many keys would wait through the whole queue of each. No
 * request starves, because only transactions that began before its arrival can pass it.
 */
function nextHolderIn(
  tasks: readonly Task[],
  mustRefuse: (step: StepOf<"lock">, task: Task) => boolean,
): { readonly index: number; readonly step: StepOf<"lock"> } | undefined {
  let oldest: { index: number; step: StepOf<"lock">; beganAt: Millis } | undefined;
  for (const [index, task] of tasks.entries()) {
    const step = stepOf(task.command);
    if (step === undefined && oldest === undefined) return undefined;
    if (step?.kind !== "lock" || mustRefuse(step, task)) continue;
    const beganAt = arrivalOf(task) - step.ageMs;
    if (oldest === undefined || beganAt < oldest.beganAt) oldest = { index, step, beganAt };
  }
  return oldest;
}

function hasWaitedTooLong(now: Millis, task: Task): boolean {
  return task.hasMetLock && now - arrivalOf(task) >= lockWaitMsMax;
}

function arrivalOf({ command, deadlineAt }: Task): Millis {
  return deadlineAt - command.deadlineMs;
}

export class LockableKey {
  lock: Lock | undefined;
  /** `reserve` has removed an expired value. */
  #hasExpired = false;
  /** The last of the versions that `reserve` has issued. */
  #reserved: Dot | undefined;
  #value: Sibling | undefined;
  /** The revision of the key if it is absent. */
  #stamp: Dot | undefined;
  #writtenAt: Millis;
  readonly #stored: Versions;
  readonly #receipts: Receipts;
  readonly #options: KeyOptions;
  readonly #time: Millis;

  constructor(stored: Versions, lock: Lock | undefined, options: KeyOptions) {
    this.lock = lock;
    this.#value = storedValueOf(stored);
    this.#stamp = options.term.absentRevisions.get(stampOf(stored));
    this.#writtenAt = writeTimeOf(stored);
    this.#stored = stored;
    this.#receipts = new Receipts(stored, options);
    this.#options = options;
    this.#time = Math.floor(options.wallTime);
  }

  get valueBytes(): number {
    return this.#value && !isExpired(this.#value, this.#time) ? this.#value.value.length : 0;
  }

  /**
   * A committed primary stays locked while another key of its transaction is unreachable. Its lock holds
   * its new value, and the other keys stay locked until they have theirs, so a get may return that value.
   * Returns undefined if the get must wait, as for an expiry, which must be written before it is revealed.
   */
  readCommitted(): ResultOf<"found"> | undefined {
    const { lock } = this;
    if (lock?.writes === undefined || !isStale(lock, this.#time)) return undefined;
    const { written } = lock.writes[0]!;
    const value =
      written === undefined ? this.#value : writtenValueOf(lock.reserved, written, lock.time);
    const hasExpired = value !== undefined && isExpired(value, this.#time);
    return hasExpired ? undefined : foundResult(value, this.#options.leader);
  }

  /** Returns the key's state for a transaction, and reserves `versionCount` versions for its writes. */
  reserve(versionCount: number, hasWaited: boolean): LockedKey {
    const { term } = this.#options;
    if (this.#value !== undefined && isExpired(this.#value, this.#time)) {
      this.#value = undefined;
      this.#hasExpired = true;
      this.#stamp = term.nextDot();
    }
    const value = this.#value;
    const { fences, response } = this.#receipts;
    this.#reserved = term.nextDot(versionCount);
    return {
      state: keyStateOf(value),
      revision: revisionOf(value?.dot ?? this.#stamp),
      nextVersion: formatKeyVersion(this.#reserved),
      writtenAt: this.#writtenAt,
      lockedAt: this.#time,
      hasWaited,
      fences: fences.length > 0 ? fences : undefined,
      response,
    };
  }

  /** Follows `reserve` in the executor, which stores no lock. Returns the new record, or undefined if none is needed. */
  commit(change: KeyChange): Versions | undefined {
    const { written, receipts, response } = change;
    if (!written && !receipts && !response && !this.#hasExpired) return undefined;
    this.#applyChange(change, this.#reserved!);
    return this.toRecord(written && this.#reserved);
  }

  acquire(step: StepOf<"lock">, hasWaited: boolean): StepResult {
    const locked = this.reserve(versionsPerLock, hasWaited);
    this.lock = {
      bucketEpoch: this.#options.bucketEpoch,
      primary: step.primary,
      reserved: this.#reserved!,
      writes: undefined,
      // A commit deletes a value that has expired by then, even if the transaction only reads it.
      isReadLock: locked.state.expiresAt === 0 ? step.isReadLock : undefined,
      attempt: step.attempt,
      time: this.#time,
    };
    return resultOf("locked", locked);
  }

  decide(step: StepOf<"decide">): StepResult {
    const { decision, writes } = step;
    const lock = this.#lockOf(step);
    if (lock === undefined) return resultOf("aborted");
    if (lock.writes !== undefined)
      return resultOf("committed", undefined, decision === "abort" ? lock.writes : noWrites);
    if (decision === "abort") {
      if (!isStale(lock, this.#time)) return resultOf("pending");
      this.lock = undefined;
      return resultOf("aborted");
    }
    this.lock = { ...lock, time: this.#time, writes: decision === "commit" ? writes : undefined };
    return resultOf(decision === "commit" ? "committed" : "pending");
  }

  unlock(step: StepOf<"unlock">): StepResult {
    const lock = this.#lockOf(step);
    if (lock === undefined) return resultOf("unlocked");
    this.lock = undefined;
    this.#applyChange(step, lock.reserved);
    return resultOf("unlocked");
  }

  #applyChange({ written, receipts, response }: KeyChange, reserved: Dot): void {
    for (const { id, outcome } of receipts ?? []) this.#receipts.add(id, outcome);
    if (response !== undefined) this.#receipts.storeResponse(response, this.#time);
    if (written === undefined) return;
    this.#value = writtenValueOf(reserved, written, this.#time);
    this.#stamp = reserved;
    this.#writtenAt = this.#time;
  }

  /** A lock gets a new dot whenever it changes, so that a dot identifies its content. */
  toRecord(dot: Dot = this.#options.term.nextDot()): Versions {
    const { lock } = this;
    const { absentRevisions } = this.#options.term;
    absentRevisions.delete(stampOf(this.#stored));
    if (this.#value === undefined && dot !== this.#stamp) absentRevisions.set(dot, this.#stamp);
    const siblings = this.#value === undefined ? [] : [this.#value];
    if (lock !== undefined) {
      const value = lockRecord.encode(lock);
      siblings.push({ dot, operation: lock.attempt, time: lock.time, expiresAt: 0, value });
    }
    return recordOf(this.#stored, siblings, dot, this.#time, this.#receipts);
  }

  #lockOf({ attempt }: TransactionStep): Lock | undefined {
    return this.lock && isSameOperation(this.lock.attempt, attempt) ? this.lock : undefined;
  }
}

function resultOf(
  outcome: StepResult["outcome"],
  locked?: LockedKey,
  writes = noWrites,
): StepResult {
  return { kind: "step", outcome, locked, writes };
}
