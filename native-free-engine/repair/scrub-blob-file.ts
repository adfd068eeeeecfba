/** Verifies every record of a live blob file, including its garbage. Opens the file again. */
import { blobName } from "../base/file-names.ts";
import { valueBytesMax } from "../base/limits.ts";
import { BlobReader } from "../blob/reader.ts";
import { recordHeaderBytes, recordLength, recordSeed, validateRecord } from "../blob/record.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import type { EngineComponents } from "../components.ts";
import { readFully } from "../env/disk.ts";
import { corruptionError, fileReadError } from "../errors.ts";
import { checkFileSize } from "../recovery/recovery.ts";

const chunkBytes = 256 << 10;

/** Like `scrubTable`. `startOffset` must be 0 or an offset that `onRead` received for this file. */
export async function scrubBlobFile(
  { disk, directory, identity: { hashSeed } }: EngineComponents,
  { number, bytes }: BlobFileUsage,
  onRead: (bytes: number, nextOffset: number) => Promise<void>,
  startOffset: number,
): Promise<void> {
  const name = blobName(number);
  const reader = new BlobReader({ disk, directory, hashSeed });
  let buffer = new Uint8Array(chunkBytes);
  let offset = startOffset;
  const damage = (problem: string) => corruptionError({ file: name, offset }, problem);
  try {
    const file = reader.open(number);
    checkFileSize(disk, directory, { name, bytes });
    // Each read starts at a record, and is long enough for that record if its length is known.
    for (let nextRecordBytes = 0; offset < bytes;) {
      const start = offset;
      const length = Math.min(Math.max(chunkBytes, nextRecordBytes), bytes - start);
      if (length > buffer.length) buffer = new Uint8Array(length);
      if ((await readFully(file, buffer, length, start)) < Math.max(length, recordHeaderBytes))
        throw damage("unexpected end of file");
      for (let at = 0; at + recordHeaderBytes <= length; at = offset - start) {
        nextRecordBytes = recordLength(buffer, at);
        if (nextRecordBytes > Math.min(bytes - offset, recordHeaderBytes + valueBytesMax))
          throw damage(`a record cannot have ${nextRecordBytes} bytes`);
        if (at + nextRecordBytes > length) break;
        const seed = recordSeed(hashSeed, number, offset);
        const problem = validateRecord(buffer, at, nextRecordBytes, seed);
        if (problem !== undefined) throw damage(problem);
        offset += nextRecordBytes;
      }
      await onRead(offset - start, offset);
    }
  } catch (cause) {
    throw fileReadError({ file: name, offset }, cause);
  } finally {
    reader.closeAll();
  }
}
