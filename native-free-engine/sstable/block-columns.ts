/**
 * A block decoded into typed columns, so that a cursor's step is an increment and a few loads.
 * Everything is checked on the way: each entry ends where the next one begins, and the last one
 * where the block ends.
 */
import { compareBytes, keyHead, readU16, readU32 } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import {
  bodyHeaderBytes,
  damaged,
  emptyEntryView,
  entriesAt,
  entryAt,
  flagPacked,
  kindBits,
  packedBit,
  prefixHead,
  readEntry,
} from "./block.ts";

const view = emptyEntryView();
const noBytes = new Uint8Array(0);
/** Entries of a block of short ones: such columns take 10 KiB. */
const smallMax = 256;
/** Decoded at first where a key was sought. */
const soughtEntries = 4;

/** Keys from `low` up to `high`, without it; an absent bound is open. */
export interface KeySpan {
  readonly low?: Uint8Array | undefined;
  readonly high?: Uint8Array | undefined;
}

export class BlockColumns {
  n = 0;
  /** The columns hold the entries [from, to) of the n. */
  from = 0;
  to = 0;
  bytes: Uint8Array = noBytes;
  /** Where the body ends in `bytes`. */
  end = 0;
  prefixAt = 0;
  prefixLength = 0;
  suffixAt = new Int32Array(64);
  suffixLength = new Int32Array(64);
  valueAt = new Int32Array(64);
  valueLength = new Int32Array(64);
  kind = new Uint8Array(64);
  sequence = new Float64Array(64);
  expiry = new Float64Array(64);
  head = new Float64Array(64);
  #at = 0;
  #skip = 0;

  /** Lets go of the block. */
  clear(): void {
    this.n = 0;
    this.from = 0;
    this.to = 0;
    this.bytes = noBytes;
  }

  /** Worth keeping for another block. */
  get isSmall(): boolean {
    return this.kind.length <= smallMax;
  }

  /** Decodes the body `bytes[at, end)`; returns what is wrong with it, or undefined. */
  decode(bytes: Uint8Array, at: number, end: number, skip: number): string | undefined {
    const what = this.open(bytes, at, end, skip) ?? this.#decode(0, this.n);
    if (what !== undefined) this.clear();
    return what;
  }

  /** Begins with a body, of which `reach` decodes what is looked at. */
  open(bytes: Uint8Array, at: number, end: number, skip: number): string | undefined {
    this.clear();
    const first = entriesAt(bytes, at, end);
    if (first === damaged) return "block header does not fit the block";
    this.n = readU32(bytes, at);
    this.bytes = bytes;
    this.prefixLength = readU16(bytes, at + 4);
    this.prefixAt = first - this.prefixLength;
    this.#at = at;
    this.end = end;
    this.#skip = skip;
    this.#reserve(this.n);
    return undefined;
  }

  /**
   * Decodes the entry `i`, and with it the rest of the block, or only a few behind it if it was
   * sought: many a scan ends there, and whole blocks took an eighth of the time of one entry.
   */
  reach(i: number, isSought: boolean): string | undefined {
    const isNew = this.from === this.to;
    if (isNew && isSought) return this.#decode(i, Math.min(this.n, i + soughtEntries));
    return isNew || i < this.from ? this.#decode(0, this.n) : this.#decode(this.to, this.n);
  }

  /** Decodes entries [from, to), which follow those that are decoded or replace them. */
  #decode(from: number, to: number): string | undefined {
    const { bytes, n, prefixLength } = this;
    const at = this.#at;
    const end = this.end;
    const skip = this.#skip;
    const flags = bytes[at + 6]!;
    const wide = skip < prefixLength;
    const { base, scale } = wide
      ? prefixHead(bytes, this.prefixAt, prefixLength, skip)
      : { base: 0, scale: 1 };
    const beyond = wide ? 0 : skip - prefixLength;
    const first = this.prefixAt + prefixLength;
    let next = from === 0 ? first : entryAt(bytes, at, n, from);
    if (next < first) return `entry ${from} is not in its place`;
    for (let i = from; i < to; i++) {
      if (next >= end || entryAt(bytes, at, n, i) !== next) return `entry ${i} is not in its place`;
      next = readEntry(bytes, next, flags, view);
      if (!isKind(view.kind, flags)) return `entry ${i} is of unknown kind ${view.kind}`;
      if (next > end) return `entry ${i} ends behind its block`;
      const { suffixAt, suffixLength } = view;
      this.suffixAt[i] = suffixAt;
      this.suffixLength[i] = suffixLength;
      this.valueAt[i] = view.valueAt;
      this.valueLength[i] = view.valueLength;
      this.kind[i] = view.kind;
      this.sequence[i] = view.sequence;
      this.expiry[i] = view.expiry;
      const head = keyHead(bytes, suffixAt + beyond, suffixLength - beyond);
      this.head[i] = wide ? base + Math.floor(head / scale) : head;
    }
    if (to === n && next !== end) return "bytes behind the last entry of a block";
    if (from !== this.to) this.from = from;
    this.to = to;
    return undefined;
  }

  /** The tag that stands in the body for entry `i`. */
  tag(at: number, i: number): number {
    return this.bytes[at + bodyHeaderBytes + i]!;
  }

  /** Leaves of a decoded block the entries with keys in the range. */
  narrow({ low, high }: KeySpan): void {
    // Of a block that is decoded as a whole, no entry can turn out damaged.
    if (low !== undefined) this.from = this.lowerBound(low, 0, low.length, 0);
    if (high !== undefined) this.to = this.lowerBound(high, 0, high.length, 0);
  }

  /** How entry `i` compares with `j` of another block, by key; the first `same` bytes are equal. */
  compare(i: number, other: BlockColumns, j: number, same: number): number {
    const length = this.prefixLength + this.suffixLength[i]!;
    const otherLength = other.prefixLength + other.suffixLength[j]!;
    const shared = length < otherLength ? length : otherLength;
    const { bytes, prefixAt, prefixLength } = this;
    const suffixShift = this.suffixAt[i]! - prefixLength;
    const otherSuffixShift = other.suffixAt[j]! - other.prefixLength;
    for (let k = same; k < shared; k++) {
      const at = k < prefixLength ? prefixAt + k : suffixShift + k;
      const otherAt = k < other.prefixLength ? other.prefixAt + k : otherSuffixShift + k;
      const difference = bytes[at]! - other.bytes[otherAt]!;
      if (difference !== 0) return difference;
    }
    return length - otherLength;
  }

  /** Copies the key of entry `i` to the start of `target`; returns its length. */
  copyKey(i: number, target: Uint8Array): number {
    const { bytes, prefixAt, prefixLength } = this;
    for (let k = 0; k < prefixLength; k++) target[k] = bytes[prefixAt + k]!;
    const suffixAt = this.suffixAt[i]!;
    const suffixLength = this.suffixLength[i]!;
    for (let k = 0; k < suffixLength; k++) target[prefixLength + k] = bytes[suffixAt + k]!;
    return prefixLength + suffixLength;
  }

  /** The first entry whose key compares with the given one at `order` or above, or `damaged`. */
  lowerBound(key: Uint8Array, at: number, length: number, order: 0 | 1): number {
    const { bytes, prefixAt, prefixLength } = this;
    const shared = length < prefixLength ? length : prefixLength;
    const side = compareBytes(bytes, prefixAt, shared, key, at, shared);
    if (side !== 0) return side < 0 ? this.n : 0;
    if (length < prefixLength) return 0;
    const flags = bytes[this.#at + 6]!;
    const rest = at + prefixLength;
    const restLength = length - prefixLength;
    let low = 0;
    let high = this.n;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const where = entryAt(bytes, this.#at, this.n, middle);
      if (where >= this.end || readEntry(bytes, where, flags, view) > this.end) return damaged;
      const { suffixAt, suffixLength } = view;
      if (compareBytes(bytes, suffixAt, suffixLength, key, rest, restLength) < order) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }

  #reserve(n: number): void {
    if (n <= this.kind.length) return;
    const size = Math.max(n, 2 * this.kind.length);
    this.suffixAt = new Int32Array(size);
    this.suffixLength = new Int32Array(size);
    this.valueAt = new Int32Array(size);
    this.valueLength = new Int32Array(size);
    this.kind = new Uint8Array(size);
    this.sequence = new Float64Array(size);
    this.expiry = new Float64Array(size);
    this.head = new Float64Array(size);
  }
}

function isKind(kind: number, flags: number): boolean {
  if (kind <= kindExpiring) return true;
  return kind >= packedBit && (flags & flagPacked) !== 0 && (kind & kindBits) <= kindExpiring;
}
