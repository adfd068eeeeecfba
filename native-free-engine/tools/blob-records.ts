/** Finds the records and damaged regions of a blob file, in file order and with bounded memory. */
import { valueBytesMax } from "../base/limits.ts";
import {
  codecsById,
  recordHeaderBytes,
  recordLength,
  recordSeed,
  recordValueBytes,
  validateRecord,
} from "../blob/record.ts";
import { type DiskFile, readFullySync } from "../env/disk.ts";

/** An intact record has `record`, which the next region overwrites. Damage has a `problem`. */
type BlobRegion = { readonly offset: number; readonly bytes: number } & (
  | { readonly record: Uint8Array; readonly problem?: undefined }
  | { readonly record?: undefined; readonly problem: string }
);

const readAheadBytes = 1 << 20;
/**
 * The search for the next record after damage gives up once it has checksummed this many bytes.
 * Otherwise values that resemble record headers would make it take quadratic time.
 */
const searchBytesMax = 1 << 30;

/** Without `hashSeed`, only the record headers are checked. */
export function* scanBlobFile(
  file: DiskFile,
  number: number,
  hashSeed: number | undefined,
): Generator<BlobRegion> {
  const window = new FileWindow(file);
  let damage: { offset: number; problem: string } | undefined;
  let searchedBytes = 0;
  for (let offset = 0; offset < window.fileBytes && searchedBytes < searchBytesMax;) {
    const headerAt = window.load(offset, recordHeaderBytes);
    let problem = validateHeader(window.bytes, headerAt, window.fileBytes - offset);
    if (problem === undefined) {
      const bytes = recordLength(window.bytes, headerAt);
      const at = window.load(offset, bytes);
      if (hashSeed !== undefined)
        problem = validateRecord(window.bytes, at, bytes, recordSeed(hashSeed, number, offset));
      if (problem === undefined) {
        if (damage !== undefined) yield { ...damage, bytes: offset - damage.offset };
        yield { offset, bytes, record: window.bytes.subarray(at, at + bytes) };
        damage = undefined;
        searchedBytes = 0;
        offset += bytes;
        continue;
      }
      searchedBytes += bytes;
    }
    damage ??= { offset, problem };
    offset += 1;
  }
  if (damage !== undefined) yield { ...damage, bytes: window.fileBytes - damage.offset };
}

/** Returns an error message unless the header's fields agree with each other and with the file. */
function validateHeader(bytes: Uint8Array, at: number, remainingBytes: number): string | undefined {
  if (remainingBytes <= recordHeaderBytes) return "the file ends inside a record";
  const storedBytes = recordLength(bytes, at) - recordHeaderBytes;
  const valueBytes = recordValueBytes(bytes, at);
  const codec = codecsById[bytes[at + recordHeaderBytes - 1]!];
  const lengthsAgree = codec === "none" ? storedBytes === valueBytes : storedBytes < valueBytes;
  if (codec === undefined || storedBytes <= 0 || valueBytes > valueBytesMax || !lengthsAgree)
    return "invalid record header";
  if (recordHeaderBytes + storedBytes > remainingBytes) return "the file ends inside a record";
  return undefined;
}

/** Buffers one part of a file. */
class FileWindow {
  readonly fileBytes: number;
  bytes: Uint8Array;
  readonly #file: DiskFile;
  #from = 0;
  #to = 0;

  constructor(file: DiskFile) {
    this.#file = file;
    this.fileBytes = file.bytesSync();
    this.bytes = new Uint8Array(Math.min(readAheadBytes, this.fileBytes));
  }

  /** Loads `length` bytes, or up to the end of the file. Returns their index in `bytes`. */
  load(offset: number, length: number): number {
    const end = Math.min(offset + length, this.fileBytes);
    if (end > this.#to) {
      if (end - offset > this.bytes.length) this.bytes = new Uint8Array(end - offset);
      this.#from = offset;
      this.#to = offset + readFullySync(this.#file, this.bytes, 0, this.bytes.length, offset);
    }
    return offset - this.#from;
  }
}
