/** One consistent bucket at one instant: an engine snapshot, and the rules for what its records show. */

import type { ByteRange } from "../../../native-free-engine/base/lookup-result.ts";
import type { Snapshot } from "../../../native-free-engine/index.ts";
import { pendingSyncOf } from "../../../native-free-engine/online-repair.ts";
import { toError } from "../../errors.ts";
import type { Failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, LazyKey, partitionOf } from "../../model/base/key.ts";
import { applyWatermark, type GcWatermark } from "../../model/versions/gc-watermark.ts";
import { lockSiblingOf, sealedExpiry, storedValueOf } from "../../model/versions/locks.ts";
import {
  isExpired,
  noVersions,
  type Sibling,
  type Versions,
} from "../../model/versions/versions.ts";
import {
  lostViewFailure,
  type ReportedExpiries,
  type ViewValue,
} from "../../protocol/local-reads.ts";
import type { ActorIndex } from "../encoding/actor-table.ts";
import { borrowRecord, findMetadata, findRecord } from "../engine/read-record.ts";
import type { ExpiredRanges } from "../listings/expired-ranges.ts";
import type { Horizon } from "../state/expiry-horizons.ts";
import type { StoreContext } from "../store-context.ts";
import { resolveLock } from "./locked-record.ts";

export interface ViewDeps extends StoreContext {
  readonly actors: ActorIndex;
  readonly expiredRanges: ExpiredRanges;
  /** False once the store is closed, or a write has failed, which the counts may still include. */
  isSound(): boolean;
  /** Returns the `createdIn` of a consistent bucket, which its locks name. */
  bucketEpochOf(bucket: string): number;
  /** Reports damage to the healer, and returns the error that a caller gets. */
  toCallerError(error: unknown): Error;
}

/** A listing (listing.ts), as the owner of its view sees it. */
export interface CursorHolder {
  readonly view: View;
  closeCursor(): void;
}

/** What views and their listings report to `LocalReads`. */
export interface ViewOwner {
  /** The number of reads of all views so far. */
  readCount: number;
  /** The listing has ended a read, and keeps its cursor. */
  onIdle(listing: CursorHolder): void;
  /** The listing has begun a read, or has closed its cursor. */
  onBusy(listing: CursorHolder): void;
  onClose(view: View): void;
}

const closedFailure = lostViewFailure("its view was closed");

export class View {
  readonly deps: ViewDeps;
  readonly owner: ViewOwner;
  readonly bucket: string;
  readonly snapshot: Snapshot;
  /** The wall-clock time against which expiry times are checked. */
  readonly time: Millis;
  /** The `generation` and the `idleWriteCount` of the store's expired ranges at this instant. */
  readonly expiredGeneration: number;
  readonly idleWriteCount: number | undefined;
  /** The owner's `readCount` at the last read. */
  lastRead: number;
  /** The most usable disk space that a check has found. */
  usableBytesMax = 0;
  readonly #reported: ReportedExpiries | undefined;
  readonly #hasCompleteIndex: boolean;
  readonly #horizons: readonly Horizon[];
  /** Set only if the clock is behind a GC cutoff. Otherwise GC removes only values that have expired by `time`. */
  readonly #watermarks: readonly GcWatermark[] | undefined;
  /** Set until the writes that the snapshot shows are durable. */
  #pendingSync: Promise<void> | undefined;
  #closedBecause: Failed | undefined;

  constructor(
    deps: ViewDeps,
    owner: ViewOwner,
    bucket: string,
    reported: ReportedExpiries | undefined,
  ) {
    const { engine, clock, horizons, watermarks, partitions, expiredRanges } = deps;
    this.deps = deps;
    this.owner = owner;
    this.bucket = bucket;
    this.#reported = reported;
    this.snapshot = engine.snapshot();
    this.time = clock.now();
    this.expiredGeneration = expiredRanges.generation;
    this.idleWriteCount = expiredRanges.idleWriteCount;
    this.lastRead = ++owner.readCount;
    this.#hasCompleteIndex = deps.index.state === "complete";
    this.#horizons = horizons.copy();
    this.#watermarks =
      watermarks.latestCutoff > this.time
        ? Array.from({ length: partitions }, (_, one) => watermarks.effectiveAt(one, this.time))
        : undefined;
    this.#pendingSync = pendingSyncOf(engine);
  }

  get isClosed(): boolean {
    return this.#closedBecause !== undefined;
  }

  get isCurrent(): boolean {
    const { idleWriteCount, deps } = this;
    if (idleWriteCount === undefined || !deps.isSound()) return false;
    return idleWriteCount === deps.expiredRanges.idleWriteCount;
  }

  get(bytes: Uint8Array): ViewValue | Promise<ViewValue> {
    try {
      const value = this.#get(new LazyKey(this.bucket, bytes));
      if (!(value instanceof Promise)) return value;
      return value.catch((error: unknown) => Promise.reject(this.deps.toCallerError(error)));
    } catch (error) {
      throw this.deps.toCallerError(error);
    }
  }

  close(): void {
    this.release(closedFailure);
  }

  /** Closes the view. A later read fails with `why`. */
  release(why: Failed): void {
    if (this.#closedBecause !== undefined) return;
    this.#closedBecause = why;
    this.owner.onClose(this);
    void this.snapshot.close();
  }

  /** Throws if the view is closed. Returns a promise if it may not be read yet. */
  beginRead(): Promise<void> | undefined {
    this.checkOpen();
    this.lastRead = ++this.owner.readCount;
    return this.#pendingSync?.then(() => {
      this.#pendingSync = undefined;
    });
  }

  /** Also call after each wait: what was read meanwhile may lack values that a quarantine has removed. */
  checkOpen(): void {
    if (this.#closedBecause !== undefined) throw toError(this.#closedBecause);
  }

  decode(bytes: Uint8Array, start: number, end: number): Versions {
    return this.deps.decode(bytes, this.#horizons, start, end);
  }

  /** Reads a key's record, and resolves its lock. A synchronous result's bytes are valid only until the next read. */
  find(key: Key): Versions | Promise<Versions> {
    const found = borrowRecord(this.deps.engine, key, this.snapshot, this.#hasCompleteIndex);
    if (found instanceof Promise) return this.#after(found).then((one) => this.#resolve(key, one));
    return this.#resolve(key, found);
  }

  /** Like `find`, but reads no blob, so the bytes of the value may be zeros. See `findMetadata` for `keyEntry`. */
  async findHeader(key: Key, keyEntry: Uint8Array): Promise<Versions> {
    const header = await this.#after(findMetadata(this.deps.engine, key, keyEntry, this.snapshot));
    if (header === undefined) return this.#noRecord(key);
    return this.#withoutLock(key, this.deps.decodeMetadata(header, this.#horizons));
  }

  /** Whether the value of an unlocked record has expired at this instant. */
  hasExpired(key: Key, record: Versions, value: Sibling): boolean {
    if (isExpired(value, this.time)) return true;
    if (this.#reported !== undefined && this.#reported.apply(key, record) !== record) return true;
    const watermark = this.#watermarks?.[partitionOf(key, this.deps.partitions)];
    return watermark !== undefined && !storedValueOf(applyWatermark(record, watermark));
  }

  #get(key: Key): ViewValue | Promise<ViewValue> {
    const wait = this.beginRead();
    // The value of a synchronous read would not outlast the resolution of a promise.
    if (wait !== undefined) return wait.then(() => withOwnBytes(this.#get(key)));
    const record = this.find(key);
    if (record instanceof Promise) return record.then((found) => this.#revealedValueOf(key, found));
    return this.#revealedValueOf(key, record);
  }

  #after<T>(read: Promise<T>): Promise<T> {
    return read.finally(() => this.checkOpen());
  }

  #resolve(key: Key, found: ByteRange | undefined): Versions | Promise<Versions> {
    if (found === undefined) return this.#noRecord(key);
    return this.#withoutLock(key, this.decode(found.bytes, found.at, found.at + found.length));
  }

  /** Fails if the key's record may be lost. */
  #noRecord(key: Key): Versions | Promise<Versions> {
    const check = this.deps.unrefilledKeys?.checkMiss(key);
    return check === undefined ? noVersions : check.then(() => noVersions);
  }

  #withoutLock(key: Key, stored: Versions): Versions | Promise<Versions> {
    if (lockSiblingOf(stored) === undefined) return stored;
    // A header lacks the lock's content, and a borrowed record would not outlast the read of the primary.
    return resolveLock(key, this.deps.bucketEpochOf(this.bucket), async (one) => {
      const read = findRecord(this.deps.engine, one, this.snapshot);
      const bytes = await this.#after(Promise.resolve(read));
      return bytes === undefined ? this.#noRecord(one) : this.decode(bytes, 0, bytes.length);
    });
  }

  #revealedValueOf(key: Key, record: Versions): ViewValue {
    const value = storedValueOf(record);
    if (value === undefined || value.expiresAt === 0) return value;
    if (!this.hasExpired(key, record, value)) return value;
    const sealed = storedValueOf(this.deps.horizons.reveal(record, this.deps.clock.now()));
    return sealed!.expiresAt === sealedExpiry ? undefined : "expired";
  }
}

function withOwnBytes(value: ViewValue | Promise<ViewValue>): ViewValue | Promise<ViewValue> {
  return typeof value !== "object" || value instanceof Promise ? value : copyOf(value);
}

function copyOf(value: Sibling): Sibling {
  return { ...value, value: Uint8Array.from(value.value) };
}
