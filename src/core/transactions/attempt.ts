/** The state of one attempt of a group to lock its keys and commit. */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { entryKeyOf, nextEntriesOf } from "../../model/updates/append.ts";
import type { AttemptId, LockedKey, LockWrite } from "../../model/updates/transaction-step.ts";
import type { KeyState } from "../../model/updates/update.ts";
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
  readonly locked = new Map<string, LockedKey>();
  /** The keys for which the attempt requests read locks. The commit writes none of them. */
  readNames: Set<string> | undefined;
  /** The keys that have refused their locks, and that the attempt continues without. */
  readonly skipped: string[] = [];
  /** The sizes of the values that were too large for their locks. */
  readonly large = new Map<string, number>();
  /** Set by `addEntries`. The name of the log's head, for each entry that the attempt locks. */
  #headsByEntry: Map<string, string> | undefined;
  /** The entries that each member writes if all appends succeed. */
  #entriesByMember: Map<Transaction, string[]> | undefined;
  /** Whether the cluster stored log IDs when the attempt checked its heads. */
  hasLogIds = false;
  /** The heads that the commit raises to their logs' highest entries (log-heads.ts). */
  raisedHeads: Map<string, KeyState> | undefined;
  requestedCount = 0;
  /** Set if the other keys were requested during this write of the primary's lock. */
  primaryWrite: LockWrite | undefined;
  oldValueBytes = 0;
  /** The duration of the latest lock without a wait or a ring change. A commit takes about as long. */
  stepMs: Millis = 0;
  phase: "locking" | "evaluating" | "committing" | "unlocking" | "aborted" = "locking";
  /** Infinity until the primary's lock is granted, and while a renewal is running. */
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

  /** Call before the first lock. The executor needs no order. */
  sortKeys(): void {
    const { keys, names } = this;
    const order = [...keys.keys()].sort((a, b) => compare(keys[a]!.bytes, keys[b]!.bytes));
    this.keys = order.map((index) => keys[index]!);
    this.names = order.map((index) => names[index]!);
  }

  /** Whether `addEntries` has found a member that appends. */
  get hasEntries(): boolean {
    return this.#headsByEntry !== undefined;
  }

  /**
   * Adds the next entry of a log to `keys`, for each append. Call once, when the members' own keys are locked.
   * Returns the keys that are not locked yet.
   */
  addEntries(members: Iterable<Transaction>): readonly Key[] {
    const added = new Map<string, Key>();
    const lastNumbers = new Map<string, number>();
    const stateOf = (name: string) => this.locked.get(name)?.state;
    for (const member of members) {
      if (member.appendCount === 0) continue;
      const entries = nextEntriesOf(member.command.operations, stateOf, lastNumbers);
      this.#headsByEntry ??= new Map();
      this.#entriesByMember ??= new Map();
      this.#entriesByMember.set(
        member,
        entries.map(({ name }) => name),
      );
      for (const { name, head, number } of entries) {
        this.#headsByEntry.set(name, toMapKey(head));
        if (!this.locked.has(name)) added.set(name, entryKeyOf(head, number));
      }
    }
    if (added.size === 0) return [];
    this.names = [...this.names, ...added.keys()];
    this.keys = [...this.keys, ...added.values()];
    return [...added.values()];
  }

  /** Returns the heads of the logs for which an entry that `addEntries` has added already has a value. */
  headsOfTakenEntries(): Set<string> | undefined {
    let heads: Set<string> | undefined;
    for (const [name, head] of this.#headsByEntry ?? [])
      if (this.locked.get(name)?.state.values[0] !== undefined)
        heads = (heads ?? new Set()).add(head);
    return heads;
  }

  /** Returns undefined unless the attempt locks the key for an append. */
  headOf(entryName: string): string | undefined {
    return this.#headsByEntry?.get(entryName);
  }

  /** Any member that appends to a log can get any of its entries, depending on which members succeed. */
  isUsedBy(member: Transaction, name: string): boolean {
    const head = this.headOf(name);
    return member.keys.has(name) || (head !== undefined && member.appendsTo(head));
  }

  /** The keys whose values count towards the member's limit. */
  namesOf(member: Transaction): readonly string[] {
    const entries = this.#entriesByMember?.get(member);
    return entries === undefined ? member.names : [...new Set([...member.names, ...entries])];
  }

  addLocked(index: number, key: LockedKey): void {
    this.locked.set(this.names[index]!, key);
    // The leader has granted a full lock, because the commit deletes the value if it has expired.
    if (key.state.expiresAt !== 0) this.readNames?.delete(this.names[index]!);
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
