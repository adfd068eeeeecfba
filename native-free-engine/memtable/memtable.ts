/**
 * The memtable: an arena with the same bytes as its WAL file (see wal/operation.ts), plus an
 * open-addressing hash index. Each version of a key stores the offset of the previous version.
 *
 * An insert takes 69 ns and a successful lookup 180 ns, compared with 176 ns and 230 ns for a `Map`
 * of strings. Neither allocates. The arena is shared memory, so the flush thread reads it in place.
 */

import type { BytesInput } from "../api.ts";
import { assert } from "../base/assert.ts";
import { compareBytes, copySharedBytes, readU64, writeU64 } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import type { LookupResult } from "../base/lookup-result.ts";
import { allocateArena } from "../env/arena.ts";
import {
  expiryBytes,
  forEachOperation,
  keyLengthMask,
  keyOffset,
  operationBytes,
  operationHeaderBytes,
} from "../wal/operation.ts";
import {
  fileHeaderBytes,
  logMagic,
  recordHeaderBytes,
  writeFileHeader,
  writeRecordHeader,
} from "../wal/record.ts";
import type { WalWriter } from "../wal/writer.ts";
import {
  allocateBuffers,
  allocateIndex,
  allocateIndexForLog,
  arenaBytesFor,
  type MemtableBuffers,
  nextArenaBytes,
  nextSlotCount,
} from "./buffers.ts";
import { MemtableOrder } from "./key-order.ts";
import { wordView } from "./sort-operations.ts";

/** Memtable bytes reserved for WAL framing: the file header, record headers and padding. */
export const memtableOverheadBytes = fileHeaderBytes + 4 * recordHeaderBytes;

export interface MemtableOptions {
  readonly logNumber: number;
  readonly firstSequence: number;
  /** File number and length of the preceding WAL. */
  readonly previous: { readonly number: number; readonly end: number };
  readonly hashSeed: number;
  /** Maximum size of the buffer that holds the memtable's entries. */
  readonly bytesMax: number;
  /** If true, allocates `bytesMax` at once. If false, the buffer starts small and grows. */
  readonly allocatesFullSize: boolean;
  /** Buffers to reuse. They come from a flushed memtable of the same size. */
  readonly buffers?: MemtableBuffers | undefined;
}

export class Memtable {
  readonly logNumber: number;
  readonly firstSequence: number;
  /** File number and length of the preceding WAL. */
  readonly previous: { readonly number: number; readonly end: number };
  readonly #hashSeed: number;
  readonly #bytesMax: number;
  #arena: Uint8Array;
  /** Views of `#arena`: 32-bit words for headers, and a Buffer for keys and values. */
  #arenaWords: Int32Array;
  #nodeBuffer: Buffer;
  /** Offset of the next operation or record. */
  #endOffset = fileHeaderBytes;
  /** Each slot holds the offset of a key's newest operation (0 if empty) and the key's hash. */
  #hashIndex: Int32Array;
  #hashSlotMask: number;
  /** Offset of the first operation of each key, in order of arrival. */
  #keyOffsets: Int32Array;
  #keyCount = 0;
  /** One bit per 32 bytes of data, set if an entry that starts there has a newer version. */
  #overwrittenBitmap: Uint8Array;
  /**
   * A Bloom filter with one probe and four bits per hash slot. At 1/16 of the size of the hash
   * index, it stays in the CPU cache, so most lookups of absent keys avoid a memory access.
   */
  #keyFilter: Int32Array;
  /** The sorted order of the keys. The first scan creates it. */
  #keyOrder: MemtableOrder | undefined;
  /** Number of scans and other readers using this memtable, possibly after it is flushed. */
  #readerCount = 0;
  #onUnused: (() => void) | undefined;

  constructor(options: MemtableOptions) {
    this.logNumber = options.logNumber;
    this.firstSequence = options.firstSequence;
    this.previous = options.previous;
    this.#hashSeed = options.hashSeed;
    this.#bytesMax = options.bytesMax;
    const { arena, index, keys } =
      options.buffers ?? allocateBuffers(this.#bytesMax, options.allocatesFullSize);
    this.#arena = arena;
    this.#arenaWords = wordView(arena);
    this.#nodeBuffer = Buffer.from(arena.buffer, 0, arena.length);
    this.#hashIndex = index;
    this.#hashSlotMask = index.length / 2 - 1;
    this.#keyFilter = new Int32Array(index.length >>> 4);
    this.#keyOffsets = keys;
    this.#overwrittenBitmap = new Uint8Array((arena.byteLength >>> 8) + 1);
    writeFileHeader(this.#arena, 0, {
      magic: logMagic,
      number: options.logNumber,
      firstSequence: options.firstSequence,
      previousNumber: options.previous.number,
      previousEnd: options.previous.end,
    });
  }

  /** Builds a memtable over WAL contents that have been verified up to `end`. */
  static fromLog(
    options: Omit<MemtableOptions, "bytesMax" | "allocatesFullSize" | "previous">,
    log: { readonly arena: Uint8Array; readonly end: number },
  ): Memtable {
    const memtable = new Memtable({
      ...options,
      previous: { number: 0, end: 0 },
      bytesMax: fileHeaderBytes,
      allocatesFullSize: false,
      buffers: { arena: allocateArena(arenaBytesFor(0)), ...allocateIndexForLog(log.end) },
    });
    memtable.#useArena(log.arena);
    memtable.#endOffset = log.end;
    forEachOperation(log.arena, log.end, (at) => memtable.reindex(at));
    return memtable;
  }

  /** Returns a copy without the records from offset `end` on. Open scans keep using this memtable. */
  truncatedCopy(end: number): Memtable {
    const { logNumber, firstSequence, previous } = this;
    const copy = new Memtable({
      logNumber,
      firstSequence,
      previous,
      hashSeed: this.#hashSeed,
      bytesMax: this.#bytesMax,
      allocatesFullSize: false,
    });
    if (end > copy.#arena.length) copy.#growArena(end);
    copy.copyOperations(this.#arena, fileHeaderBytes, end);
    forEachOperation(copy.#arena, end, (at) => copy.reindex(at));
    return copy;
  }

  get arena(): Uint8Array {
    return this.#arena;
  }

  /** The arena as 32-bit words. */
  get arenaWords(): Int32Array {
    return this.#arenaWords;
  }

  retain(): void {
    this.#readerCount += 1;
  }

  release(): void {
    this.#readerCount -= 1;
    if (this.#readerCount === 0) this.#onUnused?.();
  }

  /** Calls `action` once no reader uses the memtable. Call when no new reader can find it. */
  whenUnused(action: () => void): void {
    if (this.#readerCount === 0) action();
    else this.#onUnused = action;
  }

  /** Hands over the buffers for reuse. No reader may be using the memtable. */
  takeBuffers(): MemtableBuffers {
    return {
      arena: this.#arena,
      index: this.#hashIndex.fill(0),
      keys: this.#keyOffsets,
    };
  }

  /** Bytes used, which is also the offset of the next write. */
  get end(): number {
    return this.#endOffset;
  }

  get keyCount(): number {
    return this.#keyCount;
  }

  /** Grows the arena to fit `bytes` more bytes. Returns false if the memtable is too full. */
  ensureCapacity(bytes: number): boolean {
    const requiredBytes = this.#endOffset + bytes + 3 * recordHeaderBytes + 8;
    if (requiredBytes <= this.#arena.length) return true;
    if (requiredBytes > this.#bytesMax) return false;
    this.#growArena(requiredBytes);
    return true;
  }

  /** Reserves space for a WAL record header and returns its offset. */
  beginRecord(): number {
    const at = this.#endOffset;
    assert(at % 8 === 0, "a record offset must be a multiple of 8");
    this.#endOffset = at + recordHeaderBytes;
    return at;
  }

  /** Pads the WAL record at offset `at` to a multiple of 8 bytes. Returns its payload length. */
  endRecord(at: number): number {
    if (this.#endOffset % 8 !== 0) {
      this.#arenaWords[this.#endOffset >>> 2] = 0;
      this.#endOffset += 4;
    }
    return this.#endOffset - at - recordHeaderBytes;
  }

  /** Ends the record at `at` and writes its header. Returns the length of its payload. */
  finishRecord(at: number, type: number, operations: number, durableSequence: number): number {
    const payloadBytes = this.endRecord(at);
    const fields = { type, payloadBytes, operations, durableSequence };
    writeRecordHeader(this.#arena, at, this.logNumber, fields);
    return payloadBytes;
  }

  /**
   * Appends an operation and returns its offset. Call `ensureCapacity` first. Lookups find the
   * operation only after `index()` is called.
   */
  encode(kind: number, key: BytesInput, value: BytesInput, expiry: number): number {
    const at = this.#endOffset;
    let next = at + operationHeaderBytes;
    if (kind === kindExpiring) {
      writeU64(this.#arena, next, expiry);
      next += expiryBytes;
    }
    const keyLength = this.#writeBytes(key, next);
    const valueLength = this.#writeBytes(value, next + keyLength);
    const words = this.#arenaWords;
    const word = at >>> 2;
    words[word] = 0;
    words[word + 1] = (kind << 24) | keyLength;
    words[word + 2] = valueLength;
    next += keyLength + valueLength;
    while ((next & 3) !== 0) this.#arena[next++] = 0;
    this.#endOffset = next;
    return at;
  }

  /** Appends encoded operations from another WAL and returns the offset where they start. */
  copyOperations(source: Uint8Array, from: number, end: number): number {
    const at = this.#endOffset;
    this.#arena.set(source.subarray(from, end), at);
    this.#endOffset = at + end - from;
    return at;
  }

  /** Adds an operation from another WAL or from disk to the hash index. */
  reindex(at: number): void {
    this.#arenaWords[at >>> 2] = 0; // Clear the stale link to the key's previous version.
    this.index(at);
  }

  /** Indexes the operation at `at` as its key's newest version. Returns its end offset. */
  index(at: number): number {
    const words = this.#arenaWords;
    const kindAndKey = words[(at >>> 2) + 1]!;
    const kind = kindAndKey >>> 24;
    const keyLength = kindAndKey & keyLengthMask;
    const valueLength = words[(at >>> 2) + 2]!;
    const keyAt = keyOffset(at, kind);
    const hash = hash32(this.#arena, keyAt, keyLength, this.#hashSeed) | 0;
    const slot = this.#findSlot(this.#arena, keyAt, keyLength, hash);
    const newest = this.#hashIndex[slot]!;
    this.#hashIndex[slot] = at;
    if (newest !== 0) {
      words[at >>> 2] = newest;
      this.#overwrittenBitmap[newest >>> 8]! |= 1 << ((newest >>> 5) & 7);
    } else {
      this.#hashIndex[slot + 1] = hash;
      addToFilter(this.#keyFilter, hash);
      this.#keyOffsets[this.#keyCount++] = at;
      if (this.#keyCount === this.#keyOffsets.length) this.#growIndex();
    }
    return at + operationBytes(kind, keyLength, valueLength);
  }

  /** Finds the key's newest put or delete below offset `limit`, and stores it in `result`. */
  find(
    key: Uint8Array,
    length: number,
    hash: number,
    limit: number,
    result: LookupResult,
  ): boolean {
    if (limit <= 0 || !filterMayContain(this.#keyFilter, hash)) return false;
    let at = this.#hashIndex[this.#findSlot(key, 0, length, hash | 0)]!;
    while (at >= limit) at = this.#arenaWords[at >>> 2]!;
    if (at === 0) return false;
    this.readEntry(at, result);
    return true;
  }

  /**
   * Returns the offset of a key's newest version below offset `limit`, or 0 if there is none.
   * `first` is the offset of the key's oldest version.
   */
  newestVersion(first: number, limit: number): number {
    if (first >= limit) return 0;
    // Skip the hash lookup if the key was never overwritten. This saves 190 ns per scanned key.
    if ((this.#overwrittenBitmap[first >>> 8]! & (1 << ((first >>> 5) & 7))) === 0) return first;
    const kindAndKey = this.#arenaWords[(first >>> 2) + 1]!;
    const keyAt = keyOffset(first, kindAndKey >>> 24);
    const keyLength = kindAndKey & keyLengthMask;
    const hash = hash32(this.#arena, keyAt, keyLength, this.#hashSeed) | 0;
    let at = this.#hashIndex[this.#findSlot(this.#arena, keyAt, keyLength, hash)]!;
    while (at >= limit) at = this.#arenaWords[at >>> 2]!;
    return at;
  }

  /**
   * Returns the part of the memtable's size that belongs to the keys in [low, high), with all their
   * versions. A bounded range takes one pass over the keys, and sorts nothing.
   */
  bytesInRange(low: Uint8Array | undefined, high: Uint8Array | undefined): number {
    const { end, keyCount } = this;
    if (keyCount === 0) return 0;
    if (low === undefined && high === undefined) return end;
    const arena = this.#arena;
    const words = this.#arenaWords;
    let totalBytes = 0;
    let rangeBytes = 0;
    for (let i = 0; i < keyCount; i++) {
      const first = this.#keyOffsets[i]!;
      const kindAndKey = words[(first >>> 2) + 1]!;
      const keyAt = keyOffset(first, kindAndKey >>> 24);
      const length = kindAndKey & keyLengthMask;
      let bytes = 0;
      for (let at = this.newestVersion(first, end); at !== 0; at = words[at >>> 2]!)
        bytes += operationBytes(words[(at >>> 2) + 1]! >>> 24, length, words[(at >>> 2) + 2]!);
      totalBytes += bytes;
      if (low !== undefined && compareBytes(arena, keyAt, length, low, 0, low.length) < 0) continue;
      if (high === undefined || compareBytes(arena, keyAt, length, high, 0, high.length) < 0)
        rangeBytes += bytes;
    }
    return rangeBytes === 0 ? 0 : Math.round((end * rangeBytes) / totalBytes);
  }

  /** Decodes the value location and metadata of the operation at `at` into `result`. */
  readEntry(at: number, result: LookupResult): void {
    const word = at >>> 2;
    const kind = this.#arenaWords[word + 1]! >>> 24;
    const keyAt = keyOffset(at, kind);
    result.bytes = this.#arena;
    result.at = keyAt + (this.#arenaWords[word + 1]! & keyLengthMask);
    result.length = this.#arenaWords[word + 2]!;
    result.kind = kind;
    result.expiry = kind === kindExpiring ? readU64(this.#arena, at + operationHeaderBytes) : 0;
    result.sequence = this.firstSequence + at;
  }

  /**
   * Returns a sorted view that contains all keys written below offset `limit`. Later writes do not
   * invalidate the view, because they have higher offsets.
   */
  order(limit: number): MemtableOrder {
    this.#keyOrder ??= new MemtableOrder(this.#arena, this.#arenaWords);
    while (!this.#isOrderedUpTo(this.#keyOrder, limit)) this.sortNextBatch(limit);
    return this.#keyOrder;
  }

  /** Prepares more keys for scanning. Returns true once all keys below offset `limit` are ready. */
  sortNextBatch(limit: number): boolean {
    this.#keyOrder ??= new MemtableOrder(this.#arena, this.#arenaWords);
    if (this.#isOrderedUpTo(this.#keyOrder, limit)) return true;
    this.#keyOrder.addBatch(this.#keyOffsets.subarray(0, this.#keyCount));
    return this.#isOrderedUpTo(this.#keyOrder, limit);
  }

  #isOrderedUpTo({ size }: MemtableOrder, limit: number): boolean {
    return size === this.#keyCount || this.#keyOffsets[size]! >= limit;
  }

  #writeBytes(input: BytesInput, at: number): number {
    if (typeof input === "string") {
      const length = input.length;
      if (length <= 40) {
        const arena = this.#arena;
        let i = 0;
        for (; i < length; i++) {
          const unit = input.charCodeAt(i);
          if (unit > 0x7f) break;
          arena[at + i] = unit;
        }
        if (i === length) return length;
      }
      return this.#nodeBuffer.write(input, at, "utf8");
    }
    const length = input.length;
    if (length <= 24) {
      const arena = this.#arena;
      for (let i = 0; i < length; i++) arena[at + i] = input[i]!;
    } else {
      copySharedBytes(input, this.#nodeBuffer, at);
    }
    return length;
  }

  /** Returns the hash index slot that holds the key, or the empty slot to insert it into. */
  #findSlot(key: Uint8Array, keyAt: number, length: number, hash: number): number {
    const index = this.#hashIndex;
    const words = this.#arenaWords;
    const arena = this.#arena;
    const mask = this.#hashSlotMask;
    for (let i = hash & mask; ; i = (i + 1) & mask) {
      const slot = 2 * i;
      const at = index[slot]!;
      if (at === 0) return slot;
      if (index[slot + 1] !== hash) continue;
      const kindAndKey = words[(at >>> 2) + 1]!;
      if ((kindAndKey & keyLengthMask) !== length) continue;
      const otherAt = keyOffset(at, kindAndKey >>> 24);
      let k = 0;
      while (k < length && arena[otherAt + k] === key[keyAt + k]) k++;
      if (k === length) return slot;
    }
  }

  #growArena(requiredBytes: number): void {
    const bytes = nextArenaBytes(this.#arena.length, requiredBytes, this.#bytesMax);
    const arena = allocateArena(bytes);
    arena.set(this.#arena.subarray(0, this.#endOffset));
    this.#useArena(arena);
  }

  #useArena(arena: Uint8Array): void {
    const superseded = new Uint8Array((arena.byteLength >>> 8) + 1);
    superseded.set(this.#overwrittenBitmap);
    this.#overwrittenBitmap = superseded;
    this.#arena = arena;
    this.#arenaWords = wordView(arena);
    this.#nodeBuffer = Buffer.from(arena.buffer, 0, arena.length);
    this.#keyOrder?.useArena(this.#arena, this.#arenaWords);
  }

  #growIndex(): void {
    const old = this.#hashIndex;
    const slots = nextSlotCount(this.#hashSlotMask + 1, this.#bytesMax);
    const { index, keys } = allocateIndex(slots);
    const mask = slots - 1;
    this.#keyFilter = new Int32Array(index.length >>> 4);
    for (let i = 0; i < old.length; i += 2) {
      const at = old[i]!;
      if (at === 0) continue;
      let slot = old[i + 1]! & mask;
      while (index[2 * slot] !== 0) slot = (slot + 1) & mask;
      index[2 * slot] = at;
      index[2 * slot + 1] = old[i + 1]!;
      addToFilter(this.#keyFilter, old[i + 1]!);
    }
    this.#hashIndex = index;
    this.#hashSlotMask = mask;
    keys.set(this.#keyOffsets);
    this.#keyOffsets = keys;
  }
}

/** The length of `filter` must be a power of two. */
function addToFilter(filter: Int32Array, hash: number): void {
  filter[(hash >>> 5) & (filter.length - 1)]! |= 1 << (hash & 31);
}

function filterMayContain(filter: Int32Array, hash: number): boolean {
  return (filter[(hash >>> 5) & (filter.length - 1)]! & (1 << (hash & 31))) !== 0;
}

/** A memtable and its WAL file, which cover a contiguous range of sequence numbers. */
export interface Segment {
  /** Replaced only to roll back records that did not fit on the disk. */
  memtable: Memtable;
  readonly log: WalWriter;
}
