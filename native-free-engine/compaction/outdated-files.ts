/** Finds the files that a full `compact()` rewrites because the codec or blob threshold has changed. */
import type { Codec } from "../api.ts";
import { blobName } from "../base/file-names.ts";
import { packableBytesMax } from "../base/value-compression.ts";
import type { BlobReader } from "../blob/reader.ts";
import {
  compressBlob,
  recordCodec,
  recordHeaderBytes,
  recordLength,
  recordValueBytes,
} from "../blob/record.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { readFully } from "../env/disk.ts";
import { fileReadError } from "../errors.ts";
import { codecForLevel, type EngineSettings } from "../options.ts";
import type { TableInfo } from "../sstable/table-info.ts";

/** A blob file is judged by its first records. The writer tries to compress each of those. */
const sampledRecordsMax = 16;
const sampledBytesMax = 256 << 10;

/** A table records no codec, so only an explicit `compression` can outdate it. */
export function isTableOutdated(
  table: TableInfo,
  level: number,
  settings: EngineSettings,
): boolean {
  const { compression, formatVersion, blobValueBytesMin } = settings;
  const entryBytes = (table.rawBytes ?? table.bytes) / table.entries;
  // Below this size, the table's metadata would count as a large value.
  const hasLargeValues = table.entries > sampledRecordsMax && entryBytes > 2 * blobValueBytesMin;
  if (formatVersion > 1 && hasLargeValues && table.blobFiles === undefined) return true;
  if (compression === "auto") return false;
  return (codecForLevel(settings, level, 0) === "none") === (table.rawBytes !== undefined);
}

/** `codec` is the one for new blob files. */
export async function isBlobFileOutdated(
  blobs: BlobReader,
  { number, bytes: fileBytes }: BlobFileUsage,
  settings: EngineSettings,
  codec: Codec,
): Promise<boolean> {
  const read = async (length: number): Promise<Uint8Array> => {
    const buffer = new Uint8Array(Math.min(fileBytes, length));
    const end = await readFully(blobs.open(number), buffer, buffer.length, 0).catch((cause) => {
      throw fileReadError({ file: blobName(number), offset: 0 }, cause);
    });
    return buffer.subarray(0, end);
  };
  let bytes = await read(sampledBytesMax);
  // The start of a value may compress although the whole does not, so judge only whole records.
  if (recordLength(bytes, 0) > bytes.length) bytes = await read(recordLength(bytes, 0));
  for (let at = 0, i = 0; i < sampledRecordsMax && at + recordHeaderBytes < bytes.length; i++) {
    if (at + recordLength(bytes, at) > bytes.length) break;
    const valueBytes = recordValueBytes(bytes, at);
    if (valueBytes < settings.blobValueBytesMin) return true;
    const stored = bytes.subarray(at + recordHeaderBytes, at + recordLength(bytes, at));
    if (recordCodec(bytes, at) !== "none") {
      if (recordCodec(bytes, at) !== codec && settings.compression !== "auto") return true;
    } else if (codec !== "values" || valueBytes <= packableBytesMax) {
      if (stored.length > 0 && compressBlob(stored, codec) !== undefined) return true;
    }
    at += recordLength(bytes, at);
  }
  return false;
}
