/**
 * Packed blocks compress each value separately (value-compression.ts) and keep the normal layout,
 * so a lookup decompresses only one value. Unless it is packed itself, the block's first value is
 * the reference (compression dictionary) for the others.
 *
 * Compaction copies packed values that do not use the reference unchanged. Recompressing them would
 * take half of its time.
 */
import { readU16, readU32, readVarint, varintBytes, writeU16, writeVarint } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import type { LookupResult } from "../base/lookup-result.ts";
import {
  bodyHeaderBytes,
  damaged,
  emptyEntryView,
  entriesAt,
  entryAt,
  flagPacked,
  flagSequences,
  flagWide,
  kindBits,
  packedBit,
  readEntry,
  referringBit,
} from "./block.ts";
import { packableBytesMax } from "./format.ts";
import {
  learnReference,
  pack,
  packed,
  packValue,
  plain,
  type Reference,
  unpack,
  unpackValue,
} from "./value-compression.ts";

/**
 * Compaction copies a packed value unchanged only if it saves fewer than 3 bytes per stored byte
 * and blocks are at most 16 KiB. This keeps the unpacked block within the 64 KiB limit.
 */
const keptRatioMax = 3;
export const keepingBlockBytesMax = packableBytesMax / (keptRatioMax + 1);
const entry = emptyEntryView();
const reference: Reference = { at: 0, end: 0, isUsed: false };

export interface PackedBody {
  /** Valid until the next pack or unpack call. */
  readonly bytes: Uint8Array;
  /** Size of the body with all values decompressed. */
  readonly rawBytes: number;
}

/**
 * Packs a body's remaining unpacked values. Returns undefined if the body is too large, or if it
 * had no packed values and would shrink by less than an eighth.
 */
export function packBody(bytes: Uint8Array, at: number, length: number): PackedBody | undefined {
  const flags = bytes[at + 6]!;
  if (length > packableBytesMax || (flags & flagWide) !== 0) return undefined;
  plain.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  const n = readU32(plain, 0);
  const offsetsAt = bodyHeaderBytes + n;
  const first = offsetsAt + 2 * n + readU16(plain, 4);
  pack(0, 0, first);
  packed[6] = flags | flagPacked;
  const firstEnd = readEntry(plain, first, flags, entry);
  const hasReference = n > 1 && entry.kind < packedBit;
  reference.at = entry.valueAt;
  reference.end = hasReference ? firstEnd : entry.valueAt;
  learnReference(reference);
  let rawBytes = length;
  let next = first;
  for (let i = 0, from = first; i < n; i++) {
    writeU16(packed, offsetsAt + 2 * i, next);
    const end = readEntry(plain, from, flags, entry);
    if (entry.kind >= packedBit) rawBytes += savedBytes(plain, entry.valueAt, entry.valueLength);
    next = packEntry(from, end, flags, next, i > 0 || !hasReference);
    from = end;
  }
  if (rawBytes === length && next > length - length / 8) return undefined;
  return { bytes: packed.subarray(0, next), rawBytes };
}

/** Packs `rawBuffer[from, end)`, already decoded into `entry`, to `packedBuffer` at `to`. */
function packEntry(from: number, end: number, flags: number, to: number, mayPack: boolean): number {
  const { kind, valueAt } = entry;
  const room = packableBytesMax;
  const packedEnd = mayPack && kind < packedBit ? packValue(valueAt, end, reference, room) : room;
  if (packedEnd === room) {
    pack(from, to, end - from);
    return to + end - from;
  }
  const length = packedEnd - room;
  packed[to] = kind | packedBit | (reference.isUsed ? referringBit : 0);
  let next = writeVarint(packed, to + 1, entry.suffixLength);
  next = writeVarint(packed, next, length);
  for (let i = behindLengths(flags); i < valueAt; i++) packed[next++] = plain[i]!;
  packed.copyWithin(next, room, packedEnd);
  return next + length;
}

function savedBytes(bytes: Uint8Array, valueAt: number, valueLength: number): number {
  const length = readVarint(bytes, valueAt);
  return length - valueLength + varintBytes(length) - varintBytes(valueLength);
}

/** Whether the body may contain packed values. */
export function isPacked(bytes: Uint8Array, at: number): boolean {
  return (bytes[at + 6]! & flagPacked) !== 0;
}

/**
 * Returns the unpacked body, valid until the next call, or undefined if it is malformed. With
 * `keepsPacked`, values that do not use the reference may stay packed.
 */
export function unpackBody(
  bytes: Uint8Array,
  at: number,
  end: number,
  keeps: boolean,
): Uint8Array | undefined {
  const length = end - at;
  if (length > packableBytesMax || entriesAt(bytes, at, end) === damaged) return undefined;
  packed.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  const n = readU32(packed, 0);
  const flags = packed[6]!;
  const offsetsAt = bodyHeaderBytes + n;
  const first = offsetsAt + 2 * n + readU16(packed, 4);
  if ((flags & flagWide) !== 0 || first >= length) return undefined;
  unpack(0, 0, first);
  if (!keeps) plain[6] = flags & ~flagPacked;
  reference.at = 0;
  reference.end = 0;
  let next = first;
  for (let i = 0, from = first; i < n; i++) {
    if (readU16(packed, offsetsAt + 2 * i) !== from) return undefined;
    writeU16(plain, offsetsAt + 2 * i, next);
    const entryEnd = readEntry(packed, from, flags, entry);
    if (entryEnd > length) return undefined;
    next = unpackEntry(from, entryEnd, flags, next, keeps);
    if (next === damaged) return undefined;
    if (i === 0 && entry.kind < packedBit) {
      reference.at = next - entry.valueLength;
      reference.end = next;
    }
    from = entryEnd;
  }
  return plain.subarray(0, next);
}

/** Unpacks `packedBuffer[from, end)`, already decoded into `entry`, to `rawBuffer` at `to`. */
function unpackEntry(from: number, end: number, flags: number, to: number, keeps: boolean): number {
  const { kind, suffixLength, valueAt, valueLength } = entry;
  const saved = kind < packedBit ? 0 : savedBytes(packed, valueAt, valueLength);
  const mayKeep = keeps && (kind & referringBit) === 0 && saved < keptRatioMax * valueLength;
  const stays = kind < packedBit || mayKeep;
  if (to + end - from + (stays ? 0 : saved) > packableBytesMax) return damaged;
  if (stays) {
    unpack(from, to, end - from);
    return to + end - from;
  }
  plain[to] = kind & kindBits;
  let next = writeVarint(plain, to + 1, suffixLength);
  next = writeVarint(plain, next, readVarint(packed, valueAt));
  for (let i = behindLengths(flags); i < valueAt; i++) plain[next++] = packed[i]!;
  return unpackValue(valueAt, end, reference, next);
}

/** Unpacks the value that `searchBlock` found in the body at `at`. Returns false if malformed. */
export function unpackFound(found: LookupResult, bytes: Uint8Array, at: number): boolean {
  if (!isPacked(bytes, at) || found.length > packableBytesMax) return false;
  let length = 0;
  if ((found.kind & referringBit) !== 0) {
    const first = entryAt(bytes, at, readU32(bytes, at), 0);
    const firstEnd = readEntry(bytes, first, bytes[at + 6]!, entry);
    length = entry.valueLength;
    if (!(firstEnd <= bytes.length && length + found.length <= packableBytesMax)) return false;
    plain.set(new Uint8Array(bytes.buffer, bytes.byteOffset + entry.valueAt, length));
  }
  packed.set(new Uint8Array(bytes.buffer, bytes.byteOffset + found.at, found.length));
  reference.at = 0;
  reference.end = length;
  const end = unpackValue(0, found.length, reference, length);
  found.bytes = plain;
  found.at = length;
  found.length = end - length;
  found.kind &= kindBits;
  return end !== damaged;
}

/** Returns the offset just after the two length varints of `entry`. */
function behindLengths(flags: number): number {
  const sequenceBytes = (flags & flagSequences) === 0 ? 0 : 6;
  const expiryBytes = (entry.kind & kindBits) === kindExpiring ? 6 : 0;
  return entry.suffixAt - sequenceBytes - expiryBytes;
}
