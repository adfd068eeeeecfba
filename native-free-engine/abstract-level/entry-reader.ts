/**
 * Adapts an engine scan to an abstract-level iterator, with read-ahead and a byte high-water mark.
 * The iterator enforces `limit`, because buffered entries that a seek discards must not count.
 */
import type { Pair, Range, Scan } from "../api.ts";
import { boundsOf, isWithin, type ScanBounds } from "../iterator/scan.ts";
import { abortError, levelError } from "./errors.ts";
import { type FormatName, type Show, type Shown, showShared } from "./formats.ts";

export type Entry = [key: Shown | undefined, value: Shown | undefined];

export interface EntryOptions {
  readonly keys: boolean;
  readonly values: boolean;
  readonly keyEncoding: FormatName;
  readonly valueEncoding: FormatName;
  readonly highWaterMarkBytes?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

const defaultHighWaterMarkBytes = 16 << 10;
/** Maximum entries per read-ahead. Bounds the overshoot when large entries follow small ones. */
const chunkEntries = 128;
/** Entries per read in all(), which ignores the high-water mark. */
const wholeChunkEntries = 1024;
const firstEntryBytes = 2 << 10;
const none: readonly Pair[] = [];

export class EntryReader {
  readonly #scan: Scan;
  readonly #bounds: ScanBounds = { low: undefined, high: undefined };
  readonly #showKey: Show | undefined;
  readonly #showValue: Show | undefined;
  readonly #highWaterMarkBytes: number;
  readonly #signal: AbortSignal | undefined;
  #ahead = none;
  #taken = 0;
  #entryBytes = firstEntryBytes;
  /** True after opening or seeking. Callers often need one entry then, so skip read-ahead. */
  #untouched = true;
  #ended = false;

  /**
   * If `open` throws, the error is deferred to reads. Throwing here would leave abstract-level's
   * key and value iterators impossible to close.
   */
  constructor(range: Range, options: EntryOptions, open: () => Scan) {
    try {
      this.#bounds = boundsOf(range);
      this.#scan = open();
    } catch (error) {
      this.#scan = failedScan(error);
    }
    this.#showKey = options.keys ? showShared(options.keyEncoding) : undefined;
    this.#showValue = options.values ? showShared(options.valueEncoding) : undefined;
    // Convert to uint32 as classic-level does, so Infinity becomes 0.
    this.#highWaterMarkBytes = (options.highWaterMarkBytes ?? defaultHighWaterMarkBytes) >>> 0;
    this.#signal = options.signal;
  }

  get ahead(): number {
    return this.#ahead.length - this.#taken;
  }

  /** Returns a buffered entry synchronously. `remaining` is the unused part of the limit. */
  next(room: number): Entry | undefined | Promise<Entry | undefined> {
    if (this.#taken < this.#ahead.length) return this.#take();
    return this.#ended ? undefined : this.#nextFromScan(room);
  }

  async nextMany(count: number): Promise<Entry[]> {
    const entries: Entry[] = [];
    let bytes = 0;
    while (entries.length < count && bytes <= this.#highWaterMarkBytes) {
      if (this.#taken === this.#ahead.length) {
        if (this.#ended) break;
        await this.#readAhead(count - entries.length, this.#highWaterMarkBytes - bytes);
        continue;
      }
      bytes += this.#bytesOf(this.#ahead[this.#taken]!);
      entries.push(this.#take());
    }
    return entries;
  }

  async all(room: number): Promise<Entry[]> {
    const entries: Entry[] = [];
    while (entries.length < room) {
      if (this.#taken === this.#ahead.length) {
        if (this.#ended) break;
        await this.#read(Math.min(wholeChunkEntries, room - entries.length));
        continue;
      }
      entries.push(this.#take());
    }
    return entries;
  }

  /** Seeking out of range ends a Level iterator, whereas an engine scan would clamp the target. */
  seek(target: string | Uint8Array): void {
    this.#ahead = none;
    this.#taken = 0;
    this.#untouched = true;
    try {
      this.#ended = !isWithin(this.#bounds, target);
      if (!this.#ended) this.#scan.seek(target);
    } catch (error) {
      throw levelError(error);
    }
  }

  close(): Promise<void> {
    this.#ahead = none;
    this.#taken = 0;
    return this.#scan.close();
  }

  async #nextFromScan(room: number): Promise<Entry | undefined> {
    if (this.#untouched) await this.#read(1);
    else await this.#readAhead(room, this.#highWaterMarkBytes);
    return this.#taken < this.#ahead.length ? this.#take() : undefined;
  }

  /** Reads about `bytesLeft` bytes, estimated from the average entry size. */
  #readAhead(room: number, bytesLeft: number): Promise<void> {
    const fitting = Math.floor(bytesLeft / this.#entryBytes) + 1;
    return this.#read(Math.min(room, fitting, chunkEntries));
  }

  async #read(count: number): Promise<void> {
    this.#untouched = false;
    let pairs: readonly Pair[];
    try {
      pairs = await this.#scan.nextMany(count);
    } catch (error) {
      throw levelError(error);
    }
    // The signal may have been aborted during the read.
    if (this.#signal?.aborted) throw abortError(this.#signal.reason);
    this.#ahead = pairs;
    this.#taken = 0;
    if (pairs.length < count) this.#ended = true;
    if (pairs.length === 0) return;
    const bytes = pairs.reduce((sum, pair) => sum + this.#bytesOf(pair), 0);
    this.#entryBytes = Math.max(1, bytes / pairs.length);
  }

  #take(): Entry {
    const [key, value] = this.#ahead[this.#taken++]!;
    return [this.#showKey?.(key), this.#showValue?.(value)];
  }

  /** Counts only the bytes that are returned to the caller. */
  #bytesOf([key, value]: Pair): number {
    const keyBytes = this.#showKey === undefined ? 0 : key.length;
    return this.#showValue === undefined ? keyBytes : keyBytes + value.length;
  }
}

function failedScan(error: unknown): Scan {
  const fail = () => Promise.reject(error);
  return {
    nextMany: fail,
    seek: () => {},
    close: async () => {},
    [Symbol.asyncIterator]: () => ({ next: fail }),
  };
}
