/**
 * Lists a key range of a view, with a raw cursor on the key entries. It decodes each record where the cursor
 * has found it, and makes a point read only for an entry that holds no record (encoding/placement.ts).
 *
 * Between reads, the cursor stays at the last entry that the listing has examined. The listing can therefore
 * close its cursor at any such time, and open another one after that entry.
 */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import { copyRangeForCaller } from "../../../native-free-engine/base/copy-out.ts";
import {
  atEnd,
  blocked,
  type CursorEntry,
  isBlobReference,
} from "../../../native-free-engine/base/cursor.ts";
import {
  budgetOf,
  openRawCursor,
  type RawCursor,
} from "../../../native-free-engine/online-repair.ts";
import { isWorthSkipping } from "../../core/pages/expired-runs.ts";
import { type Key, keyOf, LazyKey } from "../../model/base/key.ts";
import { type KeyRange, rangeAfter } from "../../model/base/key-range.ts";
import { bucketBytesMax, keyBytesMax } from "../../model/base/limits.ts";
import { lockSiblingOf, storedValueOf } from "../../model/versions/locks.ts";
import type { Entry, Versions } from "../../model/versions/versions.ts";
import type { ReadView, ViewListing, ViewQuery, VisitEntry } from "../../protocol/local-reads.ts";
import { indexPrefixOf, rangeOfIndex } from "../encoding/keyspace.ts";
import { holdsLastingValue, isRecordMarker } from "../encoding/record.ts";
import { areMostlyTombstones } from "../listings/tombstone-share.ts";
import { type CursorHolder, View } from "./view.ts";

/** Limits on the work of one read. */
const examinedKeysMax = 1_024;
const readBytesMax = 1 << 20;
/** Passing this many work units to the event-loop budget makes it read its clock. */
export const workUnitsPerRead = 16;

const noBytes = new Uint8Array(0);
/** Holds the engine key of the entry that is being examined. All listings share it. */
const keyBuffer = Buffer.alloc(2 + bucketBytesMax + keyBytesMax);

/** A view that has at most one open listing. */
export class ListableView extends View implements ReadView {
  #listing: Listing | undefined;

  list(query: ViewQuery): Listing {
    this.#listing?.close();
    this.#listing = new Listing(this, query);
    return this.#listing;
  }
}

export class Listing implements ViewListing, CursorHolder, Disposable {
  readonly view: View;
  isDone = false;
  /** The number of keys that the listing has found so far. */
  keyCount = 0;
  readonly #reverse: boolean;
  readonly #keysOnly: boolean;
  /** The length of the part of an engine key that precedes the user's key. */
  readonly #keyStart: number;
  /** The range of the open cursor, or of the next one. */
  #range: KeyRange;
  #cursor: RawCursor | undefined;
  /** True while the cursor is at an entry that the listing has examined. */
  #isAtExamined = false;
  /** The last examined key when the cursor was closed. */
  #closedAt: Uint8Array | undefined;
  #deadKeyCount = 0;
  #failure: { readonly error: unknown } | undefined;
  /** The consecutive expired keys that the current read has examined last, and its earlier such runs. */
  #expiredRun: Entry[] | undefined;
  #expiredRuns: Entry[][] | undefined;
  // What the current read may still do.
  #visit: VisitEntry | undefined;
  #keyCountMax = 0;
  #examinedKeysLeft = 0;
  #bytesLeft = 0;

  constructor(view: View, { range, reverse, keysOnly }: ViewQuery) {
    this.view = view;
    this.#range = range;
    this.#reverse = reverse;
    this.#keysOnly = keysOnly;
    this.#keyStart = indexPrefixOf(view.bucket).length;
  }

  /** A copy of the last key that the listing has examined. Call only after a read that has not ended it. */
  get position(): Uint8Array {
    if (this.#cursor === undefined) return this.#closedAt!;
    const end = loadKey(this.#cursor.entry);
    return copyRangeForCaller(keyBuffer, this.#keyStart, end - this.#keyStart);
  }

  /** Whether deleted and expired keys were most of what the listing has passed. */
  get isMostlyTombstones(): boolean {
    const passed = this.#cursor?.tombstonesPassed ?? 0;
    return areMostlyTombstones(this.#deadKeyCount + passed, this.keyCount);
  }

  /** Without `visit`, it only counts the keys. It stops after the value that reaches `bytesMax`. */
  read(
    countMax: number,
    visit: VisitEntry | undefined,
    bytesMax = readBytesMax,
  ): Promise<void> | undefined {
    this.throwIfFailed();
    if (this.isDone) return undefined;
    const countBefore = this.keyCount;
    this.#visit = visit;
    this.#keyCountMax = countBefore + countMax;
    this.#examinedKeysLeft = examinedKeysMax;
    this.#bytesLeft = bytesMax;
    this.view.owner.onBusy(this);
    try {
      const wait = this.view.beginRead() ?? this.#fill();
      if (wait !== undefined || this.#hasExpiredRuns()) return this.#readLater(wait, countBefore);
      this.#endRead();
    } catch (error) {
      this.#fail(error, countBefore);
    }
    return undefined;
  }

  throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  /** Closes the listing, and returns true if the disk need not be read to see that no key is left. */
  closeAndCheckEnd(): boolean {
    const cursor = this.#cursor;
    try {
      if (cursor === undefined) return this.isDone;
      cursor.next();
      return cursor.peek() === atEnd;
    } catch {
      // The listing of the remaining range reports the error.
      return false;
    } finally {
      this.close();
    }
  }

  /** Call only between reads. The next read opens another cursor. */
  closeCursor(): void {
    this.#closedAt = this.position;
    this.#range = rangeAfter(this.#range, this.#closedAt, this.#reverse);
    this.#dropCursor();
  }

  close(): void {
    this.isDone = true;
    this.#dropCursor();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async #readLater(firstWait: Promise<void> | undefined, countBefore: number): Promise<void> {
    const { view } = this;
    const budget = budgetOf(view.deps.engine);
    try {
      for (let wait = firstWait; wait !== undefined; wait = this.#fill()) {
        await wait;
        if (budget.shouldYield(workUnitsPerRead)) await budget.resolveNextTurn(undefined);
        view.checkOpen();
      }
      const runs = this.#hasExpiredRuns() ? this.#expiredRuns! : [];
      this.#expiredRuns = undefined;
      for (const run of runs)
        await view.deps.expiredRanges.addPage(run, view.time, view.idleWriteCount);
      view.checkOpen();
      this.#endRead();
    } catch (error) {
      this.#fail(error, countBefore);
    }
  }

  #endRead(): void {
    this.#visit = undefined;
    if (this.isDone) this.#dropCursor();
    else this.view.owner.onIdle(this);
  }

  #fail(cause: unknown, countBefore: number): void {
    const error = this.view.deps.toCallerError(cause);
    this.#failure = { error };
    this.#visit = undefined;
    this.#dropCursor();
    if (this.keyCount === countBefore) throw error;
  }

  #dropCursor(): void {
    const cursor = this.#cursor;
    if (cursor === undefined) return;
    this.#deadKeyCount += cursor.tombstonesPassed;
    this.#cursor = undefined;
    this.#isAtExamined = false;
    this.view.owner.onBusy(this);
    cursor.close();
  }

  /** Examines entries until the read reaches a limit. After a returned promise, call it again. */
  #fill(): Promise<void> | undefined {
    if (this.isDone) return undefined;
    const cursor = this.#cursor ?? this.#openCursor();
    for (;;) {
      if (this.#isAtExamined) {
        const isFull = this.keyCount >= this.#keyCountMax || this.#bytesLeft <= 0;
        if (isFull || this.#examinedKeysLeft <= 0) return undefined;
        this.#isAtExamined = false;
        cursor.next();
      }
      const state = cursor.peek();
      if (state === blocked) return cursor.load();
      if (state === atEnd) {
        this.isDone = true;
        return undefined;
      }
      this.#isAtExamined = true;
      this.#examinedKeysLeft -= 1;
      const wait = this.#examine(cursor);
      if (wait !== undefined) return wait;
    }
  }

  #openCursor(): RawCursor {
    const { deps, bucket, snapshot } = this.view;
    const { engine, unrefilledKeys } = deps;
    for (const partition of unrefilledKeys?.withoutSource ?? [])
      unrefilledKeys?.checkListing(partition, "index");
    const { gte, lt } = rangeOfIndex(bucket, this.#range);
    this.#cursor = openRawCursor(engine, { gte, lt, reverse: this.#reverse, snapshot });
    return this.#cursor;
  }

  #examine(cursor: RawCursor): Promise<void> | undefined {
    const { kind, bytes, valueAt, valueLength } = cursor.entry;
    if (!isBlobReference(kind)) return this.#examineValue(cursor, bytes, valueAt, valueLength);
    if (this.#keysOnly) return this.#find(cursor, noBytes);
    const blob = cursor.borrowBlob();
    if (!(blob instanceof Promise)) return this.#examineValue(cursor, blob, 0, blob.length);
    return blob.then((value) => {
      this.view.checkOpen();
      return this.#examineValue(cursor, value, 0, value.length);
    });
  }

  #examineValue(
    cursor: RawCursor,
    bytes: Uint8Array,
    at: number,
    length: number,
  ): Promise<void> | undefined {
    if (length === 0) return this.#find(cursor);
    // The entry is a header or a copy from before release 0.8.0.
    if (!isRecordMarker(bytes[at]))
      return this.#find(cursor, this.#keysOnly ? copyRangeForCaller(bytes, at, length) : undefined);
    // Saves a listing of keys the decoding of most records.
    if (this.#keysOnly && holdsLastingValue(bytes, at, at + length, this.view.deps.actors)) {
      this.#onKey(cursor, undefined, cursor.entry);
      return undefined;
    }
    const record = this.view.decode(bytes, at, at + length);
    if (lockSiblingOf(record) !== undefined) return this.#find(cursor);
    this.#onRecord(cursor, record);
    return undefined;
  }

  /** Makes a point read of the entry's record. With `keyEntry`, it reads only the record's header. */
  #find(cursor: RawCursor, keyEntry?: Uint8Array): Promise<void> | undefined {
    const { view } = this;
    // A point read costs about as much as eight entries that hold their records.
    this.#examinedKeysLeft -= 7;
    const key = new LazyKey(view.bucket, this.position);
    const record = keyEntry === undefined ? view.find(key) : view.findHeader(key, keyEntry);
    if (record instanceof Promise) return record.then((found) => this.#onRecord(cursor, found));
    this.#onRecord(cursor, record);
    return undefined;
  }

  #onRecord(cursor: RawCursor, record: Versions): void {
    const value = storedValueOf(record);
    if (value === undefined) {
      this.#deadKeyCount += 1;
      return;
    }
    if (value.expiresAt !== 0) {
      const engineKey = keyBuffer.subarray(0, loadKey(cursor.entry));
      const key = new LazyKey(this.view.bucket, engineKey.subarray(this.#keyStart));
      if (this.view.hasExpired(key, record, value)) {
        this.#onExpired(cursor, engineKey, key, record);
        return;
      }
    }
    if (!this.#keysOnly) this.#bytesLeft -= value.value.length;
    this.#onKey(cursor, this.#keysOnly ? undefined : value);
  }

  #onKey(cursor: RawCursor, value: Parameters<VisitEntry>[3], entry?: CursorEntry): void {
    this.keyCount += 1;
    if (this.#expiredRun !== undefined) this.#endExpiredRun();
    this.#visit?.(keyBuffer, this.#keyStart, loadKey(cursor.entry), value, entry);
  }

  /** Skips the range of expired keys that has this key, or else collects the key for a new range. */
  #onExpired(cursor: RawCursor, engineKey: Uint8Array, key: Key, record: Versions): void {
    const { deps, time, expiredGeneration } = this.view;
    this.#deadKeyCount += 1;
    const range = deps.expiredRanges.find(engineKey, time, expiredGeneration);
    if (range === undefined) {
      this.#expiredRun ??= [];
      this.#expiredRun.push({
        key: keyOf(key.bucket, Uint8Array.from(key.bytes)),
        versions: record,
      });
      return;
    }
    this.#endExpiredRun();
    const target = this.#reverse ? range.gte : range.lt;
    // A reverse seek includes its target, so it would return this entry again.
    if (compare(target, engineKey) === 0) return;
    this.#isAtExamined = false;
    cursor.seek(target, target.length);
  }

  #endExpiredRun(): void {
    const run = this.#expiredRun;
    this.#expiredRun = undefined;
    const examinedCount = examinedKeysMax - this.#examinedKeysLeft;
    if (run === undefined || !isWorthSkipping(run.length, examinedCount)) return;
    this.#expiredRuns ??= [];
    this.#expiredRuns.push(run);
  }

  #hasExpiredRuns(): boolean {
    this.#endExpiredRun();
    return this.#expiredRuns !== undefined;
  }
}

/** Copies the entry's key to `keyBuffer`, and returns its length. */
function loadKey({ bytes, prefixAt, prefixLength, suffixAt, suffixLength }: CursorEntry): number {
  for (let i = 0; i < prefixLength; i++) keyBuffer[i] = bytes[prefixAt + i]!;
  for (let i = 0; i < suffixLength; i++) keyBuffer[prefixLength + i] = bytes[suffixAt + i]!;
  return prefixLength + suffixLength;
}
