/**
 * A blob file is a sequence of records without padding. Each holds one value. Format:
 * docs/formats/engine.md.
 *
 *   0 u32 checksum | 4 u32 record length | 8 u32 value length | 12 u8 codec | 13 stored value
 *
 * The checksum covers the rest of the record. Its seed depends on the database, the file number and
 * the offset, so an intact record in the wrong place is invalid.
 */

import type { Codec } from "../api.ts";
import { copySharedBytes, readU32, writeU32 } from "../base/bytes.ts";
import { checksum, locationSeed } from "../base/hash.ts";
import { zlib } from "../base/lazy-package.ts";
import {
  compressValue,
  type Dictionary,
  decompressValue,
  indexDictionary,
  packableBytesMax,
  packedBuffer,
  rawBuffer,
} from "../base/value-compression.ts";

export const recordHeaderBytes = 13;
/** The index is the codec's ID in a record, which is the same as in a block trailer. */
export const codecsById: readonly Codec[] = ["none", "deflate", "values"];

const rawBytes = Buffer.from(rawBuffer.buffer);
const noDictionary: Dictionary = { at: 0, end: 0, isUsed: false };

export function recordSeed(hashSeed: number, number: number, offset: number): number {
  return (locationSeed(number, offset) ^ hashSeed) >>> 0;
}

/**
 * Returns the compressed value, which the next call may overwrite. Returns undefined if that would
 * save less than an eighth, or if the value is too large for the codec.
 */
export function compressBlob(value: Uint8Array, codec: Codec): Uint8Array | undefined {
  let compressed: Uint8Array | undefined;
  if (codec === "deflate") {
    compressed = zlib().deflateRawSync(value, { level: 1 });
  } else if (codec === "values" && value.length <= packableBytesMax) {
    copySharedBytes(value, rawBytes, 0);
    indexDictionary(noDictionary);
    const end = compressValue(0, value.length, noDictionary, 0);
    if (end > 0) compressed = packedBuffer.subarray(0, end);
  }
  return compressed && compressed.length <= (value.length * 7) / 8 ? compressed : undefined;
}

/** Writes a record of `recordHeaderBytes + stored.length` bytes to `target[at]`. */
export function writeRecord(
  target: Buffer,
  at: number,
  stored: Uint8Array,
  fields: { readonly codec: Codec; readonly valueBytes: number; readonly seed: number },
): void {
  const length = recordHeaderBytes + stored.length;
  writeU32(target, at + 4, length);
  writeU32(target, at + 8, fields.valueBytes);
  target[at + 12] = codecsById.indexOf(fields.codec);
  copySharedBytes(stored, target, at + recordHeaderBytes);
  writeU32(target, at, checksum(target, at + 4, length - 4, fields.seed));
}

/** Returns the length that the record at `at` claims to have. Only `validateRecord` confirms it. */
export function recordLength(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at + 4);
}

export function recordValueBytes(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at + 8);
}

export function recordCodec(bytes: Uint8Array, at: number): Codec | undefined {
  return codecsById[bytes[at + 12]!];
}

/** Returns an error message unless `bytes[at, at + length)` is an intact record. */
export function validateRecord(
  bytes: Uint8Array,
  at: number,
  length: number,
  seed: number,
): string | undefined {
  if (length <= recordHeaderBytes || at + length > bytes.length)
    return `a record cannot have ${length} bytes`;
  if (readU32(bytes, at) !== checksum(bytes, at + 4, length - 4, seed))
    return "record checksum does not match";
  return codecsById[bytes[at + 12]!] === undefined ? `unknown codec ${bytes[at + 12]}` : undefined;
}

/**
 * Returns the value of a validated record, or undefined unless it decompresses to exactly `length` bytes.
 * The result may be a view of `bytes`, or of a buffer that the next decompression overwrites.
 */
export function recordValue(bytes: Uint8Array, at: number, length: number): Uint8Array | undefined {
  const from = bytes.byteOffset + at + recordHeaderBytes;
  const stored = new Uint8Array(bytes.buffer, from, recordLength(bytes, at) - recordHeaderBytes);
  const raw = decompressBlob(stored, codecsById[bytes[at + 12]!]!, length);
  return raw?.length === length ? raw : undefined;
}

function decompressBlob(stored: Uint8Array, codec: Codec, length: number): Uint8Array | undefined {
  if (codec === "none") return stored;
  if (codec === "values") {
    if (stored.length > packableBytesMax) return undefined;
    packedBuffer.set(stored);
    const end = decompressValue(0, stored.length, noDictionary, 0);
    return end < 0 ? undefined : rawBuffer.subarray(0, end);
  }
  try {
    return zlib().inflateRawSync(stored, { maxOutputLength: length });
  } catch {
    // Any zlib error means corruption. The caller reports the file and offset.
    return undefined;
  }
}
