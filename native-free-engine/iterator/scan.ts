/**
 * Range scan over a consistent view, in batches. It works synchronously and yields to the event
 * loop about every millisecond; on a slow disk it reads asynchronously. The iterator is created
 * with the first batch, because a large memtable may first need an incremental sort.
 */
import type { BytesInput, Pair, Range, Scan } from "../api.ts";
import { compareBytes } from "../base/bytes.ts";
import { allocateOut, copyOut } from "../base/copy-out.ts";
import { atEnd, blocked, kindExpiring } from "../base/cursor.ts";
import { copyKey, keyBuffer, loadKey } from "../base/key-buffer.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { EngineError } from "../errors.ts";
import type { EntryShown, Walk } from "./merging-iterator.ts";

/** Event-loop budget charged per call for cursor setup and seeks. One unit is one get. */
const unitsPerCall = 8;
/** Charging this many units makes the event-loop budget read the clock. */
const unitsPerLook = 16;
const entriesPerLook = 64;
/** Limits on each batch that `for await` fetches. */
const entriesPerChunk = 1024;
const bytesPerChunk = 1 << 20;

export interface ScanBounds {
  /** Inclusive lower bound, or undefined for none. */
  readonly low: Uint8Array | undefined;
  /** Exclusive upper bound, or undefined for none. */
  readonly high: Uint8Array | undefined;
}

export interface ScanParts {
  /** Returns undefined while a memtable is still being sorted. Call again to continue. */
  begin(): Walk | undefined;
  readonly bounds: ScanBounds;
  readonly reverse: boolean;
  readonly limit: number;
  readonly values: boolean;
  readonly expiries: boolean;
  readonly turn: EventLoopBudget;
  readonly isPatient: boolean;
  /** Releases the scan's memtables and tables. Called once. */
  readonly onClose: () => void;
}

export class EngineScan implements Scan {
  readonly #parts: ScanParts;
  #walk: Walk | undefined;
  /** Target of a `seek` made before the iterator was created. */
  #sought: Uint8Array | undefined;
  /** The value of every entry in a keys-only scan. */
  readonly #noValue = allocateOut(0);
  #left: number;
  #started = false;
  #busy = false;
  #closed = false;
  #ended = false;
  /** A failed call may have consumed entries, so later calls rethrow its error until a seek. */
  #failure: { readonly error: unknown } | undefined;

  constructor(parts: ScanParts) {
    this.#parts = parts;
    this.#left = parts.limit;
  }

  nextMany(count: number): Promise<Pair[]> {
    return this.#next(count, Number.POSITIVE_INFINITY);
  }

  /** Returns up to `count` entries, stopping early once their values reach `bytesMax`. */
  async #next(count: number, bytesMax: number): Promise<Pair[]> {
    if (!Number.isInteger(count) || count < 1) {
      throw new TypeError(`count must be a positive integer, got ${String(count)}`);
    }
    if (this.#closed) throw new EngineError("CLOSED", "the scan is closed");
    if (this.#busy)
      throw new TypeError("the previous nextMany() of this scan has not finished; await it first");
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#busy = true;
    try {
      // Many short scans can block the event loop too. Yield before reading, not after: holding the
      // results of 128 waiting scans spent a third of the time in garbage collection, and a
      // 50-entry scan took 60 µs instead of 25.
      const { turn, isPatient } = this.#parts;
      if (turn.shouldYield(unitsPerCall)) await turn.waitForBudget();
      this.#walk ??= this.#parts.begin();
      while (this.#walk === undefined && !this.#closed) {
        if (isPatient) await turn.throttle();
        else if (turn.shouldYield(unitsPerLook)) await turn.resolveNextTurn(undefined);
        this.#walk = this.#parts.begin();
      }
      const walk = this.#walk;
      if (this.#closed || walk === undefined) {
        throw new EngineError("CLOSED", "the scan was closed while waiting to start");
      }
      const pairs: Pair[] = [];
      const want = Math.min(count, this.#left);
      for (let bytes = 0; ; ) {
        bytes += this.#fill(walk, pairs, want, bytesMax - bytes);
        if (pairs.length === want || bytes >= bytesMax || this.#ended) break;
        if (walk.state === blocked) await walk.load();
        if (turn.shouldYield(entriesPerLook)) await turn.resolveNextTurn(undefined);
        if (this.#closed) throw new EngineError("CLOSED", "the scan was closed while reading");
      }
      turn.shouldYield(pairs.length >>> 1);
      this.#left -= pairs.length;
      return pairs;
    } catch (error) {
      this.#failure = { error };
      throw error;
    } finally {
      this.#busy = false;
      if (this.#closed) this.#release();
    }
  }

  seek(key: string | Uint8Array): void {
    if (this.#closed) throw new EngineError("CLOSED", "the scan is closed");
    if (this.#busy) throw new TypeError("cannot seek while nextMany() is running; await it first");
    const length = loadKey(key);
    this.#ended = false;
    try {
      if (this.#walk === undefined) this.#sought = keyBuffer.slice(0, length);
      else this.#seek(this.#walk, keyBuffer, length);
      this.#failure = undefined;
    } catch (error) {
      this.#failure = { error };
      throw error;
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Pair, void, undefined> {
    try {
      for (let size = 16; ; size = Math.min(size * 2, entriesPerChunk)) {
        const pairs = await this.#next(size, bytesPerChunk);
        if (pairs.length === 0) return;
        yield* pairs;
      }
    } finally {
      await this.close();
    }
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#ended = true;
    if (!this.#busy) this.#release();
  }

  #release(): void {
    this.#parts.onClose();
  }

  #seek(walk: Walk, key: Uint8Array, length: number): void {
    const { reverse, bounds } = this.#parts;
    const edge = reverse ? bounds.high : bounds.low;
    const side = edge === undefined ? 0 : compareBytes(key, 0, length, edge, 0, edge.length);
    this.#started = true;
    if (edge !== undefined && (reverse ? side >= 0 : side < 0)) this.#start(walk);
    else walk.seek(key, 0, length, true);
  }

  #start(walk: Walk): void {
    const { reverse, bounds } = this.#parts;
    this.#started = true;
    const { low, high } = bounds;
    const from = reverse ? high : low;
    if (from === undefined) walk.start();
    else walk.seek(from, 0, from.length, !reverse);
  }

  /**
   * Appends entries to `pairs` until a limit is reached, the event-loop budget is spent or the
   * iterator blocks. Returns the number of value bytes added.
   */
  #fill(walk: Walk, pairs: Pair[], want: number, bytesMax: number): number {
    const { turn } = this.#parts;
    if (!this.#started) {
      const sought = this.#sought;
      if (sought === undefined) this.#start(walk);
      else this.#seek(walk, sought, sought.length);
    }
    let bytes = 0;
    for (let looked = 0; pairs.length < want && walk.state !== blocked; looked++) {
      if (looked === entriesPerLook) {
        if (turn.shouldYield(entriesPerLook >> 1)) break;
        looked = 0;
      }
      if (walk.state === atEnd || this.#isOutside(walk.current)) {
        this.#ended = true;
        break;
      }
      const pair = this.#pairOf(walk.current);
      if (this.#parts.expiries && walk.current.kind === kindExpiring) {
        pair.expiresAtMs = walk.current.expiry;
      }
      pairs.push(pair);
      bytes += pair[1].length;
      // Do not advance past the scan's limit: that entry would never be read.
      if (pairs.length < this.#left) walk.next();
      if (bytes >= bytesMax) break;
    }
    return bytes;
  }

  #isOutside(cursor: EntryShown): boolean {
    const { bounds, reverse } = this.#parts;
    if (reverse) return bounds.low !== undefined && compareTo(cursor, bounds.low) < 0;
    return bounds.high !== undefined && compareTo(cursor, bounds.high) >= 0;
  }

  #pairOf(cursor: EntryShown): Pair {
    const { bytes, prefixAt, prefixLength, suffixAt, suffixLength } = cursor;
    const key = allocateOut(prefixLength + suffixLength);
    for (let i = 0; i < prefixLength; i++) key[i] = bytes[prefixAt + i]!;
    for (let i = 0; i < suffixLength; i++) key[prefixLength + i] = bytes[suffixAt + i]!;
    if (!this.#parts.values) return [key, this.#noValue];
    return [key, copyOut(bytes, cursor.valueAt, cursor.valueLength)];
  }
}

function compareTo(cursor: EntryShown, key: Uint8Array): number {
  const { bytes, prefixAt, prefixLength } = cursor;
  const head = Math.min(prefixLength, key.length);
  const order = compareBytes(bytes, prefixAt, head, key, 0, head);
  if (order !== 0) return order;
  if (prefixLength > key.length) return 1;
  const rest = key.length - prefixLength;
  return compareBytes(bytes, cursor.suffixAt, cursor.suffixLength, key, prefixLength, rest);
}

/** Validates a range and copies it as [low, high). `gte` overrides `gt`; `lte` overrides `lt`. */
export function boundsOf(range: Range): ScanBounds {
  return {
    low: bound(range.gte, range.gt),
    high: range.lte === undefined ? bound(range.lt, undefined) : bound(undefined, range.lte),
  };
}

export function isWithin({ low, high }: ScanBounds, key: BytesInput): boolean {
  if (low === undefined && high === undefined) return true;
  const length = loadKey(key);
  if (low !== undefined && compareBytes(keyBuffer, 0, length, low, 0, low.length) < 0) return false;
  return high === undefined || compareBytes(keyBuffer, 0, length, high, 0, high.length) < 0;
}

/** Returns a copy of `from` if given, otherwise the smallest key greater than `above`. */
function bound(
  from: BytesInput | undefined,
  above: BytesInput | undefined,
): Uint8Array | undefined {
  if (from !== undefined) return copyKey(from);
  if (above === undefined) return undefined;
  const length = loadKey(above);
  const successor = new Uint8Array(length + 1);
  successor.set(keyBuffer.subarray(0, length));
  return successor;
}
