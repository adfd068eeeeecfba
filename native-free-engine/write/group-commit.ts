/**
 * Group commit. All writes of one tick form one WAL record. They become visible once it is written,
 * and are acknowledged then, or after fdatasync if requested. Writes that arrive during an
 * fdatasync share the next one, so throughput grows with concurrency.
 *
 * Overload causes write stalls, never errors. Acknowledgements are delayed in proportion to the
 * flush and compaction backlog, and writes queue in order while no memtable has space.
 */

import type { BatchOperation } from "../api.ts";
import type { Clock } from "../env/clock.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { ShortageRetries } from "../env/shortage-retries.ts";
import { type EngineError, shortageError } from "../errors.ts";
import type { Segment } from "../memtable/memtable.ts";
import { sealRecord, typeGroup, typeSeal } from "../wal/record.ts";
import { boundOf, checkBatch, copyOf, type Write, writeOf } from "./batch.ts";
import { type Deferred, defer, LogSyncs, SyncPace, type SyncSteps } from "./wal-syncer.ts";

/** Larger groups are written asynchronously. */
const blockingWriteMax = 1 << 20;
/** Bounds of one stall delay. Shorter delays accumulate, as timers have 1 ms resolution. */
const delayMsMin = 1;
const delayMsMax = 100;

/** The engine operations that group commit depends on. */
export interface CommitSteps extends SyncSteps {
  active(): Segment;
  /** Starts a new segment with space for `bytes`. Returns false if the write must stall. */
  rotate(bytes: number): boolean;
  /** Closes cached table descriptors during a shortage. */
  releaseDescriptors(): void;
  /** Makes the operations below `sequence` visible to reads. */
  publish(sequence: number): void;
  /** Write delay per byte. 0 while flushes and compactions keep up. */
  holdMsPerByte(): number;
  stalled(ms: number): void;
}

/** A queued write or batch, with copies of its keys and values. */
interface Held {
  readonly writes: readonly Write[];
  readonly bytes: number;
  readonly sync: boolean;
  readonly deferred: Deferred;
}

/** The WAL record that is being built. */
interface Group {
  readonly segment: Segment;
  readonly at: number;
  operations: number;
  /** Resolved when the record is written. `syncAck` is resolved when it is durable. */
  plain: Deferred | undefined;
  synced: Deferred | undefined;
}

export class Commit {
  readonly #steps: CommitSteps;
  readonly #clock: Clock;
  readonly #turn: EventLoopBudget;
  readonly #syncs: LogSyncs;
  readonly #retries: ShortageRetries;
  #logRetry: Promise<void> | undefined;
  #group: Group | undefined;
  #scheduled = false;
  #writing: Promise<void> | undefined;
  #syncedWrites = false;
  readonly #held: Held[] = [];
  #heldSince = 0;
  #releasing = false;
  #delayMs = 0;
  #failure: EngineError | undefined;
  /** The sync that runs after a failure, to persist the writes already acknowledged. */
  #lastSync: Promise<void> | undefined;
  /** Encoded size of all operations accepted since opening. */
  #userBytes = 0;

  constructor(parts: { steps: CommitSteps; clock: Clock; turn: EventLoopBudget }) {
    this.#steps = parts.steps;
    this.#clock = parts.clock;
    this.#turn = parts.turn;
    this.#retries = new ShortageRetries(parts.clock);
    this.#syncs = new LogSyncs({
      pace: new SyncPace(),
      onFailure: (error) => this.fail(error),
      ...parts,
    });
  }

  /** The error that permanently stopped writes, if any. */
  get failure(): EngineError | undefined {
    return this.#failure;
  }

  get userBytes(): number {
    return this.#userBytes;
  }

  /** Pending while stalled writes wait for a descriptor for the next WAL. Never rejects. */
  get logRetry(): Promise<void> | undefined {
    return this.#logRetry;
  }

  get hasHeldWrites(): boolean {
    return this.#held.length > 0;
  }

  /** Adds a put or delete to the current group. Throws synchronously on invalid input. */
  write(
    kind: number,
    key: string | Uint8Array,
    value: string | Uint8Array,
    expiry: number,
    sync: boolean,
  ): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    const bytes = boundOf(kind, key, value);
    this.#userBytes += bytes;
    if (this.#held.length > 0 || !this.#hasRoom(bytes)) {
      return this.#hold([{ kind, key, value, expiry }], bytes, sync);
    }
    const group = this.#join();
    const memtable = group.segment.memtable;
    memtable.index(memtable.encode(kind, key, value, expiry));
    group.operations += 1;
    return promiseOf(group, sync);
  }

  /** Adds a batch atomically. TTLs are counted from `now`. */
  writeBatch(batch: readonly BatchOperation[], now: number, sync: boolean): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    const writes: Write[] = [];
    let bytes = 0;
    for (const operation of batch) {
      const write = writeOf(operation, now);
      bytes += boundOf(write.kind, write.key, write.value);
      writes.push(write);
    }
    checkBatch(bytes);
    this.#userBytes += bytes;
    if (writes.length === 0) return Promise.resolve();
    if (this.#held.length > 0 || !this.#hasRoom(bytes)) return this.#hold(writes, bytes, sync);
    return this.#append(writes, sync);
  }

  /** Retries the stalled writes in order. Call this when memtable space may be available. */
  roomMade(): void {
    // Guard against reentry: `#makeRoom` can commit a group, which calls this method.
    if (this.#releasing || this.#held.length === 0) return;
    this.#releasing = true;
    for (let first = this.#held[0]; first !== undefined; first = this.#held[0]) {
      const { writes, bytes, sync, deferred } = first;
      const hasRoom = this.#failure === undefined && this.#hasRoom(bytes);
      // If that commit failed, continue the loop to reject every stalled write.
      if (!hasRoom && this.#failure === undefined) break;
      this.#held.shift();
      if (this.#failure !== undefined) deferred.reject(this.#failure);
      else this.#append(writes, sync).then(deferred.resolve, deferred.reject);
    }
    this.#releasing = false;
    if (this.#held.length === 0) this.#steps.stalled(this.#clock.elapsed() - this.#heldSince);
  }

  /**
   * Writes the open group, so that the segment can be sealed. Returns false while an asynchronous
   * write is in flight; await `waitForWrites` and try again.
   */
  flushGroup(): boolean {
    if (this.#writing !== undefined) return false;
    this.#commit();
    return this.#writing === undefined;
  }

  /** Resolves when every accepted write is in the WAL. Never rejects. */
  async settled(): Promise<void> {
    while (this.#group !== undefined || this.#writing !== undefined) {
      if (!this.flushGroup()) await this.#writing;
    }
  }

  /** Resolves when no log is being written or synced. Never rejects. */
  async idle(): Promise<void> {
    await this.settled();
    await this.#lastSync;
    await this.#syncs.idle();
  }

  get isBehind(): boolean {
    return this.#syncs.isBehind;
  }

  /** Makes everything written so far durable. */
  async syncAll(): Promise<void> {
    await this.settled();
    if (this.#failure !== undefined) throw this.#failure;
    if (!this.isBehind) return;
    const deferred = defer();
    this.#syncs.wait(this.#syncs.lastWritten, deferred);
    await deferred.promise;
  }

  /** Appends a seal record, which marks the segment's WAL as complete. */
  seal(segment: Segment): void {
    const { memtable, log } = segment;
    const at = memtable.beginRecord();
    sealRecord(memtable.arena, at, memtable.logNumber, {
      type: typeSeal,
      payloadBytes: memtable.endRecord(at),
      operations: 0,
      durableSequence: this.#steps.durableSequence(),
    });
    try {
      log.writeSync(memtable.arena, memtable.end, false);
      // Sync the seal too: recovery drops the next WAL unless this one has its full length.
      this.#syncs.written(segment);
    } catch (error) {
      this.fail(error as EngineError);
    }
  }

  /** Stops syncing the WAL of a segment that has been flushed to a table. */
  forget(segment: Segment): void {
    this.#syncs.forget(segment);
  }

  refuseHeld(error: EngineError): void {
    for (const { deferred } of this.#held.splice(0)) deferred.reject(error);
  }

  /** Rejects all pending and future writes. */
  fail(error: EngineError): void {
    this.#failure ??= error;
    const group = this.#group;
    this.#group = undefined;
    if (group !== undefined) rejectGroup(group, this.#failure);
    this.#syncs.fail(this.#failure);
    this.roomMade();
    this.#lastSync ??= this.#syncRest();
  }

  /** The WALs may still be healthy, for example after a failed flush. Never rejects. */
  async #syncRest(): Promise<void> {
    await this.settled();
    await this.#syncs.finish();
  }

  #append(writes: readonly Write[], sync: boolean): Promise<void> {
    const group = this.#join();
    const memtable = group.segment.memtable;
    const first = memtable.end;
    for (const { kind, key, value, expiry } of writes) memtable.encode(kind, key, value, expiry);
    for (let at = first; at < memtable.end; ) at = memtable.index(at);
    group.operations += writes.length;
    return promiseOf(group, sync);
  }

  #hold(writes: readonly Write[], bytes: number, sync: boolean): Promise<void> {
    // If `#makeRoom` just failed the WAL, a queued write would never be resumed.
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    if (this.#held.length === 0) this.#heldSince = this.#clock.elapsed();
    const deferred = defer();
    this.#held.push({ writes: writes.map(copyOf), bytes, sync, deferred });
    return deferred.promise;
  }

  #hasRoom(bytes: number): boolean {
    return this.#fitsMemtable(bytes) && (this.#steps.active().log.exists || this.#createLog());
  }

  /** A write cannot be removed from the memtable, so its log must be open before it is added. */
  #createLog(): boolean {
    try {
      this.#steps.active().log.create();
      this.#retries.reset();
      return true;
    } catch (shortage) {
      this.#steps.releaseDescriptors();
      this.#logRetry ??= this.#retries.wait().then((mayRetry) => {
        this.#logRetry = undefined;
        if (mayRetry) this.roomMade();
        else this.refuseHeld(shortageError(shortage));
      });
      return false;
    }
  }

  #fitsMemtable(bytes: number): boolean {
    if (this.#steps.active().memtable.fits(bytes)) return true;
    if (!this.flushGroup() || this.#failure !== undefined) return false;
    // A new memtable may start small, so grow it to fit.
    return this.#steps.rotate(bytes) && this.#steps.active().memtable.fits(bytes);
  }

  #join(): Group {
    if (this.#group === undefined) {
      const segment = this.#steps.active();
      const at = segment.memtable.beginRecord();
      this.#group = { segment, at, operations: 0, plain: undefined, synced: undefined };
    }
    if (!this.#scheduled && this.#writing === undefined) {
      this.#scheduled = true;
      queueMicrotask(this.#onMicrotask);
    }
    return this.#group;
  }

  readonly #onMicrotask = (): void => {
    this.#scheduled = false;
    if (this.#writing === undefined) this.#commit();
  };

  #commit(): void {
    const group = this.#group;
    if (group === undefined) return;
    this.#group = undefined;
    const { memtable, log } = group.segment;
    const payloadBytes = memtable.endRecord(group.at);
    sealRecord(memtable.arena, group.at, memtable.logNumber, {
      type: typeGroup,
      payloadBytes,
      operations: group.operations,
      durableSequence: this.#steps.durableSequence(),
    });
    const end = memtable.end;
    if (payloadBytes > blockingWriteMax) {
      this.#writing = log.write(memtable.arena, end).then(
        () => this.#written(group, end),
        (error: EngineError) => this.#writeFailed(group, error),
      );
      return;
    }
    try {
      log.writeSync(memtable.arena, end, this.#syncedWrites);
    } catch (error) {
      this.#writeFailed(group, error as EngineError);
      return;
    }
    this.#written(group, end);
  }

  #written(group: Group, end: number): void {
    this.#writing = undefined;
    const sequence = group.segment.memtable.firstSequence + end;
    this.#steps.publish(sequence);
    this.#syncs.written(group.segment);
    if (group.synced !== undefined) {
      this.#syncedWrites = true;
      this.#syncs.wait(sequence, group.synced);
    }
    if (group.plain !== undefined) this.#settle(group.plain, end - group.at, group.operations);
    if (this.#group !== undefined) this.#join();
    this.roomMade();
  }

  #writeFailed(group: Group, error: EngineError): void {
    this.#writing = undefined;
    this.fail(error);
    rejectGroup(group, error);
  }

  /** Acknowledges a group, with a delay during a write stall or if the turn's budget is spent. */
  #settle(deferred: Deferred, bytes: number, operations: number): void {
    // Charge the budget even when stalling: free-space checks rely on its turn start time.
    const isOver = this.#turn.shouldYield(operations);
    const hold = this.#steps.holdMsPerByte();
    this.#delayMs = hold === 0 ? 0 : this.#delayMs + bytes * hold;
    if (this.#delayMs >= delayMsMin) {
      const ms = Math.min(this.#delayMs, delayMsMax);
      this.#delayMs = 0;
      this.#steps.stalled(ms);
      // The clock never rejects.
      void this.#clock.sleep(ms).then(deferred.resolve);
      return;
    }
    if (isOver) this.#turn.onNextTurn(deferred.resolve);
    else deferred.resolve();
  }
}

function promiseOf(group: Group, sync: boolean): Promise<void> {
  if (sync) {
    group.synced ??= defer();
    return group.synced.promise;
  }
  group.plain ??= defer();
  return group.plain.promise;
}

function rejectGroup(group: Group, error: EngineError): void {
  group.plain?.reject(error);
  group.synced?.reject(error);
}
