/**
 * Syncs WAL files and acknowledges the writes waiting for them. One sync runs at a time and covers
 * all earlier writes. WALs are synced oldest first, so writes become durable in order.
 */

import type { Clock } from "../env/clock.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { EngineError } from "../errors.ts";
import type { Segment } from "../memtable/memtable.ts";
import type { SyncLatencyMonitor } from "./sync-latency.ts";

export interface WalSyncerHost {
  /** Records that all operations below `sequence` are durable. */
  markDurable(sequence: number): void;
  durableSequence(): number;
}

interface WalSyncerDeps {
  readonly host: WalSyncerHost;
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  readonly syncLatency: SyncLatencyMonitor;
  /** Delays each sync by up to `syncDelayTurns` event-loop turns. */
  readonly groupsByTurn: boolean;
  readonly syncsInline: boolean;
  readonly onFailure: (error: EngineError) => void;
}

/**
 * Event-loop turns to wait before a delayed sync. During the wait, the process sends its queued
 * messages and reads more requests, whose writes then share the sync.
 */
const syncDelayTurns = 6;
/**
 * After this many syncs without a write during the wait or the sync, syncs start at once. A
 * single writer has no sync to share, and the empty turns would add to the CPU time of each write.
 */
const quietSyncsMin = 8;

export class WalSyncer {
  readonly #deps: WalSyncerDeps;
  /** The memtable and WAL pairs that have unsynced writes, oldest first. */
  #unsyncedSegments: Segment[] = [];
  #waiters: { readonly sequence: number; readonly deferred: Deferred }[] = [];
  #runningSync: Promise<void> | undefined;
  #quietSyncCount = 0;
  #failure: EngineError | undefined;

  constructor(deps: WalSyncerDeps) {
    this.#deps = deps;
  }

  markUnsynced(segment: Segment): void {
    if (this.#unsyncedSegments.at(-1) !== segment) this.#unsyncedSegments.push(segment);
  }

  /** Resolves `deferred` once all operations below `sequence` are durable. */
  requestSync(sequence: number, deferred: Deferred): void {
    // A sync may have failed while the caller's asynchronous WAL write was in flight.
    if (this.#failure !== undefined) {
      deferred.reject(this.#failure);
      return;
    }
    this.#waiters.push({ sequence, deferred });
    if (this.#runningSync !== undefined) this.#quietSyncCount = 0;
    this.#startSync();
  }

  get hasUnsyncedWrites(): boolean {
    return this.#unsyncedSegments.length > 0;
  }

  /** The sequence number at the end of the written WAL data. */
  get writtenSequence(): number {
    const segment = this.#unsyncedSegments.at(-1);
    if (segment === undefined) return this.#deps.host.durableSequence();
    return segment.memtable.firstSequence + segment.log.writtenBytes;
  }

  /** Resolves when no sync is running. Never rejects. */
  async waitUntilIdle(): Promise<void> {
    while (this.#runningSync !== undefined) await this.#runningSync;
  }

  /** Stops syncing a WAL once its memtable has been flushed to a table. */
  onSegmentFlushed(segment: Segment): void {
    this.#unsyncedSegments = this.#unsyncedSegments.filter((other) => other !== segment);
    this.#acknowledgeDurableWrites();
  }

  /**
   * Syncs the remaining healthy WALs after a failure. Writes that were acknowledged under
   * durability "interval" must still become durable. Never rejects.
   */
  async syncRemaining(): Promise<void> {
    await this.waitUntilIdle();
    await this.#syncInThreadPool();
  }

  /** Rejects every pending and future `requestSync`. */
  fail(error: EngineError): void {
    this.#failure ??= error.applied === "no" ? asMaybeApplied(error) : error;
    for (const waiter of this.#waiters.splice(0)) waiter.deferred.reject(this.#failure);
  }

  #startSync(): void {
    if (this.#runningSync !== undefined || this.#failure !== undefined) return;
    const { groupsByTurn, syncsInline } = this.#deps;
    if (syncsInline && !groupsByTurn && this.#maySyncBlocking()) {
      this.#syncBlocking(this.#unsyncedSegments[0]!);
      return;
    }
    const sync = groupsByTurn ? this.#syncAfterDelay() : this.#syncInThreadPool();
    this.#runningSync = sync.finally(() => {
      this.#runningSync = undefined;
      if (this.#waiters.length > 0) this.#startSync();
    });
  }

  #maySyncBlocking(): boolean {
    return this.#deps.syncLatency.isFast() && this.#unsyncedSegments.length === 1;
  }

  /** Never blocks, because a server must answer its peers and probes while its disk is stalled. */
  async #syncAfterDelay(): Promise<void> {
    const turns = this.#quietSyncCount < quietSyncsMin ? syncDelayTurns : 0;
    this.#quietSyncCount += 1;
    for (let turn = 0; turn < turns; turn += 1) await this.#deps.clock.sleep(0);
    if (this.#failure === undefined) await this.#syncInThreadPool();
  }

  #syncBlocking(segment: Segment): void {
    const upTo = this.writtenSequence;
    this.#deps.syncLatency.start();
    try {
      segment.log.syncSync();
    } catch (error) {
      this.#deps.onFailure(error as EngineError);
      return;
    } finally {
      this.#deps.syncLatency.finish();
    }
    this.#unsyncedSegments = [];
    this.#deps.host.markDurable(upTo);
    this.#acknowledgeDurableWrites();
  }

  /** Syncs the unsynced WALs, oldest first. Never rejects; errors go to `onFailure`. */
  async #syncInThreadPool(): Promise<void> {
    for (const segment of [...this.#unsyncedSegments]) {
      if (!this.#unsyncedSegments.includes(segment)) continue;
      this.#deps.syncLatency.start();
      // Read the WAL's size just before syncing it, to include writes made while older WALs were
      // syncing. Otherwise those writes might never be marked durable.
      const size = segment.log.writtenBytes;
      try {
        await segment.log.sync();
      } catch (error) {
        // Ignore the error if a flush has closed this WAL: its writes are now durable in a table.
        if (!this.#unsyncedSegments.includes(segment)) continue;
        this.#deps.onFailure(error as EngineError);
        return;
      } finally {
        this.#deps.syncLatency.finish();
      }
      if (segment.log.writtenBytes === size) {
        this.#unsyncedSegments = this.#unsyncedSegments.filter((other) => other !== segment);
      }
      // Older WALs are already synced, so every write up to this position is durable.
      this.#deps.host.markDurable(segment.memtable.firstSequence + size);
      this.#acknowledgeDurableWrites();
    }
  }

  #acknowledgeDurableWrites(): void {
    const durable = this.#deps.host.durableSequence();
    const waiting = this.#waiters;
    this.#waiters = waiting.filter((waiter) => waiter.sequence > durable);
    for (const { sequence, deferred } of waiting) {
      if (sequence > durable) continue;
      if (this.#deps.budget.shouldYield(4)) this.#deps.budget.onNextTurn(deferred.resolve);
      else deferred.resolve();
    }
  }
}

/** Copies an error with `applied: "maybe"`, for writes that reached the WAL but were not synced. */
function asMaybeApplied(cause: EngineError): EngineError {
  return new EngineError(cause.code, cause.message, { cause, applied: "maybe" });
}

/** A promise with its resolve and reject functions, used for a pending acknowledgement. */
export interface Deferred {
  readonly promise: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export function createDeferred(): Deferred {
  let resolve: () => void = () => {};
  let reject: (error: unknown) => void = () => {};
  const promise = new Promise<void>((onResolve, onReject) => {
    resolve = onResolve;
    reject = onReject;
  });
  return { promise, resolve, reject };
}
