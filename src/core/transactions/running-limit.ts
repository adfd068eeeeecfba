/**
 * Limits the transactions that a node runs at a time, because leaders do not shed steps. Their cost
 * is counted in keys.
 */

import type { Millis } from "../../model/base/ids.ts";
import { Backlog } from "./backlog.ts";
import type { Transaction } from "./transaction.ts";

const costMax = 1_024;
/** Values of this size cost as much as a key. */
const bytesPerKey = 4 << 10;
const waitingBytesMax = 128 << 20;

/** Beyond `waitingBytesMax` of values in waiting transactions, only those with small values may wait. */
export function exceedsWaitingBytes(waitingBytes: number, valueBytes: number): boolean {
  return waitingBytes >= waitingBytesMax && valueBytes > bytesPerKey;
}

export function hasLargeValues({ keyCount, valueBytes }: Transaction): boolean {
  return valueBytes > keyCount * bytesPerKey;
}

/** At most a quarter of the limit, so that one transaction that waits for a lock blocks no other. */
export function costOf({ keyCount, valueBytes }: Transaction): number {
  return Math.max(keyCount, Math.min(costMax / 4, Math.ceil(valueBytes / bytesPerKey)));
}

export class RunningLimit {
  /** The transactions that wait only for this limit. */
  ready = new Backlog();
  readonly #share: { readonly value: number };
  #lastDurationMs: Millis = 0;
  #runningCost = 0;
  /** The cost of the groups that have ended in the current turn of `ready`. */
  #endedCost = 0;

  constructor(share: { readonly value: number } = { value: 1 }) {
    this.#share = share;
  }

  get freeCost(): number {
    // One group may exceed the share.
    return this.#runningCost === 0 ? costMax : this.#share.value * costMax - this.#runningCost;
  }

  /** True if the transaction waits because the node is busy, and not because its keys are. */
  delays(transaction: Transaction): boolean {
    const isFull = this.#runningCost + this.ready.size > (this.#share.value * costMax) / 2;
    return isFull && this.ready.has(transaction);
  }

  /** True if the wait for this limit has left too little time, so that the commit could time out. */
  isTooLateFor(now: Millis, transaction: Transaction): boolean {
    const neededMs = Math.min(2 * this.#lastDurationMs, transaction.command.deadlineMs / 2);
    return now + neededMs > transaction.lockDeadlineAt && this.delays(transaction);
  }

  markReady(transaction: Transaction): void {
    this.ready.add(transaction, costOf(transaction) / costMax);
  }

  onStart(cost: number): void {
    this.#runningCost += cost;
  }

  onEnd(cost: number, durationMs: Millis): void {
    this.#runningCost -= cost;
    this.#lastDurationMs = durationMs;
    if (this.ready.size > 0) this.#endedCost += cost;
    if (this.#endedCost <= costMax) return;
    this.#endedCost -= costMax;
    this.ready.recordTurn(durationMs);
  }

  /** Call when no transaction waits. The turns of a past overload do not predict the next one. */
  forgetTurns(): void {
    if (this.#endedCost > 0) [this.ready, this.#endedCost] = [new Backlog(), 0];
  }
}
