/**
 * Serializes read-modify-write tasks per key, in FIFO order. A key's records stay cached while it
 * has queued tasks or pending writes, so a task can build on earlier writes without waiting for the
 * disk.
 */

import { append } from "../core/base/append.ts";
import type { Hash, NodeId } from "../core/base/ids.ts";
import { isSameKey, type Key } from "../core/base/key.ts";
import { NumberTable } from "../core/base/number-table.ts";
import type { Versions } from "../core/versions/versions.ts";
import { ClusterError } from "../errors.ts";
import { selfTarget } from "./keyspace.ts";
import type { PendingCommit } from "./pending-writes.ts";

/** A key's cached record: local data if `target` is `selfTarget`, else a hint for node `target`. */
export interface CachedRecord {
  readonly target: NodeId;
  /** A data record omits the metadata below the swept watermark (swept-watermarks.ts). */
  versions: Versions;
  /** The digest of `versions`. Undefined if the record is absent. */
  digest: Hash | undefined;
  /** The record's encoded size, or 0 if the record is absent. */
  bytes: number;
  /** The latest write of this record since it was cached. */
  pendingWrite: PendingCommit | undefined;
  /** The latest write of this record's index entry since it was cached. */
  indexWrite: PendingCommit | undefined;
}

/** A read-modify-write of one key. Tasks of the same key run one at a time. */
export interface KeyTask {
  readonly key: Key;
  /**
   * The records to load: `selfTarget` for the data record, or a node ID for a hint to that node.
   */
  readonly targets: readonly NodeId[];
  /** True if the engine has no data record of the key, which saves the read if the key is idle. */
  readonly isAbsent?: boolean;
  /** Called when the task is first in the queue and the records of `targets` are loaded. */
  run(state: KeyState): void;
  fail(error: unknown): void;
}

export type RecordState = Omit<CachedRecord, "target" | "pendingWrite" | "indexWrite">;

export interface KeyQueueDeps {
  /** Reads a record from the engine. An error here or in `decode` fails the current task. */
  fetch(key: Key, target: NodeId): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  decode(key: Key, target: NodeId, record: Uint8Array | undefined): RecordState;
  /** Replaces the cached state with the engine's state after a failed write. */
  reconcile(key: Key, cached: CachedRecord, actual: RecordState): void;
}

const queuedTasksMax = 65_536;
const queuedTasksPerKeyMax = 1_024;

export class KeyQueue {
  readonly #deps: KeyQueueDeps;
  /** The state of each active key, indexed by the low 32 bits of the key's hash. */
  readonly #keyStates = new NumberTable<KeyState>();
  #queuedTaskCount = 0;
  #idleWaiters: (() => void)[] = [];

  constructor(deps: KeyQueueDeps) {
    this.#deps = deps;
  }

  add(task: KeyTask): void {
    const state = this.#stateOf(task.key);
    if (this.#queuedTaskCount >= queuedTasksMax || state.tasks.length >= queuedTasksPerKeyMax) {
      const message = "too many writes are waiting for the disk; retry later";
      task.fail(new ClusterError("OVERLOADED", message));
      this.#evictIfIdle(state);
      return;
    }
    if (task.isAbsent === true && state.isIdle && state.records.length === 0)
      this.#cache(state, selfTarget, undefined);
    this.#queuedTaskCount += 1;
    state.tasks = append(state.tasks, task);
    this.#runTasks(state);
  }

  /** Keeps the key cached until the write completes. */
  trackWrite(state: KeyState, cached: CachedRecord, pendingWrite: PendingCommit): void {
    cached.pendingWrite = pendingWrite;
    state.writesInFlight += 1;
    pendingWrite.onComplete((failure) => this.#onWriteComplete(state, failure));
  }

  /** Returns the state of each key that has queued tasks or pending writes. */
  activeStates(): KeyState[] {
    const states: KeyState[] = [];
    for (const low of this.#keyStates.keys())
      for (let state = this.#keyStates.get(low); state; state = state.next) states.push(state);
    return states;
  }

  /** Resolves when there are no queued tasks or pending writes. */
  idle(): Promise<void> {
    if (this.#keyStates.size === 0) return Promise.resolve();
    return new Promise((resolve) => this.#idleWaiters.push(resolve));
  }

  /** Returns the key's state, and creates it if the key is idle. */
  #stateOf(key: Key): KeyState {
    let state = this.#keyStates.get(key.low);
    if (state === undefined) {
      state = new KeyState(key);
      this.#keyStates.add(key.low, state);
    }
    while (!isSameKey(state.key, key)) {
      state.next ??= new KeyState(key);
      state = state.next;
    }
    return state;
  }

  #runTasks(state: KeyState): void {
    if (state.isLoading) return;
    if (state.needsReload) {
      if (state.writesInFlight === 0) void this.#reload(state);
      return;
    }
    while (state.tasks.length > 0) {
      const task = state.tasks[0]!;
      try {
        if (!this.#loadRecords(state, task.targets)) return;
      } catch (error) {
        this.#failFirstTask(state, error);
        continue;
      }
      this.#queuedTaskCount -= 1;
      state.tasks.shift();
      try {
        task.run(state);
      } catch (error) {
        task.fail(error);
      }
    }
    this.#evictIfIdle(state);
  }

  /** Returns false if a read waits for the disk. The key's tasks then resume when it ends. */
  #loadRecords(state: KeyState, targets: readonly NodeId[]): boolean {
    for (const target of targets) {
      if (state.isLoaded(target)) continue;
      const record = this.#deps.fetch(state.key, target);
      if (record instanceof Promise) {
        void this.#resumeAfterRead(state, target, record);
        return false;
      }
      this.#cache(state, target, record);
    }
    return true;
  }

  async #resumeAfterRead(
    state: KeyState,
    target: NodeId,
    read: Promise<Uint8Array | undefined>,
  ): Promise<void> {
    state.isLoading = true;
    try {
      this.#cache(state, target, await read);
    } catch (error) {
      this.#failFirstTask(state, error);
    }
    state.isLoading = false;
    this.#runTasks(state);
  }

  #cache(state: KeyState, target: NodeId, record: Uint8Array | undefined): void {
    const { versions, digest, bytes } = this.#deps.decode(state.key, target, record);
    const cached = {
      target,
      versions,
      digest,
      bytes,
      pendingWrite: undefined,
      indexWrite: undefined,
    };
    state.records = append(state.records, cached);
  }

  /** Fails the key's first queued task after a read error. The next task retries the read. */
  #failFirstTask(state: KeyState, error: unknown): void {
    this.#queuedTaskCount -= 1;
    state.tasks.shift()?.fail(error);
  }

  #onWriteComplete(state: KeyState, failure: unknown): void {
    state.writesInFlight -= 1;
    // Cached records may include the failed write, so reload the key before running more tasks.
    if (failure !== undefined) state.needsReload = true;
    if (state.needsReload) this.#runTasks(state);
    else this.#evictIfIdle(state);
  }

  /** Reconciles a key's cached records with the engine after a failed write. Never rejects. */
  async #reload(state: KeyState): Promise<void> {
    state.isLoading = true;
    for (const cached of state.records) {
      try {
        const record = await this.#deps.fetch(state.key, cached.target);
        this.#deps.reconcile(
          state.key,
          cached,
          this.#deps.decode(state.key, cached.target, record),
        );
      } catch {
        // The engine is closed or corrupt. The next task that loads this record gets the error.
      }
    }
    state.records.length = 0;
    state.needsReload = false;
    state.isLoading = false;
    this.#runTasks(state);
  }

  #evictIfIdle(state: KeyState): void {
    if (!state.isIdle) return;
    const others = unlink(this.#keyStates.take(state.key.low), state);
    if (others !== undefined) this.#keyStates.add(state.key.low, others);
    if (this.#keyStates.size > 0 || this.#idleWaiters.length === 0) return;
    for (const resolve of this.#idleWaiters.splice(0)) resolve();
  }
}

/** Removes `state` from a linked list and returns the list's new head. */
function unlink(head: KeyState | undefined, state: KeyState): KeyState | undefined {
  if (head === state) return state.next;
  for (let other = head; other !== undefined; other = other.next) {
    if (other.next === state) other.next = state.next;
  }
  return head;
}

/** The cached records and queued tasks of a key that is being written. */
export class KeyState {
  readonly key: Key;
  /** The next active key with the same `key.low`. */
  next: KeyState | undefined = undefined;
  records: CachedRecord[] = [];
  tasks: KeyTask[] = [];
  writesInFlight = 0;
  isLoading = false;
  needsReload = false;

  constructor(key: Key) {
    this.key = key;
  }

  get isIdle(): boolean {
    return this.writesInFlight === 0 && this.tasks.length === 0 && !this.isLoading;
  }

  recordFor(target: NodeId): CachedRecord {
    for (const cached of this.records) if (cached.target === target) return cached;
    throw new Error(`the data or hint record for node ID ${target} was not loaded`);
  }

  isLoaded(target: NodeId): boolean {
    for (const cached of this.records) if (cached.target === target) return true;
    return false;
  }
}
