/**
 * Range scan over a consistent view, in batches. It works synchronously and yields to the event
 * loop about every millisecond; on a slow disk it reads asynchronously. The iterator is created
 * with the first batch, because a large memtable may first need an incremental sort.
 */

import type { BytesInput, Pair, Range, Scan } from "../api.ts";
import { compare, compareBytes, prefixEnd } from "../base/bytes.ts";
import {
  allocateResultBytes,
  allocateScanValue,
  checkAttached,
  ScanValueCopier,
} from "../base/copy-out.ts";
import { atEnd, atEntry, type CursorEntry, isBlobReference, isExpiring } from "../base/cursor.ts";
import { copyKey, keyBuffer, loadKey } from "../base/key-buffer.ts";
import { iteratedTwiceError, refuseArrayUse, toArrayRemedy } from "../base/listings.ts";
import { describeValue } from "../base/text.ts";
import { BlobReadBatch } from "../blob/read-batch.ts";
import { readReference } from "../blob/reference.ts";
import { type EventLoopBudget, log2BytesPerWorkUnit } from "../env/event-loop-budget.ts";
import { argumentError, EngineError } from "../errors.ts";
import type { CursorSettings, RawCursor, ScanBounds } from "./raw-cursor.ts";

/** CPU cost of starting a batch, as a multiple of one get(). Used to decide when to yield. */
const workUnitsPerBatch = 8;
/** Passing this many work units to `shouldYield` forces it to check the elapsed time. */
const unitsPerClockCheck = 16;
const entriesPerClockCheck = 64;
/** Limits on each batch that `for await` fetches. */
const batchEntriesMax = 1024;
const batchBytesMax = 1 << 20;

export type { ScanBounds };

export interface ScanSettings extends CursorSettings {
  readonly limit: number;
  /** `values` and `expiries` select whether results include values and expiry times. */
  readonly values: boolean;
  readonly expiries: boolean;
  /** Decides when the scan must yield to the event loop. */
  readonly budget: EventLoopBudget;
  readonly isLowPriority: boolean;
}

/** Returns the number of deleted and expired entries that the scan has stepped over so far. */
export function tombstonesPassedBy(scan: Scan): number {
  return scan instanceof EngineScan ? scan.tombstonesPassed : 0;
}

/** Makes a new scan return an empty value in place of each one that is in a blob file, which saves its read. */
export function omitBlobValues(scan: Scan): Scan {
  if (scan instanceof EngineScan) EngineScan.omitBlobValues(scan);
  return scan;
}

export function isReverseScan(scan: Scan): boolean {
  return scan instanceof EngineScan && scan.isReverse;
}

export class EngineScan implements Scan {
  readonly #options: ScanSettings;
  readonly #cursor: RawCursor;
  /** The value of every entry in a keys-only scan. Undefined in other scans. */
  readonly #emptyValue: Uint8Array<ArrayBuffer> | undefined;
  readonly #valueCopier = new ScanValueCopier();
  /** The blob values of the current batch that are not read yet. */
  #blobReads: BlobReadBatch | undefined;
  #remainingEntryCount: number;
  #omitsBlobValues = false;
  #isReading = false;
  #closed = false;
  #hasReachedEnd = false;
  #hasAsyncIterator = false;
  /** The last read error. A failed read may skip entries, so reads rethrow it until a seek. */
  #failure: { readonly error: unknown } | undefined;

  constructor(options: ScanSettings, cursor: RawCursor) {
    this.#cursor = cursor;
    this.#options = options;
    this.#remainingEntryCount = options.limit;
    this.#emptyValue = options.values ? undefined : allocateResultBytes(0);
  }

  /** Static, so that it is not among the names of a user's scan. */
  static omitBlobValues(scan: EngineScan): void {
    scan.#omitsBlobValues = true;
  }

  get isReverse(): boolean {
    return this.#options.reverse;
  }

  get tombstonesPassed(): number {
    return this.#cursor.tombstonesPassed;
  }

  nextMany(count: number, bytesMax = Number.POSITIVE_INFINITY): Promise<Pair[]> {
    return this.#nextBatch(count, bytesMax);
  }

  /** Returns up to `count` entries, stopping early once their values reach `bytesMax`. */
  async #nextBatch(count: number, bytesMax: number): Promise<Pair[]> {
    if (!(Number.isInteger(count) || count === Number.POSITIVE_INFINITY) || count < 1) {
      throw argumentError(`count must be a positive integer, got ${describeValue(count)}`);
    }
    if (typeof bytesMax !== "number" || !(bytesMax > 0))
      throw argumentError(`bytesMax must be a positive number, got ${describeValue(bytesMax)}`);
    if (this.#closed) throw new EngineError("CLOSED", "the scan is closed");
    if (this.#isReading)
      throw argumentError("the previous nextMany() of this scan has not finished; await it first");
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#isReading = true;
    try {
      // Yield to the event loop before reading, so that waiting scans hold no results in memory.
      // With 128 concurrent scans, yielding after the read caused enough garbage collection to slow
      // a 50-entry scan from 25 to 60 µs.
      const { budget, isLowPriority } = this.#options;
      if (budget.shouldYield(workUnitsPerBatch)) await budget.waitForBudget();
      if (this.#remainingEntryCount === 0 && !this.#closed) return [];
      const cursor = this.#cursor;
      while (!this.#closed && !cursor.prepare()) {
        if (isLowPriority) await budget.throttle();
        else if (budget.shouldYield(unitsPerClockCheck)) await budget.resolveNextTurn(undefined);
      }
      if (this.#closed)
        throw new EngineError("CLOSED", "the scan was closed while waiting to start");
      const pairs: Pair[] = [];
      const countMax = Math.min(count, this.#remainingEntryCount);
      for (let bytes = 0; ;) {
        bytes += this.#fillBatch(pairs, countMax, bytesMax - bytes);
        const pendingReads = this.#blobReads?.read();
        this.#blobReads = undefined;
        if (pendingReads !== undefined) await pendingReads;
        if (pairs.length === countMax || bytes >= bytesMax || this.#hasReachedEnd) break;
        if (cursor.isBlocked) await cursor.load();
        if (budget.shouldYield(entriesPerClockCheck)) await budget.resolveNextTurn(undefined);
        if (this.#closed) throw new EngineError("CLOSED", "the scan was closed while reading");
      }
      budget.shouldYield(pairs.length >>> 1);
      this.#remainingEntryCount -= pairs.length;
      return pairs;
    } catch (error) {
      this.#blobReads = undefined;
      this.#failure = { error };
      throw error;
    } finally {
      this.#isReading = false;
      if (this.#closed) this.#cursor.close();
    }
  }

  seek(key: string | Uint8Array): void {
    if (this.#closed) throw new EngineError("CLOSED", "the scan is closed");
    if (this.#isReading)
      throw argumentError("cannot seek while nextMany() is running; await it first");
    const length = loadKey(key);
    this.#hasReachedEnd = false;
    try {
      this.#cursor.seek(keyBuffer, length);
      this.#failure = undefined;
    } catch (error) {
      this.#failure = { error };
      throw error;
    }
  }

  toArray(): Promise<Pair[]> {
    return Array.fromAsync(this);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Pair, void, undefined> {
    // An iterator reads in batches, so a second one would miss the entries that the first has not yielded.
    if (this.#hasAsyncIterator && !this.#closed) throw iteratedTwiceError("scan");
    this.#hasAsyncIterator = true;
    const bytesMax = this.#options.values ? batchBytesMax : Number.POSITIVE_INFINITY;
    try {
      for (let size = 16; ; size = Math.min(size * 2, batchEntriesMax)) {
        const pairs = await this.#nextBatch(size, bytesMax);
        if (pairs.length === 0) return;
        // `yield*` would wrap the array in an async iterator, at the cost of more promises.
        for (const pair of pairs) yield pair;
      }
    } finally {
      await this.close();
    }
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#hasReachedEnd = true;
    if (!this.#isReading) this.#cursor.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Appends entries to `pairs` until a limit is reached, the event-loop budget is spent or the
   * iterator blocks. Returns the size of their values, including omitted ones.
   */
  #fillBatch(pairs: Pair[], countMax: number, bytesMax: number): number {
    const { budget } = this.#options;
    const cursor = this.#cursor;
    let bytes = 0;
    for (let unchecked = 0; pairs.length < countMax && !cursor.isBlocked; unchecked++) {
      if (unchecked >= entriesPerClockCheck) {
        if (this.#blobReads !== undefined || budget.shouldYield(entriesPerClockCheck >> 1)) break;
        unchecked = 0;
      }
      const state = cursor.peek();
      if (state !== atEntry) {
        this.#hasReachedEnd = state === atEnd;
        break;
      }
      const { entry } = cursor;
      const pair = this.#toPair(entry);
      if (this.#options.expiries && isExpiring(entry.kind)) {
        pair.expiresAtMs = entry.expiry;
      }
      pairs.push(pair);
      bytes += this.#emptyValue === undefined ? pair[1].length : valueBytesAt(entry);
      unchecked += pair[1].length >>> log2BytesPerWorkUnit;
      // Do not advance the iterator once the scan has reached its `limit`.
      if (pairs.length < this.#remainingEntryCount) cursor.next();
      if (bytes >= bytesMax) break;
    }
    return bytes;
  }

  #toPair(cursor: CursorEntry): Pair {
    const { bytes, prefixAt, prefixLength, suffixAt, suffixLength } = cursor;
    checkAttached(bytes, prefixLength + suffixLength);
    const key = allocateResultBytes(prefixLength + suffixLength);
    for (let i = 0; i < prefixLength; i++) key[i] = bytes[prefixAt + i]!;
    for (let i = 0; i < suffixLength; i++) key[prefixLength + i] = bytes[suffixAt + i]!;
    if (this.#emptyValue !== undefined) return [key, this.#emptyValue];
    if (isBlobReference(cursor.kind))
      return [key, this.#omitsBlobValues ? allocateResultBytes(0) : this.#readBlob(cursor)];
    const { viewableBuffer, valueAt, valueLength } = cursor;
    const value =
      viewableBuffer === undefined
        ? this.#valueCopier.copy(bytes, valueAt, valueLength)
        : new Uint8Array(viewableBuffer, valueAt, valueLength);
    return [key, value];
  }

  /** The returned value is filled when `#blobReads` is read. */
  #readBlob({ bytes, valueAt }: CursorEntry): Uint8Array<ArrayBuffer> {
    const reference = readReference(bytes, valueAt);
    const value = allocateScanValue(reference.valueBytes);
    this.#blobReads ??= new BlobReadBatch(this.#options.blobs, this.#options.clock);
    this.#blobReads.add(reference, value);
    return value;
  }
}

refuseArrayUse(EngineScan.prototype, "scan", toArrayRemedy);

function valueBytesAt({ kind, bytes, valueAt, valueLength }: CursorEntry): number {
  return isBlobReference(kind) ? readReference(bytes, valueAt).valueBytes : valueLength;
}

/** Validates a range and copies it as [low, high). `gte` overrides `gt`; `lte` overrides `lt`. */
export function toScanBounds(range: Range): ScanBounds {
  const bounds = {
    low: boundKey(range.gte, range.gt),
    high: range.lte === undefined ? boundKey(range.lt, undefined) : boundKey(undefined, range.lte),
  };
  if (range.prefix === undefined) return bounds;
  const prefix = copyKey(range.prefix);
  return intersectBounds(bounds, { low: prefix, high: prefixEnd(prefix) });
}

export function intersectBounds(
  { low, high }: ScanBounds,
  { low: start, high: end }: ScanBounds,
): ScanBounds {
  return {
    low: start === undefined || (low !== undefined && compare(low, start) > 0) ? low : start,
    high: end === undefined || (high !== undefined && compare(high, end) < 0) ? high : end,
  };
}

export function isWithinBounds({ low, high }: ScanBounds, key: BytesInput): boolean {
  if (low === undefined && high === undefined) return true;
  const length = loadKey(key);
  if (low !== undefined && compareBytes(keyBuffer, 0, length, low, 0, low.length) < 0) return false;
  return high === undefined || compareBytes(keyBuffer, 0, length, high, 0, high.length) < 0;
}

/** Returns a copy of `from` if given, otherwise the smallest key greater than `above`. */
function boundKey(from?: BytesInput, above?: BytesInput): Uint8Array | undefined {
  if (from !== undefined) return copyKey(from);
  if (above === undefined) return undefined;
  const length = loadKey(above);
  const successor = new Uint8Array(length + 1);
  for (let i = 0; i < length; i++) successor[i] = keyBuffer[i]!;
  return successor;
}
