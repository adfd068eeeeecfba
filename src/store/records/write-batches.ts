/**
 * Runs batches of read-modify-writes in order of arrival. A batch starts all its reads at once,
 * changes its records in one synchronous loop, and then waits for the engine's group commit.
 * A read that waits for a slow disk delays the later batches, whose own reads run meanwhile.
 */

import { ClusterError } from "../../errors.ts";
import type { NodeId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { selfTarget } from "../encoding/keyspace.ts";
import type { PendingCommit } from "./pending-writes.ts";
import type { CachedRecord, RecordWrite } from "./record-cache.ts";
import type { RecordStore } from "./record-store.ts";

export interface BatchItem {
  readonly key: Key;
  /** The nodes whose hints to change. If omitted or empty, the item changes the data record. */
  readonly targets?: readonly NodeId[];
}

export interface WriteBatch {
  readonly items: readonly BatchItem[];
  /** True for each item whose data record the engine is known to lack. */
  readonly isAbsent?: readonly boolean[] | undefined;
  /**
   * Changes an item's records with `RecordStore.write`, and may throw. Returns whether the item
   * depends on the records' latest writes, as it does if they already hold its change.
   */
  apply(index: number, records: readonly CachedRecord[]): boolean;
  /** Called at most once per item. `write` is undefined if the item failed before any commit. */
  onFailure(index: number, error: unknown, write?: RecordWrite): void;
  /** Called when every item has failed or is durable. */
  onDone(failed: ReadonlySet<number> | undefined): void;
}

interface RunningBatch {
  readonly batch: WriteBatch;
  /** The pinned records of each item. */
  readonly records: readonly (readonly CachedRecord[])[];
  failed: Set<number> | undefined;
  /** The commits to wait for, plus one until the loop ends. */
  waitCount: number;
}

/** A group commit, with its writes and the index of each write's item. */
interface AwaitedCommit {
  readonly commit: PendingCommit;
  readonly writes: RecordWrite[];
  readonly indexes: number[];
}

const queuedItemsMax = 65_536;

export class WriteBatches {
  readonly #store: RecordStore;
  readonly #queue: RunningBatch[] = [];
  #queuedItemCount = 0;
  #unfinishedCount = 0;
  readonly #idleWaiters: (() => void)[] = [];

  constructor(store: RecordStore) {
    this.#store = store;
  }

  /** May call the batch's methods synchronously. */
  run(batch: WriteBatch): void {
    if (this.#queuedItemCount >= queuedItemsMax || this.#store.isEngineOverrun) {
      const message = "too many writes are waiting for the disk; retry later";
      const error = new ClusterError("OVERLOADED", message);
      for (const index of batch.items.keys()) batch.onFailure(index, error);
      batch.onDone(new Set(batch.items.keys()));
      return;
    }
    const { cache } = this.#store;
    const records = batch.items.map(({ key, targets }, index) =>
      targets === undefined || targets.length === 0
        ? [cache.pin(key, selfTarget, batch.isAbsent?.[index] === true)]
        : targets.map((target) => cache.pin(key, target, false)),
    );
    this.#unfinishedCount += 1;
    this.#queuedItemCount += records.length;
    this.#queue.push({ batch, records, failed: undefined, waitCount: 1 });
    if (this.#queue.length === 1) this.#runQueued();
  }

  /** Resolves when no batch is queued or waits for a commit. */
  idle(): Promise<void> {
    if (this.#unfinishedCount === 0) return Promise.resolve();
    return new Promise((resolve) => this.#idleWaiters.push(resolve));
  }

  #runQueued(): void {
    for (let first = this.#queue[0]; first !== undefined; first = this.#queue[0]) {
      const waits = waitsOf(first);
      if (waits !== undefined) {
        void Promise.allSettled(waits).then(() => this.#runQueued());
        return;
      }
      this.#apply(first);
      this.#queue.shift();
      this.#queuedItemCount -= first.records.length;
    }
  }

  #apply(running: RunningBatch): void {
    const awaited: AwaitedCommit[] = [];
    let last: AwaitedCommit | undefined;
    for (let index = 0; index < running.records.length; index++) {
      const records = running.records[index]!;
      if (!this.#applyItem(running, index, records)) continue;
      for (const { lastWrite } of records) {
        if (lastWrite === undefined) continue;
        if (last?.commit !== lastWrite.commit) {
          last = { commit: lastWrite.commit, writes: [], indexes: [] };
          awaited.push(last);
        }
        last.writes.push(lastWrite);
        last.indexes.push(index);
      }
    }
    running.waitCount += awaited.length;
    for (const { commit, writes, indexes } of awaited) {
      commit.onComplete((failure) => {
        for (const write of writes) this.#store.finishWrite(write);
        if (failure !== undefined)
          for (const [i, write] of writes.entries()) fail(running, indexes[i]!, failure, write);
        this.#endWait(running);
      });
    }
    this.#endWait(running);
  }

  #applyItem(running: RunningBatch, index: number, records: readonly CachedRecord[]): boolean {
    try {
      for (const { load } of records) if (load !== undefined && "error" in load) throw load.error;
      return running.batch.apply(index, records);
    } catch (error) {
      fail(running, index, error);
      // The item may have written one of its records.
      return true;
    }
  }

  #endWait(running: RunningBatch): void {
    running.waitCount -= 1;
    if (running.waitCount > 0) return;
    for (const records of running.records)
      for (const record of records) this.#store.cache.unpin(record);
    running.batch.onDone(running.failed);
    this.#unfinishedCount -= 1;
    if (this.#unfinishedCount === 0) for (const resolve of this.#idleWaiters.splice(0)) resolve();
  }
}

/**
 * Returns the pending reads and atomic writes of the batch's records. A write that built on an atomic one
 * could succeed although that one fails, and would then store a part of it.
 */
function waitsOf(running: RunningBatch): Promise<void>[] | undefined {
  let waits: Promise<void>[] | undefined;
  for (const records of running.records) {
    for (const { load, lastWrite } of records) {
      const wait = lastWrite?.commit.isAtomic ? lastWrite.commit.promise : load;
      if (wait === undefined || "error" in wait) continue;
      waits ??= [];
      waits.push(wait);
    }
  }
  return waits;
}

function fail(running: RunningBatch, index: number, error: unknown, write?: RecordWrite): void {
  running.failed ??= new Set();
  if (running.failed.has(index)) return;
  running.failed.add(index);
  running.batch.onFailure(index, error, write);
}
