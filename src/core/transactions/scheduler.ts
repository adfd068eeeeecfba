/**
 * Decides when this node's transactions run, and in which groups. Each key is reserved for one group
 * at a time. The transactions that arrive meanwhile wait here, without locks, and form the next group.
 * These decisions affect only progress: the leaders' locks isolate the groups.
 */

import { type Failed, failed, overloaded } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { groupKeysMax, requestsMax, transactionLimits } from "../base/limits.ts";
import { Backlog } from "./backlog.ts";
import { Group, type GroupDeps, type GroupScheduler } from "./group.ts";
import { byArrival, keysHeldFailure, type Transaction } from "./transaction.ts";

interface Running {
  readonly startedAt: Millis;
  readonly keyCount: number;
  reserved: readonly string[];
}

/** Leaders do not shed steps, so this limits the load that one node can put on them. */
const runningKeysMax = 1_024;
/** Limits the time for which a group's evaluation blocks the event loop. */
const groupOperationsMax = 4_096;
/** A search of a key's backlog ends after this many transactions that cannot run. */
const passedMax = 64;
/** Beyond `requestsMax`, a transaction may still join backlogs of this size, as those of other keys. */
const shortBacklogMax = 64;
/** Beyond this size of waiting values, only transactions with small values may wait. */
const waitingBytesMax = 128 << 20;
const smallValueBytesMax = 4 << 10;

export class Scheduler implements GroupScheduler {
  readonly #deps: GroupDeps;
  readonly #running = new Map<Group, Running>();
  readonly #waiting = new Set<Transaction>();
  /** Keys are named by the result of `toMapKey`. */
  readonly #reserved = new Set<string>();
  readonly #backlogs = new Map<string, Backlog>();
  /** The keys whose last lock failed or took long. */
  readonly #stalled = new Set<string>();
  /** The keys for which a transaction may have become able to start. */
  readonly #changed = new Set<string>();
  /** The transactions that wait only for `runningKeysMax`. */
  #ready = new Backlog();
  #waitingBytes = 0;
  #runningKeyCount = 0;
  /** The keys of the groups that have ended in the current turn of `#ready`. */
  #endedKeyCount = 0;

  constructor(deps: GroupDeps) {
    this.#deps = deps;
  }

  get isDrained(): boolean {
    return this.#waiting.size + this.#running.size === 0;
  }

  /** True while transactions wait for the limit on running keys. */
  get isSaturated(): boolean {
    return this.#ready.size > 0;
  }

  add(transaction: Transaction): void {
    const isReady = this.#mayTakeKeys(transaction, transaction);
    if (isReady && this.#ready.size === 0 && this.#hasRoomFor(transaction)) {
      this.#start([transaction], transaction.names.length);
      return;
    }
    const refusal = this.#checkWait(transaction, isReady);
    if (refusal !== undefined) transaction.answer(refusal);
    else {
      this.#enqueue(transaction);
      if (isReady) this.#markReady(transaction);
    }
  }

  /** Starts the groups that can run. */
  advance(): void {
    do {
      if (this.#changed.size > 0) this.#findReady();
      while (this.#ready.size > 0) {
        const first = this.#ready.first!;
        if (!this.#hasRoomFor(first)) break;
        if (!this.#mayTakeKeys(first, first)) {
          this.#ready.delete(first);
          this.#markChanged(first.names);
        } else if (!this.#failIfOutOfTime(first)) this.#startGroupOf(first);
      }
    } while (this.#changed.size > 0);
  }

  tick(now: Millis): void {
    for (const group of this.#running.keys()) group.tick(now);
    for (const one of this.#waiting) if (now >= one.lockDeadlineAt) this.#failIfOutOfTime(one);
    if (this.#endedKeyCount > 0 && this.#waiting.size === 0)
      [this.#ready, this.#endedKeyCount] = [new Backlog(), 0];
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

  setStalled(names: readonly string[], isStalled: boolean): void {
    for (const name of names) {
      if (isStalled === this.#stalled.has(name)) continue;
      if (!isStalled) this.#stalled.delete(name);
      else if (this.#reserved.has(name) || this.#backlogs.has(name)) this.#stalled.add(name);
      this.#markChanged(this.#backlogs.get(name)?.first?.names ?? []);
    }
  }

  onEnd(group: Group): void {
    const { keyCount, startedAt } = this.#running.get(group)!;
    this.release(group, []);
    this.#running.delete(group);
    this.#runningKeyCount -= keyCount;
    if (this.#ready.size > 0) this.#endedKeyCount += keyCount;
    if (this.#endedKeyCount <= runningKeysMax) return;
    this.#endedKeyCount -= runningKeysMax;
    this.#ready.recordTurn(this.#deps.now() - startedAt);
  }

  #checkWait(transaction: Transaction, isReady: boolean): Failed | undefined {
    const now = this.#deps.now();
    let longest = this.#ready.size;
    for (const name of isReady ? [] : transaction.names) {
      const backlog = this.#backlogs.get(name);
      if (backlog?.isTooLongFor(now, transaction)) return backlogFailure(backlog, transaction);
      longest = Math.max(longest, backlog?.size ?? 0);
    }
    const isFull =
      (this.#waitingBytes >= waitingBytesMax && transaction.valueBytes > smallValueBytesMax) ||
      this.#waiting.size >= (longest > shortBacklogMax ? 1 : 2) * requestsMax;
    return isFull || this.#ready.isTooLongFor(now, transaction)
      ? this.#overloadedError()
      : undefined;
  }

  #enqueue(transaction: Transaction): void {
    const { names, groupSizeMax, operationCount } = transaction;
    const newNames = names.filter((name) => !this.#backlogs.has(name));
    const share = Math.max(
      1 / groupSizeMax,
      Math.min(1, operationCount / groupOperationsMax),
      newNames.length / groupKeysMaxOf(transaction),
    );
    for (const name of newNames) this.#backlogs.set(name, new Backlog());
    for (const name of names) this.#backlogs.get(name)!.add(transaction, share);
    this.#waiting.add(transaction);
    this.#waitingBytes += transaction.valueBytes;
    transaction.hasWaited = true;
  }

  #dequeue(transaction: Transaction): void {
    this.#waiting.delete(transaction);
    this.#waitingBytes -= transaction.valueBytes;
    this.#ready.delete(transaction);
    for (const name of transaction.names) this.#backlogs.get(name)!.delete(transaction);
    this.#markChanged(transaction.names);
  }

  #markChanged(names: readonly string[]): void {
    for (const name of names) this.#changed.add(name);
  }

  #markReady(transaction: Transaction): void {
    this.#ready.add(transaction, transaction.names.length / runningKeysMax);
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
        const isReady = this.#ready.has(transaction) || this.#mayTakeKeys(transaction, transaction);
        if (isReady) this.#markReady(transaction);
        if (isReady || ++passedCount === passedMax) break;
      }
    }
    this.#changed.clear();
  }

  #hasRoomFor({ names }: Transaction): boolean {
    return this.#runningKeyCount + names.length <= runningKeysMax;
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

  #failIfOutOfTime(transaction: Transaction): boolean {
    const now = this.#deps.now();
    const isOutOfTime =
      now >= transaction.lockDeadlineAt ||
      this.#ready.shouldSkip(now, transaction) ||
      transaction.names.some((name) => this.#backlogs.get(name)!.shouldSkip(now, transaction));
    if (!isOutOfTime) return false;
    const isNodeBusy = this.#runningKeyCount > runningKeysMax / 2 && this.#ready.has(transaction);
    if (isNodeBusy) this.#ready.recordTimeout();
    else for (const name of transaction.names) this.#backlogs.get(name)!.recordTimeout();
    this.#dequeue(transaction);
    transaction.answer(isNodeBusy ? this.#overloadedError() : keysHeldFailure(transaction));
    return true;
  }

  /** Adds the transactions that share a key with the group, and have the same stalled keys. */
  #startGroupOf(first: Transaction): void {
    const [members, names] = [[first], new Set(first.names)];
    const stalled = this.#stalledNamesOf(first);
    const keysMax = Math.min(groupKeysMaxOf(first), runningKeysMax - this.#runningKeyCount);
    let { groupSizeMax, operationCount } = first;
    const fits = (other: Transaction): boolean =>
      members.length < other.groupSizeMax &&
      operationCount + other.operationCount <= groupOperationsMax &&
      other.names.reduce((count, name) => count + Number(!names.has(name)), names.size) <=
        keysMax &&
      this.#stalledNamesOf(other).length === stalled.length &&
      stalled.every((name) => other.keys.has(name)) &&
      this.#mayTakeKeys(other, first);
    this.#dequeue(first);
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
          operationCount += other.operationCount;
        }
      }
    }
    this.#start(members.sort(byArrival), names.size, stalled.length > 0 ? stalled : [...names]);
  }

  #start(
    members: readonly Transaction[],
    keyCount: number,
    reserved = this.#namesToReserve(members[0]!),
  ): void {
    const group = new Group(this.#deps, this, members);
    for (const name of reserved) this.#reserved.add(name);
    this.#running.set(group, { startedAt: this.#deps.now(), keyCount, reserved });
    this.#runningKeyCount += keyCount;
    group.start();
  }

  #overloadedError(): Failed {
    return overloaded(
      `${this.#waiting.size} transactions are waiting on the node; retry later`,
      50,
    );
  }
}

const noNames: readonly string[] = [];

/** A group has room for eight such transactions. Otherwise large ones that overlap would each run alone. */
function groupKeysMaxOf({ names }: Transaction): number {
  return Math.min(groupKeysMax, Math.max(transactionLimits.keys, 8 * names.length));
}

function backlogFailure({ size }: Backlog, { command }: Transaction): Failed {
  const problem = `${size} transactions are waiting for one of the keys, and need over ${command.deadlineMs} ms`;
  return failed("CONFLICT", `${problem}; retry later, or raise the timeout`);
}
