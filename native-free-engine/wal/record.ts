/**
 * The record format of WALs and manifests: a 64-byte file header, 8-byte aligned records, then
 * optional zeros. See docs/formats/engine.md.
 *
 * Checksums are seeded with the file number and offset, so a stale or misplaced record is invalid.
 * WAL records store `durableSequence`, which lets recovery distinguish a torn tail from corruption.
 */
import {
  readU16,
  readU32,
  readU64,
  trimTrailingZeros,
  writeU16,
  writeU32,
  writeU64,
} from "../base/bytes.ts";
import { checksum, hash32, locationSeed } from "../base/hash.ts";

export const formatVersion = 1;
export const fileHeaderBytes = 64;
export const recordHeaderBytes = 24;

/**
 * Record types. A group holds the writes of one group commit. An edit holds a manifest change. A
 * seal marks the preceding WAL or manifest records as complete.
 */
export const recordTypeGroup = 1;
export const recordTypeSeal = 2;
export const recordTypeEdit = 16;

export const logMagic = "EVRWTLOG";
export const manifestMagic = "EVRWTMAN";

export interface FileHeader {
  readonly magic: string;
  /** The file number, as in the file's name. */
  readonly number: number;
  /** An operation's sequence number is this value plus its file offset. Always 0 in a manifest. */
  readonly firstSequence: number;
  /** File number and length of the preceding file. Both are 0 if there is none. */
  readonly previousNumber: number;
  readonly previousEnd: number;
}

export interface RecordFields {
  readonly type: number;
  readonly payloadBytes: number;
  /** WAL only: the number of operations in the payload. */
  readonly operations: number;
  /** WAL only: all operations below this sequence were synced before this record was written. */
  readonly durableSequence: number;
}

export type HeaderReadResult =
  | { readonly kind: "header"; readonly header: FileHeader }
  | { readonly kind: "tooNew"; readonly version: number }
  | { readonly kind: "damaged"; readonly what: string };

export interface ValidRecord extends RecordFields {
  readonly kind: "record";
  readonly payloadAt: number;
  readonly next: number;
}

export type RecordReadResult =
  | ValidRecord
  /** The end of the file, or the start of its zero padding. */
  | { readonly kind: "end" }
  | { readonly kind: "unreadable"; readonly what: string };

export function writeFileHeader(bytes: Uint8Array, at: number, header: FileHeader): void {
  bytes.fill(0, at, at + fileHeaderBytes);
  for (let i = 0; i < 8; i++) bytes[at + i] = header.magic.charCodeAt(i);
  writeU32(bytes, at + 8, formatVersion);
  writeU64(bytes, at + 16, header.number);
  writeU64(bytes, at + 24, header.firstSequence);
  writeU64(bytes, at + 32, header.previousNumber);
  writeU64(bytes, at + 40, header.previousEnd);
  writeU32(bytes, at + 60, hash32(bytes, at, 60, header.number >>> 0));
}

/** Decodes a file header. The header must match the file number from the file's name. */
export function readFileHeader(
  bytes: Uint8Array,
  length: number,
  expected: { readonly magic: string; readonly number: number },
): HeaderReadResult {
  if (length < fileHeaderBytes) {
    return { kind: "damaged", what: `header is truncated: ${length} of ${fileHeaderBytes} bytes` };
  }
  if (readU32(bytes, 60) !== hash32(bytes, 0, 60, expected.number >>> 0)) {
    return { kind: "damaged", what: "header checksum does not match" };
  }
  for (let i = 0; i < 8; i++) {
    if (bytes[i] !== expected.magic.charCodeAt(i)) {
      return { kind: "damaged", what: `header does not begin with ${expected.magic}` };
    }
  }
  const version = readU32(bytes, 8);
  if (version > formatVersion) return { kind: "tooNew", version };
  const header: FileHeader = {
    magic: expected.magic,
    number: readU64(bytes, 16),
    firstSequence: readU64(bytes, 24),
    previousNumber: readU64(bytes, 32),
    previousEnd: readU64(bytes, 40),
  };
  if (header.number !== expected.number) {
    return { kind: "damaged", what: `header has the wrong file number ${header.number}` };
  }
  return { kind: "header", header };
}

/**
 * Writes the header and checksum of the record at `at`, once its payload is in place. `offset` is
 * the record's position in the file, if that differs from `at`.
 */
export function writeRecordHeader(
  bytes: Uint8Array,
  at: number,
  fileNumber: number,
  fields: RecordFields,
  offset = at,
): void {
  writeU32(bytes, at + 4, fields.payloadBytes);
  bytes[at + 8] = fields.type;
  bytes[at + 9] = 0;
  writeU16(bytes, at + 10, 0);
  writeU32(bytes, at + 12, fields.operations);
  writeU64(bytes, at + 16, fields.durableSequence);
  const checksummedBytes = recordHeaderBytes - 4 + fields.payloadBytes;
  writeU32(bytes, at, checksum(bytes, at + 4, checksummedBytes, locationSeed(fileNumber, offset)));
}

/** Reads the record at offset `at`. `bytes[0, length)` holds the whole file. */
export function readRecord(
  bytes: Uint8Array,
  at: number,
  length: number,
  fileNumber: number,
): RecordReadResult {
  if (at >= length) return { kind: "end" };
  if (at + recordHeaderBytes > length) {
    return isZero(bytes, at, length)
      ? { kind: "end" }
      : { kind: "unreadable", what: `record header is truncated to ${length - at} bytes` };
  }
  const payloadBytes = readU32(bytes, at + 4);
  const next = at + recordHeaderBytes + payloadBytes;
  if (payloadBytes === 0 && bytes[at + 8] === 0 && isZero(bytes, at, at + recordHeaderBytes)) {
    return { kind: "end" };
  }
  if (next > length || payloadBytes % 8 !== 0) {
    const what = `record has an invalid payload length of ${payloadBytes} bytes`;
    return { kind: "unreadable", what };
  }
  const checksummedBytes = recordHeaderBytes - 4 + payloadBytes;
  const seed = locationSeed(fileNumber, at);
  if (readU32(bytes, at) !== checksum(bytes, at + 4, checksummedBytes, seed)) {
    return { kind: "unreadable", what: "record checksum does not match" };
  }
  if (bytes[at + 9] !== 0 || readU16(bytes, at + 10) !== 0) {
    return { kind: "unreadable", what: "record has unknown flags" };
  }
  return {
    kind: "record",
    type: bytes[at + 8]!,
    payloadBytes,
    operations: readU32(bytes, at + 12),
    durableSequence: readU64(bytes, at + 16),
    payloadAt: at + recordHeaderBytes,
    next,
  };
}

/** Yields each valid record and the start of each corrupt region. Ignores trailing zeros. */
export function* scanRecords(
  bytes: Uint8Array,
  fileNumber: number,
  from = fileHeaderBytes,
): Generator<{ at: number; record: ValidRecord | undefined; what: string }> {
  const end = trimTrailingZeros(bytes, 0, bytes.length);
  let inGap = false;
  for (let at = from; at < end;) {
    // In a corrupt region, check the record type first. Computing a checksum at every offset could
    // take quadratic time.
    const type = bytes[at + 8];
    const plausible =
      type === recordTypeGroup || type === recordTypeSeal || type === recordTypeEdit;
    const record =
      inGap && !plausible ? undefined : readRecord(bytes, at, bytes.length, fileNumber);
    if (record?.kind === "record") {
      inGap = false;
      yield { at, record, what: "" };
      at = record.next;
      continue;
    }
    if (!inGap) {
      const what = record?.kind === "unreadable" ? record.what : "expected a record at this offset";
      yield { at, record: undefined, what };
    }
    inGap = true;
    at += 8;
  }
}

function isZero(bytes: Uint8Array, at: number, end: number): boolean {
  for (let i = at; i < end; i++) if (bytes[i] !== 0) return false;
  return true;
}
