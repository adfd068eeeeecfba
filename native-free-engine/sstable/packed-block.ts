/**
 * A packed block has the normal layout, but each value is compressed separately
 * (value-compression.ts), so a lookup decompresses only one value. If the block's first value is
 * uncompressed, it is the compression dictionary (the reference) for the other values.
 *
 * If a compressed value does not use the dictionary, compaction copies the value unchanged.
 * Recompressing such values would take half of the compaction time.
 */
import { readU16, readU32, readVarint, varintBytes, writeU16, writeVarint } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import type { LookupResult } from "../base/lookup-result.ts";
import {
  compressValue,
  copyToPacked,
  copyToRaw,
  type Dictionary,
  decompressValue,
  indexDictionary,
  packableBytesMax,
  packedBuffer,
  rawBuffer,
} from "../base/value-compression.ts";
import {
  bodyHeaderBytes,
  emptyEntryView,
  entryAt,
  firstEntryOffset,
  flagHasSequences,
  flagPacked,
  flagWideOffsets,
  kindMask,
  malformed,
  packedBit,
  readEntry,
  usesReferenceBit,
} from "./block.ts";

/**
 * Limit on (bytes saved / compressed size) for a value that compaction copies without
 * decompressing. The value then expands less than 4 times, so a 16 KiB block stays within the 64
 * KiB limit on decompressed blocks.
 */
const passThroughRatioMax = 3;
export const passThroughBlockBytesMax = packableBytesMax / (passThroughRatioMax + 1);
const entry = emptyEntryView();
const dictionary: Dictionary = { at: 0, end: 0, isUsed: false };

export interface PackedBody {
  /** The compressed block. The next `packBody` or `unpackBody` call may overwrite it. */
  readonly bytes: Uint8Array;
  /** Size of the body with all values decompressed. */
  readonly rawBytes: number;
}

/**
 * Compresses each uncompressed value in a block. Returns undefined if the block is too large. Also
 * returns undefined if an entirely uncompressed block would shrink by less than an eighth.
 */
export function packBody(bytes: Uint8Array, at: number, length: number): PackedBody | undefined {
  const flags = bytes[at + 6]!;
  if (length > packableBytesMax || (flags & flagWideOffsets) !== 0) return undefined;
  rawBuffer.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  const n = readU32(rawBuffer, 0);
  const offsetsAt = bodyHeaderBytes + n;
  const first = offsetsAt + 2 * n + readU16(rawBuffer, 4);
  copyToPacked(0, 0, first);
  packedBuffer[6] = flags | flagPacked;
  const firstEnd = readEntry(rawBuffer, first, flags, entry);
  const hasReference = n > 1 && entry.kind < packedBit;
  dictionary.at = entry.valueAt;
  dictionary.end = hasReference ? firstEnd : entry.valueAt;
  indexDictionary(dictionary);
  let rawBytes = length;
  let next = first;
  for (let i = 0, from = first; i < n; i++) {
    writeU16(packedBuffer, offsetsAt + 2 * i, next);
    const end = readEntry(rawBuffer, from, flags, entry);
    if (entry.kind >= packedBit)
      rawBytes += bytesSavedByCompression(rawBuffer, entry.valueAt, entry.valueLength);
    next = compressEntry(from, end, flags, next, i > 0 || !hasReference);
    from = end;
  }
  if (rawBytes === length && next > length - length / 8) return undefined;
  return { bytes: packedBuffer.subarray(0, next), rawBytes };
}

/**
 * Copies the entry at `rawBuffer[from, end)` to `packedBuffer[to]`, compressing its value if
 * `mayCompress` is set. `entry` must hold the decoded entry. Returns the end offset of the output.
 */
function compressEntry(
  from: number,
  end: number,
  flags: number,
  to: number,
  mayCompress: boolean,
): number {
  const { kind, valueAt } = entry;
  const scratchAt = packableBytesMax;
  const packedEnd =
    mayCompress && kind <= kindExpiring
      ? compressValue(valueAt, end, dictionary, scratchAt)
      : scratchAt;
  if (packedEnd === scratchAt) {
    copyToPacked(from, to, end - from);
    return to + end - from;
  }
  const length = packedEnd - scratchAt;
  packedBuffer[to] = kind | packedBit | (dictionary.isUsed ? usesReferenceBit : 0);
  let next = writeVarint(packedBuffer, to + 1, entry.suffixLength);
  next = writeVarint(packedBuffer, next, length);
  for (let i = offsetAfterLengths(flags); i < valueAt; i++) packedBuffer[next++] = rawBuffer[i]!;
  packedBuffer.copyWithin(next, scratchAt, packedEnd);
  return next + length;
}

function bytesSavedByCompression(bytes: Uint8Array, valueAt: number, valueLength: number): number {
  const length = readVarint(bytes, valueAt);
  return length - valueLength + varintBytes(length) - varintBytes(valueLength);
}

/** Whether the block at offset `at` may contain individually compressed values. */
export function hasCompressedValues(bytes: Uint8Array, at: number): boolean {
  return (bytes[at + 6]! & flagPacked) !== 0;
}

/**
 * Decompresses a block's values into a buffer that the next call overwrites. Returns undefined if
 * the block is malformed. With `keepsPacked`, values that need no dictionary may stay compressed.
 */
export function unpackBody(
  bytes: Uint8Array,
  at: number,
  end: number,
  keepsPacked: boolean,
): Uint8Array | undefined {
  const length = end - at;
  if (length > packableBytesMax || firstEntryOffset(bytes, at, end) === malformed) return undefined;
  packedBuffer.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  const n = readU32(packedBuffer, 0);
  const flags = packedBuffer[6]!;
  const offsetsAt = bodyHeaderBytes + n;
  const first = offsetsAt + 2 * n + readU16(packedBuffer, 4);
  if ((flags & flagWideOffsets) !== 0 || first >= length) return undefined;
  copyToRaw(0, 0, first);
  if (!keepsPacked) rawBuffer[6] = flags & ~flagPacked;
  dictionary.at = 0;
  dictionary.end = 0;
  let next = first;
  for (let i = 0, from = first; i < n; i++) {
    if (readU16(packedBuffer, offsetsAt + 2 * i) !== from) return undefined;
    writeU16(rawBuffer, offsetsAt + 2 * i, next);
    const entryEnd = readEntry(packedBuffer, from, flags, entry);
    if (entryEnd > length) return undefined;
    next = decompressEntry(from, entryEnd, flags, next, keepsPacked);
    if (next === malformed) return undefined;
    if (i === 0 && entry.kind < packedBit) {
      dictionary.at = next - entry.valueLength;
      dictionary.end = next;
    }
    from = entryEnd;
  }
  return rawBuffer.subarray(0, next);
}

/**
 * Copies the entry at `packedBuffer[from, end)` to `rawBuffer[to]`, decompressing its value.
 * `entry` must hold the decoded entry. Returns the end offset of the output, or `malformed`.
 */
function decompressEntry(
  from: number,
  end: number,
  flags: number,
  to: number,
  keepsPacked: boolean,
): number {
  const { kind, suffixLength, valueAt, valueLength } = entry;
  const saved = kind < packedBit ? 0 : bytesSavedByCompression(packedBuffer, valueAt, valueLength);
  const mayKeep =
    keepsPacked && (kind & usesReferenceBit) === 0 && saved < passThroughRatioMax * valueLength;
  const isCopiedUnchanged = kind < packedBit || mayKeep;
  if (to + end - from + (isCopiedUnchanged ? 0 : saved) > packableBytesMax) return malformed;
  if (isCopiedUnchanged) {
    copyToRaw(from, to, end - from);
    return to + end - from;
  }
  rawBuffer[to] = kind & kindMask;
  let next = writeVarint(rawBuffer, to + 1, suffixLength);
  next = writeVarint(rawBuffer, next, readVarint(packedBuffer, valueAt));
  for (let i = offsetAfterLengths(flags); i < valueAt; i++) rawBuffer[next++] = packedBuffer[i]!;
  return decompressValue(valueAt, end, dictionary, next);
}

/** Decompresses the value in `found`. `at` is the block's offset. Returns false on corrupt data. */
export function unpackLookupResult(found: LookupResult, bytes: Uint8Array, at: number): boolean {
  if (!hasCompressedValues(bytes, at) || found.length > packableBytesMax) return false;
  let length = 0;
  if ((found.kind & usesReferenceBit) !== 0) {
    const first = entryAt(bytes, at, readU32(bytes, at), 0);
    const firstEnd = readEntry(bytes, first, bytes[at + 6]!, entry);
    length = entry.valueLength;
    if (!(firstEnd <= bytes.length && length + found.length <= packableBytesMax)) return false;
    rawBuffer.set(new Uint8Array(bytes.buffer, bytes.byteOffset + entry.valueAt, length));
  }
  packedBuffer.set(new Uint8Array(bytes.buffer, bytes.byteOffset + found.at, found.length));
  dictionary.at = 0;
  dictionary.end = length;
  const end = decompressValue(0, found.length, dictionary, length);
  found.bytes = rawBuffer;
  found.at = length;
  found.length = end - length;
  found.kind &= kindMask;
  return end !== malformed;
}

/** Returns the offset just past the two length fields of the most recently decoded entry. */
function offsetAfterLengths(flags: number): number {
  const sequenceBytes = (flags & flagHasSequences) === 0 ? 0 : 6;
  const expiryBytes = (entry.kind & kindMask) === kindExpiring ? 6 : 0;
  return entry.suffixAt - sequenceBytes - expiryBytes;
}
