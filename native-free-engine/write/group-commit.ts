/**
 * Group commit. All writes of one tick form one WAL record. Once the record is written, the writes
 * become visible and are acknowledged. Writes with `sync` are acknowledged only after fdatasync.
 * Writes that arrive during an fdatasync share the next one, so throughput grows with concurrency.
 *
 * Example: a program starts three puts without awaiting them, and only the third has `sync`. They
 * are appended to the memtable, and written to the WAL as one record when the tick ends. All three
 * then become visible, and the first two resolve. The third resolves after the next fdatasync.
 *
 * Overload causes write stalls, never errors. Acknowledgements are delayed in proportion to the
 * flush and compaction backlog. While no memtable has space, writes wait in a FIFO queue.
 *
 * A record that finds no disk space is rolled back, and its writes fail with DISK_FULL. Any other
 * WAL error stops writes permanently.
 */

import type { BatchOperation, BytesInput } from "../api.ts";
import { readU32 } from "../base/bytes.ts";
import { type ChangeLog, toLatin1 } from "../base/change-log.ts";
import { queueMicrotask } from "../base/real-timers.ts";
import type { Clock } from "../env/clock.ts";
import { type EventLoopBudget, log2BytesPerWorkUnit } from "../env/event-loop-budget.ts";
import { TransientRetries } from "../env/retries.ts";
import { type EngineError, isResourceShortage, transientWriteError } from "../errors.ts";
import type { Segment } from "../memtable/memtable.ts";
import { forEachOperation, keyLengthMask, keyOffset } from "../wal/operation.ts";
import { recordTypeGroup, recordTypeSeal } from "../wal/record.ts";
import {
  checkBatchSize,
  checkedOperationBytes,
  copyWriteEntry,
  toWriteEntry,
  type WriteEntry,
} from "./batch.ts";
import type { StallQueue } from "./stall-queue.ts";
import { SyncLatencyMonitor } from "./sync-latency.ts";
import { createDeferred, type Deferred, WalSyncer, type WalSyncerHost } from "./wal-syncer.ts";

/** Largest WAL record that is written synchronously. Larger records use the thread pool. */
const blockingWriteBytesMax = 1 << 20;
/** Minimum and maximum sleep for throttled writes. Delays under 1 ms carry over to later writes. */
const delayMsMin = 1;
const delayMsMax = 100;

/** The engine operations that group commit depends on. */
export interface GroupCommitHost extends WalSyncerHost {
  /** Returns the memtable and WAL file that receive new writes. */
  activeSegment(): Segment;
  /** Starts a new memtable and WAL with space for `bytes`. Returns false if writes must stall. */
  rotate(bytes: number): boolean;
  /** Removes the records from offset `end` on from the active memtable. They were never visible. */
  rollBack(end: number, error: EngineError): void;
  /** Closes cached table files when the process has run out of file descriptors. */
  releaseDescriptors(): void;
  /** Makes the operations below `sequence` visible to reads. */
  publish(sequence: number): void;
  /** Returns the delay per written byte, which is 0 while flushes and compactions keep up. */
  stallMsPerByte(): number;
}

/** A queued write or batch, with copies of its keys and values. */
interface StalledWrite {
  readonly writes: readonly WriteEntry[];
  readonly bytes: number;
  readonly sync: boolean;
  readonly deferred: Deferred;
  readonly queuedAt: number;
  /** The value of `userBytes` before this write. */
  readonly userBytesBefore: number;
}

/** The WAL record that is being built. */
interface WriteGroup {
  readonly segment: Segment;
  readonly recordOffset: number;
  operationCount: number;
  /** `writeAck` resolves when the record is written, and `syncAck` when it is durable. */
  writeAck: Deferred | undefined;
  syncAck: Deferred | undefined;
}

interface GroupCommitDeps {
  readonly host: GroupCommitHost;
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  /** Commits at the end of the event-loop turn, instead of in a microtask. */
  readonly groupsByTurn: boolean;
  readonly syncsInline: boolean;
}

export class GroupCommit {
  /** Receives the key of each write once it is visible. Set while the engine has a watch. */
  changeLog: ChangeLog | undefined;
  readonly syncLatency: SyncLatencyMonitor;
  readonly #host: GroupCommitHost;
  readonly #clock: Clock;
  readonly #eventLoopBudget: EventLoopBudget;
  readonly #groupsByTurn: boolean;
  readonly #syncer: WalSyncer;
  readonly #retries: TransientRetries;
  #walCreationRetry: Promise<void> | undefined;
  #currentGroup: WriteGroup | undefined;
  #isCommitScheduled = false;
  #pendingWalWrite: Promise<void> | undefined;
  /** The latest visible group with `sync`, and the sequence number at its end. */
  #lastSyncAck: Deferred | undefined;
  #lastSyncSequence = 0;
  readonly #stalledWrites: StalledWrite[] = [];
  #stalledSince = 0;
  #finishedStallMs = 0;
  #isResumingWrites = false;
  #accumulatedDelayMs = 0;
  #failure: EngineError | undefined;
  #hasThrownFailure = false;
  #lastRollbackError: EngineError | undefined;
  /** The sync that runs after a failure, to persist the writes already acknowledged. */
  #finalSync: Promise<void> | undefined;
  /** Encoded size of all operations accepted since opening. */
  #userBytes = 0;

  constructor(deps: GroupCommitDeps) {
    this.#groupsByTurn = deps.groupsByTurn;
    this.#host = deps.host;
    this.#clock = deps.clock;
    this.#eventLoopBudget = deps.budget;
    this.#retries = new TransientRetries(deps.clock);
    this.syncLatency = new SyncLatencyMonitor(deps.clock);
    this.#syncer = new WalSyncer({
      syncLatency: this.syncLatency,
      onFailure: (error) => this.fail(error),
      ...deps,
    });
  }

  /** The error that permanently stopped writes, if any. */
  get failure(): EngineError | undefined {
    return this.#failure;
  }

  /** Whether `throwIfFailed` has reported the failure to a caller. */
  get hasThrownFailure(): boolean {
    return this.#hasThrownFailure;
  }

  throwIfFailed(): void {
    if (this.#failure === undefined) return;
    this.#hasThrownFailure = true;
    throw this.#failure;
  }

  /** The DISK_FULL error of the latest rollback. Each rollback has its own error object. */
  get lastRollbackError(): EngineError | undefined {
    return this.#lastRollbackError;
  }

  get userBytes(): number {
    return this.#userBytes;
  }

  /** The pending retry, if creating a WAL failed for lack of file descriptors. Never rejects. */
  get walCreationRetry(): Promise<void> | undefined {
    return this.#walCreationRetry;
  }

  get hasStalledWrites(): boolean {
    return this.#stalledWrites.length > 0;
  }

  /** Includes the current stall. */
  get stallMs(): number {
    const currentMs = this.hasStalledWrites ? this.#clock.elapsed() - this.#stalledSince : 0;
    return this.#finishedStallMs + currentMs;
  }

  get stallQueue(): StallQueue | undefined {
    const oldest = this.#stalledWrites[0];
    if (oldest === undefined) return undefined;
    return {
      writeCount: this.#stalledWrites.length,
      bytes: this.#userBytes - oldest.userBytesBefore,
      waitedMs: this.#clock.elapsed() - oldest.queuedAt,
    };
  }

  /** Resolves when the writes that are stalled now have succeeded or failed. Never rejects. */
  async waitForStalledWrites(): Promise<void> {
    await this.#stalledWrites.at(-1)?.deferred.promise.catch(() => {});
  }

  /** Adds a put or delete to the next WAL record. Throws synchronously on invalid input. */
  write(
    kind: number,
    key: BytesInput,
    value: BytesInput,
    expiry: number,
    sync: boolean,
  ): Promise<void> {
    this.throwIfFailed();
    const bytes = checkedOperationBytes(kind, key, value);
    this.#userBytes += bytes;
    if (this.#stalledWrites.length > 0 || !this.#makeRoom(bytes)) {
      return this.#stall([{ kind, key, value, expiry }], bytes, sync);
    }
    const group = this.#openGroup();
    const memtable = group.segment.memtable;
    memtable.index(memtable.encode(kind, key, value, expiry));
    group.operationCount += 1;
    return ackPromise(group, sync);
  }

  /** Adds a batch atomically. TTLs are counted from `now`. */
  writeBatch(batch: readonly BatchOperation[], now: number, sync: boolean): Promise<void> {
    this.throwIfFailed();
    const writes: WriteEntry[] = [];
    let bytes = 0;
    for (const operation of batch) {
      const write = toWriteEntry(operation, now);
      bytes += checkedOperationBytes(write.kind, write.key, write.value);
      writes.push(write);
    }
    checkBatchSize(bytes);
    this.#userBytes += bytes;
    if (writes.length === 0) return Promise.resolve();
    if (this.#stalledWrites.length > 0 || !this.#makeRoom(bytes))
      return this.#stall(writes, bytes, sync);
    return this.#append(writes, sync);
  }

  /** Retries the stalled writes in order. Call this when memtable space may be available. */
  resumeStalledWrites(): void {
    // Guard against reentry: `#makeRoom` can commit a group, which calls this method.
    if (this.#isResumingWrites || this.#stalledWrites.length === 0) return;
    this.#isResumingWrites = true;
    let resumedCount = 0;
    for (const { writes, bytes, sync, deferred } of this.#stalledWrites) {
      const hasRoom = this.#failure === undefined && this.#makeRoom(bytes);
      // Stop if the memtable is full. After a permanent failure, reject every queued write.
      if (!hasRoom && this.#failure === undefined) break;
      resumedCount += 1;
      if (this.#failure !== undefined) deferred.reject(this.#failure);
      else this.#append(writes, sync).then(deferred.resolve, deferred.reject);
    }
    // Remove them together, because each `shift` would copy a long queue.
    this.#takeStalledWrites(resumedCount);
    this.#isResumingWrites = false;
  }

  #takeStalledWrites(count = this.#stalledWrites.length): StalledWrite[] {
    if (count >= this.#stalledWrites.length) this.#finishedStallMs = this.stallMs;
    return this.#stalledWrites.splice(0, count);
  }

  /**
   * Writes the pending operations to the WAL, so that the memtable can be switched. Returns false
   * while an asynchronous write is in flight; await `waitForWrites` and try again.
   */
  flushGroup(): boolean {
    if (this.#pendingWalWrite !== undefined) return false;
    this.#commit();
    return this.#pendingWalWrite === undefined;
  }

  /** Resolves when every accepted write is in the WAL. Never rejects. */
  async waitForWrites(): Promise<void> {
    while (this.#currentGroup !== undefined || this.#pendingWalWrite !== undefined) {
      if (!this.flushGroup()) await this.#pendingWalWrite;
    }
  }

  /**
   * Resolves when the writes made before this call are visible or have failed. Later writes cannot
   * delay it indefinitely, as they can `waitForWrites`. Never rejects.
   */
  async waitForEarlierWrites(): Promise<void> {
    if (this.hasStalledWrites) return this.waitForStalledWrites();
    // At most two records are unwritten: the one in flight and the one being built.
    if (!this.flushGroup()) await this.#pendingWalWrite;
    if (!this.flushGroup()) await this.#pendingWalWrite;
  }

  /** Resolves when no log is being written or synced. Never rejects. */
  async waitUntilIdle(): Promise<void> {
    await this.waitForWrites();
    await this.#finalSync;
    await this.#syncer.waitUntilIdle();
  }

  get hasUnsyncedWrites(): boolean {
    return this.#syncer.hasUnsyncedWrites;
  }

  /** See `pendingSyncOf` in read/direct-get.ts. */
  get pendingSync(): Promise<void> | undefined {
    const isDurable = this.#host.durableSequence() >= this.#lastSyncSequence;
    return isDurable ? undefined : this.#lastSyncAck?.promise;
  }

  /** See `acceptedWritesOf` in read/direct-get.ts. */
  async waitForAcceptedWrites(): Promise<boolean> {
    const rollbackError = this.#lastRollbackError;
    try {
      // A stalled write fails by itself if its WAL cannot be created.
      await this.#stalledWrites.at(-1)?.deferred.promise;
      await this.waitForEarlierWrites();
      await this.pendingSync;
    } catch {
      return false;
    }
    return this.#failure === undefined && this.#lastRollbackError === rollbackError;
  }

  /** Makes everything written so far durable. */
  async syncAll(): Promise<void> {
    await this.waitForWrites();
    if (this.#failure !== undefined) throw this.#failure;
    if (!this.hasUnsyncedWrites) return;
    const deferred = createDeferred();
    this.#syncer.requestSync(this.#syncer.writtenSequence, deferred);
    await deferred.promise;
  }

  /**
   * Appends a seal record, which marks the active segment's WAL as complete. If it returns false,
   * the reason is `failure` or else `lastRollbackError`.
   */
  seal(segment: Segment): boolean {
    const { memtable, log } = segment;
    const recordOffset = memtable.beginRecord();
    memtable.finishRecord(recordOffset, recordTypeSeal, 0, this.#host.durableSequence());
    try {
      log.writeSync(memtable.arena, memtable.end, false);
      // Include the seal record in the next sync. If a crash loses that record, recovery treats
      // this WAL as truncated and drops all newer WALs.
      this.#syncer.markUnsynced(segment);
    } catch (error) {
      this.#failOrRollBack(recordOffset, error as EngineError);
      return false;
    }
    return this.#failure === undefined;
  }

  /** Stops syncing a WAL once its memtable has been flushed to a table. */
  onSegmentFlushed(segment: Segment): void {
    this.#syncer.onSegmentFlushed(segment);
  }

  rejectStalledWrites(error: EngineError): void {
    for (const { deferred } of this.#takeStalledWrites()) deferred.reject(error);
  }

  /** Rejects all pending and future writes. */
  fail(error: EngineError): void {
    this.#failure ??= error;
    const group = this.#currentGroup;
    this.#currentGroup = undefined;
    if (group !== undefined) rejectGroup(group, this.#failure);
    this.#syncer.fail(this.#failure);
    this.resumeStalledWrites();
    this.#finalSync ??= this.#syncAfterFailure();
  }

  /** Handles a failed write of the record at `recordOffset`, and rejects the writes behind it. */
  #failOrRollBack(recordOffset: number, error: EngineError): void {
    if (error.code !== "DISK_FULL") {
      this.fail(error);
      return;
    }
    this.#lastRollbackError = error;
    if (this.#currentGroup !== undefined) rejectGroup(this.#currentGroup, error);
    this.#currentGroup = undefined;
    this.#host.rollBack(recordOffset, error);
    // Wait for a microtask, because the caller may be about to stall a write or to resume one.
    queueMicrotask(() => this.rejectStalledWrites(error));
  }

  /** After a failure, tries to sync the writes that were already acknowledged. Never rejects. */
  async #syncAfterFailure(): Promise<void> {
    await this.waitForWrites();
    await this.#syncer.syncRemaining();
  }

  #append(writes: readonly WriteEntry[], sync: boolean): Promise<void> {
    const group = this.#openGroup();
    const memtable = group.segment.memtable;
    const first = memtable.end;
    for (const { kind, key, value, expiry } of writes) memtable.encode(kind, key, value, expiry);
    for (let at = first; at < memtable.end;) at = memtable.index(at);
    group.operationCount += writes.length;
    return ackPromise(group, sync);
  }

  #stall(writes: readonly WriteEntry[], bytes: number, sync: boolean): Promise<void> {
    // `#makeRoom` may have hit a WAL error. Reject the write, or it would stay queued forever.
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    const queuedAt = this.#clock.elapsed();
    if (this.#stalledWrites.length === 0) this.#stalledSince = queuedAt;
    const deferred = createDeferred();
    const copies = writes.map(copyWriteEntry);
    const userBytesBefore = this.#userBytes - bytes;
    this.#stalledWrites.push({ writes: copies, bytes, sync, deferred, queuedAt, userBytesBefore });
    return deferred.promise;
  }

  /** Reserves memtable space and creates the WAL file. Returns false if the write must stall. */
  #makeRoom(bytes: number): boolean {
    return (
      this.#ensureCapacity(bytes) && (this.#host.activeSegment().log.exists || this.#createLog())
    );
  }

  /**
   * Creates the active WAL file. After a transient error, schedules a retry and returns
   * false. The file is created before the memtable insert, because an insert cannot be undone.
   */
  #createLog(): boolean {
    try {
      this.#host.activeSegment().log.create();
      this.#retries.reset();
      return true;
    } catch (error) {
      if (isResourceShortage(error)) this.#host.releaseDescriptors();
      this.#walCreationRetry ??= this.#retries.wait(error).then((mayRetry) => {
        this.#walCreationRetry = undefined;
        if (mayRetry) this.resumeStalledWrites();
        else this.rejectStalledWrites(transientWriteError(error));
      });
      return false;
    }
  }

  #ensureCapacity(bytes: number): boolean {
    if (this.#host.activeSegment().memtable.ensureCapacity(bytes)) return true;
    const rollbackError = this.#lastRollbackError;
    if (!this.flushGroup() || this.#failure !== undefined) return false;
    // A write must not succeed behind the writes that were just rolled back. It stalls, and is
    // rejected with them.
    if (this.#lastRollbackError !== rollbackError) return false;
    // A new memtable may start with a small buffer, so check its capacity again.
    return this.#host.rotate(bytes) && this.#host.activeSegment().memtable.ensureCapacity(bytes);
  }

  /** Returns the WAL record being built, starting one if needed, and schedules its commit. */
  #openGroup(): WriteGroup {
    if (this.#currentGroup === undefined) {
      const segment = this.#host.activeSegment();
      const recordOffset = segment.memtable.beginRecord();
      this.#currentGroup = {
        segment,
        recordOffset,
        operationCount: 0,
        writeAck: undefined,
        syncAck: undefined,
      };
    }
    if (!this.#isCommitScheduled && this.#pendingWalWrite === undefined) {
      this.#isCommitScheduled = true;
      if (this.#groupsByTurn) this.#eventLoopBudget.onNextTurn(this.#runScheduledCommit);
      else queueMicrotask(this.#runScheduledCommit);
    }
    return this.#currentGroup;
  }

  readonly #runScheduledCommit = (): void => {
    this.#isCommitScheduled = false;
    if (this.#pendingWalWrite === undefined) this.#commit();
  };

  #commit(): void {
    const group = this.#currentGroup;
    if (group === undefined) return;
    this.#currentGroup = undefined;
    const { memtable, log } = group.segment;
    const { recordOffset, operationCount } = group;
    const durable = this.#host.durableSequence();
    const payloadBytes = memtable.finishRecord(
      recordOffset,
      recordTypeGroup,
      operationCount,
      durable,
    );
    const end = memtable.end;
    if (payloadBytes > blockingWriteBytesMax) {
      this.#pendingWalWrite = log.write(memtable.arena, end).then(
        () => this.#onWritten(group, end),
        (error: EngineError) => this.#onWriteFailed(group, error),
      );
      return;
    }
    try {
      log.writeSync(memtable.arena, end, this.#lastSyncAck !== undefined);
      // Writes that wait for a sync are checked after that sync.
      if (group.writeAck !== undefined) log.throwIfUnlinked();
    } catch (error) {
      this.#onWriteFailed(group, error as EngineError);
      return;
    }
    this.#onWritten(group, end);
  }

  #onWritten(group: WriteGroup, end: number): void {
    this.#pendingWalWrite = undefined;
    const sequence = group.segment.memtable.firstSequence + end;
    this.#host.publish(sequence);
    if (this.changeLog !== undefined) logKeys(this.changeLog, group, end);
    this.#syncer.markUnsynced(group.segment);
    if (group.syncAck !== undefined) {
      this.#lastSyncAck = group.syncAck;
      this.#lastSyncSequence = sequence;
      this.#syncer.requestSync(sequence, group.syncAck);
    }
    if (group.writeAck !== undefined)
      this.#acknowledge(group.writeAck, end - group.recordOffset, group.operationCount);
    if (this.#currentGroup !== undefined) this.#openGroup();
    this.resumeStalledWrites();
  }

  #onWriteFailed(group: WriteGroup, error: EngineError): void {
    this.#pendingWalWrite = undefined;
    this.#failOrRollBack(group.recordOffset, error);
    rejectGroup(group, error);
  }

  /** Acknowledges writes, after a delay if writes are throttled or the event loop is busy. */
  #acknowledge(deferred: Deferred, bytes: number, operations: number): void {
    // Call `shouldYield` even during a stall: it updates the timestamp that `DiskSpaceMonitor` uses
    // to schedule its free-space checks.
    const shouldYield = this.#eventLoopBudget.shouldYield(
      operations + (bytes >>> log2BytesPerWorkUnit),
    );
    const stallMsPerByte = this.#host.stallMsPerByte();
    this.#accumulatedDelayMs =
      stallMsPerByte === 0 ? 0 : this.#accumulatedDelayMs + bytes * stallMsPerByte;
    if (this.#accumulatedDelayMs >= delayMsMin) {
      const ms = Math.min(this.#accumulatedDelayMs, delayMsMax);
      this.#accumulatedDelayMs = 0;
      this.#finishedStallMs += ms;
      void this.#clock.sleep(ms).then(deferred.resolve);
      return;
    }
    if (shouldYield) this.#eventLoopBudget.onNextTurn(deferred.resolve);
    else deferred.resolve();
  }
}

function logKeys(log: ChangeLog, { segment, recordOffset }: WriteGroup, end: number): void {
  const { arena } = segment.memtable;
  const visit = (at: number): void => {
    const kindAndKey = readU32(arena, at + 4);
    const keyAt = keyOffset(at, kindAndKey >>> 24);
    log.append(toLatin1(arena.subarray(keyAt, keyAt + (kindAndKey & keyLengthMask))));
  };
  forEachOperation(arena, end, visit, recordOffset);
}

function ackPromise(group: WriteGroup, sync: boolean): Promise<void> {
  if (sync) {
    group.syncAck ??= createDeferred();
    return group.syncAck.promise;
  }
  group.writeAck ??= createDeferred();
  return group.writeAck.promise;
}

function rejectGroup(group: WriteGroup, error: EngineError): void {
  group.writeAck?.reject(error);
  group.syncAck?.reject(error);
}
