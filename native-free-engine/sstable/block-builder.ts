/**
 * Collects the entries of a block. Encoding waits for the last key, which determines the common
 * prefix. The builder references values until then, so each value is copied only once. That saves
 * up to a third of compaction CPU. All versions of a key go in the same block, so a lookup reads
 * only one block.
 */
import { assert } from "../base/assert.ts";
import {
  sharedPrefixBytes,
  varintBytes,
  writeU16,
  writeU32,
  writeU48,
  writeVarint,
} from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import {
  bodyHeaderBytes,
  flagHasSequences,
  flagWideOffsets,
  kindMask,
  prefixLengthMax,
} from "./block.ts";
import { rawBytesMax } from "./format.ts";
import { copyWords, ViewCache } from "./word-copy.ts";

export class BlockBuilder {
  entryCount = 0;
  readonly #bytesMax: number;
  #keyBuffer = new Uint8Array(16 << 10);
  #keyView = new DataView(this.#keyBuffer.buffer);
  #keyBufferEnd = 0;
  readonly #keySources = new ViewCache();
  readonly #valueSources = new ViewCache();
  readonly #targets = new ViewCache();
  #keyHashTopBytes = new Uint8Array(128);
  #kinds = new Uint8Array(128);
  #keyLengths = new Int32Array(128);
  readonly #valueBuffers: DataView[] = [];
  #valueOffsets = new Int32Array(128);
  #valueLengths = new Int32Array(128);
  #sequences = new Float64Array(128);
  #expiries = new Float64Array(128);
  #hasSequenceNumbers = false;
  /** Length of the prefix common to all keys added so far. */
  #prefixLength = 0;
  /** Encoded size of the entries, without prefix compression or sequence numbers. */
  #entryBytes = 0;
  #lastKeyAt = 0;
  #lastKeyLength = 0;

  /** `bytesMax` limits the block size, but a block grows larger to hold all versions of one key. */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Length of the common prefix of `key` and the last key added. */
  prefixSharedWithLastKey(key: Uint8Array, at: number, length: number): number {
    const keys = this.#keyBuffer;
    return sharedPrefixBytes(keys, this.#lastKeyAt, this.#lastKeyLength, key, at, length);
  }

  /** Compares the last key added with `key`, given the length of their common prefix. */
  compareLastKey(key: Uint8Array, at: number, length: number, shared: number): number {
    const lastLength = this.#lastKeyLength;
    if (shared === lastLength || shared === length) return lastLength - length;
    return this.#keyBuffer[this.#lastKeyAt + shared]! - key[at + shared]!;
  }

  /** Whether an entry with a new key fits in this block. */
  fits(
    shared: number,
    length: number,
    valueLength: number,
    kind: number,
    sequence: number,
  ): boolean {
    if (this.entryCount === 0) return true;
    const entryBytes = this.#entryBytes + entrySizeBound(length, valueLength, kind);
    const sequences = this.#hasSequenceNumbers || sequence > 0;
    const prefixLength = Math.min(this.#prefixLength, shared);
    return (
      bodySizeBound(this.entryCount + 1, prefixLength, entryBytes, sequences) <= this.#bytesMax
    );
  }

  /**
   * Adds an entry in key order. The key is copied; the value must not change until `encode`. `tag`
   * is the top byte of the key's hash. `shared` is the length of the prefix shared with the
   * previous key. Passing `shared` in, instead of recomputing it, saves 8% of compaction CPU.
   */
  add(
    key: Uint8Array,
    keyAt: number,
    keyLength: number,
    shared: number,
    value: Uint8Array,
    valueAt: number,
    valueLength: number,
    kind: number,
    sequence: number,
    expiry: number,
    tag: number,
  ): void {
    const entryCount = this.entryCount;
    if (entryCount === this.#keyHashTopBytes.length) this.#growEntryArrays();
    const at = this.#keyBufferEnd;
    this.#keyBufferEnd = at + keyLength;
    if (this.#keyBufferEnd > this.#keyBuffer.length) this.#growKeyBuffer();
    this.#prefixLength = entryCount === 0 ? keyLength : Math.min(this.#prefixLength, shared);
    copyWords(this.#keySources.viewOf(key), keyAt, this.#keyView, at, keyLength);
    this.#valueBuffers[entryCount] = this.#valueSources.viewOf(value);
    this.#valueOffsets[entryCount] = valueAt;
    this.#keyHashTopBytes[entryCount] = tag;
    this.#kinds[entryCount] = kind;
    this.#keyLengths[entryCount] = keyLength;
    this.#valueLengths[entryCount] = valueLength;
    this.#sequences[entryCount] = sequence;
    this.#expiries[entryCount] = expiry;
    if (sequence > 0) this.#hasSequenceNumbers = true;
    this.#entryBytes += entrySizeBound(keyLength, valueLength, kind);
    this.#lastKeyAt = at;
    this.#lastKeyLength = keyLength;
    this.entryCount = entryCount + 1;
  }

  /** Upper bound on the number of bytes that `encode` writes. */
  get sizeBound(): number {
    return bodySizeBound(
      this.entryCount,
      this.#prefixLength,
      this.#entryBytes,
      this.#hasSequenceNumbers,
    );
  }

  firstKey(): Uint8Array {
    return this.#keyBuffer.slice(0, this.#keyLengths[0]);
  }

  lastKey(): Uint8Array {
    return this.#keyBuffer.slice(this.#lastKeyAt, this.#lastKeyAt + this.#lastKeyLength);
  }

  /** Writes the block (up to `sizeBound` bytes) and resets the builder. Returns the end offset. */
  encode(target: Uint8Array, at: number): number {
    const entryCount = this.entryCount;
    const sizeBound = this.sizeBound;
    assert(sizeBound <= rawBytesMax, "the versions of one key exceed the maximum block size");
    const wide = sizeBound > 0xffff;
    const prefixLength = Math.min(this.#prefixLength, prefixLengthMax);
    writeU32(target, at, entryCount);
    writeU16(target, at + 4, prefixLength);
    target[at + 6] =
      (wide ? flagWideOffsets : 0) | (this.#hasSequenceNumbers ? flagHasSequences : 0);
    target[at + 7] = 0;
    const tagsAt = at + bodyHeaderBytes;
    for (let i = 0; i < entryCount; i++) target[tagsAt + i] = this.#keyHashTopBytes[i]!;
    const offsetsAt = tagsAt + entryCount;
    let next = offsetsAt + entryCount * (wide ? 4 : 2);
    for (let i = 0; i < prefixLength; i++) target[next + i] = this.#keyBuffer[i]!;
    next += prefixLength;
    const view = this.#targets.viewOf(target);
    for (let i = 0, from = 0; i < entryCount; i++) {
      if (wide) writeU32(target, offsetsAt + 4 * i, next - at);
      else writeU16(target, offsetsAt + 2 * i, next - at);
      next = this.#encodeEntry(target, view, next, i, from, prefixLength);
      from += this.#keyLengths[i]!;
    }
    this.#reset();
    return next;
  }

  #encodeEntry(
    target: Uint8Array,
    view: DataView,
    at: number,
    i: number,
    from: number,
    prefixLength: number,
  ): number {
    const suffixLength = this.#keyLengths[i]! - prefixLength;
    const valueLength = this.#valueLengths[i]!;
    const kind = this.#kinds[i]!;
    target[at] = kind;
    let next = writeVarint(target, at + 1, suffixLength);
    next = writeVarint(target, next, valueLength);
    if (this.#hasSequenceNumbers) {
      writeU48(target, next, this.#sequences[i]!);
      next += 6;
    }
    if ((kind & kindMask) === kindExpiring) {
      writeU48(target, next, this.#expiries[i]!);
      next += 6;
    }
    copyWords(this.#keyView, from + prefixLength, view, next, suffixLength);
    next += suffixLength;
    copyWords(this.#valueBuffers[i]!, this.#valueOffsets[i]!, view, next, valueLength);
    return next + valueLength;
  }

  #reset(): void {
    this.entryCount = 0;
    this.#keyBufferEnd = 0;
    this.#entryBytes = 0;
    this.#hasSequenceNumbers = false;
    // Keep the last key, to compare it with the first key of the next block.
    const length = this.#lastKeyLength;
    this.#keyBuffer.copyWithin(0, this.#lastKeyAt, this.#lastKeyAt + length);
    this.#lastKeyAt = 0;
  }

  #growKeyBuffer(): void {
    const larger = new Uint8Array(Math.max(this.#keyBufferEnd, 2 * this.#keyBuffer.length));
    this.#keyBuffer = copyInto(this.#keyBuffer, larger);
    this.#keyView = new DataView(larger.buffer);
  }

  #growEntryArrays(): void {
    const size = 2 * this.#keyHashTopBytes.length;
    this.#keyHashTopBytes = copyInto(this.#keyHashTopBytes, new Uint8Array(size));
    this.#kinds = copyInto(this.#kinds, new Uint8Array(size));
    this.#keyLengths = copyInto(this.#keyLengths, new Int32Array(size));
    this.#valueOffsets = copyInto(this.#valueOffsets, new Int32Array(size));
    this.#valueLengths = copyInto(this.#valueLengths, new Int32Array(size));
    this.#sequences = copyInto(this.#sequences, new Float64Array(size));
    this.#expiries = copyInto(this.#expiries, new Float64Array(size));
  }
}

/** Upper bound on an entry's size, excluding its sequence number. */
function entrySizeBound(keyLength: number, valueLength: number, kind: number): number {
  const lengths = varintBytes(keyLength) + varintBytes(valueLength);
  return 1 + lengths + ((kind & kindMask) === kindExpiring ? 6 : 0) + keyLength + valueLength;
}

/** Upper bound on the size of a block of `n` entries whose sizes sum to at most `entryBytes`. */
function bodySizeBound(n: number, shared: number, entryBytes: number, sequences: boolean): number {
  const prefixLength = Math.min(shared, prefixLengthMax);
  const narrow = bodyHeaderBytes + 3 * n + entryBytes - (n - 1) * prefixLength;
  const bytes = narrow + (sequences ? 6 * n : 0);
  return bytes > 0xffff ? bytes + 2 * n : bytes;
}

function copyInto<T extends Uint8Array | Int32Array | Float64Array>(from: T, to: T): T {
  to.set(from);
  return to;
}
