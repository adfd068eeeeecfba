/**
 * Decodes a block into one typed array per entry field, so that advancing a cursor takes only a few
 * array reads. Decoding checks that the entries are contiguous and fill the block exactly.
 */
import { compareBytes, keyHead, readU16, readU32 } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import {
  bodyHeaderBytes,
  emptyEntryView,
  entryAt,
  firstEntryOffset,
  flagPacked,
  kindMask,
  malformed,
  packedBit,
  prefixHead,
  readEntry,
} from "./block.ts";

const scratchEntry = emptyEntryView();
const noBytes = new Uint8Array(0);
/** A `BlockColumns` with capacity for more entries than this (about 10 KiB) is not pooled. */
const reusableCapacityMax = 256;
const entriesDecodedPerSeek = 4;

/** The key range [low, high). Omit a bound to leave that side unlimited. */
export interface KeySpan {
  readonly low?: Uint8Array | undefined;
  readonly high?: Uint8Array | undefined;
}

/** A decoded data block, with one array (column) per entry field. */
export class BlockColumns {
  entryCount = 0;
  /** The index range [from, to) of the entries that have been decoded. */
  from = 0;
  to = 0;
  bytes: Uint8Array = noBytes;
  /** Offset in `bytes` at which the block body ends. */
  end = 0;
  /** Offset in `bytes` of the prefix that all keys in the block share. */
  prefixAt = 0;
  prefixLength = 0;
  suffixAt = new Int32Array(64);
  suffixLength = new Int32Array(64);
  valueAt = new Int32Array(64);
  valueLength = new Int32Array(64);
  kind = new Uint8Array(64);
  sequence = new Float64Array(64);
  expiry = new Float64Array(64);
  /** Each key's six bytes after `#commonPrefixLength`, as a number for fast comparison. */
  keyHeads = new Float64Array(64);
  #bodyOffset = 0;
  #commonPrefixLength = 0;

  clear(): void {
    this.entryCount = 0;
    this.from = 0;
    this.to = 0;
    this.bytes = noBytes;
  }

  /** Whether the arrays are small enough to keep in a pool. */
  get isReusable(): boolean {
    return this.kind.length <= reusableCapacityMax;
  }

  /** Decodes the body `bytes[at, end)`. Returns an error message if it is malformed. */
  decode(bytes: Uint8Array, at: number, end: number, skip: number): string | undefined {
    const problem = this.open(bytes, at, end, skip) ?? this.#decode(0, this.entryCount);
    if (problem !== undefined) this.clear();
    return problem;
  }

  /** Reads the block header without decoding entries. Returns an error message if it is invalid. */
  open(bytes: Uint8Array, at: number, end: number, skip: number): string | undefined {
    this.clear();
    const first = firstEntryOffset(bytes, at, end);
    if (first === malformed) return "invalid block header";
    this.entryCount = readU32(bytes, at);
    this.bytes = bytes;
    this.prefixLength = readU16(bytes, at + 4);
    this.prefixAt = first - this.prefixLength;
    this.#bodyOffset = at;
    this.end = end;
    this.#commonPrefixLength = skip;
    this.#ensureCapacity(this.entryCount);
    return undefined;
  }

  /**
   * Ensures that entry `i` is decoded, or returns an error message. A seek into a new block decodes
   * only 4 entries, because decoding all of them took an eighth of the time of a one-entry scan.
   * Any other call decodes to the end of the block.
   */
  decodeFrom(i: number, isSeek: boolean): string | undefined {
    const isNew = this.from === this.to;
    if (isNew && isSeek)
      return this.#decode(i, Math.min(this.entryCount, i + entriesDecodedPerSeek));
    return isNew || i < this.from
      ? this.#decode(0, this.entryCount)
      : this.#decode(this.to, this.entryCount);
  }

  /**
   * Decodes entries [from, to). Extends the decoded range if it ends at `from`, else replaces it.
   */
  #decode(from: number, to: number): string | undefined {
    const { bytes, entryCount, prefixLength } = this;
    const at = this.#bodyOffset;
    const end = this.end;
    const skip = this.#commonPrefixLength;
    const flags = bytes[at + 6]!;
    const headStartsInPrefix = skip < prefixLength;
    const { base, scale } = headStartsInPrefix
      ? prefixHead(bytes, this.prefixAt, prefixLength, skip)
      : { base: 0, scale: 1 };
    const suffixSkip = headStartsInPrefix ? 0 : skip - prefixLength;
    const first = this.prefixAt + prefixLength;
    let next = from === 0 ? first : entryAt(bytes, at, entryCount, from);
    if (next < first) return `entry ${from} has an invalid offset`;
    for (let i = from; i < to; i++) {
      if (next >= end || entryAt(bytes, at, entryCount, i) !== next)
        return `entry ${i} has an invalid offset`;
      next = readEntry(bytes, next, flags, scratchEntry);
      if (!isValidKind(scratchEntry.kind, flags))
        return `entry ${i} has unknown kind ${scratchEntry.kind}`;
      if (next > end) return `entry ${i} extends past the end of its block`;
      const { suffixAt, suffixLength } = scratchEntry;
      this.suffixAt[i] = suffixAt;
      this.suffixLength[i] = suffixLength;
      this.valueAt[i] = scratchEntry.valueAt;
      this.valueLength[i] = scratchEntry.valueLength;
      this.kind[i] = scratchEntry.kind;
      this.sequence[i] = scratchEntry.sequence;
      this.expiry[i] = scratchEntry.expiry;
      const keyHeads = keyHead(bytes, suffixAt + suffixSkip, suffixLength - suffixSkip);
      this.keyHeads[i] = headStartsInPrefix ? base + Math.floor(keyHeads / scale) : keyHeads;
    }
    if (to === entryCount && next !== end)
      return "unexpected bytes after the last entry of a block";
    if (from !== this.to) this.from = from;
    this.to = to;
    return undefined;
  }

  /** Returns the top byte of the key hash of entry `i`. `at` is the offset of the block. */
  hashTag(at: number, i: number): number {
    return this.bytes[at + bodyHeaderBytes + i]!;
  }

  /**
   * Sets `from` and `to` to the entries with keys in [low, high). Requires a fully decoded block.
   */
  restrictTo({ low, high }: KeySpan): void {
    // `lowerBound` cannot fail here, because decoding has validated every entry.
    if (low !== undefined) this.from = this.lowerBound(low, 0, low.length, 0);
    if (high !== undefined) this.to = this.lowerBound(high, 0, high.length, 0);
  }

  /** Compares key `i` with key `j` of `other`, skipping the first `equalBytes` bytes. */
  compare(i: number, other: BlockColumns, j: number, equalBytes: number): number {
    const length = this.prefixLength + this.suffixLength[i]!;
    const otherLength = other.prefixLength + other.suffixLength[j]!;
    const shared = length < otherLength ? length : otherLength;
    const { bytes, prefixAt, prefixLength } = this;
    const suffixShift = this.suffixAt[i]! - prefixLength;
    const otherSuffixShift = other.suffixAt[j]! - other.prefixLength;
    for (let k = equalBytes; k < shared; k++) {
      const at = k < prefixLength ? prefixAt + k : suffixShift + k;
      const otherAt = k < other.prefixLength ? other.prefixAt + k : otherSuffixShift + k;
      const difference = bytes[at]! - other.bytes[otherAt]!;
      if (difference !== 0) return difference;
    }
    return length - otherLength;
  }

  key(i: number): Uint8Array {
    const key = new Uint8Array(this.prefixLength + this.suffixLength[i]!);
    this.copyKey(i, key);
    return key;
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

  /**
   * Returns the index of the first key >= `key`. If `order` is 1, finds the first key > `key`
   * instead. Returns `malformed` if the block is invalid.
   */
  lowerBound(key: Uint8Array, at: number, length: number, order: 0 | 1): number {
    const { bytes, prefixAt, prefixLength } = this;
    const shared = length < prefixLength ? length : prefixLength;
    const prefixOrder = compareBytes(bytes, prefixAt, shared, key, at, shared);
    if (prefixOrder !== 0) return prefixOrder < 0 ? this.entryCount : 0;
    if (length < prefixLength) return 0;
    const flags = bytes[this.#bodyOffset + 6]!;
    const rest = at + prefixLength;
    const restLength = length - prefixLength;
    let low = 0;
    let high = this.entryCount;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const offset = entryAt(bytes, this.#bodyOffset, this.entryCount, middle);
      if (offset >= this.end || readEntry(bytes, offset, flags, scratchEntry) > this.end)
        return malformed;
      const { suffixAt, suffixLength } = scratchEntry;
      if (compareBytes(bytes, suffixAt, suffixLength, key, rest, restLength) < order) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }

  #ensureCapacity(entryCount: number): void {
    if (entryCount <= this.kind.length) return;
    const size = Math.max(entryCount, 2 * this.kind.length);
    this.suffixAt = new Int32Array(size);
    this.suffixLength = new Int32Array(size);
    this.valueAt = new Int32Array(size);
    this.valueLength = new Int32Array(size);
    this.kind = new Uint8Array(size);
    this.sequence = new Float64Array(size);
    this.expiry = new Float64Array(size);
    this.keyHeads = new Float64Array(size);
  }
}

function isValidKind(kind: number, flags: number): boolean {
  if (kind <= kindExpiring) return true;
  return kind >= packedBit && (flags & flagPacked) !== 0 && (kind & kindMask) <= kindExpiring;
}
