/**
 * A scan: entries of one view in key order, a batch at a time. The work is synchronous in slices
 * of about a millisecond, so that a long scan never holds up the loop; where the disk has proved
 * slow, it waits for asynchronous reads instead. The walk begins with the first batch, because a
 * large memtable that nobody has scanned yet has to be put in order before, in slices too.
 */
import type { BytesInput, Pair, Range, Scan } from "../api.ts";
import { compareBytes } from "../base/bytes.ts";
import { allocateOut, copyOut } from "../base/copy-out.ts";
import { atEnd, blocked, kindExpiring } from "../base/cursor.ts";
import { copyKey, keyBuffer, loadKey } from "../base/key-buffer.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { EngineError } from "../errors.ts";
import type { EntryShown, Walk } from "./merging-iterator.ts";

/** A scan that yields little still makes cursors and seeks: as much work as so many gets. */
const unitsPerCall = 8;
/** As much work as makes the turn look at the clock. */
const unitsPerLook = 16;
/** Entries between two looks at the clock. */
const entriesPerLook = 64;
/** A loop over entries gets up to so many at a time, and no more once they hold that many bytes. */
const entriesPerChunk = 1024;
const bytesPerChunk = 1 << 20;

export interface ScanBounds {
  /** First key that belongs to the scan; absent for the very first. */
  readonly low: Uint8Array | undefined;
  /** First key that no longer does. */
  readonly high: Uint8Array | undefined;
}

export interface ScanParts {
  /** Makes the walk; undefined when the sources need another slice of work before. */
  begin(): Walk | undefined;
  readonly bounds: ScanBounds;
  readonly reverse: boolean;
  readonly limit: number;
  readonly values: boolean;
  readonly expiries: boolean;
  readonly turn: EventLoopBudget;
  readonly isPatient: boolean;
  /** Lets go of the view. Called once. */
  readonly onClose: () => void;
}

export class EngineScan implements Scan {
  readonly #parts: ScanParts;
  #walk: Walk | undefined;
  /** Where the walk will begin, when it was told before there was one. */
  #sought: Uint8Array | undefined;
  /** The value of every entry in a keys-only scan. */
  readonly #noValue = allocateOut(0);
  #left: number;
  #started = false;
  #busy = false;
  #closed = false;
  #ended = false;
  /** Entries may be lost with a failed call, so the scan fails the same way until it seeks. */
  #failure: { readonly error: unknown } | undefined;

  constructor(parts: ScanParts) {
    this.#parts = parts;
    this.#left = parts.limit;
  }

  nextMany(count: number): Promise<Pair[]> {
    return this.#next(count, Number.POSITIVE_INFINITY);
  }

  /** Stops early where entries hold that many bytes. */
  async #next(count: number, bytesMax: number): Promise<Pair[]> {
    if (!Number.isInteger(count) || count < 1) {
      throw new TypeError(`count must be a whole number above 0, got ${String(count)}`);
    }
    if (this.#closed) throw new EngineError("CLOSED", "the scan is closed");
    if (this.#busy) throw new TypeError("the previous nextMany of this scan has not finished");
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#busy = true;
    try {
      // Many short scans are one long one to the loop. They wait before the work: with what 128 of
      // them had read waiting for the turn, collecting garbage took a third of the time, and 50
      // entries cost 60 us instead of 25.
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
        throw new EngineError("CLOSED", "the scan was closed while it waited");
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
    if (this.#busy) throw new TypeError("a scan cannot seek while nextMany runs");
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
   * Adds entries until there are enough, the turn is over, or a read is needed. Returns how many
   * bytes of values they hold.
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
      // Behind the last entry of its limit nobody asks where the walk would be.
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

/** Ranges at the door: gt, gte, lt and lte become [low, high) in bytes. */

/** Checks and copies the bounds. Where gt and gte (or lt and lte) are given, gte (lte) holds. */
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

/** The key itself, or the smallest key above it. */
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
