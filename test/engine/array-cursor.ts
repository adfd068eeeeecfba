/**
 * A test cursor over a sorted array. It exercises the edge cases of the `Cursor` contract. Any move
 * may report `blocked`, as if waiting for a disk read, and the cursor's fields are then invalid.
 * Keys are split into prefix and suffix at random. The cursor never overwrites a buffer that it has
 * exposed, because merging iterators rely on the contents.
 */
import { compare, keyHead } from "../../native-free-engine/base/bytes.ts";
import { atEnd, atEntry, blocked, type Cursor } from "../../native-free-engine/base/cursor.ts";
import type { Entry } from "./table-fixture.ts";

export interface ArrayCursorOptions {
  /** Length of the prefix that all keys share. */
  readonly skip: number;
  /** Returns an integer in [0, below). */
  readonly random: (below: number) => number;
  /** Each cursor move reports `blocked` with probability 1 / blocksOnceIn. 0 disables blocking. */
  readonly blocksOnceIn: number;
}

export class ArrayCursor implements Cursor {
  state = atEnd;
  bytes = new Uint8Array(0);
  viewableBuffer = undefined;
  prefixAt = 0;
  prefixLength = 0;
  suffixAt = 0;
  suffixLength = 0;
  valueAt = 0;
  valueLength = 0;
  kind = 0;
  sequence = 0;
  expiry = 0;
  head = 0;
  /** Number of cursor moves so far. Tests use the count to detect unnecessary moves. */
  moves = 0;
  readonly #entries: readonly Entry[];
  readonly #options: ArrayCursorOptions;
  #position = -1;

  constructor(entries: readonly Entry[], options: ArrayCursorOptions) {
    this.#entries = entries;
    this.#options = options;
  }

  first(): void {
    this.#moveTo(0);
  }

  last(): void {
    this.#moveTo(this.#entries.length - 1);
  }

  seek(key: Uint8Array, at: number, length: number): void {
    const target = key.slice(at, at + length);
    const found = this.#entries.findIndex((entry) => compare(entry.key, target) >= 0);
    this.#moveTo(found === -1 ? this.#entries.length : found);
  }

  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    const target = key.slice(at, at + length);
    const bound = orEqual ? 1 : 0;
    this.#moveTo(this.#entries.findLastIndex((entry) => compare(entry.key, target) < bound));
  }

  next(): void {
    this.#step(1);
  }

  previous(): void {
    this.#step(-1);
  }

  load(): Promise<void> {
    if (this.state === blocked) this.#loadCurrent();
    return Promise.resolve();
  }

  close(): void {
    this.state = atEnd;
  }

  #step(by: number): void {
    if (this.state !== atEntry) throw new Error("cannot step a cursor that is not at an entry");
    this.#moveTo(this.#position + by);
  }

  #moveTo(position: number): void {
    const { random, blocksOnceIn } = this.#options;
    this.moves++;
    this.#position = position;
    if (blocksOnceIn === 0 || random(blocksOnceIn) > 0) {
      this.#loadCurrent();
      return;
    }
    this.state = blocked;
    this.#setFields({ key: Uint8Array.of(1), value: junk, kind: 77, sequence: 0, expiry: 0 });
  }

  #loadCurrent(): void {
    const entry = this.#entries[this.#position];
    this.state = entry === undefined ? atEnd : atEntry;
    if (entry !== undefined) this.#setFields(entry);
  }

  #setFields(entry: Entry): void {
    const { key, value } = entry;
    const { random, skip } = this.#options;
    this.prefixLength = random(key.length + 1);
    this.suffixLength = key.length - this.prefixLength;
    // Lay out the buffer as value, key suffix, key prefix. The unusual order exposes callers that
    // mix up the offsets.
    this.valueAt = 1;
    this.valueLength = value.length;
    this.suffixAt = this.valueAt + value.length + 1;
    this.prefixAt = this.suffixAt + this.suffixLength + 1;
    this.bytes = new Uint8Array(this.prefixAt + this.prefixLength + 1).fill(0xee);
    this.bytes.set(value, this.valueAt);
    this.bytes.set(key.subarray(this.prefixLength), this.suffixAt);
    this.bytes.set(key.subarray(0, this.prefixLength), this.prefixAt);
    this.kind = entry.kind;
    this.sequence = entry.sequence;
    this.expiry = entry.expiry;
    this.head = keyHead(key, skip, Math.max(0, key.length - skip));
  }
}

const junk = Uint8Array.of(0xba, 0xad);

export function keyAt(
  cursor: Pick<Cursor, "bytes" | "prefixAt" | "prefixLength" | "suffixAt" | "suffixLength">,
): Uint8Array {
  const { bytes, prefixAt, prefixLength, suffixAt, suffixLength } = cursor;
  const key = new Uint8Array(prefixLength + suffixLength);
  key.set(bytes.subarray(prefixAt, prefixAt + prefixLength), 0);
  key.set(bytes.subarray(suffixAt, suffixAt + suffixLength), prefixLength);
  return key;
}

export function valueAt(cursor: Pick<Cursor, "bytes" | "valueAt" | "valueLength">): Uint8Array {
  return cursor.bytes.slice(cursor.valueAt, cursor.valueAt + cursor.valueLength);
}
