/**
 * The encoding of a put or delete. A memtable's arena and its WAL file contain identical bytes, so
 * they share offsets and the WAL is written directly from the arena. Operations are 4-byte aligned:
 *
 *   0 u32 previous   offset of the key's previous operation in this file, or 0
 *   4 u32 kindAndKey kind << 24 | key length
 *   8 u32 value length
 *  12 u64 expiry     Unix milliseconds; present only for kind 2
 *     key, value, zero padding to a multiple of 4
 *
 * Sequence numbers are not stored: each is the WAL's `firstSequence` plus the operation's offset.
 */

import { readU32 } from "../base/bytes.ts";
import { kindExpiring } from "../base/cursor.ts";
import { keyBytesMax, valueBytesMax } from "../base/limits.ts";
import {
  fileHeaderBytes,
  recordHeaderBytes,
  recordTypeGroup,
  recordTypeSeal,
  type ValidRecord,
} from "./record.ts";

export const operationHeaderBytes = 12;
export const expiryBytes = 8;

/** Returns the encoded size of an operation, including padding. */
export function operationBytes(kind: number, keyLength: number, valueLength: number): number {
  const headerBytes =
    kind === kindExpiring ? operationHeaderBytes + expiryBytes : operationHeaderBytes;
  return (headerBytes + keyLength + valueLength + 3) & ~3;
}

/** Extracts the key length from an operation's header word, whose top 8 bits are the kind. */
export const keyLengthMask = 0xffffff;

export function keyOffset(operation: number, kind: number): number {
  const headerEnd = operation + operationHeaderBytes;
  return kind === kindExpiring ? headerEnd + expiryBytes : headerEnd;
}

/** Checks that a WAL record holds as many valid operations as its header says. A seal has none. */
export function hasValidOperations(arena: Uint8Array, record: ValidRecord): boolean {
  const { type, payloadAt, next: end, operations: count } = record;
  if (type !== recordTypeGroup && (type !== recordTypeSeal || count > 0)) return false;
  let next = payloadAt;
  for (let i = 0; i < count; i++) {
    if (next + operationHeaderBytes > end) return false;
    const kindAndKey = readU32(arena, next + 4);
    const kind = kindAndKey >>> 24;
    const keyLength = kindAndKey & keyLengthMask;
    const valueLength = readU32(arena, next + 8);
    if (kind > kindExpiring || keyLength > keyBytesMax || valueLength > valueBytesMax) return false;
    next += operationBytes(kind, keyLength, valueLength);
  }
  return next <= end && end - next < operationHeaderBytes;
}

/** Returns the offset after the record at offset `record`, which must already be verified. */
export function nextRecordOffset(arena: Uint8Array, record: number): number {
  return record + recordHeaderBytes + readU32(arena, record + 4);
}

/** Visits each operation in `[from, end)`. The records must already be verified. */
export function forEachOperation(
  arena: Uint8Array,
  end: number,
  visit: (at: number, bytes: number) => void,
  from = fileHeaderBytes,
): void {
  for (let record = from; record < end;) {
    const payloadAt = record + recordHeaderBytes;
    const next = nextRecordOffset(arena, record);
    if (arena[record + 8] === recordTypeGroup) {
      // Record padding is at most 4 bytes, so it cannot be mistaken for an operation header.
      for (let at = payloadAt; at + operationHeaderBytes <= next;) {
        const kindAndKey = readU32(arena, at + 4);
        const kind = kindAndKey >>> 24;
        const bytes = operationBytes(kind, kindAndKey & keyLengthMask, readU32(arena, at + 8));
        visit(at, bytes);
        at += bytes;
      }
    }
    record = next;
  }
}
