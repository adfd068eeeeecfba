/**
 * Writes a table from sorted entries, directly under its final file name. `finish` syncs the file;
 * the caller must sync the directory. `abandon` deletes the file after a failure.
 */

import type { Codec } from "../api.ts";
import { assert } from "../base/assert.ts";
import { readVarint } from "../base/bytes.ts";
import { blobBit, isBlobReference, kindExpiring, kindTombstone } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import { keyBytesMax, valueBytesMax } from "../base/limits.ts";
import { Spare } from "../base/spare.ts";
import { referenceBytes } from "../blob/reference.ts";
import type { BlobFormat } from "../blob/writer.ts";
import { type Disk, type DiskFile, tryRemove, writeFullySync } from "../env/disk.ts";
import { kindMask, packedBit } from "./block.ts";
import { BlockBuilder } from "./block-builder.ts";
import { buildFilter } from "./bloom-filter.ts";
import { BlockCompressor } from "./compression.ts";
import {
  codecDeflate,
  codecValues,
  dataBytesMax,
  footerBytes,
  trailerBytes,
  writeBlockTrailer,
} from "./format.ts";
import { type BuiltTable, decodeMetadata, encodeMetadata } from "./metadata.ts";
import { emptyTableCounts, type TableProperties, toTableInfo } from "./properties.ts";
import { samplePlaces } from "./sample.ts";
import { TableBlobs, type TableBlobsOptions } from "./table-blobs.ts";

export interface TableFormat {
  readonly hashSeed: number;
  readonly blockBytes: number;
  readonly compression: Codec;
  /** Output level (default 0). Salvage uses it to order tables when the manifest is lost. */
  readonly level?: number;
  /** If set, large values go to a blob file. Otherwise they stay in the table. */
  readonly blobs?: BlobFormat | undefined;
}

/** Blocks are buffered into writes of about this size. */
const writeBufferBytes = 256 << 10;
/** Estimated metadata size per key: 10 bits of Bloom filter, plus a share of the index. */
const metadataBytesPerKey = 2;
/**
 * A block ends once it has moved this many bytes to the blob file, because a compaction keeps its
 * input buffers until the output block is written.
 */
const separatedBytesPerBlockMax = 1 << 20;

const spareKeyHashes = new Spare(() => new Int32Array(1024));
const spareBuffer = new Spare(() => new Uint8Array(writeBufferBytes));

export class TableWriter {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #fileNumber: number;
  readonly #format: TableFormat;
  readonly #file: DiskFile;
  readonly #blockBuilder: BlockBuilder;
  readonly #compressor: BlockCompressor;
  readonly #blobs: TableBlobs;
  /** For each finished block, the bytes of the blob records that it and earlier blocks refer to. */
  readonly #blobBytesByBlockEnd: number[] = [];
  #separatedBytesInBlock = 0;
  #buffer = spareBuffer.take();
  #bufferEnd = 0;
  /** Bytes written to the file, excluding those still in `#buffer`. */
  #writtenBytes = 0;
  #keyHashes = spareKeyHashes.take();
  readonly #blockOffsets: number[] = [];
  readonly #firstKeys: Uint8Array[] = [];
  readonly #counts = emptyTableCounts();
  /** Whether the current block has values that compaction copied without decompressing. */
  #hasCompressedValues = false;
  #lastKeyHash = 0;
  #lastSequence = 0;
  #expiringCount = 0;
  #lastExpiry = 0;

  constructor(options: TableBlobsOptions & { readonly format: TableFormat }) {
    this.#blobs = new TableBlobs(options);
    this.#disk = options.disk;
    this.#path = options.path;
    this.#fileNumber = options.number;
    this.#format = options.format;
    this.#blockBuilder = new BlockBuilder(options.format.blockBytes - trailerBytes);
    this.#compressor = new BlockCompressor(options.format.compression);
    this.#file = options.disk.openSync(options.path, "create");
  }

  /** Estimated file size if the table were finished now. */
  get estimatedBytes(): number {
    const data = this.#writtenBytes + this.#bufferEnd + this.#blockBuilder.sizeBound;
    return data + metadataBytesPerKey * this.#counts.keys + footerBytes;
  }

  /** Estimated `mergeBytes` (table-info.ts) if the table were finished now. */
  get estimatedMergeBytes(): number {
    return Math.max(this.estimatedBytes, this.#counts.rawBytes / 2);
  }

  /** Size of the table's own blob file so far. */
  get blobFileBytes(): number {
    return this.#blobs.fileBytes;
  }

  get blockCount(): number {
    return this.#blockOffsets.length;
  }

  get entryCount(): number {
    return this.#counts.entries;
  }

  /** Whether `add` would copy a value of this size to the blob file at once. */
  separates(valueBytes: number): boolean {
    return this.#blobs.accepts(valueBytes);
  }

  /**
   * Adds an entry. Keys must ascend, with the newest version of a key first. The key is copied, but
   * the value must not change until its block is written. Sequence number 0 means that every
   * snapshot sees the entry. If all sequence numbers in a block are 0, they are not stored.
   */
  add(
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
    assert(keyLength <= keyBytesMax && valueLength <= valueBytesMax, "key or value is too large");
    const blobs = this.#blobs;
    if (valueLength >= blobs.valueBytesMin && kind < blobBit && blobs.accepts(valueLength)) {
      const referenceAt = blobs.separate(value, valueAt, valueLength);
      this.add(
        key,
        keyAt,
        keyLength,
        blobs.references,
        referenceAt,
        referenceBytes,
        kind | blobBit,
        sequence,
        expiry,
      );
      this.#separatedBytesInBlock += valueLength;
      return;
    }
    const builder = this.#blockBuilder;
    const counts = this.#counts;
    const shared =
      counts.entries === 0 ? 0 : builder.prefixSharedWithLastKey(key, keyAt, keyLength);
    const order = counts.entries === 0 ? -1 : builder.compareLastKey(key, keyAt, keyLength, shared);
    if (order < 0) {
      this.#lastKeyHash = hash32(key, keyAt, keyLength, this.#format.hashSeed);
      this.#addKeyHash(this.#lastKeyHash);
      const fits = builder.fits(shared, keyLength, valueLength, kind, sequence);
      if (!fits || this.#separatedBytesInBlock >= separatedBytesPerBlockMax) this.#finishBlock();
    } else {
      assert(order === 0, "table keys must ascend");
      assert(sequence < this.#lastSequence, "versions of a key must descend by sequence");
    }
    this.#lastSequence = sequence;
    const tag = this.#lastKeyHash >>> 24;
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
    counts.entries++;
    counts.keyBytes += keyLength;
    if (kind >= packedBit) this.#hasCompressedValues = true;
    counts.valueBytes += kind < packedBit ? valueLength : readVarint(value, valueAt);
    if (isBlobReference(kind)) blobs.count(value, valueAt);
    if (kind === kindTombstone) counts.tombstones++;
    if ((kind & kindMask) !== kindExpiring) return;
    this.#expiringCount++;
    if (expiry > this.#lastExpiry) this.#lastExpiry = expiry;
    if (counts.firstExpiry === 0 || expiry < counts.firstExpiry) counts.firstExpiry = expiry;
  }

  /**
   * Writes the table metadata, then syncs and closes the file. `sequences` is the range of the
   * sequence numbers that the entries had when they were first written.
   */
  finish(sequences: { readonly min: number; readonly max: number }): BuiltTable {
    assert(this.#counts.entries > 0, "cannot finish an empty table");
    this.#finishBlock();
    const metadataAt = this.#writtenBytes + this.#bufferEnd;
    const properties: TableProperties = {
      level: this.#format.level ?? 0,
      minSequence: sequences.min,
      maxSequence: sequences.max,
      smallest: this.#firstKeys[0]!,
      largest: this.#blockBuilder.lastKey(),
      ...this.#counts,
      ...this.#finishBlobs(metadataAt),
    };
    const encoded = encodeMetadata(metadataAt, {
      number: this.#fileNumber,
      hashSeed: this.#format.hashSeed,
      offsets: this.#blockOffsets,
      firstKeys: this.#firstKeys,
      filter: buildFilter(this.#keyHashes, this.#counts.keys),
      properties,
    });
    this.#flush();
    spareKeyHashes.keep(this.#keyHashes);
    if (this.#buffer.length === writeBufferBytes) spareBuffer.keep(this.#buffer);
    writeFullySync(this.#file, encoded, 0, encoded.length, metadataAt);
    this.#file.syncSync();
    this.#file.closeSync();
    const info = toTableInfo(properties, this.#fileNumber, metadataAt + encoded.length);
    const { index, ...rest } = decodeMetadata(encoded, metadataAt, this.#fileNumber);
    const hasPermanentValues = this.#expiringCount + info.tombstones < info.entries;
    const fullyExpiredAt = hasPermanentValues ? Number.POSITIVE_INFINITY : this.#lastExpiry;
    return { info, metadata: { ...rest, index: index.data, fullyExpiredAt } };
  }

  /** Closes and deletes the table and its blob file. Never throws. */
  abandon(): void {
    this.#file.closeSync();
    tryRemove(this.#disk, this.#path);
    this.#blobs.abandon();
  }

  /** Syncs the blob file. Returns the properties of a table that has blob references. */
  #finishBlobs(
    dataBytes: number,
  ): Pick<TableProperties, "blobFiles" | "blobRawBytes" | "samplePlaces"> {
    const blobFiles = this.#blobs.finish();
    if (blobFiles.length === 0) return {};
    const starts = [...this.#blockOffsets, dataBytes].map(
      (offset, block) => offset + (this.#blobBytesByBlockEnd[block - 1] ?? 0),
    );
    const { referencedBytes, rawBytes } = this.#blobs;
    const raw = rawBytes > referencedBytes && { blobRawBytes: rawBytes };
    return { blobFiles, ...raw, samplePlaces: samplePlaces(starts) };
  }

  #finishBlock(): void {
    const builder = this.#blockBuilder;
    const bound = builder.sizeBound + trailerBytes;
    if (this.#bufferEnd + bound > this.#buffer.length) this.#flush();
    if (bound > this.#buffer.length) this.#buffer = new Uint8Array(bound);
    const at = this.#bufferEnd;
    const offset = this.#writtenBytes + at;
    this.#blockOffsets.push(offset);
    this.#blobBytesByBlockEnd.push(this.#blobs.referencedBytes);
    this.#separatedBytesInBlock = 0;
    this.#counts.blocks++;
    this.#firstKeys.push(builder.firstKey());
    const length = builder.encode(this.#buffer, at) - at;
    const body = this.#compressor.compress(this.#buffer, at, length, this.#hasCompressedValues);
    const { codec, storedBytes, rawBytes } = body;
    this.#counts.rawBytes += rawBytes;
    assert(
      !this.#hasCompressedValues || codec === codecValues,
      "a block with compressed values must use the values codec",
    );
    this.#hasCompressedValues = false;
    if (codec === codecDeflate) this.#counts.deflatedBlocks++;
    const trailer = { codec, rawBytes, number: this.#fileNumber, offset };
    this.#bufferEnd += writeBlockTrailer(this.#buffer, at, storedBytes, trailer);
    assert(this.#writtenBytes + this.#bufferEnd <= dataBytesMax, "table data must be under 4 GiB");
  }

  #flush(): void {
    writeFullySync(this.#file, this.#buffer, 0, this.#bufferEnd, this.#writtenBytes);
    this.#writtenBytes += this.#bufferEnd;
    this.#bufferEnd = 0;
  }

  #addKeyHash(hash: number): void {
    if (this.#counts.keys === this.#keyHashes.length) {
      const grown = new Int32Array(2 * this.#keyHashes.length);
      grown.set(this.#keyHashes);
      this.#keyHashes = grown;
    }
    this.#keyHashes[this.#counts.keys++] = hash;
  }
}
