/** The state of one attempt of a group to lock its keys and commit. */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import type { Millis } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { Latch } from "../consistent/latches.ts";
import type { AttemptId, LockedKey } from "../updates/transaction-step.ts";
import type { Transaction } from "./transaction.ts";

export class Attempt {
  readonly id: AttemptId;
  readonly startedAt: Millis;
  /** After `sortKeys`, the first is the primary. */
  keys: readonly Key[];
  names: readonly string[];
  /** The arrival of the oldest member. */
  readonly arrivedAt: Millis;
  /** The member whose deadlines are those of the steps. */
  readonly latest: Transaction;
  /** Set if the attempt commits in one phase. `locked` then has the keys as the latch has read them. */
  latch: Latch | undefined;
  readonly locked = new Map<string, LockedKey>();
  /** The keys that have refused their locks, and that the attempt continues without. */
  readonly skipped: string[] = [];
  /** The sizes of the values that were too large for their locks. */
  readonly large = new Map<string, number>();
  requestedCount = 0;
  oldValueBytes = 0;
  /** The duration of the latest lock without a wait or a ring change. A commit takes about as long. */
  stepMs: Millis = 0;
  phase: "locking" | "evaluating" | "committing" | "unlocking" | "aborted" = "locking";
  /** Infinity until the primary is locked, and while a renewal is running. */
  renewAt: Millis = Infinity;
  /** When the running locks or unlocks count as stalled. Infinity once they do. */
  stallsAt: Millis = Infinity;
  /** The members whose writes are in the commit. */
  writers: ReadonlySet<Transaction> | undefined;
  /** A commit has succeeded, or has failed but may have been stored. */
  mayBeCommitted = false;

  constructor(id: AttemptId, startedAt: Millis, members: readonly Transaction[]) {
    const keys =
      members.length === 1 ? members[0]!.keys : new Map(members.flatMap((one) => [...one.keys]));
    this.id = id;
    this.startedAt = startedAt;
    this.names = [...keys.keys()];
    this.keys = [...keys.values()];
    this.arrivedAt = members[0]!.arrivedAt;
    this.latest = members.reduce((a, b) => (b.deadlineAt > a.deadlineAt ? b : a));
  }

  /** Call before the first lock. A latch needs no order. */
  sortKeys(): void {
    const { keys, names } = this;
    const order = [...keys.keys()].sort((a, b) => compare(keys[a]!.bytes, keys[b]!.bytes));
    this.keys = order.map((index) => keys[index]!);
    this.names = order.map((index) => names[index]!);
  }

  addLocked(index: number, key: LockedKey): void {
    this.locked.set(this.names[index]!, key);
    this.oldValueBytes += key.state.values[0]?.length ?? 0;
  }

  /** The time to allow for the commit. On a busy node, it can take longer than the last lock. */
  commitMsFor({ command }: Transaction): Millis {
    return this.stepMs + Math.min(2 * this.stepMs, command.deadlineMs / 5);
  }

  /** The total size of those of the keys' values that are known. */
  valueBytesOf(names: readonly string[]): number {
    let bytes = 0;
    for (const name of names)
      bytes += this.large.get(name) ?? this.locked.get(name)?.state.values[0]?.length ?? 0;
    return bytes;
  }
}
