/**
 * A synchronous cursor over the live entries of a key range, on a consistent view. It copies nothing and
 * never yields to the event loop, so its caller must bound the work of one turn. `EngineScan` builds the
 * public scan on it.
 *
 *   for (let state = cursor.peek(); state !== atEnd; state = cursor.peek()) {
 *     if (state === blocked) await cursor.load();
 *     else {
 *       use(cursor.entry);
 *       cursor.next();
 *     }
 *   }
 */

import { compareBytes, successorKey } from "../base/bytes.ts";
import { checkAttached } from "../base/copy-out.ts";
import { atEnd, atEntry, blocked, type CursorEntry } from "../base/cursor.ts";
import type { BlobReader } from "../blob/reader.ts";
import { readReference } from "../blob/reference.ts";
import type { Clock } from "../env/clock.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { EngineError, isBusyError } from "../errors.ts";
import { findLostRange, type LostKeys, LostKeysError } from "../manifest/lost-keys.ts";
import type { KeySpan } from "../sstable/block-columns.ts";
import type { MergingIterator } from "./merging-iterator.ts";

export type ScanBounds = Required<KeySpan>;

export interface CursorSettings {
  readonly bounds: ScanBounds;
  readonly reverse: boolean;
  readonly blobs: BlobReader;
  /** The cursor fails when it reaches one of their ranges. */
  readonly lostKeys: readonly LostKeys[] | undefined;
  readonly clock: Clock;
}

/** The data that a cursor reads. */
export interface ScanSource {
  /** Returns undefined while a memtable is still being sorted. Call again to continue. */
  createIterator(): MergingIterator | undefined;
  /** The number of deleted and expired entries that the iterator has stepped over. */
  readonly tombstonesPassed: number;
  /** Releases the cursor's memtables and tables. Called once. */
  close(): void;
}

export class RawCursor {
  readonly #options: CursorSettings;
  readonly #source: ScanSource;
  #iterator: MergingIterator | undefined;
  /** Target of a `seek` made before the iterator was created. */
  #pendingSeekKey: Uint8Array | undefined;
  /** The cursor's bounds, shortened to end at the next lost range. */
  #readableBounds: ScanBounds;
  /** The keys of that range. */
  #lostKeysAhead: LostKeys | undefined;
  #isPositioned = false;
  #isReadingDisk = false;
  #isClosed = false;

  constructor(options: CursorSettings, source: ScanSource) {
    this.#options = options;
    this.#source = source;
    this.#readableBounds = options.bounds;
  }

  /** Valid after `peek` has returned `atEntry`, until the cursor moves. The caller must not change its bytes. */
  get entry(): CursorEntry {
    return this.#iterator!.current;
  }

  /** True if the last seek or step needs `load` to finish. */
  get isBlocked(): boolean {
    return this.#iterator?.state === blocked;
  }

  get tombstonesPassed(): number {
    return this.#source.tombstonesPassed;
  }

  /** Does one step of sorting the memtables. Returns true once the cursor can read them. */
  prepare(): boolean {
    this.#iterator ??= this.#source.createIterator();
    return this.#iterator !== undefined;
  }

  /** Returns `atEntry`, `atEnd` or `blocked`. Throws at damaged data, and at a range of lost keys. */
  peek(): number {
    this.#checkOpen();
    if (!this.#isPositioned && !this.#position()) return blocked;
    const iterator = this.#iterator!;
    if (iterator.state === blocked) return blocked;
    if (iterator.state === atEntry && !this.#isPastEnd(iterator.current)) return atEntry;
    if (this.#lostKeysAhead !== undefined) throw new LostKeysError(this.#lostKeysAhead);
    return atEnd;
  }

  /** Call only while the cursor is at an entry. After an error, the cursor may have skipped entries. */
  next(): void {
    this.#checkOpen();
    this.#iterator!.next();
  }

  seek(key: Uint8Array, length: number): void {
    if (this.#iterator === undefined) this.#pendingSeekKey = key.slice(0, length);
    else this.#seek(this.#iterator, key, length);
  }

  /** Continues after `blocked`. It may resolve without yielding to the event loop, and stay blocked. */
  async load(): Promise<void> {
    const iterator = this.#iterator;
    if (iterator !== undefined) await this.#readDisk(() => iterator.load());
  }

  /**
   * Returns the value of an entry that is a blob reference. A synchronous result is valid only until this
   * thread uses any engine again. Returns a promise on a slow disk.
   */
  borrowBlob(): Uint8Array | Promise<Uint8Array> {
    const { blobs } = this.#options;
    const reference = readReference(this.entry.bytes, this.entry.valueAt);
    try {
      if (blobs.allowsSyncReads()) return blobs.borrowSync(reference);
    } catch (error) {
      if (!isBusyError(error)) throw error;
    }
    const value = new Uint8Array(reference.valueBytes);
    return this.#readDisk(() => blobs.read(reference, value)).then(() => value);
  }

  /** Idempotent. A disk read in flight keeps the files open until it ends. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (!this.#isReadingDisk) this.#source.close();
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new EngineError("CLOSED", "the cursor is closed");
  }

  async #readDisk(read: () => Promise<void>): Promise<void> {
    this.#checkOpen();
    this.#isReadingDisk = true;
    try {
      await retryWhileBusy(this.#options.clock, read);
    } finally {
      this.#isReadingDisk = false;
      if (this.#isClosed) this.#source.close();
    }
  }

  /** Makes the first seek. Returns false while a memtable is still being sorted. */
  #position(): boolean {
    if (!this.prepare()) return false;
    const seekKey = this.#pendingSeekKey;
    if (seekKey === undefined) this.#seekToRangeStart(this.#iterator!);
    else this.#seek(this.#iterator!, seekKey, seekKey.length);
    return true;
  }

  #seek(iterator: MergingIterator, key: Uint8Array, length: number): void {
    const { reverse, bounds } = this.#options;
    const startBound = reverse ? bounds.high : bounds.low;
    const order =
      startBound === undefined ? 0 : compareBytes(key, 0, length, startBound, 0, startBound.length);
    this.#isPositioned = true;
    if (startBound !== undefined && (reverse ? order >= 0 : order < 0))
      this.#seekToRangeStart(iterator);
    else {
      if (this.#options.lostKeys !== undefined) {
        const target = key.subarray(0, length);
        if (reverse) this.#findLostKeysAhead(bounds.low, successorKey(target));
        else this.#findLostKeysAhead(target, bounds.high);
      }
      iterator.seek(key, 0, length, true);
    }
  }

  /** `low` and `high` bound the keys that the cursor has yet to read. */
  #findLostKeysAhead(low: Uint8Array | undefined, high: Uint8Array | undefined): void {
    const { lostKeys = [], bounds, reverse } = this.#options;
    const range = findLostRange(lostKeys, low, high, reverse);
    this.#lostKeysAhead = range?.lost;
    if (range === undefined) this.#readableBounds = bounds;
    else this.#readableBounds = reverse ? { low: range.lt, high } : { low, high: range.gte };
  }

  #seekToRangeStart(iterator: MergingIterator): void {
    const { reverse, bounds } = this.#options;
    this.#isPositioned = true;
    const { low, high } = bounds;
    if (this.#options.lostKeys !== undefined) this.#findLostKeysAhead(low, high);
    const from = reverse ? high : low;
    if (from === undefined) iterator.start();
    else iterator.seek(from, 0, from.length, !reverse);
  }

  #isPastEnd(cursor: CursorEntry): boolean {
    const bounds = this.#readableBounds;
    if (this.#options.reverse)
      return bounds.low !== undefined && compareEntryToKey(cursor, bounds.low) < 0;
    return bounds.high !== undefined && compareEntryToKey(cursor, bounds.high) >= 0;
  }
}

function compareEntryToKey(cursor: CursorEntry, key: Uint8Array): number {
  const { bytes, prefixAt, prefixLength } = cursor;
  checkAttached(bytes, prefixLength + cursor.suffixLength);
  const head = Math.min(prefixLength, key.length);
  const order = compareBytes(bytes, prefixAt, head, key, 0, head);
  if (order !== 0) return order;
  if (prefixLength > key.length) return 1;
  const rest = key.length - prefixLength;
  return compareBytes(bytes, cursor.suffixAt, cursor.suffixLength, key, prefixLength, rest);
}
