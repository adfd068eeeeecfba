/**
 * Writes a table from sorted entries, directly under its final file name. `finish` syncs the file;
 * the caller must sync the directory. `abandon` deletes the file after a failure.
 */
import type { Codec } from "../api.ts";
import { assert } from "../base/assert.ts";
import { readVarint } from "../base/bytes.ts";
import { type Cursor, kindExpiring, kindTombstone } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import { keyBytesMax, valueBytesMax } from "../base/limits.ts";
import { type Disk, type DiskFile, writeFullySync } from "../env/disk.ts";
import { kindBits, packedBit } from "./block.ts";
import { BlockBuilder } from "./block-builder.ts";
import { buildFilter } from "./bloom-filter.ts";
import { compress } from "./compression.ts";
import {
  codecDeflate,
  codecValues,
  dataBytesMax,
  footerBytes,
  trailerBytes,
  writeBlockTrailer,
} from "./format.ts";
import { type BuiltTable, decodeMetadata, encodeMetadata } from "./metadata.ts";
import { type TableProperties, toTableInfo } from "./properties.ts";

export interface TableFormat {
  readonly hashSeed: number;
  readonly blockBytes: number;
  readonly compression: Codec;
  /** Output level (default 0). Salvage uses it to order tables when the manifest is lost. */
  readonly level?: number;
}

/** Blocks are buffered into writes of about this size. */
const writeBufferBytes = 256 << 10;
/** Estimate: 10 Bloom filter bits per key, plus a share of the index. */
const metadataBytesPerKey = 2;

export type WriterEntry = Pick<
  Cursor,
  | "bytes"
  | "prefixAt"
  | "prefixLength"
  | "suffixAt"
  | "suffixLength"
  | "valueAt"
  | "valueLength"
  | "kind"
  | "sequence"
  | "expiry"
>;

export class TableWriter {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #number: number;
  readonly #format: TableFormat;
  readonly #file: DiskFile;
  readonly #builder: BlockBuilder;
  readonly #key = new Uint8Array(keyBytesMax);
  #buffer = new Uint8Array(writeBufferBytes);
  #bufferEnd = 0;
  /** Bytes written to the file, excluding those still in `#buffer`. */
  #written = 0;
  #hashes = new Int32Array(1024);
  readonly #offsets: number[] = [];
  readonly #firstKeys: Uint8Array[] = [];
  #keys = 0;
  #entries = 0;
  #tombstones = 0;
  #keyBytes = 0;
  #valueBytes = 0;
  #firstExpiry = 0;
  #deflatedBlocks = 0;
  #rawBytes = 0;
  /** Whether the current block has values that compaction copied without decompressing. */
  #hasPacked = false;
  #lastHash = 0;
  #lastSequence = 0;

  constructor(options: {
    readonly disk: Disk;
    readonly path: string;
    readonly number: number;
    readonly format: TableFormat;
  }) {
    this.#disk = options.disk;
    this.#path = options.path;
    this.#number = options.number;
    this.#format = options.format;
    this.#builder = new BlockBuilder(options.format.blockBytes - trailerBytes);
    this.#file = options.disk.openSync(options.path, "create");
  }

  /** Estimated file size if the table were finished now. */
  get bytes(): number {
    const data = this.#written + this.#bufferEnd + this.#builder.sizeBound;
    return data + metadataBytesPerKey * this.#keys + footerBytes;
  }

  get blocks(): number {
    return this.#offsets.length;
  }

  get entries(): number {
    return this.#entries;
  }

  /**
   * Adds an entry. Keys must ascend, with the newest version of a key first. The key is copied; the
   * value must not change until its block is written. A block omits sequence numbers if all are 0,
   * meaning visible to every snapshot.
   */
  add(entry: WriterEntry): void {
    const { bytes, prefixAt, prefixLength, suffixAt, suffixLength } = entry;
    const { valueAt, valueLength, kind, sequence, expiry } = entry;
    const key = this.#key;
    for (let i = 0; i < prefixLength; i++) key[i] = bytes[prefixAt + i]!;
    for (let i = 0; i < suffixLength; i++) key[prefixLength + i] = bytes[suffixAt + i]!;
    const length = prefixLength + suffixLength;
    this.addFields(key, 0, length, bytes, valueAt, valueLength, kind, sequence, expiry);
  }

  addFields(
    key: Uint8Array,
    keyAt: number,
    keyLength: number,
    value: Uint8Array,
    valueAt: number,
    valueLength: number,
    kind: number,
    sequence: number,
    expiry: number,
  ): void {
    assert(
      keyLength <= keyBytesMax && valueLength <= valueBytesMax,
      "key or value exceeds its size limit",
    );
    const builder = this.#builder;
    const shared = this.#entries === 0 ? 0 : builder.sharedWithLast(key, keyAt, keyLength);
    const order = this.#entries === 0 ? -1 : builder.compareLast(key, keyAt, keyLength, shared);
    if (order < 0) {
      this.#lastHash = hash32(key, keyAt, keyLength, this.#format.hashSeed);
      this.#addKeyHash(this.#lastHash);
      if (!builder.fits(shared, keyLength, valueLength, kind, sequence)) this.#finishBlock();
    } else {
      assert(order === 0, "table keys must ascend");
      assert(sequence < this.#lastSequence, "versions of a key must descend by sequence");
    }
    this.#lastSequence = sequence;
    const tag = this.#lastHash >>> 24;
    builder.add(
      key,
      keyAt,
      keyLength,
      shared,
      value,
      valueAt,
      valueLength,
      kind,
      sequence,
      expiry,
      tag,
    );
    this.#entries++;
    this.#keyBytes += keyLength;
    if (kind >= packedBit) this.#hasPacked = true;
    this.#valueBytes += kind < packedBit ? valueLength : readVarint(value, valueAt);
    if (kind === kindTombstone) this.#tombstones++;
    if (
      (kind & kindBits) === kindExpiring &&
      (this.#firstExpiry === 0 || expiry < this.#firstExpiry)
    ) {
      this.#firstExpiry = expiry;
    }
  }

  /** Writes the metadata, syncs and closes. `sequences` is the entries' original sequence range. */
  finish(sequences: { readonly min: number; readonly max: number }): BuiltTable {
    assert(this.#entries > 0, "cannot finish an empty table");
    this.#finishBlock();
    const metadataAt = this.#written + this.#bufferEnd;
    const properties = this.#properties(sequences);
    const encoded = encodeMetadata(metadataAt, {
      number: this.#number,
      hashSeed: this.#format.hashSeed,
      offsets: this.#offsets,
      firstKeys: this.#firstKeys,
      filter: buildFilter(this.#hashes, this.#keys, this.#format.hashSeed),
      properties,
    });
    this.#flush();
    writeFullySync(this.#file, encoded, 0, encoded.length, metadataAt);
    this.#file.syncSync();
    this.#file.closeSync();
    const file = { number: this.#number, bytes: metadataAt + encoded.length };
    const { index, ...rest } = decodeMetadata(encoded, metadataAt, { number: this.#number });
    return { info: toTableInfo(properties, file), metadata: { ...rest, index: index.data } };
  }

  /** Closes and deletes the file. Never throws. */
  abandon(): void {
    try {
      this.#file.closeSync();
      this.#disk.removeSync(this.#path);
    } catch {
      // The file is not in the manifest, so the next open deletes it.
    }
  }

  #properties(sequences: { readonly min: number; readonly max: number }): TableProperties {
    return {
      level: this.#format.level ?? 0,
      entries: this.#entries,
      tombstones: this.#tombstones,
      keys: this.#keys,
      keyBytes: this.#keyBytes,
      valueBytes: this.#valueBytes,
      minSequence: sequences.min,
      maxSequence: sequences.max,
      firstExpiry: this.#firstExpiry,
      smallest: this.#firstKeys[0]!,
      largest: this.#builder.lastKey(),
      blocks: this.#offsets.length,
      deflatedBlocks: this.#deflatedBlocks,
      rawBytes: this.#rawBytes,
    };
  }

  #finishBlock(): void {
    const builder = this.#builder;
    const bound = builder.sizeBound + trailerBytes;
    if (this.#bufferEnd + bound > this.#buffer.length) this.#flush();
    if (bound > this.#buffer.length) this.#buffer = new Uint8Array(bound);
    const at = this.#bufferEnd;
    const offset = this.#written + at;
    this.#offsets.push(offset);
    this.#firstKeys.push(builder.firstKey());
    const length = builder.encode(this.#buffer, at) - at;
    const { compression } = this.#format;
    const { codec, storedBytes, rawBytes } = compress(this.#buffer, at, length, compression);
    this.#rawBytes += rawBytes;
    // Readers only decompress values in blocks that use the `values` codec.
    assert(!this.#hasPacked || codec === codecValues, "packed values require a packed block");
    this.#hasPacked = false;
    if (codec === codecDeflate) this.#deflatedBlocks++;
    this.#bufferEnd += writeBlockTrailer(this.#buffer, at, storedBytes, {
      codec,
      rawBytes,
      number: this.#number,
      offset,
    });
    assert(
      this.#written + this.#bufferEnd <= dataBytesMax,
      "table data must be smaller than 4 GiB",
    );
  }

  #flush(): void {
    writeFullySync(this.#file, this.#buffer, 0, this.#bufferEnd, this.#written);
    this.#written += this.#bufferEnd;
    this.#bufferEnd = 0;
  }

  #addKeyHash(hash: number): void {
    if (this.#keys === this.#hashes.length) {
      const grown = new Int32Array(2 * this.#hashes.length);
      grown.set(this.#hashes);
      this.#hashes = grown;
    }
    this.#hashes[this.#keys++] = hash;
  }
}
