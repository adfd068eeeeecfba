/**
 * Serves the consistent buckets of a node that has been the only member since it started. Its records are the
 * only copy, so a call needs no leader, no lock and no round. See docs/internals/executor.md.
 *
 * A call runs at once. It reads the newest records, including those of pending writes, evaluates its
 * operations, and appends its records to the engine's open WAL group. Its result waits for the commit of
 * everything that it has read or written.
 *
 * Example: two callers increment one key in the same turn. The first reads 5 and appends 6. The second reads
 * that 6 from the record cache, and appends 7. One sync makes both durable, and only then do they return.
 *
 * A program in the node's thread calls the methods of `LocalCalls`, which never wait. Everything else arrives
 * from the core, through `submit` (commands.ts). The executor has no I/O, clock or randomness of its own, so
 * it runs in the simulator.
 */

import type { Execution, ExecutorView } from "../core/base/execution.ts";
import { highestPromiseIn, promisesRecordName } from "../core/consistent/promises.ts";
import type { ReceiptLimits } from "../core/consistent/receipts.ts";
import { keyStateOf, writtenValueOf } from "../core/consistent/register.ts";
import type { StoreOutcome, StoreWork } from "../core/events.ts";
import { validateKey, validateOperations, validateUpdate } from "../core/requests/validate.ts";
import { evaluateOperations } from "../core/transactions/operations.ts";
import { Transaction } from "../core/transactions/transaction.ts";
import { toError } from "../errors.ts";
import { type Failed, failed } from "../model/base/failure.ts";
import type { Millis, NodeId } from "../model/base/ids.ts";
import { type Key, keyOf } from "../model/base/key.ts";
import { deadlineMsDefault, scanPageBytesTarget } from "../model/base/limits.ts";
import type { Random } from "../model/base/random.ts";
import { logIds, supports } from "../model/ring/features.ts";
import { isSoleMember, type RingState } from "../model/ring/ring-state.ts";
import type { KeyOperation } from "../model/updates/atomic.ts";
import { addToDecimal } from "../model/updates/counter.ts";
import { applyUpdate, type Update } from "../model/updates/update.ts";
import {
  type Ballot,
  ballotAfterRestore,
  formatKeyVersion,
  noBallot,
} from "../model/versions/ballots.ts";
import { lockSiblingOf, sealedExpiry, storedValueOf } from "../model/versions/locks.ts";
import { isExpired, type Versions } from "../model/versions/versions.ts";
import type { AtomicCommand, CommandOf, ResultOf } from "../protocol/commands.ts";
import type {
  Commit,
  ListedKey,
  LocalCalls,
  LocalDeletes,
  LocalRead,
  LocalRefusal,
  LocalTransaction,
  LocalUpdate,
} from "../protocol/local-calls.ts";
import type { ReadView } from "../protocol/local-reads.ts";
import type { RedisJob, RedisOutcome } from "../redis/run.ts";
import type { NewestRecords } from "../store/records/newest-records.ts";
import { ExecutorBallot } from "./ballot.ts";
import { Commands, type Report } from "./commands.ts";
import { type DeleteDeps, deletePage } from "./deletes.ts";
import { DueExpiries } from "./due-expiries.ts";
import {
  type AccessContext,
  decline,
  KeyAccess,
  MustWait,
  type ServedBucket,
} from "./key-access.ts";
import { runTransaction, type TransactionDeps } from "./transactions.ts";

export interface ExecutorStore {
  /** A quarantine closes these records, and replaces them. */
  readonly newestRecords: NewestRecords;
  /** Work waits while the store is being replaced. */
  run(work: StoreWork, done: (outcome: StoreOutcome) => void): void;
}

export interface ExecutorOptions {
  readonly self: NodeId;
  /** The ring with which the node starts. */
  readonly ring: RingState;
  readonly store: ExecutorStore;
  /** `now` is the clock of the core's events. */
  readonly clock: { now(): Millis; wall(): Millis };
  readonly random: Random;
  readonly receiptLimits: Omit<ReceiptLimits, "clockLagMs">;
  /** Limits the work of one key's batch. Default: that of `BatchWork`. */
  readonly batchWorkBytesMax?: number | undefined;
  /** Runs Redis scripts in a thread. Never rejects. */
  evaluate(job: RedisJob): Promise<RedisOutcome>;
  /** Resolves in a later turn of the event loop. */
  yieldTurn(): Promise<void>;
  /** True while a `modify` has reserved the key, or waits to (core/owner/reservations.ts). */
  isReserved(key: Key): boolean;
  /** Lets the simulator observe each write. */
  readonly onWrite?: AccessContext["onWrite"];
}

const absentRead: LocalRead = { value: undefined, commit: undefined };
/** A call in this thread is never repeated, so it needs no ID. */
const noOperation = { at: 0, nonce: 0, retried: false };
const noBuckets: ReadonlyMap<string, ServedBucket> = new Map();

export class Executor implements LocalCalls, ExecutorView {
  readonly dueExpiries = new DueExpiries();
  /** The number of calls that `LocalCalls` has received. */
  localCallCount = 0;
  readonly #options: ExecutorOptions;
  readonly #context: AccessContext;
  readonly #commands: Commands;
  readonly #wasActive: boolean;
  #isActive: boolean;
  /** Empty unless the executor is active. */
  #buckets = noBuckets;
  /** Set from the end until the due expiries are durable. */
  #bucketsAtEnd: ReadonlyMap<string, ServedBucket> | undefined;
  #localTransactionDeps!: TransactionDeps;

  static async open(options: ExecutorOptions): Promise<Executor> {
    const { store, ring, clock } = options;
    if (!isSoleMember(ring, options.self)) return new Executor(options, noBallot);
    const saved = await new Promise<StoreOutcome>((resolve) =>
      store.run({ kind: "load-meta", name: promisesRecordName }, resolve),
    );
    const promised = saved.kind === "meta" ? highestPromiseIn(saved.bytes) : undefined;
    // If the promises are unreadable, only the time can show which ballots are unused.
    return new Executor(
      options,
      promised ?? ballotAfterRestore(noBallot, ring.epoch, clock.wall()),
    );
  }

  private constructor(options: ExecutorOptions, promised: Ballot) {
    const { self, ring, clock } = options;
    this.#options = options;
    this.#isActive = isSoleMember(ring, self);
    this.#wasActive = this.#isActive;
    this.#context = {
      self,
      clock,
      receiptLimits: { ...options.receiptLimits, clockLagMs: () => 0 },
      ballot: new ExecutorBallot(self, ring, promised),
      dueExpiries: this.dueExpiries,
      onWrite: options.onWrite,
    };
    this.#commands = new Commands({
      clock,
      random: options.random,
      batchWorkBytesMax: options.batchWorkBytesMax,
      evaluate: options.evaluate,
      yieldTurn: options.yieldTurn,
      access: (bucket) => this.#accessForCommand(bucket),
      hasLogIds: () => this.#localTransactionDeps.hasLogIds,
      list: (command, done) => void this.#list(command).then(done),
      failureOf: (error) => options.store.newestRecords.failureOf(error),
    });
    this.setRing(ring);
  }

  get isActive(): boolean {
    return this.#isActive;
  }

  get ballot(): Ballot {
    return this.#wasActive ? this.#context.ballot.term.ballot : noBallot;
  }

  get pendingCommit(): Commit | undefined {
    return this.#options.store.newestRecords.pendingCommit;
  }

  serves(bucket: string): boolean {
    return this.#buckets.has(bucket);
  }

  mayBeUnsynced(key: Key): boolean {
    const records = this.#options.store.newestRecords;
    return records.fatalFailure !== undefined || records.mayBeWriting(key);
  }

  /** Call when the node installs a ring. */
  setRing(ring: RingState): void {
    const { random } = this.#options;
    this.#localTransactionDeps = {
      random,
      hasLogIds: supports(ring, logIds),
      evaluate: (command, input, done) => done(evaluateOperations(command, input)),
      lateCheck: undefined,
    };
    if (this.#isActive) this.#buckets = servedBucketsOf(ring);
  }

  /**
   * Call before the write of the first ring with another member. Every write of the executor then precedes
   * that ring in the WAL. Otherwise a new owner could copy a part of a transaction that a crash then loses.
   */
  end(): void {
    this.#isActive = false;
    this.#bucketsAtEnd = this.#buckets;
    this.#buckets = noBuckets;
  }

  /**
   * Call before the core saves a ring or a promise. After the end, this writes the expiries that a full disk
   * has refused. If they fail again, so does the save, and no leader or new member can serve their keys yet.
   */
  beforeSave(): void {
    if (this.#bucketsAtEnd === undefined) return;
    this.#writeDueExpiries(this.#bucketsAtEnd, this.dueExpiries.keys());
    const onEnd = (failure?: Failed): void => {
      if (failure === undefined) this.#bucketsAtEnd = undefined;
    };
    const commit = this.pendingCommit;
    if (commit === undefined) onEnd();
    else commit.onEnd(onEnd);
  }

  /** See `Commands.submit`. */
  submit(executions: readonly Execution[], report: Report): void {
    this.#commands.submit(executions, report);
  }

  tick(now: Millis): void {
    this.#options.store.newestRecords.hasRecentFailure = false;
    this.#commands.tick(now);
    if (this.#isActive) this.#writeDueExpiries(this.#buckets, this.dueExpiries.takeRetries(now));
  }

  read(key: Key): LocalRead | undefined {
    const records = this.#recordsForCall(key.bucket);
    if (records === undefined) return undefined;
    if (!records.mayBeWriting(key)) {
      const stored = records.readStored(key);
      if (stored === undefined) return undefined;
      const read = lockSiblingOf(stored) ? undefined : this.#readWithoutWrite(records, key, stored);
      if (read !== undefined) return read;
    }
    if (records.hasRecentFailure) return undefined;
    // A write keeps its key, which the caller may have borrowed.
    const copy = keyOf(key.bucket, Uint8Array.from(key.bytes));
    return readNewest(this.#newAccess(records, key.bucket), copy, true);
  }

  update(key: Key, update: Update): LocalUpdate | LocalRefusal | undefined {
    const records = this.#recordsForCall(key.bucket);
    if (records === undefined || !acceptsLocalWrites(records) || this.#isHeld(key))
      return undefined;
    const failure = validateKey(key) ?? validateUpdate(update);
    if (failure !== undefined) return { kind: "refused", failure, commit: undefined };
    const access = this.#newAccess(records, key.bucket);
    try {
      return updateKey(access, key, update);
    } catch (error) {
      return decline(error);
    } finally {
      access.release();
    }
  }

  deleteKeys(keys: readonly ListedKey[], listedIn?: ReadView): LocalDeletes | undefined {
    const { bucket } = keys[0]!;
    const records = this.#recordsForCall(bucket);
    if (records === undefined) return undefined;
    const deps: DeleteDeps = {
      records,
      newAccess: () => this.#newAccess(records, bucket),
      isHeld: (key) => this.#isHeld(key),
      update: (key, update) => this.update(key, update),
    };
    return deletePage(deps, keys, listedIn?.isCurrent === true);
  }

  runOperations(operations: readonly KeyOperation[]): LocalTransaction | LocalRefusal | undefined {
    const failure = validateOperations(operations);
    if (failure !== undefined) return { kind: "refused", failure, commit: undefined };
    const { key } = operations[0]!;
    const records = this.#recordsForCall(key.bucket);
    if (records === undefined || !acceptsLocalWrites(records)) return undefined;
    for (const operation of operations) if (this.#isHeld(operation.key)) return undefined;
    const access = this.#newAccess(records, key.bucket);
    try {
      const command: AtomicCommand = {
        kind: "atomic",
        key,
        operations,
        operation: noOperation,
        deadlineMs: deadlineMsDefault,
      };
      const member = new Transaction(access.now, 0, command, () => {});
      const outcome = runTransaction(access, member, this.#localTransactionDeps);
      if (outcome.kind === "search") return undefined;
      const [{ result, hasWritten }, { commit }] = [outcome, access];
      if (result.kind === "failed") return { kind: "refused", failure: result, commit };
      // Operations without a Redis part have no other result.
      const { results } = result as ResultOf<"atomic">;
      return { kind: "applied", results, hasWritten, commit };
    } catch (error) {
      return decline(error);
    } finally {
      access.release();
    }
  }

  #recordsForCall(bucket: string): NewestRecords | undefined {
    this.localCallCount += 1;
    const records = this.#options.store.newestRecords;
    const isUsable = this.#buckets.has(bucket) && !records.isClosed && !records.fatalFailure;
    return isUsable ? records : undefined;
  }

  #accessForCommand(bucket: string): KeyAccess | undefined {
    const { store } = this.#options;
    const records = store.newestRecords;
    if (!this.serves(bucket)) return undefined;
    if (records.fatalFailure !== undefined) throw toError(records.fatalFailure);
    if (!records.isClosed) return this.#newAccess(records, bucket);
    // The store runs this work once it has been replaced, and fails it if it is closed for good.
    const work = { kind: "load-meta", name: promisesRecordName } as const;
    throw new MustWait(
      new Promise((resolve, reject) =>
        store.run(work, (outcome) =>
          outcome.kind === "failed" && store.newestRecords.isClosed
            ? reject(failed(outcome.code, outcome.message))
            : resolve(undefined),
        ),
      ),
    );
  }

  #newAccess(records: NewestRecords, bucket: string): KeyAccess {
    return new KeyAccess(this.#context, records, this.#buckets.get(bucket)!);
  }

  #isHeld(key: Key): boolean {
    return this.#commands.holds(key) || this.#options.isReserved(key);
  }

  /** Returns undefined if the value has expired, and that must be written first. */
  #readWithoutWrite(records: NewestRecords, key: Key, stored: Versions): LocalRead | undefined {
    const value = storedValueOf(stored);
    if (value === undefined || value.expiresAt === sealedExpiry) return absentRead;
    if (value.expiresAt === 0) return { value, commit: undefined };
    if (this.dueExpiries.has(key)) return undefined;
    const wallTime = this.#options.clock.wall();
    if (!isExpired(value, wallTime)) return { value, commit: undefined };
    const isSealed = storedValueOf(records.reveal(stored, wallTime))?.expiresAt === sealedExpiry;
    return isSealed ? absentRead : undefined;
  }

  #writeDueExpiries(buckets: ReadonlyMap<string, ServedBucket>, keys: readonly Key[]): void {
    const records = this.#options.store.newestRecords;
    if (records.isClosed || records.fatalFailure) return;
    for (const key of keys) {
      const bucket = buckets.get(key.bucket);
      if (bucket === undefined) this.dueExpiries.delete(key);
      else readNewest(new KeyAccess(this.#context, records, bucket), key, false);
    }
  }

  async #list(command: CommandOf<"range">): Promise<ResultOf<"page"> | Failed> {
    const { store, ring, clock } = this.#options;
    const { bucket, range, reverse, keysOnly, limit } = command;
    await store.newestRecords.whenCommitted();
    const work: StoreWork = {
      kind: "range",
      query: { bucket, range, reverse, keysOnly, limit },
      partitions: ring.owners.map((_, partition) => partition),
      bytes: scanPageBytesTarget,
    };
    const outcome = await new Promise<StoreOutcome>((resolve) => store.run(work, resolve));
    if (outcome.kind === "failed") return failed(outcome.code, outcome.message);
    if (outcome.kind !== "entries") return failed("INTERNAL", `a listing returned ${outcome.kind}`);
    const entries = outcome.entries.filter(({ versions }) => {
      const value = storedValueOf(versions);
      return value !== undefined && !isExpired(value, clock.wall());
    });
    return { kind: "page", entries, next: outcome.scannedTo };
  }
}

/** Unless `mayPostpone` is set, a due expiry is written even if the disk has just refused it. */
function readNewest(access: KeyAccess, key: Key, mayPostpone: boolean): LocalRead | undefined {
  try {
    const stored = access.read(key, mayPostpone);
    access.writeExpiry(key, stored);
    return { value: access.liveValueOf(stored), commit: access.commit };
  } catch (error) {
    return decline(error);
  } finally {
    access.release();
  }
}

/**
 * A call that changes no value can still write, such as the tombstone of an expired value. If that write
 * fails, the call runs again at once. It must then become a request, whose reruns are limited (commands.ts).
 * Otherwise it would repeat the write forever on a full disk, and block the event loop. `read` does the same.
 */
function acceptsLocalWrites(records: NewestRecords): boolean {
  return !records.isCongested && !records.hasRecentFailure;
}

function updateKey(access: KeyAccess, key: Key, update: Update): LocalUpdate | LocalRefusal {
  const { wallTime, bucketTtlMs } = access;
  const stored = access.read(key, false);
  const current = access.liveValueOf(stored);
  const before = keyStateOf(current);
  const outcome = applyUpdate(before, update, {
    now: wallTime,
    bucketTtlMs,
    version: () => current && formatKeyVersion(current.dot),
    add: addToDecimal,
  });
  if (outcome.kind === "failed" || outcome.state === before) {
    access.writeExpiry(key, stored);
    const { commit } = access;
    if (outcome.kind === "failed") return { kind: "refused", failure: outcome, commit };
    return { kind: "updated", value: current, version: undefined, count: outcome.count, commit };
  }
  const version = access.term.nextDot();
  const value = writtenValueOf(version, outcome.state, Math.floor(wallTime));
  access.writeValue(key, stored, value, version);
  return { kind: "updated", value, version, count: outcome.count, commit: access.commit };
}

function servedBucketsOf({ buckets }: RingState): ReadonlyMap<string, ServedBucket> {
  const served = new Map<string, ServedBucket>();
  for (const { name, ttlMs, consistency } of buckets)
    if (consistency !== undefined && !consistency.pending)
      served.set(name, { epoch: consistency.createdIn ?? 0, ttlMs: ttlMs ?? 0 });
  return served;
}
