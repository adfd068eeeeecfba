/**
 * Layout of a data block's body, and searches within it.
 *
 *   0 u32 n | 4 u16 prefixLength | 6 u8 flags | 7 u8 0
 *   8 n tags (top byte of each key's hash) | n offsets (u16, or u32 by flag) | prefix | entries
 *   entry: u8 kind | varint suffixLength | varint valueLength
 *          | [u48 sequence, by flag] | [u48 expiry, kind 2] | suffix | value
 *
 * Offsets are relative to the body. Tags come first because lookups scan them linearly. That takes
 * 263 ns with a cold CPU cache and 51 ns with a warm one; binary search took 478 and 76 ns.
 */

import {
  compareBytes,
  keyHead,
  readLongVarint,
  readU16,
  readU32,
  readU48,
  skipLongVarint,
} from "../base/bytes.ts";
import { blobBit, isBlobReference, kindExpiring } from "../base/cursor.ts";
import { absent, type LookupResult, present } from "../base/lookup-result.ts";
import { referenceBytes } from "../blob/reference.ts";
import type { BlockBody } from "./block-body.ts";

export const bodyHeaderBytes = 8;
/** Block flag: entry offsets are u32 instead of u16. */
export const flagWideOffsets = 1;
/** Block flag: each entry stores a sequence number. */
export const flagHasSequences = 2;
/** Block flag: values are packed, that is, compressed individually (packed-block.ts). */
export const flagPacked = 4;
/** Longest common key prefix that a block can store in its u16 length field. */
export const prefixLengthMax = 0xffff;

/**
 * Flags in an entry's kind byte. `packedBit`: the value is compressed. `usesReferenceBit`: the
 * compression uses the block's first value as a dictionary. A blob reference (`blobBit`) is never
 * compressed.
 */
export const packedBit = 0x80;
export const usesReferenceBit = 0x40;
export const kindMask = 0x1f;

/** Result code for a block that is invalid despite a correct checksum. */
export const malformed = -1;

/** One decoded block entry. Callers reuse the object, so that decoding allocates nothing. */
export interface EntryView {
  kind: number;
  /** Offset of the key's suffix: the bytes after the block's common key prefix. */
  suffixAt: number;
  suffixLength: number;
  valueAt: number;
  valueLength: number;
  sequence: number;
  expiry: number;
}

export function emptyEntryView(): EntryView {
  return {
    kind: 0,
    suffixAt: 0,
    suffixLength: 0,
    valueAt: 0,
    valueLength: 0,
    sequence: 0,
    expiry: 0,
  };
}

/** Validates the body header. Returns the offset of the first entry, or `malformed`. */
export function firstEntryOffset(bytes: Uint8Array, at: number, end: number): number {
  if (end - at < bodyHeaderBytes) return malformed;
  const n = readU32(bytes, at);
  const flags = bytes[at + 6]!;
  if (n === 0 || flags > 7 || bytes[at + 7] !== 0) return malformed;
  const width = (flags & flagWideOffsets) === 0 ? 2 : 4;
  const first = at + bodyHeaderBytes + n * (1 + width) + readU16(bytes, at + 4);
  return first < end ? first : malformed;
}

/** Returns the offset of entry `i` in `bytes`. */
export function entryAt(bytes: Uint8Array, at: number, n: number, i: number): number {
  const offsetsAt = at + bodyHeaderBytes + n;
  return (bytes[at + 6]! & flagWideOffsets) === 0
    ? at + readU16(bytes, offsetsAt + 2 * i)
    : at + readU32(bytes, offsetsAt + 4 * i);
}

/** Decodes the entry at `at` and returns its end offset, which the caller must bounds-check. */
export function readEntry(bytes: Uint8Array, at: number, flags: number, entry: EntryView): number {
  const kind = bytes[at]!;
  let next = at + 1;
  let suffixLength = bytes[next++]!;
  if (suffixLength >= 0x80) {
    suffixLength = readLongVarint(bytes, next - 1);
    next = skipLongVarint(bytes, next - 1);
  }
  let valueLength = bytes[next++]!;
  if (valueLength >= 0x80) {
    valueLength = readLongVarint(bytes, next - 1);
    next = skipLongVarint(bytes, next - 1);
  }
  entry.kind = kind;
  if ((flags & flagHasSequences) === 0) {
    entry.sequence = 0;
  } else {
    entry.sequence = readU48(bytes, next);
    next += 6;
  }
  if ((kind & kindMask) !== kindExpiring) {
    entry.expiry = 0;
  } else {
    entry.expiry = readU48(bytes, next);
    next += 6;
  }
  entry.suffixAt = next;
  entry.suffixLength = suffixLength;
  entry.valueAt = next + suffixLength;
  entry.valueLength = valueLength;
  return next + suffixLength + valueLength;
}

/** Whether an entry's kind byte is valid in a block with `flags`. */
export function isValidKind({ kind, valueLength }: EntryView, flags: number): boolean {
  if (kind <= kindExpiring) return true;
  if (isBlobReference(kind))
    return kind > blobBit && kind <= blobBit + kindExpiring && valueLength === referenceBytes;
  return kind >= packedBit && (flags & flagPacked) !== 0 && (kind & kindMask) <= kindExpiring;
}

const candidate = emptyEntryView();

/**
 * Finds the newest version of a key at or below `sequence`, and stores it in `found`. Returns
 * `present`, `absent` or `malformed`. The caller must first validate the block header with
 * `firstEntryOffset`.
 */
export function searchBlock(
  bytes: Uint8Array,
  at: number,
  end: number,
  key: Uint8Array,
  keyAt: number,
  keyLength: number,
  hash: number,
  sequence: number,
  found: LookupResult,
): number {
  const n = readU32(bytes, at);
  const tag = hash >>> 24;
  const tagsAt = at + bodyHeaderBytes;
  const tagsEnd = tagsAt + n;
  for (let t = tagsAt; t < tagsEnd; t++) {
    if (bytes[t] !== tag) continue;
    const entryOffset = entryAt(bytes, at, n, t - tagsAt);
    if (entryOffset >= end) return malformed;
    const flags = bytes[at + 6]!;
    if (readEntry(bytes, entryOffset, flags, candidate) > end) return malformed;
    const prefixLength = readU16(bytes, at + 4);
    if (prefixLength + candidate.suffixLength !== keyLength) continue;
    const suffixAt = candidate.suffixAt;
    const restAt = keyAt + prefixLength;
    if (!rangesEqual(bytes, suffixAt, key, restAt, candidate.suffixLength)) continue;
    const prefixAt = tagsEnd + ((flags & flagWideOffsets) === 0 ? 2 : 4) * n;
    if (!rangesEqual(bytes, prefixAt, key, keyAt, prefixLength)) return absent;
    // Skip a version that is too new for the reader. The key's older versions follow it.
    if (candidate.sequence > sequence) continue;
    found.bytes = bytes;
    found.at = candidate.valueAt;
    found.length = candidate.valueLength;
    found.kind = candidate.kind;
    found.expiry = candidate.expiry;
    found.sequence = candidate.sequence;
    return present;
  }
  return absent;
}

/**
 * Returns the index of the first key >= `key`, or of the first key > `key` if `order` is 1. Returns
 * `malformed` if an entry is invalid. The caller must first validate the block header.
 */
export function lowerBound(
  { bytes, at, end }: BlockBody,
  key: Uint8Array,
  keyAt: number,
  keyLength: number,
  order: 0 | 1,
): number {
  const n = readU32(bytes, at);
  const prefixLength = readU16(bytes, at + 4);
  const prefixAt = firstEntryOffset(bytes, at, end) - prefixLength;
  const shared = keyLength < prefixLength ? keyLength : prefixLength;
  const prefixOrder = compareBytes(bytes, prefixAt, prefixLength, key, keyAt, shared);
  if (prefixOrder !== 0) return prefixOrder < 0 ? n : 0;
  const flags = bytes[at + 6]!;
  const restAt = keyAt + prefixLength;
  const restLength = keyLength - prefixLength;
  let low = 0;
  let high = n;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const offset = entryAt(bytes, at, n, middle);
    if (offset >= end || readEntry(bytes, offset, flags, candidate) > end) return malformed;
    const { suffixAt, suffixLength } = candidate;
    if (compareBytes(bytes, suffixAt, suffixLength, key, restAt, restLength) < order)
      low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Precomputed, because exponentiation took 1% of the time of a one-entry scan. */
const powersOf256 = [1, 2 ** 8, 2 ** 16, 2 ** 24, 2 ** 32, 2 ** 40, 2 ** 48];

/**
 * A key's head is its six bytes at offset `skip`, read as one number for fast comparison. For heads
 * that start inside the block's common prefix, returns `base` and `scale` such that `head = base +
 * Math.floor(s / scale)`, where `s` is the first six bytes of the key's suffix.
 */
export function prefixHead(
  bytes: Uint8Array,
  prefixAt: number,
  prefixLength: number,
  skip: number,
): { readonly base: number; readonly scale: number } {
  const taken = Math.min(6, prefixLength - skip);
  return { base: keyHead(bytes, prefixAt + skip, taken), scale: powersOf256[taken]! };
}

function rangesEqual(
  a: Uint8Array,
  aAt: number,
  b: Uint8Array,
  bAt: number,
  length: number,
): boolean {
  for (let i = 0; i < length; i++) if (a[aAt + i] !== b[bAt + i]) return false;
  return true;
}
