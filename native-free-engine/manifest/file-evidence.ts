/**
 * Reads a numbered file to find out whether the engine wrote it. A name proves nothing:
 * `20240101.log` may be an application's log. Every checksum is seeded with the number in the name,
 * so a valid one also rules out a renamed copy of a database file.
 */

import { readU32, readU64, trimTrailingZeros } from "../base/bytes.ts";
import { type ParsedFileName, parseFileName, pathIn } from "../base/file-names.ts";
import { valueBytesMax } from "../base/limits.ts";
import * as blob from "../blob/record.ts";
import { type Disk, type DiskFile, readFullySync, sectorBytes } from "../env/disk.ts";
import { hasCode, isEngineError } from "../errors.ts";
import { inflateStart } from "../sstable/compression.ts";
import { footerBytes, readFooter } from "../sstable/format.ts";
import { hasIntactBlock } from "../sstable/intact-blocks.ts";
import {
  fileHeaderBytes,
  logMagic,
  manifestMagic,
  readFileHeader,
  scanRecords,
} from "../wal/record.ts";

/**
 * - `checksum`: some part of the file has a valid checksum, so the engine wrote it.
 * - `layout`: the file starts like a file of its kind, as it does after a torn write.
 * - `blank`: the file is empty or starts with zeros, as it does after a lost write.
 * - `none`: another program wrote the file, or none of it is intact.
 */
export type FileEvidence = "checksum" | "layout" | "blank" | "none";

export interface EvidenceOptions {
  /** The database's hash seed. Without it, a blob file's checksum cannot be checked. */
  readonly hashSeed?: number | undefined;
  /** Also searches for an intact record or block, in case the file's header or footer is damaged. */
  readonly searches: boolean;
}

/** Bounds the cost of a large unrelated file, which every open reads again. */
const searchBytesMax = 32 << 20;
const blockHeaderBytes = 8;

/** Throws a system error if the file is unreadable. */
export function readFileEvidence(
  disk: Disk,
  directory: string,
  name: string,
  options: EvidenceOptions,
): FileEvidence {
  let file: DiskFile | undefined;
  try {
    file = disk.openSync(pathIn(directory, name), "read");
    return evidenceOf(file, parseFileName(name), options);
  } catch (error) {
    if (hasCode(error, "EISDIR")) return "none";
    throw error;
  } finally {
    file?.closeSync();
  }
}

/** True if the file is readable, and cannot be a whole or torn file of its kind. */
export function isUnrelatedFile(disk: Disk, directory: string, name: string): boolean {
  try {
    return readFileEvidence(disk, directory, name, { searches: false }) === "none";
  } catch {
    return false;
  }
}

function evidenceOf(
  file: DiskFile,
  { kind, number }: ParsedFileName,
  { hashSeed, searches }: EvidenceOptions,
): FileEvidence {
  const size = file.bytesSync();
  const read = (length: number, position = 0): Uint8Array => {
    const bytes = new Uint8Array(Math.min(length, size - position));
    return bytes.subarray(0, readFullySync(file, bytes, 0, bytes.length, position));
  };
  const start = read(sectorBytes);
  // Zeros stand for the bytes that a torn write did not reach.
  const written = start.subarray(0, trimTrailingZeros(start, 0, start.length));
  let hasLayout: boolean;
  if (kind === "table") {
    const footerAt = size - footerBytes;
    const footerNumber = footerAt < 0 ? undefined : numberIn(read(footerBytes, footerAt), footerAt);
    if (footerNumber !== undefined) return footerNumber === number ? "checksum" : "none";
    if (searches && hasIntactBlock(read(searchBytesMax), number, searchBytesMax)) return "checksum";
    hasLayout = isBlockHeader(start) || isBlockHeader(inflateStart(written));
  } else if (kind === "blob") {
    hasLayout = isBlobHeader(start);
    if (hasLayout && hashSeed !== undefined) {
      const length = blob.recordLength(start, 0);
      const seed = blob.recordSeed(hashSeed, number, 0);
      if (blob.validateRecord(read(length), 0, length, seed) === undefined) return "checksum";
    }
  } else {
    const magic = kind === "log" ? logMagic : manifestMagic;
    if (readFileHeader(start, start.length, { magic, number }).kind !== "damaged")
      return "checksum";
    if (searches && hasIntactRecord(read(searchBytesMax), number)) return "checksum";
    hasLayout = isTornFileHeader(written, magic, number);
  }
  if (written.length === 0) return "blank";
  return hasLayout ? "layout" : "none";
}

/** Returns the file number in a table footer, or undefined if the footer is not intact. */
function numberIn(footer: Uint8Array, offset: number): number | undefined {
  if (footer.length < footerBytes) return undefined;
  const number = readU64(footer, 0);
  try {
    readFooter(footer, 0, number, offset);
    return number;
  } catch (error) {
    return isEngineError(error, "FORMAT_TOO_NEW") ? number : undefined;
  }
}

function hasIntactRecord(bytes: Uint8Array, number: number): boolean {
  for (const { record } of scanRecords(bytes, number)) if (record !== undefined) return true;
  return false;
}

function isTornFileHeader(written: Uint8Array, magic: string, number: number): boolean {
  if (!magic.startsWith(String.fromCharCode(...written.subarray(0, magic.length)))) return false;
  return written.length < fileHeaderBytes || readU64(written, 16) === number;
}

/** A block starts with its entry count, a prefix length, three flag bits and a zero. */
function isBlockHeader(bytes: Uint8Array): boolean {
  if (bytes.length < blockHeaderBytes) return false;
  const entries = readU32(bytes, 0);
  return entries > 0 && entries < 1 << 24 && bytes[6]! < 8 && bytes[7] === 0;
}

function isBlobHeader(bytes: Uint8Array): boolean {
  if (bytes.length < blob.recordHeaderBytes) return false;
  const storedBytes = blob.recordLength(bytes, 0) - blob.recordHeaderBytes;
  const valueBytes = blob.recordValueBytes(bytes, 0);
  const codec = blob.recordCodec(bytes, 0);
  if (codec === undefined || storedBytes <= 0 || valueBytes > valueBytesMax) return false;
  return codec === "none" ? storedBytes === valueBytes : storedBytes < valueBytes;
}
