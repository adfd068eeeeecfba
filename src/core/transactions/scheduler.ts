/**
 * Decides when this node's transactions run, and in which groups. Each key is reserved for one group
 * at a time. The transactions that arrive meanwhile wait here, without locks, and form the next group.
 * These decisions affect only progress: the leaders' locks isolate the groups.
 *
 * Terms:
 * - A reservation exists only in this node's memory, unlike a lock, which a key's leader stores.
 * - A key's backlog is the queue of transactions that wait for the key (backlog.ts).
 * - A key is stalled if its last lock request failed or took long.
 * - A transaction is ready if it may take its keys, and waits only for the limit on running work
 *   (running-limit.ts).
 *
 * Example: T1 runs on keys a and b. T2, on a, and T3, on a and c, arrive and join the backlog of a.
 * T4, on d, starts at once. When T1's group releases a, T2 and T3 start as one group, which locks a
 * and c once and commits once.
 */

import { setBounded } from "../../model/base/bounded-map.ts";
import { type Failed, failed, overloaded } from "../../model/base/failure.ts";
import type { CallerId, Millis } from "../../model/base/ids.ts";
import { groupOperationsMax, groupTransactionsMax, requestsMax } from "../../model/base/limits.ts";
import { retryMs } from "../../model/base/timeouts.ts";
import { groupKeysMaxFor } from "../../model/updates/atomic.ts";
import { CallerCounts } from "../base/caller-counts.ts";
import type { WaitSample } from "../requests/waits.ts";
import { Backlog } from "./backlog.ts";
import { Group, type GroupDeps, type GroupScheduler } from "./group.ts";
import { LimitShare } from "./limit-share.ts";
import { costOf, exceedsWaitingBytes, hasLargeValues, RunningLimit } from "./running-limit.ts";
import { byArrival, keysHeldFailure, type Transaction } from "./transaction.ts";

interface Running {
  readonly startedAt: Millis;
  readonly limit: RunningLimit;
  readonly cost: number;
  reserved: readonly string[];
  /** The keys that it has released before its commit. */
  readonly committing: string[];
}

/** A search of a key's backlog ends after this many transactions that cannot run. */
const passedMax = 64;
/** Beyond `requestsMax`, a transaction may still join backlogs of this size, as those of other keys. */
const shortBacklogMax = 64;

export class Scheduler implements GroupScheduler {
  readonly #deps: GroupDeps;
  readonly #running = new Map<Group, Running>();
  readonly #waiting = new Set<Transaction>();
  readonly #callers = new CallerCounts();
  /** When each caller's last group started. */
  readonly #servedAt = new Map<CallerId, Millis>();
  /** The transactions of light callers that found their keys free. They pass those that wait for a limit. */
  readonly #light = new Set<Transaction>();
  /** Keys are named by the result of `toMapKey`. */
  readonly #reserved = new Set<string>();
  /** The group that has last released each key before its commit, until that group ends. */
  readonly #committing = new Map<string, Group>();
  readonly #backlogs = new Map<string, Backlog>();
  /** The keys whose last lock failed or took long. */
  readonly #stalled = new Set<string>();
  /** The keys for which a transaction may have become able to start. */
  readonly #changed = new Set<string>();
  readonly #share = new LimitShare();
  /** Transactions with large values have their own limit, so that the others never queue behind them. */
  readonly #limits = [new RunningLimit(this.#share), new RunningLimit()] as const;
  #waitingBytes = 0;

  constructor(deps: GroupDeps) {
    this.#deps = deps;
  }

  get isDrained(): boolean {
    return this.#waiting.size + this.#running.size === 0;
  }

  /** True while transactions of this size wait for their limit. */
  isSaturatedFor(transaction: Transaction): boolean {
    return this.#limitOf(transaction).ready.size > 0;
  }

  add(transaction: Transaction): void {
    const isReady = this.#mayTakeKeys(transaction, transaction);
    if (isReady && !this.isSaturatedFor(transaction) && this.#hasRoomFor(transaction)) {
      this.#start(transaction, [transaction], transaction.keyCount);
      return;
    }
    const isLight = isReady && this.#callers.isLight(transaction.caller);
    const refusal = this.#checkWait(transaction, isReady, isLight);
    if (refusal !== undefined) transaction.answer(refusal);
    else {
      this.#enqueue(transaction);
      if (isLight) this.#light.add(transaction);
      if (isReady) this.#limitOf(transaction).markReady(transaction);
    }
  }

  /** Starts the groups that can run. */
  advance(): void {
    do {
      if (this.#changed.size > 0) this.#findReady();
      for (const { ready } of this.#limits) this.#startReady(ready);
    } while (this.#changed.size > 0);
  }

  #startReady(ready: Backlog): void {
    while (ready.size > 0) {
      const first = this.#firstLightIn(ready) ?? this.#nextInTurn(ready);
      if (!this.#hasRoomFor(first)) return;
      if (!this.#mayTakeKeys(first, first)) {
        ready.delete(first);
        this.#markChanged(first.names);
      } else if (!this.#failIfOutOfTime(first)) this.#startGroupOf(first);
    }
  }

  #firstLightIn(ready: Backlog): Transaction | undefined {
    for (const transaction of this.#light) if (ready.has(transaction)) return transaction;
    return undefined;
  }

  /** Callers take turns. In arrival order, a client could get no reply for a whole timeout. */
  #nextInTurn(ready: Backlog): Transaction {
    let [next, earliest, passedCount] = [ready.first!, Infinity, 0];
    for (const one of ready.oldestFirst()) {
      if (one.arrivedAt >= earliest || passedCount++ === passedMax) break;
      const since = Math.max(one.arrivedAt, this.#servedAt.get(one.caller) ?? 0);
      if (since < earliest) [next, earliest] = [one, since];
    }
    return next;
  }

  tick(now: Millis): void {
    this.#share.tick(this.#deps.loop, this.#limits[0].ready.size > 0);
    for (const group of this.#running.keys()) group.tick(now);
    for (const one of this.#waiting) {
      if (now >= one.lockDeadlineAt) this.#failIfOutOfTime(one);
      else if (one.partCount > 1) this.#refuseIfStalled(one);
    }
    if (this.#waiting.size === 0) for (const limit of this.#limits) limit.forgetTurns();
  }

  sampleWaits(sample: WaitSample): void {
    for (const group of this.#running.keys()) group.sampleWaits(sample);
    for (const one of this.#waiting)
      sample.set(one.command, sample.here(this.#limitOf(one).ready.has(one) ? "queue" : "lock"));
  }

  requeue(member: Transaction): void {
    this.#enqueue(member);
    this.#markChanged(member.names);
  }

  release(group: Group, kept: readonly string[]): void {
    const running = this.#running.get(group)!;
    running.reserved = running.reserved.filter((name) => {
      if (kept.includes(name)) return true;
      this.#reserved.delete(name);
      const backlog = this.#backlogs.get(name);
      backlog?.recordTurn(this.#deps.now() - running.startedAt);
      if (backlog === undefined) this.#stalled.delete(name);
      else this.#changed.add(name);
      return false;
    });
  }

  releaseBeforeCommit(group: Group, primary: string): void {
    const { reserved, committing } = this.#running.get(group)!;
    committing.push(...reserved);
    for (const name of reserved) this.#committing.set(name, group);
    this.release(group, [primary]);
  }

  mayBeCommitting(names: readonly string[]): boolean {
    return this.#committing.size > 0 && names.some((name) => this.#committing.has(name));
  }

  setStalled(names: readonly string[], isStalled: boolean): void {
    for (const name of names) {
      if (isStalled === this.#stalled.has(name)) continue;
      if (!isStalled) this.#stalled.delete(name);
      else if (this.#reserved.has(name) || this.#backlogs.has(name)) this.#stalled.add(name);
      this.#markChanged(this.#backlogs.get(name)?.first?.names ?? []);
    }
  }

  onEnd(group: Group): void {
    const { limit, cost, startedAt, committing } = this.#running.get(group)!;
    for (const name of committing)
      if (this.#committing.get(name) === group) this.#committing.delete(name);
    this.release(group, []);
    this.#running.delete(group);
    limit.onEnd(cost, this.#deps.now() - startedAt);
  }

  #checkWait(transaction: Transaction, isReady: boolean, isLight: boolean): Failed | undefined {
    const now = this.#deps.now();
    const { ready } = this.#limitOf(transaction);
    let longest = isLight ? 0 : ready.size;
    for (const name of isReady ? [] : transaction.names) {
      const backlog = this.#backlogs.get(name);
      if (backlog?.isTooLongFor(now, transaction)) return backlogFailure(backlog, transaction);
      longest = Math.max(longest, backlog?.size ?? 0);
    }
    const isFull =
      exceedsWaitingBytes(this.#waitingBytes, transaction.valueBytes) ||
      this.#waiting.size >= (longest > shortBacklogMax ? 1 : 2) * requestsMax;
    const isTooLong = !isLight && ready.isTooLongFor(now, transaction);
    return isFull || isTooLong ? this.#overloadedError() : undefined;
  }

  #enqueue(transaction: Transaction): void {
    const { names, groupSizeMax, operationCount, partCount, appendCount } = transaction;
    const newNames = names.filter((name) => !this.#backlogs.has(name));
    const share = Math.max(
      1 / groupSizeMax,
      partCount / groupTransactionsMax,
      Math.min(1, operationCount / groupOperationsMax),
      (newNames.length + appendCount) / groupKeysMaxFor(transaction.keyCount),
    );
    for (const name of newNames) this.#backlogs.set(name, new Backlog());
    for (const name of names) this.#backlogs.get(name)!.add(transaction, share);
    this.#waiting.add(transaction);
    this.#callers.add(transaction.caller);
    this.#waitingBytes += transaction.valueBytes;
    transaction.hasWaited = true;
  }

  #dequeue(transaction: Transaction): void {
    this.#waiting.delete(transaction);
    this.#light.delete(transaction);
    this.#callers.remove(transaction.caller);
    this.#waitingBytes -= transaction.valueBytes;
    this.#limitOf(transaction).ready.delete(transaction);
    for (const name of transaction.names) this.#backlogs.get(name)!.delete(transaction);
    this.#markChanged(transaction.names);
  }

  #markChanged(names: readonly string[]): void {
    for (const name of names) this.#changed.add(name);
  }

  #limitOf(transaction: Transaction): RunningLimit {
    return this.#limits[hasLargeValues(transaction) ? 1 : 0];
  }

  /** Finds the oldest transaction that can start on each changed key, and forgets the idle keys. */
  #findReady(): void {
    for (const name of this.#changed) {
      const backlog = this.#backlogs.get(name);
      if (backlog === undefined || this.#reserved.has(name)) continue;
      if (backlog.size === 0) {
        this.#backlogs.delete(name);
        this.#stalled.delete(name);
      }
      let passedCount = 0;
      for (const transaction of backlog.oldestFirst()) {
        const limit = this.#limitOf(transaction);
        const isReady = limit.ready.has(transaction) || this.#mayTakeKeys(transaction, transaction);
        if (isReady) limit.markReady(transaction);
        if (isReady || ++passedCount === passedMax) break;
      }
    }
    this.#changed.clear();
  }

  #hasRoomFor(transaction: Transaction): boolean {
    return costOf(transaction) <= this.#limitOf(transaction).freeCost;
  }

  /**
   * Whether the group that `first` starts may take the member's keys. It passes no older transaction
   * that is due for all of its keys, so none starves, and small groups merge. It passes the others, so
   * the backlog of a hot key does not block the other keys of its transactions.
   */
  #mayTakeKeys(member: Transaction, first: Transaction): boolean {
    return this.#namesToReserve(member).every((name) => {
      if (this.#reserved.has(name)) return false;
      const oldest = this.#backlogs.get(name)?.first;
      if (oldest === undefined || oldest === member || oldest.sequence >= first.sequence)
        return true;
      const needed = this.#namesToReserve(oldest);
      return !(
        needed.includes(name) && needed.every((one) => this.#backlogs.get(one)!.isDue(oldest))
      );
    });
  }

  /** A transaction with stalled keys reserves only those, so that it delays no other key here. */
  #namesToReserve(transaction: Transaction): readonly string[] {
    const stalled = this.#stalledNamesOf(transaction);
    return stalled.length > 0 ? stalled : transaction.names;
  }

  #stalledNamesOf({ names }: Transaction): readonly string[] {
    return this.#stalled.size === 0 ? noNames : names.filter((name) => this.#stalled.has(name));
  }

  #refuseIfStalled(batch: Transaction): void {
    const refusal = batch.checkStalled(this.#stalledNamesOf(batch));
    if (refusal === undefined) return;
    this.#dequeue(batch);
    batch.answer(refusal);
  }

  #failIfOutOfTime(transaction: Transaction): boolean {
    const now = this.#deps.now();
    const limit = this.#limitOf(transaction);
    const isOutOfTime =
      now >= transaction.lockDeadlineAt ||
      limit.isTooLateFor(now, transaction) ||
      limit.ready.shouldSkip(now, transaction) ||
      transaction.names.some((name) => this.#backlogs.get(name)!.shouldSkip(now, transaction));
    if (!isOutOfTime) return false;
    const isNodeBusy = limit.delays(transaction);
    if (isNodeBusy) limit.ready.recordTimeout();
    else for (const name of transaction.names) this.#backlogs.get(name)!.recordTimeout();
    this.#dequeue(transaction);
    transaction.answer(isNodeBusy ? this.#overloadedError() : keysHeldFailure(transaction));
    return true;
  }

  /** Adds the transactions that share a key with the group, and have the same stalled keys. */
  #startGroupOf(first: Transaction): void {
    const [members, names] = [[first], new Set(first.names)];
    const stalled = this.#stalledNamesOf(first);
    const keysMax = Math.min(groupKeysMaxFor(first.keyCount), this.#limitOf(first).freeCost);
    let { groupSizeMax, operationCount, partCount, appendCount } = first;
    const fits = (other: Transaction): boolean =>
      members.length < other.groupSizeMax &&
      partCount + other.partCount <= groupTransactionsMax &&
      operationCount + other.operationCount <= groupOperationsMax &&
      other.names.reduce((count, name) => count + Number(!names.has(name)), names.size) <=
        keysMax - appendCount - other.appendCount &&
      this.#stalledNamesOf(other).length === stalled.length &&
      stalled.every((name) => other.keys.has(name)) &&
      this.#mayTakeKeys(other, first);
    this.#dequeue(first);
    setBounded(this.#servedAt, first.caller, this.#deps.now(), requestsMax);
    for (const name of names) {
      let passedCount = 0;
      for (const other of this.#backlogs.get(name)!.oldestFirst()) {
        if (members.length >= groupSizeMax || passedCount === passedMax) break;
        if (!fits(other)) passedCount += 1;
        else if (!this.#failIfOutOfTime(other)) {
          this.#dequeue(other);
          members.push(other);
          for (const one of other.names) names.add(one);
          groupSizeMax = Math.min(groupSizeMax, other.groupSizeMax);
          partCount += other.partCount;
          appendCount += other.appendCount;
          operationCount += other.operationCount;
        }
      }
    }
    this.#start(
      first,
      members.sort(byArrival),
      names.size + appendCount,
      stalled.length > 0 ? stalled : [...names],
    );
  }

  #start(
    first: Transaction,
    members: readonly Transaction[],
    keyCount: number,
    reserved = this.#namesToReserve(first),
  ): void {
    const group = new Group(this.#deps, this, members);
    for (const name of reserved) this.#reserved.add(name);
    const [limit, cost] = [this.#limitOf(first), Math.max(keyCount, costOf(first))];
    this.#running.set(group, {
      startedAt: this.#deps.now(),
      limit,
      cost,
      reserved,
      committing: [],
    });
    limit.onStart(cost);
    group.start();
  }

  #overloadedError(): Failed {
    return overloaded(`${this.#waiting.size} transactions are waiting; retry later`, retryMs);
  }
}

const noNames: readonly string[] = [];

function backlogFailure({ size }: Backlog, { command }: Transaction): Failed {
  const problem = `${size} transactions are waiting for one of the keys, and need over ${command.deadlineMs} ms`;
  return failed("CONFLICT", `${problem}; retry later, or raise the timeout`);
}
