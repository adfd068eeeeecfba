/**
 * A blob reference stands in a table in place of a large value, and locates the value's record in a
 * blob file. Format: docs/formats/engine.md.
 *
 *   0 u48 file number | 6 u32 offset | 10 u32 record length | 14 u32 value length
 */
import { readU32, readU48, writeU32, writeU48 } from "../base/bytes.ts";

export const referenceBytes = 18;

export interface BlobReference {
  /** File number of the blob file. */
  readonly number: number;
  readonly offset: number;
  /** Size of the record in the file, with its header. */
  readonly recordBytes: number;
  /** Size of the value after decompression. */
  readonly valueBytes: number;
}

export function readReference(bytes: Uint8Array, at: number): BlobReference {
  return {
    number: readU48(bytes, at),
    offset: readU32(bytes, at + 6),
    recordBytes: readU32(bytes, at + 10),
    valueBytes: readU32(bytes, at + 14),
  };
}

export function writeReference(bytes: Uint8Array, at: number, reference: BlobReference): void {
  writeU48(bytes, at, reference.number);
  writeU32(bytes, at + 6, reference.offset);
  writeU32(bytes, at + 10, reference.recordBytes);
  writeU32(bytes, at + 14, reference.valueBytes);
}
