/**
 * An open SSTable: point lookups, cursors and verification. The index and Bloom filter stay in
 * memory; blocks are read through the cache. Releasing the last reference closes the file.
 */
import { type Cursor, kindExpiring } from "../base/cursor.ts";
import { tableName } from "../base/file-names.ts";
import { absent, type LookupResult, needsDisk, present } from "../base/lookup-result.ts";
import type { Disk, DiskFile } from "../env/disk.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { corruptionError } from "../errors.ts";
import { damaged, searchBlock } from "./block.ts";
import type { Body } from "./block-body.ts";
import type { BlockCache } from "./block-cache.ts";
import { BlockReader } from "./block-reader.ts";
import { BlockStream, type BlockStreamOptions } from "./block-stream.ts";
import { type Filter, mayContain } from "./bloom-filter.ts";
import { KeyIndex } from "./key-index.ts";
import {
  openTableFile,
  type PlainTail,
  readFailure,
  readTail,
  readTailSlowly,
  type Tail,
} from "./metadata.ts";
import { unpackFound } from "./packed-block.ts";
import { TableCursor, type TableCursorOptions } from "./table-cursor.ts";
import type { TableMeta } from "./table-info.ts";
import { verifyTable } from "./verify.ts";

export {
  absent,
  type LookupResult as Found,
  needsDisk,
  newLookupResult as emptyFound,
  present,
} from "../base/lookup-result.ts";

export interface TableOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly meta: TableMeta;
  readonly hashSeed: number;
  readonly cache: BlockCache;
  /** Receives the duration of each read. */
  readonly pace?: ReadLatencyMonitor | undefined;
}

export class Table {
  readonly meta: TableMeta;
  /** Exposed so that callers can probe the filters of several tables directly. */
  readonly filter: Filter;
  readonly #tail: Tail;
  readonly #reader: BlockReader;
  readonly #cache: BlockCache;
  readonly #bits: Uint8Array;
  readonly #bitCount: number;
  readonly #probes: number;

  private constructor(options: TableOptions, tail: Tail, reader: BlockReader) {
    this.meta = options.meta;
    this.filter = tail.filter;
    this.#tail = tail;
    this.#reader = reader;
    this.#cache = options.cache;
    this.#bits = tail.filter.bits;
    this.#bitCount = tail.filter.bitCount;
    this.#probes = tail.filter.probes;
  }

  /** Opens the file, reads its metadata and checks it against the manifest entry. */
  static open(options: TableOptions): Table {
    const { disk, path, meta, pace } = options;
    const file = openTableFile(disk, path, meta.number);
    const begun = pace?.beginSyncRead() ?? 0;
    try {
      return Table.#over(options, readTail(file, meta), file);
    } catch (cause) {
      file.closeSync();
      throw readFailure(meta.number, 0, cause);
    } finally {
      pace?.endSyncRead(begun);
    }
  }

  /** Like `open`, but reads without blocking the event loop. */
  static async openSlowly(options: TableOptions): Promise<Table> {
    const { disk, path, meta, pace } = options;
    const file = openTableFile(disk, path, meta.number);
    try {
      const read = () => readTailSlowly(file, meta);
      return Table.#over(
        options,
        await (pace === undefined ? read() : pace.timeAsyncRead(read)),
        file,
      );
    } catch (cause) {
      file.closeSync();
      throw readFailure(meta.number, 0, cause);
    }
  }

  static #over(options: TableOptions, tail: Tail, file: DiskFile): Table {
    checkMeta(tail, options);
    return new Table(options, tail, new BlockReader(readerOptions(options), tail.offsets, file));
  }

  /** Wraps a newly written table using its in-memory metadata. The first read opens the file. */
  static adopt(options: TableOptions, plain: PlainTail): Table {
    const { offsets, filter, properties, hashSeed, footerAt, bytes } = plain;
    const index = new KeyIndex(plain.index);
    const tail = { index, offsets, filter, properties, hashSeed, footerAt, bytes };
    checkMeta(tail, options);
    const reader = new BlockReader(readerOptions(options), tail.offsets, undefined);
    return new Table(options, tail, reader);
  }

  /**
   * Looks up the newest version of a key at or below `sequence`, including tombstones, and fills
   * `found`. Returns `needsDisk` if the block is not cached and `mayRead` is false.
   */
  find(
    key: Uint8Array,
    at: number,
    length: number,
    hash: number,
    sequence: number,
    found: LookupResult,
    mayRead: boolean,
  ): number {
    if (!mayContain(this.#bits, this.#bitCount, this.#probes, hash)) {
      this.#cache.filterSkips++;
      return absent;
    }
    const block = this.#tail.index.floor(key, at, length);
    if (block < 0) return absent;
    const reader = this.#reader;
    if (!reader.use(block, mayRead)) return needsDisk;
    const { bytes, end } = reader;
    const answer = searchBlock(bytes, reader.at, end, key, at, length, hash, sequence, found);
    if (answer === damaged)
      throw reader.damage(block, "an entry extends past the end of its block");
    if (answer === present && found.kind > kindExpiring) this.#unpack(found, reader, block);
    return answer;
  }

  /** Like `find`, but reads asynchronously. `key` must not change until the promise settles. */
  async findSlow(
    key: Uint8Array,
    at: number,
    length: number,
    hash: number,
    sequence: number,
    found: LookupResult,
  ): Promise<number> {
    if (!mayContain(this.#bits, this.#bitCount, this.#probes, hash)) {
      this.#cache.filterSkips++;
      return absent;
    }
    const block = this.#tail.index.floor(key, at, length);
    if (block < 0) return absent;
    const reader = this.#reader;
    const body = reader.use(block, false) ? ownBody(reader) : await reader.load(block);
    const { bytes, end } = body;
    const answer = searchBlock(bytes, body.at, end, key, at, length, hash, sequence, found);
    if (answer === damaged)
      throw reader.damage(block, "an entry extends past the end of its block");
    if (answer === present && found.kind > kindExpiring) {
      this.#unpack(found, body, block);
      // Copy the value: another lookup may reuse the decompression buffer before the caller
      // resumes.
      found.bytes = found.bytes.slice(found.at, found.at + found.length);
      found.at = 0;
    }
    return answer;
  }

  #unpack(found: LookupResult, { bytes, at }: Body, block: number): void {
    if (unpackFound(found, bytes, at)) return;
    throw this.#reader.damage(block, "cannot decompress value");
  }

  /** Whether the table contains overwritten versions that were kept for snapshots. */
  get holdsOld(): boolean {
    return this.#tail.properties.entries > this.#tail.properties.keys;
  }

  mayContain(hash: number): boolean {
    return mayContain(this.#bits, this.#bitCount, this.#probes, hash);
  }

  /** Returns a cursor over all versions. The table stays open until the cursor is closed. */
  cursor(options: TableCursorOptions): Cursor {
    return new TableCursor(this.#reader, this.#tail.index, options);
  }

  /** Streams a key range for compaction. The table stays open until the stream is closed. */
  blocks(options: BlockStreamOptions): BlockStream {
    return new BlockStream(this.#reader, this.#tail.index, options);
  }

  /** Returns the key at about `fraction` (0 to 1) of the way through the table. */
  keyAt(share: number): Uint8Array {
    const { index } = this.#tail;
    return index.key(Math.min(index.count - 1, Math.floor(share * index.count)));
  }

  offsetOf(key: Uint8Array, at: number, length: number): number {
    const block = this.#tail.index.floor(key, at, length);
    return block < 0 ? 0 : this.#tail.offsets[block]!;
  }

  /** Reads and verifies the whole table. Throws CORRUPTION on the first problem. */
  verify(): { entries: number } {
    const steps = this.verifySteps();
    for (;;) {
      const step = steps.next();
      if (step.done === true) return step.value;
    }
  }

  /** Like `verify`, but yields about every 256 KiB. */
  verifySteps(): Generator<void, { entries: number }> {
    return verifyTable(this.#tail, this.#reader, this.meta.number);
  }

  retain(): void {
    this.#reader.retain();
  }

  release(): void {
    this.#reader.release();
  }
}

/** Copies the current body, because the cache may evict it before an async caller resumes. */
function ownBody(reader: BlockReader) {
  return { bytes: reader.bytes.slice(reader.at, reader.end), at: 0, end: reader.end - reader.at };
}

function readerOptions(options: TableOptions) {
  const { disk, path, meta, cache, pace } = options;
  return { disk, path, number: meta.number, cache, pace };
}

function checkMeta(tail: Tail, options: TableOptions): void {
  const { meta, hashSeed } = options;
  const refuse = (what: string) =>
    corruptionError({ file: tableName(meta.number), offset: tail.footerAt }, what);
  if (tail.hashSeed !== hashSeed) {
    throw refuse("hash seed mismatch: the table belongs to another database");
  }
  if (tail.bytes !== meta.bytes) {
    const what = `the table has ${tail.bytes} bytes, but the manifest records ${meta.bytes}`;
    throw refuse(what);
  }
  const { entries, maxSequence } = tail.properties;
  if (entries !== meta.entries || maxSequence !== meta.maxSequence) {
    throw refuse("the table's entry count or sequence range does not match the manifest");
  }
}
