/** Admits and runs the transactions that this node coordinates, and recovers the stale locks that it meets. */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { CallerId, Millis } from "../../model/base/ids.ts";
import { type Key, keyOf, toMapKey } from "../../model/base/key.ts";
import { deadlineMsDefault, deadlineMsMin } from "../../model/base/limits.ts";
import type { StoredLock } from "../../model/base/stuck-locks.ts";
import { resendMs } from "../../model/base/timeouts.ts";
import type { TransactionStep } from "../../model/updates/transaction-step.ts";
import {
  type AtomicCommand,
  type CommandOf,
  isReadOnly,
  type Result,
  type ResultCallback,
  type ResultOf,
  shiftSendTime,
  type UpdateCommand,
} from "../../protocol/commands.ts";
import { needsThread } from "../../redis/run.ts";
import { type Lock, versionsPerLock } from "../consistent/lock-steps.ts";
import { describeLockOutage } from "../requests/outages.ts";
import { validateCommand } from "../requests/validate.ts";
import type { WaitSample } from "../requests/waits.ts";
import { EntrySearches } from "./entry-searches.ts";
import { ExecutedTransactions, type ExecutedTransactionsDeps } from "./executed-transactions.ts";
import { Forwarding, type ForwardingDeps } from "./forwarding.ts";
import { checkBucket, type GroupDeps } from "./group.ts";
import type { Evaluate } from "./group-evaluation.ts";
import { evaluateOperations } from "./operations.ts";
import { ReadTransactions } from "./read-transactions.ts";
import { Scheduler } from "./scheduler.ts";
import { finishCommit, type StepCallback, unlock } from "./steps.ts";
import { ownLocksAmong, StuckLockRecovery } from "./stuck-locks.ts";
import { Transaction } from "./transaction.ts";

export interface TransactionsDeps extends ForwardingDeps, ExecutedTransactionsDeps {
  /** The time of the current event. */
  now(): Millis;
  /** Passes a step to its key's leader, or lists a range. May call `answer` synchronously. */
  request(now: Millis, command: UpdateCommand | CommandOf<"range">, answer: ResultCallback): void;
  readonly evaluateRedis: Evaluate;
}

export class Transactions {
  readonly #deps: TransactionsDeps;
  readonly #transactionDeps: GroupDeps;
  readonly #executed: ExecutedTransactions;
  readonly #reads: ReadTransactions;
  readonly #scheduler: Scheduler;
  readonly #forwarding: Forwarding;
  readonly #stuckLocks: StuckLockRecovery;
  readonly #searches: EntrySearches;
  #lastSequence = 0;
  #runningStepCount = 0;
  /** The callbacks of the steps that have ended. */
  #ended: (() => void)[] = [];
  /** When each lock may be recovered again. Infinity while its recovery runs. */
  readonly #recoveries = new Map<string, Millis>();

  constructor(deps: TransactionsDeps) {
    this.#deps = deps;
    this.#transactionDeps = {
      send: (key, step, timeoutMs, done) => this.#send(key, step, timeoutMs, done),
      defer: (callback) => void this.#ended.push(callback),
      evaluate: (command, input, done) => {
        if (command.redis !== undefined) deps.evaluateRedis(command, input, done);
        else done(evaluateOperations(command, input));
      },
      onContention: (names) => this.#forwarding.onContention(deps.now(), names),
      forward: (member) => this.#forwarding.forward(deps.now(), member),
      search: (member, requests) => this.#searches.add(member, requests),
      recover: (key, attempt) => this.recover(deps.now(), key, { attempt, primary: key.bytes }),
      ...deps,
    };
    this.#executed = new ExecutedTransactions(deps);
    this.#scheduler = new Scheduler(this.#transactionDeps);
    this.#stuckLocks = new StuckLockRecovery(this.#transactionDeps);
    this.#searches = new EntrySearches({
      now: deps.now,
      list: (command, done) => this.#request(command, "page", done),
      requeue: (member) => this.#scheduler.requeue(member),
    });
    this.#forwarding = new Forwarding(deps, (transaction) => this.#scheduler.add(transaction));
    this.#reads = new ReadTransactions(this.#transactionDeps, (command, progress, answer) => {
      const transaction = this.#newTransaction(
        command,
        answer,
        progress.caller,
        progress.arrivedAt,
      );
      transaction.hasWaited = progress.hasWaited;
      this.#runWithLocks(transaction);
    });
  }

  get isDrained(): boolean {
    return (
      this.#runningStepCount === 0 &&
      this.#executed.isDrained &&
      this.#scheduler.isDrained &&
      this.#searches.isDrained &&
      this.#forwarding.isDrained &&
      this.#reads.isDrained
    );
  }

  /** Calls `answer` exactly once, possibly synchronously. */
  request(now: Millis, given: AtomicCommand, reply: ResultCallback, caller: CallerId): void {
    const answer: ResultCallback = (result) =>
      reply(this.#withPauseAsCause(now, this.#withOutage(given, result)));
    const command = shiftSendTime(given, now, now);
    const { executions, ring } = this.#deps;
    const refusal =
      this.#validate(command) ??
      (executions.isActive ? checkBucket(ring().state, command.key.bucket) : undefined);
    const runAtLeaders = (): void => {
      if (isReadOnly(command)) this.#reads.request(command, answer, caller);
      else this.#runWithLocks(this.#newTransaction(command, answer, caller, now));
    };
    if (refusal !== undefined) answer(refusal);
    else if (executions.isActive) this.#executed.request(now, command, answer, runAtLeaders);
    else runAtLeaders();
  }

  /** Runs a transaction that another node has forwarded. */
  onForward(command: AtomicCommand, answer: ResultCallback, caller: CallerId): void {
    const refusal = this.#validate(command);
    if (refusal !== undefined) answer(refusal);
    else {
      const transaction = this.#newTransaction(command, answer, caller);
      transaction.isForwarded = true;
      if (!this.#scheduler.isSaturatedFor(transaction)) this.#scheduler.add(transaction);
      else
        transaction.answer(failed("OVERLOADED", "too many transactions are running; retry later"));
    }
  }

  /** Names the unreachable nodes in a timeout. A key's leader has already done so in its own errors. */
  #withOutage({ key }: AtomicCommand, result: Result): Result {
    if (result.kind !== "failed" || result.reason !== undefined) return result;
    if (result.code !== "CONFLICT" && result.code !== "WRITE_TIMEOUT") return result;
    const outage = describeLockOutage(this.#deps.ring(), this.#deps.peers, key.bucket);
    return outage === undefined ? result : { ...result, message: `${result.message}; ${outage}` };
  }

  /** A transaction that ran out of time in this node's pause has met neither contention nor an outage. */
  #withPauseAsCause(arrivedAt: Millis, result: Result): Result {
    const { loop, self } = this.#deps;
    if (result.kind !== "failed" || result.applied !== "no" || !loop.hasJustResumed(arrivedAt))
      return result;
    const isTimeout = result.code === "CONFLICT" || result.code === "QUORUM_UNAVAILABLE";
    return isTimeout
      ? failed("NOT_READY", `node ${self} was paused during the transaction; retry`)
      : result;
  }

  #validate(command: AtomicCommand): Failed | undefined {
    const { state, partitions } = this.#deps.ring();
    return validateCommand(command, { n: state.n, partitions });
  }

  #runWithLocks(transaction: Transaction): void {
    if (!this.#forwarding.forward(this.#deps.now(), transaction)) this.#scheduler.add(transaction);
  }

  /** A script runs alone, because it can take seconds. A pipeline's batch of scripts stops at a slow one. */
  #newTransaction(
    command: AtomicCommand,
    answer: ResultCallback,
    caller: CallerId,
    arrivedAt: Millis = this.#deps.now(),
  ): Transaction {
    const transaction = new Transaction(arrivedAt, ++this.#lastSequence, command, answer);
    transaction.caller = caller;
    const update = command.redis?.update;
    const mayBeSlow =
      update?.transactions.length === 1 && needsThread({ updates: [update], keys: [] });
    if (!mayBeSlow) transaction.groupSizeMax = versionsPerLock;
    return transaction;
  }

  /** Asks the primary to abort, and then finishes either outcome. */
  recover(now: Millis, key: Key, { attempt, primary }: Pick<Lock, "attempt" | "primary">): void {
    const name = `${attempt.at} ${attempt.nonce} ${toMapKey(key)}`;
    if (now < (this.#recoveries.get(name) ?? 0)) return;
    this.#recoveries.set(name, Infinity);
    const { effects } = this.#deps;
    const sender = this.#transactionDeps;
    const end = (): void => void this.#recoveries.set(name, this.#deps.now() + resendMs);
    const step = { kind: "decide", attempt, decision: "abort", writes: [] } as const;
    this.#send(keyOf(key.bucket, primary), step, deadlineMsDefault, (result) => {
      if (result.kind === "failed" || result.outcome === "pending") return end();
      effects.notice({ kind: "transaction-recovered" });
      if (result.outcome === "aborted") unlock(sender, key, attempt, undefined, end);
      else finishCommit(sender, key.bucket, attempt, result.writes, end);
    });
  }

  /** Returns those of the store's stuck locks that this node answers for. */
  ownLocksAmong(locks: readonly StoredLock[]): StoredLock[] {
    return ownLocksAmong(this.#deps, locks);
  }

  /** Handles the results of steps, and starts transactions. Call at the end of each event. */
  advance(): void {
    this.#forwarding.reportClosedCallers(this.#deps.now());
    do {
      for (const callback of this.#ended.length === 0 ? none : this.#ended.splice(0)) callback();
      this.#reads.startWaiting();
      this.#scheduler.advance();
    } while (this.#ended.length > 0);
  }

  /** The sample must already have the waits of the steps. */
  sampleWaits(sample: WaitSample): void {
    this.#reads.sampleWaits(sample);
    this.#scheduler.sampleWaits(sample);
    this.#searches.sampleWaits(sample);
  }

  tick(now: Millis): void {
    this.#executed.tick(now);
    this.#reads.tick(now);
    this.#scheduler.tick(now);
    this.#searches.tick(now);
    this.#forwarding.tick(now);
    this.#stuckLocks.tick(now);
    for (const [name, at] of this.#recoveries) if (now >= at) this.#recoveries.delete(name);
  }

  #send(key: Key, update: TransactionStep, timeoutMs: Millis, done: StepCallback): void {
    const command: UpdateCommand = {
      kind: "update",
      key,
      update,
      operation: update.attempt,
      r: undefined,
      w: undefined,
      strict: false,
      deadlineMs: Math.max(deadlineMsMin, Math.floor(timeoutMs)),
      trace: false,
    };
    this.#request(command, "step", done);
  }

  /** Calls `done` at the end of an event, with a result of the given kind or a failure. */
  #request<K extends "step" | "page">(
    command: UpdateCommand | CommandOf<"range">,
    kind: K,
    done: (result: ResultOf<K> | Failed) => void,
  ): void {
    this.#runningStepCount += 1;
    this.#deps.request(this.#deps.now(), command, (result) => {
      this.#ended.push(() => {
        assert(this.#runningStepCount > 0, "each step ends once");
        this.#runningStepCount -= 1;
        if (result.kind === kind) done(result as ResultOf<K>);
        else done(result.kind === "failed" ? result : unexpected(result));
      });
    });
  }
}

const none: readonly never[] = [];

function unexpected({ kind }: Result): Failed {
  return failed("INTERNAL", `a step has a result of kind ${kind}`, { applied: "maybe" });
}
