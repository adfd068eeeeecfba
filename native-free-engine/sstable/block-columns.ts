/**
 * Decodes a whole block into one typed array per entry field, so that a merge step takes only a few
 * array reads. Decoding checks that the entries are contiguous and fill the block exactly.
 */
import { keyHead, readU16, readU32 } from "../base/bytes.ts";
import {
  bodyHeaderBytes,
  emptyEntryView,
  entryAt,
  firstEntryOffset,
  isValidKind,
  lowerBound,
  malformed,
  prefixHead,
  readEntry,
} from "./block.ts";

const scratchEntry = emptyEntryView();
const noBytes = new Uint8Array(0);

/** The key range [low, high). Omit a bound to leave that side unlimited. */
export interface KeySpan {
  readonly low?: Uint8Array | undefined;
  readonly high?: Uint8Array | undefined;
}

/** A decoded data block, with one array (column) per entry field. */
export class BlockColumns {
  entryCount = 0;
  /** The index range [from, to) of the entries to read. See `restrictTo`. */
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
  /** Each key's six bytes after the first `skip`, as a number for fast comparison. */
  keyHeads = new Float64Array(64);
  #bodyOffset = 0;

  /** Decodes the body `bytes[at, end)`. Returns an error message if it is malformed. */
  decode(bytes: Uint8Array, at: number, end: number, skip: number): string | undefined {
    this.entryCount = 0;
    this.from = 0;
    this.to = 0;
    const first = firstEntryOffset(bytes, at, end);
    if (first === malformed) return "invalid block header";
    const entryCount = readU32(bytes, at);
    const prefixLength = readU16(bytes, at + 4);
    this.bytes = bytes;
    this.prefixLength = prefixLength;
    this.prefixAt = first - prefixLength;
    this.#bodyOffset = at;
    this.end = end;
    this.#ensureCapacity(entryCount);
    const flags = bytes[at + 6]!;
    const headStartsInPrefix = skip < prefixLength;
    const { base, scale } = headStartsInPrefix
      ? prefixHead(bytes, this.prefixAt, prefixLength, skip)
      : { base: 0, scale: 1 };
    const suffixSkip = headStartsInPrefix ? 0 : skip - prefixLength;
    let next = first;
    for (let i = 0; i < entryCount; i++) {
      if (next >= end || entryAt(bytes, at, entryCount, i) !== next)
        return `entry ${i} has an invalid offset`;
      next = readEntry(bytes, next, flags, scratchEntry);
      if (!isValidKind(scratchEntry, flags))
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
    if (next !== end) return "unexpected bytes after the last entry of a block";
    this.entryCount = entryCount;
    this.to = entryCount;
    return undefined;
  }

  /** Returns the top byte of the key hash of entry `i`. `at` is the offset of the block. */
  hashTag(at: number, i: number): number {
    return this.bytes[at + bodyHeaderBytes + i]!;
  }

  /** Sets `from` and `to` to the entries with keys in [low, high). */
  restrictTo({ low, high }: KeySpan): void {
    const body = { bytes: this.bytes, at: this.#bodyOffset, end: this.end };
    // `lowerBound` cannot fail here, because decoding has validated every entry.
    if (low !== undefined) this.from = lowerBound(body, low, 0, low.length, 0);
    if (high !== undefined) this.to = lowerBound(body, high, 0, high.length, 0);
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
