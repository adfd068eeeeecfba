/**
 * Parses enough of LevelDB's file formats to list the live files and verify their checksums.
 * classic-level does not verify table checksums and silently drops corrupt WAL records, so without
 * these checks an import could store wrong values or omit keys. Each function throws on corruption.
 */

import crc32c from "crc-32/crc32c.js";
import snappy from "snappyjs";

const logBlockBytes = 32 << 10;
/** Checksum (4 bytes), length (2) and type (1). */
const logHeaderBytes = 7;
const recordTypes = { padding: 0, full: 1, first: 2, middle: 3, last: 4 } as const;
const editTags = {
  comparator: 1,
  logNumber: 2,
  nextFileNumber: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedFile: 6,
  newFile: 7,
  previousLogNumber: 9,
} as const;
const footerBytes = 48;
const tableMagic = 0xdb4775248b80fb57n;
/** Compression type (1 byte) and checksum (4). */
const blockTrailerBytes = 5;
const snappyCompression = 1;

/** The file is intact, but uses a feature that classic-level cannot read. */
export class UnsupportedFormatError extends Error {}

export interface Manifest {
  /** File numbers of the live tables. */
  readonly tables: Set<number>;
  /** File number of the oldest WAL that recovery needs, or 0 if the manifest names none. */
  logNumber: number;
}

export function parseManifest(file: Buffer): Manifest {
  const manifest: Manifest = { tables: new Set(), logNumber: 0 };
  for (const record of parseLog(file)) {
    const edit = new FieldReader(record);
    while (!edit.isDone) applyEditField(edit, manifest);
  }
  return manifest;
}

function applyEditField(edit: FieldReader, manifest: Manifest): void {
  const tag = edit.varint();
  switch (tag) {
    case editTags.comparator:
      if (edit.bytes().toString() === "leveldb.BytewiseComparator") break;
      throw new UnsupportedFormatError("a custom key comparator");
    case editTags.logNumber:
      manifest.logNumber = edit.varint();
      break;
    case editTags.nextFileNumber:
    case editTags.lastSequence:
    case editTags.previousLogNumber:
      edit.varint();
      break;
    case editTags.compactPointer:
      edit.varint(); // Level
      edit.bytes(); // Key
      break;
    case editTags.deletedFile:
      edit.varint(); // Level
      manifest.tables.delete(edit.varint());
      break;
    case editTags.newFile:
      edit.varint(); // Level
      manifest.tables.add(edit.varint());
      edit.varint(); // File size
      edit.bytes(); // Smallest key
      edit.bytes(); // Largest key
      break;
    default:
      throw new UnsupportedFormatError(`manifest tag ${tag} (probably RocksDB)`);
  }
}

/** Returns the records of a WAL or manifest. Ignores a last record that a crash left incomplete. */
export function parseLog(file: Buffer): Buffer[] {
  const records: Buffer[] = [];
  let fragments: Buffer[] = [];
  let offset = 0;
  while (offset + logHeaderBytes <= file.length) {
    const blockEnd = offset - (offset % logBlockBytes) + logBlockBytes;
    const start = offset + logHeaderBytes;
    const end = start + file.readUInt16LE(offset + 4);
    const type = file[start - 1];
    if (type === recordTypes.padding && file.subarray(offset).every((byte) => byte === 0)) break;
    if (end > blockEnd) throw new Error(`invalid record length at byte ${offset}`);
    if (end > file.length) break;
    verifyChecksum(file.subarray(start - 1, end), file.readUInt32LE(offset), offset);
    if (type === recordTypes.full || type === recordTypes.first) fragments = [];
    fragments.push(file.subarray(start, end));
    if (type === recordTypes.full || type === recordTypes.last) {
      records.push(Buffer.concat(fragments));
    }
    // A header never spans two blocks.
    offset = blockEnd - end < logHeaderBytes ? blockEnd : end;
  }
  return records;
}

/** Verifies the index block and every data block of a table. */
export function verifyTable(file: Buffer): void {
  if (file.length < footerBytes || file.readBigUInt64LE(file.length - 8) !== tableMagic) {
    throw new Error("the table footer is missing");
  }
  const footer = new FieldReader(file.subarray(-footerBytes));
  footer.varint(); // Metaindex offset
  footer.varint(); // Metaindex size
  const { contents, isCompressed } = readBlock(file, footer);
  const index = isCompressed ? Buffer.from(snappy.uncompress(contents)) : contents;
  const restartCount = index.readUInt32LE(index.length - 4);
  const entries = new FieldReader(index.subarray(0, -4 * (restartCount + 1)));
  while (!entries.isDone) {
    entries.varint(); // Length of the shared key prefix
    const keySuffixBytes = entries.varint();
    const handleBytes = entries.varint();
    entries.bytes(keySuffixBytes);
    readBlock(file, new FieldReader(entries.bytes(handleBytes)));
  }
}

/** Reads a block's offset and size from `handle`, and verifies the block. */
function readBlock(file: Buffer, handle: FieldReader) {
  const offset = handle.varint();
  const end = offset + handle.varint();
  if (end + blockTrailerBytes > file.length) throw new Error(`truncated block at byte ${offset}`);
  verifyChecksum(file.subarray(offset, end + 1), file.readUInt32LE(end + 1), offset);
  const type = file.readUInt8(end);
  if (type > snappyCompression) throw new UnsupportedFormatError(`compression type ${type}`);
  return { contents: file.subarray(offset, end), isCompressed: type === snappyCompression };
}

function verifyChecksum(bytes: Buffer, stored: number, offset: number): void {
  // LevelDB stores a masked CRC: rotated right by 15 bits, plus a constant.
  const crc = crc32c.buf(bytes);
  const masked = (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0;
  if (masked !== stored) throw new Error(`checksum mismatch at byte ${offset}`);
}

class FieldReader {
  readonly #buffer: Buffer;
  #offset = 0;

  constructor(buffer: Buffer) {
    this.#buffer = buffer;
  }

  get isDone(): boolean {
    return this.#offset >= this.#buffer.length;
  }

  varint(): number {
    let value = 0;
    for (let scale = 1; !this.isDone; scale *= 128) {
      const byte = this.#buffer.readUInt8(this.#offset++);
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    throw new Error("truncated integer");
  }

  /** Reads `length` bytes, or by default a length-prefixed string. */
  bytes(length = this.varint()): Buffer {
    this.#offset += length;
    if (this.#offset > this.#buffer.length) throw new Error("truncated string");
    return this.#buffer.subarray(this.#offset - length, this.#offset);
  }
}
