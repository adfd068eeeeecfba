/**
 * Mutates valid database files for fuzz tests. Recomputes the checksums afterwards, so that the
 * mutated bytes pass verification and reach the parsers.
 */
import { readU32, readU64, writeU32 } from "../../native-free-engine/base/bytes.ts";
import { checksum, hash32, locationSeed } from "../../native-free-engine/base/hash.ts";
import { EngineError } from "../../native-free-engine/errors.ts";
import { footerBytes } from "../../native-free-engine/sstable/format.ts";
import { fileHeaderBytes, recordHeaderBytes } from "../../native-free-engine/wal/record.ts";
import { pick } from "./random.ts";

const boundaryValues = [0, 1, 2, 7, 8, 0x7f, 0x80, 0xff, 0xffff, 0x10000, 0x7fffffff, 0xffffffff];

/**
 * Applies 1 to 4 random mutations. A mutation flips a bit, writes a random byte or a boundary
 * value, copies or zeroes a range, truncates the data, or adjusts an integer.
 */
export function mutate(random: () => number, original: Uint8Array): Uint8Array {
  let bytes = original.slice();
  for (let changes = 1 + pick(random, 4); changes > 0 && bytes.length > 8; changes--) {
    const at = pick(random, bytes.length);
    const length = Math.min(bytes.length - at, 1 + pick(random, 40));
    switch (pick(random, 7)) {
      case 0:
        bytes[at] = (bytes[at] ?? 0) ^ (1 << pick(random, 8));
        break;
      case 1:
        bytes[at] = pick(random, 256);
        break;
      case 2:
        if (at + 4 <= bytes.length) writeU32(bytes, at, boundaryValues[pick(random, 12)] ?? 0);
        break;
      case 3:
        bytes.fill(0, at, at + length);
        break;
      case 4:
        bytes.copyWithin(pick(random, bytes.length), at, at + length);
        break;
      case 5:
        bytes = bytes.slice(0, at);
        break;
      default:
        // Add a small delta to an aligned 32-bit word, where length and count fields are stored.
        if ((at & ~3) + 4 <= bytes.length) {
          writeU32(bytes, at & ~3, readU32(bytes, at & ~3) + pick(random, 17) - 8);
        }
    }
  }
  return bytes;
}

/**
 * Recomputes the checksums in a WAL or manifest file: first the file header, then each record.
 * Stops at a record that extends past the end of the file.
 */
export function fixRecordChecksums(bytes: Uint8Array, number: number): void {
  if (bytes.length < fileHeaderBytes) return;
  writeU32(bytes, 60, hash32(bytes, 0, 60, number));
  for (let at = fileHeaderBytes; at + recordHeaderBytes <= bytes.length;) {
    const payloadBytes = readU32(bytes, at + 4);
    const next = at + recordHeaderBytes + payloadBytes;
    if (next > bytes.length) return;
    const covered = recordHeaderBytes - 4 + payloadBytes;
    writeU32(bytes, at, checksum(bytes, at + 4, covered, locationSeed(number, at)));
    at = next;
  }
}

/** Recomputes the checksums of a table's metadata sections and footer. */
export function fixMetadataChecksums(bytes: Uint8Array, number: number): void {
  const footerAt = bytes.length - footerBytes;
  if (footerAt < 0) return;
  for (const section of [16, 32, 48]) {
    const at = readU64(bytes, footerAt + section);
    const length = readU32(bytes, footerAt + section + 8);
    if (at + length > bytes.length) continue;
    const sum = checksum(bytes, at, length, locationSeed(number, at));
    writeU32(bytes, footerAt + section + 12, sum);
  }
  const seed = locationSeed(number, footerAt);
  writeU32(bytes, footerAt + 76, checksum(bytes, footerAt, 76, seed));
}

/**
 * Whether the error is an acceptable result for a malformed file: either FORMAT_TOO_NEW, or a
 * CORRUPTION error that names the file.
 */
export function isFormatError(error: unknown): boolean {
  if (!(error instanceof EngineError)) return false;
  if (error.code === "FORMAT_TOO_NEW") return true;
  return error.code === "CORRUPTION" && error.place?.file !== undefined;
}
