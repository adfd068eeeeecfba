/**
 * Point reads. The search order is the active memtable, sealed memtables, level 0 newest first,
 * then one table per deeper level. The first match wins, even a tombstone. Reads are synchronous
 * unless they miss the cache while the disk is slow.
 */

import { copyOut } from "../base/copy-out.ts";
import { kindExpiring, kindTombstone } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import { copyKey, keyBuffer, loadKey } from "../base/key-buffer.ts";
import {
  absent,
  type LookupResult,
  needsDisk,
  newLookupResult,
  present,
} from "../base/lookup-result.ts";
import type { Clock } from "../env/clock.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import { type TableHandle, type TableSet, tableFor } from "../manifest/table-set.ts";
import type { Tree } from "./tree.ts";

type Value = Uint8Array | undefined;
type Key = string | Uint8Array;

/** getMany yields to the event loop if it exceeds this key count or value size. */
const keysPerSlice = 256;
const bytesPerSlice = 256 << 10;
/** Copying 4 KiB of a value counts as one unit of the event-loop budget. */
const bytesPerUnitShift = 12;
/** Shared by all synchronous lookups. Each lookup overwrites it. */
const found = newLookupResult();

export class Reader {
  readonly #tree: Tree;
  readonly #hashSeed: number;
  readonly #clock: Clock;
  readonly #turn: EventLoopBudget;
  readonly #pace: ReadLatencyMonitor;

  constructor(parts: {
    tree: Tree;
    hashSeed: number;
    clock: Clock;
    turn: EventLoopBudget;
    pace: ReadLatencyMonitor;
  }) {
    this.#tree = parts.tree;
    this.#hashSeed = parts.hashSeed;
    this.#clock = parts.clock;
    this.#turn = parts.turn;
    this.#pace = parts.pace;
  }

  getSync(key: Key, mark: SnapshotMark | undefined): Value {
    return this.#find(key, mark, undefined) === present ? this.#value(found, mark) : undefined;
  }

  /** Returns the value at call time, even if the promise resolves later. */
  get(key: Key, mark: SnapshotMark | undefined): Promise<Value> {
    const outcome = this.#find(key, mark, this.#pace);
    if (outcome === needsDisk) return this.#readSlowly([key], mark).then((values) => values[0]);
    const value = outcome === present ? this.#value(found, mark) : undefined;
    const units = value === undefined ? 1 : 1 + (value.length >>> bytesPerUnitShift);
    return this.#turn.shouldYield(units)
      ? this.#turn.resolveNextTurn(value)
      : Promise.resolve(value);
  }

  has(key: Key, mark: SnapshotMark | undefined): Promise<boolean> {
    const outcome = this.#find(key, mark, this.#pace);
    if (outcome === needsDisk) {
      return this.#readSlowly([key], mark).then((values) => values[0] !== undefined);
    }
    const answer = outcome === present && !this.#isHidden(found, mark);
    return this.#turn.shouldYield(1) ? this.#turn.resolveNextTurn(answer) : Promise.resolve(answer);
  }

  getMany(keys: readonly Key[], mark: SnapshotMark | undefined): Promise<Value[]> {
    if (keys.length > keysPerSlice) return this.#readSlowly(keys, mark);
    const values: Value[] = new Array(keys.length);
    let bytes = 0;
    for (let i = 0; i < keys.length; i++) {
      const outcome = this.#find(keys[i]!, mark, this.#pace);
      if (outcome === needsDisk || bytes > bytesPerSlice) {
        return this.#readSlowly(keys, mark, values.slice(0, i));
      }
      const value = outcome === present ? this.#value(found, mark) : undefined;
      if (value !== undefined) bytes += value.length;
      values[i] = value;
    }
    const units = 1 + (keys.length >>> 1) + (bytes >>> bytesPerUnitShift);
    const over = this.#turn.shouldYield(units);
    return over ? this.#turn.resolveNextTurn(values) : Promise.resolve(values);
  }

  /** Fills `sharedResult`, even for a tombstone. Without a latency monitor, reads may block. */
  #find(key: Key, mark: SnapshotMark | undefined, pace: ReadLatencyMonitor | undefined): number {
    const length = loadKey(key);
    const hash = hash32(keyBuffer, 0, length, this.#hashSeed);
    const tree = this.#tree;
    const end = mark === undefined ? tree.sequence : mark.sequence + 1;
    const active = tree.active.memtable;
    if (active.find(keyBuffer, length, hash, end - active.firstSequence, found)) return present;
    const sealed = tree.sealed;
    for (let i = 0; i < sealed.length; i++) {
      const memtable = sealed[i]!.memtable;
      if (memtable.find(keyBuffer, length, hash, end - memtable.firstSequence, found)) {
        return present;
      }
    }
    return findInTables(tree.set, length, hash, end - 1, pace);
  }

  #value(answer: LookupResult, mark: SnapshotMark | undefined): Value {
    if (this.#isHidden(answer, mark)) return undefined;
    return copyOut(answer.bytes, answer.at, answer.length);
  }

  #isHidden(answer: LookupResult, mark: SnapshotMark | undefined): boolean {
    if (answer.kind === kindTombstone) return true;
    if (answer.kind !== kindExpiring) return false;
    return answer.expiry <= (mark === undefined ? this.#clock.now() : mark.time);
  }

  /** Reads all keys from one view, yielding as needed. `values` holds results already read. */
  async #readSlowly(
    keys: readonly Key[],
    given: SnapshotMark | undefined,
    values: Value[] = [],
  ): Promise<Value[]> {
    const copies = keys.map(copyKey);
    const view = this.#tree.view();
    const end = given === undefined ? view.sequence : given.sequence + 1;
    const mark = { sequence: end - 1, time: given?.time ?? this.#clock.now() };
    const answer = newLookupResult();
    try {
      for (const key of copies.slice(values.length)) {
        const hash = hash32(key, 0, key.length, this.#hashSeed);
        const inMemory = view.memtables.some((memtable) =>
          memtable.find(key, key.length, hash, end - memtable.firstSequence, answer),
        );
        const value = inMemory
          ? this.#value(answer, mark)
          : await this.#inTables(view.set, key, hash, mark, answer);
        values.push(value);
        const units = 1 + ((value?.length ?? 0) >>> bytesPerUnitShift);
        if (this.#turn.shouldYield(units)) await this.#turn.resolveNextTurn(undefined);
      }
      return values;
    } finally {
      view.release();
    }
  }

  async #inTables(
    set: TableSet,
    key: Uint8Array,
    hash: number,
    mark: SnapshotMark,
    answer: LookupResult,
  ): Promise<Value> {
    const { sequence } = mark;
    for (const handle of candidates(set, key)) {
      if (handle.meta.minSequence > sequence) continue;
      const mayRead = this.#pace.allowsSyncReads();
      const table = mayRead ? handle.table() : await handle.tableSlowly();
      const quick = table.find(key, 0, key.length, hash, sequence, answer, mayRead);
      // Copy the value before any await, because the cache may evict its block.
      if (quick === present) return this.#value(answer, mark);
      if (quick === absent) continue;
      table.retain();
      try {
        const slow = await table.findSlow(key, 0, key.length, hash, sequence, answer);
        if (slow === present) return this.#value(answer, mark);
      } finally {
        table.release();
      }
    }
    return undefined;
  }
}

/** Looks up the key in `keyBuffer`. Returns `needsDisk` on a cache miss while the disk is slow. */
function findInTables(
  set: TableSet,
  length: number,
  hash: number,
  sequence: number,
  pace: ReadLatencyMonitor | undefined,
): number {
  const fresh = set.fresh;
  for (let i = 0; i < fresh.length; i++) {
    const answer = findInTable(fresh[i]!, length, hash, sequence, pace);
    if (answer !== absent) return answer;
  }
  const runs = set.runs;
  for (let i = 0; i < runs.length; i++) {
    const handle = tableFor(runs[i]!, keyBuffer, 0, length);
    if (handle === undefined) continue;
    const answer = findInTable(handle, length, hash, sequence, pace);
    if (answer !== absent) return answer;
  }
  return absent;
}

function findInTable(
  handle: TableHandle,
  length: number,
  hash: number,
  sequence: number,
  pace: ReadLatencyMonitor | undefined,
): number {
  if (handle.meta.minSequence > sequence) return absent;
  // Check per table, because a slow read of the previous table disables synchronous reads.
  const mayRead = pace === undefined || pace.allowsSyncReads();
  if (!(mayRead || handle.isOpen)) return needsDisk;
  return handle.table().find(keyBuffer, 0, length, hash, sequence, found, mayRead);
}

function candidates(set: TableSet, key: Uint8Array): TableHandle[] {
  const deeper = set.runs.map((run) => tableFor(run, key, 0, key.length));
  return [...set.fresh, ...deeper.filter((handle) => handle !== undefined)];
}
