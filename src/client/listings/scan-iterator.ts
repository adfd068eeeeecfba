/**
 * The result of `scan` and `keys`. It behaves as an async generator does, but returns a row of the current page
 * with one promise instead of three, and `toArray` needs none.
 */

import type { MemoryHold } from "../../../native-free-engine/base/call-memory.ts";
import {
  endedIterator,
  iteratedTwiceError,
  refuseArrayUse,
  toArrayRemedy,
  withCursor,
  withEarlierEntries,
} from "../../../native-free-engine/base/listings.ts";
import { invalidArgument } from "../../errors.ts";
import type { BytesInput, ResumableScan } from "../api.ts";
import type { Rows } from "./rows.ts";
import { formatCursor } from "./scan-cursor.ts";
import type { BucketScan } from "./scan-pages.ts";

/** What a scan does when it is first read. */
export interface ScanSource<T> {
  /** Throws if the listing is refused. The hold is released at the first page. */
  admit(): MemoryHold;
  /** The rows include one more key than the scan's limit, which shows whether the scan needs a cursor. */
  open(): Rows<T> | Promise<Rows<T>>;
}

type Step<T> = IteratorResult<T, undefined>;

/** Not a private field, which the getters could not read through a Proxy. */
const stateKey = Symbol("state");

export class ScanIterator<T> implements ResumableScan<T> {
  declare readonly [stateKey]: ScanState<T>;

  constructor(scan: BucketScan, source: ScanSource<T>) {
    Object.defineProperty(this, stateKey, { value: new ScanState(scan, source) });
  }

  get cursor(): string | undefined {
    return this[stateKey].cursor;
  }

  /** The function does not use `this`, so a caller can destructure it. */
  get toArray(): () => Promise<T[]> {
    return () => this[stateKey].toArray();
  }

  next(): Promise<Step<T>> {
    return this[stateKey].next();
  }

  return(): Promise<Step<T>> {
    return this[stateKey].return();
  }

  async throw(error: unknown): Promise<never> {
    await this.return();
    throw error;
  }

  [Symbol.asyncIterator](): AsyncIterableIterator<T, undefined> {
    return this[stateKey].isConsumed ? endedIterator("scan") : this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }
}

refuseArrayUse(ScanIterator.prototype, "scan", toArrayRemedy);

class ScanState<T> {
  readonly #scan: BucketScan;
  readonly #source: ScanSource<T>;
  /** A scan is `stopped` if it ended while keys may follow: at its limit, a `break` or an error. It is `empty` if it found no key. */
  #phase: "new" | "running" | "stopped" | "complete" | "empty" = "new";
  /** Also set by a `return` before the first read, which leaves the phase `new`. */
  #hasEnded = false;
  /** The last yielded key. Before the first one, the key of the cursor that the scan was given. */
  #after: BytesInput | undefined;
  #rows: Rows<T> | undefined;
  #hold: MemoryHold | undefined;
  /** The next row of the current page. */
  #index = 0;
  #length = 0;
  #count = 0;
  /** Resolves when the latest call that had to wait has ended. Later calls follow it. */
  #lastCall: Promise<void> | undefined;
  /** True while `toArray` is pending. */
  #isCollecting = false;

  constructor(scan: BucketScan, source: ScanSource<T>) {
    this.#scan = scan;
    this.#source = source;
    this.#after = scan.after?.bytes;
  }

  get cursor(): string | undefined {
    const phase = this.#phase;
    // This cursor would be the scan's start, so a caller that pages would get the same page forever.
    if (phase === "new" || this.#isCollecting)
      throw invalidArgument(
        "the scan's cursor was read before its entries; read it after the loop, or after awaiting toArray()",
      );
    if (phase === "complete" || phase === "empty") return undefined;
    return formatCursor(this.#scan, this.#after);
  }

  /** An empty scan is never consumed, so a program may take the first entry with `next`, and then the rest. */
  get isConsumed(): boolean {
    return this.#phase === "stopped" || this.#phase === "complete" || this.#isCollecting;
  }

  next(): Promise<Step<T>> {
    if (this.#lastCall !== undefined || !this.#hasRow) return this.#inTurn(() => this.#loadNext());
    try {
      return Promise.resolve({ done: false, value: this.#take() });
    } catch (error) {
      return Promise.reject(error);
    }
  }

  return(): Promise<Step<T>> {
    return this.#inTurn(async () => {
      this.#end();
      return { done: true, value: undefined };
    });
  }

  toArray(): Promise<T[]> {
    if (this.isConsumed) return Promise.reject(iteratedTwiceError("scan"));
    this.#isCollecting = true;
    return this.#inTurn(() => this.#collect());
  }

  get #hasRow(): boolean {
    return this.#index < this.#length && this.#count < this.#scan.limit;
  }

  /** Runs `call` after the pending calls of `next`, which get their items first. */
  #inTurn<R>(call: () => Promise<R>): Promise<R> {
    const result = this.#lastCall?.then(call) ?? call();
    const onEnd = (): void => {
      if (this.#lastCall === ended) this.#lastCall = undefined;
    };
    const ended: Promise<void> = result.then(onEnd, onEnd);
    this.#lastCall = ended;
    // `ended` has handled `result`, but a rejection that the caller ignores must be reported.
    return result.then();
  }

  async #loadNext(): Promise<Step<T>> {
    const hasRow = this.#hasRow || (await this.#load());
    return hasRow ? { done: false, value: this.#take() } : { done: true, value: undefined };
  }

  async #collect(): Promise<T[]> {
    const items: T[] = [];
    const after = this.#after;
    try {
      while (this.#hasRow || (await this.#load())) items.push(this.#take());
      return items;
    } catch (error) {
      // The caller gets no array, so the scan's cursor must not be past its items.
      this.#after = after;
      throw withEarlierEntries(error, items);
    } finally {
      this.#isCollecting = false;
    }
  }

  #take(): T {
    const [rows, index] = [this.#rows!, this.#index++];
    const key = rows.wholeKeyAt(index);
    let item: T;
    try {
      item = rows.itemAt(index);
    } catch (error) {
      this.#end();
      throw withCursor(error, formatCursor(this.#scan, key));
    }
    this.#after = key;
    this.#count += 1;
    return item;
  }

  /** Loads pages until one has a row to yield. Ends the scan, and resolves with false, if none is left. */
  async #load(): Promise<boolean> {
    if (this.#hasEnded) return false;
    this.#phase = "running";
    try {
      if (this.#rows === undefined && this.#scan.limit > 0) {
        this.#hold = this.#source.admit();
        const opened = this.#source.open();
        // An `await` would let the caller's next write precede the first page.
        this.#rows = opened instanceof Promise ? await opened : opened;
      }
      while (this.#rows !== undefined && this.#index === this.#length) {
        const loaded = this.#rows.load();
        if (loaded === false || (loaded !== true && !(await loaded))) {
          this.#phase = this.#count === 0 ? "empty" : "complete";
          break;
        }
        this.#hold?.release();
        [this.#index, this.#length] = [0, this.#rows.length];
      }
    } catch (error) {
      this.#end();
      throw error;
    }
    if (!this.#hasRow) this.#end();
    return !this.#hasEnded;
  }

  #end(): void {
    if (this.#phase === "running") this.#phase = "stopped";
    this.#hasEnded = true;
    this.#hold?.release();
    this.#rows?.close();
    [this.#rows, this.#index, this.#length] = [undefined, 0, 0];
  }
}
