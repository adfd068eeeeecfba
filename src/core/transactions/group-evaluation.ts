/**
 * Evaluates the transactions of a group in order. Each sees the writes of the earlier ones.
 *
 * A transaction of a group is a member. Evaluating it computes its result and its new values in
 * memory, from the values that the locks returned. Each lock reserves a range of versions, so that
 * each member writes under its own version.
 *
 * Example: a key holds 5, and members T1 and T2 each add 1. T1 sees 5 and returns 6, and T2 sees 6
 * and returns 7. The commit stores only 7, under the last version of the range. T1's result has an
 * earlier version of the range, which is never stored.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { toBinary } from "../../model/base/binary.ts";
import type { Failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { toMapKey } from "../../model/base/key.ts";
import { transactionLimits } from "../../model/base/limits.ts";
import { missingHead, nextEntriesOf } from "../../model/updates/append.ts";
import {
  checkPatchWork,
  checkValueBytes,
  oldValueBytesIn,
  type TransactionInput,
} from "../../model/updates/atomic.ts";
import { BatchWork, repliesPerBatch } from "../../model/updates/batch-work.ts";
import type { IdempotentResponse } from "../../model/updates/idempotency.ts";
import { objectOf } from "../../model/updates/patch.ts";
import type { LockedKey } from "../../model/updates/transaction-step.ts";
import { absentKey, type KeyState } from "../../model/updates/update.ts";
import { isUsed, type NewReceipt } from "../../model/updates/write-id.ts";
import { earlierKeyVersion } from "../../model/versions/ballots.ts";
import type { AtomicCommand, Result } from "../../protocol/commands.ts";
import { receiptOutcomeOf, usedIdFailure } from "../consistent/receipts.ts";
import type { LateCheck } from "../requests/late-writes.ts";
import { expirySkewMsMax, partCountOf, type Transaction } from "./transaction.ts";

/** What a transaction does, given the state of its keys. */
export interface Evaluation {
  readonly result: Result;
  /** The new states of the changed keys, by the result of `toMapKey`. Empty after a failure. */
  readonly written: ReadonlyMap<string, KeyState>;
  /** For a batch, the versions of those states. Default: each key's `nextVersion`. */
  readonly versions?: ReadonlyMap<string, string>;
  /** The key that must store the result, as the response to an idempotency key. */
  readonly responseName?: string;
}

/** Calls `done` once, possibly synchronously. */
export type Evaluate = (
  command: AtomicCommand,
  input: TransactionInput,
  done: (one: Evaluation) => void,
) => void;

export interface EvaluationDeps {
  readonly evaluate: Evaluate;
  now(): Millis;
  readonly bucketTtlMs: Millis;
  /** Whether appends need a head with a log ID. */
  readonly hasLogIds: boolean;
  /** Writes that the commit makes although no member has asked for them. */
  readonly raisedHeads: ReadonlyMap<string, KeyState> | undefined;
  /** As of the last lock, because the time that a script runs does not make its transaction late. */
  readonly lateCheck: LateCheck | undefined;
  /** The time from the request of the first lock to the reply of the last. */
  readonly lockingMs: Millis;
  checkTimeToCommit(member: Transaction): Failed | undefined;
  /** Takes a member out of the group. Without a failure, it needs a later group. */
  exclude(member: Transaction, failure: Failed | undefined): void;
}

/** Redis commands take time in proportion to their values, and a group must not block the event loop. */
const redisWorkBytesMax = 4 << 20;
/** After threads have taken this long, the remaining members wait for another group. */
const evaluationMsMax = 250;
/** Bounds the results in a commit record. */
const commitReceiptBytesMax = 512 << 10;
/** Differs from every revision that `WATCH` can have seen. */
const expiredRevision = "expired";

export class GroupEvaluation {
  /** The final states of the changed keys. */
  readonly written = new Map<string, KeyState>();
  readonly #deps: EvaluationDeps;
  readonly #keys: Map<string, LockedKey>;
  readonly #members: readonly Transaction[];
  readonly #evaluations = new Map<Transaction, Evaluation>();
  /** Saves deriving a result for its receipt, and again for its reply. */
  readonly #results = new Map<Transaction, Result>();
  /** The members whose results are stored as responses, by the keys that store them. */
  readonly #responders = new Map<string, Transaction>();
  /** The time at which the whole group takes effect. */
  readonly #now: Millis;
  readonly #endsAt: Millis;
  /** The parts of the members after the one that is being evaluated. */
  #laterPartCount: number;
  /** False if each key has one writer at most. Nothing then reads a written key, or needs another version. */
  readonly #hasInterimVersions: boolean;
  #writtenBytes = 0;
  #redisWorkBytes = 0;
  readonly #work = new BatchWork();

  /** Changes `keys` as the members write them. */
  constructor(deps: EvaluationDeps, keys: Map<string, LockedKey>, members: readonly Transaction[]) {
    this.#deps = deps;
    this.#endsAt = deps.now() + evaluationMsMax;
    this.#keys = keys;
    this.#members = members;
    this.#laterPartCount = partCountOf(members);
    const hasSharedKeys =
      members.length > 1 ||
      members.some((one) => one.operationCount > one.keys.size || one.appendCount > 0);
    this.#hasInterimVersions = this.#laterPartCount > 1 && hasSharedKeys;
    this.#now = timeOf([...keys.values()], deps.lockingMs);
    deps.raisedHeads?.forEach((state, name) => void this.written.set(name, state));
    for (const [name, key] of keys) {
      if ((key.state.expiresAt || Infinity) > this.#now) continue;
      keys.set(name, { ...key, state: absentKey, revision: expiredRevision });
      // The commit deletes the value, or a leader with a slower clock would return it again.
      this.written.set(name, absentKey);
    }
  }

  /** Calls `done` once, possibly synchronously. */
  run(done: () => void, from = 0): void {
    for (let index = from; index < this.#members.length; index++) {
      let [isEvaluated, isInThread] = [false, false];
      this.#evaluate(index, () => {
        isEvaluated = true;
        if (isInThread) this.run(done, index + 1);
      });
      isInThread = !isEvaluated;
      if (isInThread) return;
    }
    done();
  }

  hasWritten(member: Transaction): boolean {
    return isWriting(this.#evaluations.get(member)!);
  }

  /** Call after `run`. */
  resultOf(member: Transaction): Result {
    return this.#results.getOrInsertComputed(member, () => this.#withStoredVersions(member));
  }

  /** A key's last write is stored under the lock's version, which replaces its member's own here. */
  #withStoredVersions(member: Transaction): Result {
    const { result } = this.#evaluations.get(member)!;
    if (!this.#hasInterimVersions) return result;
    const withStoredVersion = (text: string, index: number): string => {
      const name = toMapKey(member.command.operations[index]!.key);
      const { revision, nextVersion } = this.#keys.get(name)!;
      return this.written.has(name) ? text.replace(revision, nextVersion) : text;
    };
    if (result.kind === "failed" && result.index !== undefined)
      return { ...result, message: withStoredVersion(result.message, result.index) };
    if (result.kind !== "atomic" || result.isReplayed) return result;
    const results = result.results.map(({ value, version, count }, index) => {
      return { value, version: version && withStoredVersion(version, index), count };
    });
    if (result.failures === undefined) return { ...result, results };
    let end = 0;
    const failures = result.failures.map((failure, part) => {
      const start = end;
      end += member.command.partSizes?.[part] ?? 0;
      if (failure?.index === undefined) return failure;
      return { ...failure, message: withStoredVersion(failure.message, start + failure.index) };
    });
    return { ...result, results, failures };
  }

  /** Returns the members' receipts by their smallest keys. The group's primary differs between attempts. */
  receiptsOf(writers: Iterable<Transaction>): Map<string, NewReceipt[]> {
    const byKey = new Map<string, NewReceipt[]>();
    let freeBytes = commitReceiptBytesMax;
    for (const member of writers) {
      const { command } = member;
      const result = command.writeId && this.resultOf(member);
      if (result?.kind !== "atomic") continue;
      const outcome = receiptOutcomeOf(command, result, freeBytes);
      freeBytes -= outcome.length;
      const name = toMapKey(command.key);
      if (!byKey.has(name)) byKey.set(name, []);
      byKey.get(name)!.push({ id: command.writeId!, outcome });
    }
    return byKey;
  }

  responses(): Map<string, IdempotentResponse> {
    const responses = new Map<string, IdempotentResponse>();
    for (const [name, member] of this.#responders) {
      const [{ command }, result] = [member, this.resultOf(member)];
      assert(result.kind === "atomic", "a stored error is a part of the result");
      const { fingerprint } = command.idempotency!;
      responses.set(name, { fingerprint, outcome: receiptOutcomeOf(command, result) });
    }
    return responses;
  }

  #evaluate(index: number, done: () => void): void {
    const { evaluate, bucketTtlMs, checkTimeToCommit, exclude } = this.#deps;
    const member = this.#members[index]!;
    this.#laterPartCount -= member.partCount;
    const names = this.#namesOf(member);
    if (names === undefined) {
      exclude(member, undefined);
      done();
      return;
    }
    const keys = this.#keysOf(names, this.#laterPartCount);
    const oldBytes = oldValueBytesIn(keys);
    const workBytes = redisWorkBytesOf(member, keys);
    const refusal =
      checkValueBytes("old", oldBytes) ?? checkPatchWork(member.command.operations, keys);
    const isFull =
      this.#work.isFull ||
      this.#redisWorkBytes + workBytes > redisWorkBytesMax ||
      this.#deps.now() > this.#endsAt;
    // Each later group would otherwise lock the keys of the whole backlog, and evaluate only a few members.
    if (this.#work.isFull)
      member.groupSizeMax = Math.min(member.groupSizeMax, repliesPerBatch(oldBytes));
    // A later group finds the response that this one stores.
    const isRepeat =
      this.#responders.size > 0 && member.names.some((one) => this.#responders.has(one));
    if (refusal !== undefined || isRepeat || (index > 0 && isFull)) {
      exclude(member, refusal);
      done();
      return;
    }
    this.#redisWorkBytes += workBytes;
    evaluate(member.command, { keys, now: this.#now, bucketTtlMs }, (evaluation) => {
      addWorkOf(this.#work, member.command, keys, evaluation.result);
      let [newBytes, groupBytes] = [0, this.#writtenBytes];
      for (const [name, state] of evaluation.written) {
        newBytes += bytesOf(state);
        groupBytes += bytesOf(state) - bytesOf(this.written.get(name));
      }
      const late = isWriting(evaluation)
        ? (this.#checkLate(member.command, keys) ?? checkTimeToCommit(member))
        : undefined;
      const failure = checkValueBytes("new", newBytes) ?? late;
      if (failure !== undefined || groupBytes > transactionLimits.valueBytes)
        exclude(member, failure);
      else {
        this.#writtenBytes = groupBytes;
        this.#evaluations.set(member, evaluation);
        if (evaluation.responseName) this.#responders.set(evaluation.responseName, member);
        for (const [name, state] of evaluation.written) {
          this.written.set(name, state);
          if (!this.#hasInterimVersions) continue;
          this.#write(name, state, evaluation.versions?.get(name) ?? keys.get(name)!.nextVersion);
        }
      }
      done();
    });
  }

  /**
   * Returns undefined if an append needs a later group, because its log's head has expired, or an earlier
   * member has written that head or the next entry.
   */
  #namesOf({ names, appendCount, command }: Transaction): readonly string[] | undefined {
    if (appendCount === 0) return names;
    const entries = nextEntriesOf(command.operations, (head) => this.#keys.get(head)?.state);
    for (const { name, head } of entries) {
      const entry = this.#keys.get(name);
      if (entry === undefined) return undefined;
      const { state } = this.#keys.get(toMapKey(head))!;
      if (!this.#deps.hasLogIds || state === missingHead) continue;
      if (state.logId === undefined || entry.state.values.length > 0) return undefined;
    }
    return [...new Set([...names, ...entries.map(({ name }) => name)])];
  }

  /** Each member writes under its own version, from the range that the lock has reserved. */
  #keysOf(names: readonly string[], laterCount: number): ReadonlyMap<string, LockedKey> {
    if (laterCount === 0 && names.length === this.#keys.size) return this.#keys;
    const keys = new Map<string, LockedKey>();
    for (const name of names) {
      const key = this.#keys.get(name)!;
      keys.set(
        name,
        laterCount === 0
          ? key
          : { ...key, nextVersion: earlierKeyVersion(key.nextVersion, laterCount) },
      );
    }
    return keys;
  }

  #write(name: string, state: KeyState, revision: string): void {
    const { nextVersion, lockedAt, hasWaited, fences, response } = this.#keys.get(name)!;
    this.#keys.set(name, {
      state,
      revision,
      nextVersion,
      writtenAt: this.#now,
      lockedAt,
      hasWaited,
      fences,
      response,
    });
  }

  /** The caller may have given up and written one of the keys. From now on, such a write would wait. */
  #checkLate(
    { key, writeId, sent, redis, hasCallerClosed }: AtomicCommand,
    keys: ReadonlyMap<string, LockedKey>,
  ): Failed | undefined {
    const fences = writeId && keys.get(toMapKey(key))!.fences;
    if (fences && isUsed(writeId, fences)) return usedIdFailure();
    const { lateCheck } = this.#deps;
    if (sent === undefined || lateCheck === undefined) return undefined;
    let writtenAt = 0;
    for (const one of keys.values()) writtenAt = Math.max(writtenAt, one.writtenAt);
    const write = { kind: "consistent", writtenAt, hasCallerClosed: hasCallerClosed?.() } as const;
    // A Redis client sends the transaction again on a new connection.
    const mayBeResent = redis !== undefined && write.hasCallerClosed;
    const isLate = mayBeResent || lateCheck.verdict(sent, write) === "refuse";
    return isLate ? lateCheck.refusal(sent) : undefined;
  }
}

/**
 * Returns the time of the last lock, but stays before each expiry that is still far off at the key's
 * own leader. Otherwise one wrong clock would delete the values of other leaders.
 */
function timeOf(keys: readonly LockedKey[], lockingMs: Millis): Millis {
  let time = Math.max(...keys.map(({ lockedAt }) => lockedAt));
  for (const { state, lockedAt } of keys)
    if (state.expiresAt > lockedAt + lockingMs + expirySkewMsMax)
      time = Math.min(time, state.expiresAt - 1);
  return time;
}

/** Counts a key's value once for each argument that may name it. */
function redisWorkBytesOf({ command }: Transaction, keys: ReadonlyMap<string, LockedKey>): number {
  if (command.redis === undefined) return 0;
  const sizes = new Map(
    command.operations.map(({ key }) => [
      toBinary(key.bytes),
      bytesOf(keys.get(toMapKey(key))!.state),
    ]),
  );
  let bytes = 0;
  for (const { commands } of command.redis.update.transactions)
    for (const argv of commands) for (const argument of argv) bytes += sizes.get(argument) ?? 0;
  return bytes;
}

/** Counts the values that a transaction has patched, and those that its reply will carry. */
function addWorkOf(
  work: BatchWork,
  { operations }: AtomicCommand,
  keys: ReadonlyMap<string, LockedKey>,
  result: Result,
): void {
  for (const { key, update } of operations) {
    if (update?.kind !== "patch") continue;
    const [value] = keys.get(toMapKey(key))!.state.values;
    work.addParse(update.fields.length);
    if (value !== undefined) work.addCopy(value.length, objectOf(value)?.size);
  }
  if (result.kind === "atomic")
    for (const { value } of result.results) work.addReply(value?.length ?? 0);
}

function isWriting({ written, responseName }: Evaluation): boolean {
  return written.size > 0 || responseName !== undefined;
}

function bytesOf(state: KeyState | undefined): number {
  return state?.values[0]?.length ?? 0;
}
