/** Lists the records and corrupt regions of a blob file. Keys are stored only in the tables. */
import { basename, dirname } from "node:path";
import type { Codec } from "../api.ts";
import { codecsById, recordHeaderBytes, recordValue, recordValueBytes } from "../blob/record.ts";
import type { Disk } from "../env/disk.ts";
import { lostDirectory } from "../recovery/lost-directory.ts";
import { scanBlobFile } from "./blob-records.ts";
import { type BytesPreview, type DescribedDamage, formatValuePreview } from "./inspect-entry.ts";
import { findHashSeed } from "./salvage-inventory.ts";

interface DescribedBlobRecord {
  readonly offset: number;
  readonly bytes: number;
  readonly codec: Codec;
  readonly valueBytes: number;
  /** Absent if the value cannot be decompressed. */
  readonly value?: BytesPreview;
}

export interface DescribedBlobFile {
  readonly kind: "blob";
  readonly file: string;
  readonly bytes: number;
  readonly number: number;
  /** Checksums need the database's hash seed, from a manifest or table beside the file. */
  readonly checksumsVerified: boolean;
  readonly recordCount: number;
  readonly records: readonly DescribedBlobRecord[];
  readonly damage: readonly DescribedDamage[];
  /** Whether records were omitted because of `limit`. */
  readonly isShortened: boolean;
}

export function describeBlobFile(
  disk: Disk,
  path: string,
  number: number,
  limit: number,
): DescribedBlobFile {
  const file = disk.openSync(path, "read");
  try {
    const directory = dirname(path);
    const isLost = basename(directory) === lostDirectory;
    const hashSeed = findHashSeed(disk, isLost ? dirname(directory) : directory);
    const records: DescribedBlobRecord[] = [];
    const damage: DescribedDamage[] = [];
    let recordCount = 0;
    for (const { offset, record, problem } of scanBlobFile(file, number, hashSeed)) {
      if (record === undefined) damage.push({ offset, what: problem });
      else if (recordCount++ < limit) records.push(describeRecord(record, offset));
    }
    return {
      kind: "blob",
      file: basename(path),
      bytes: file.bytesSync(),
      number,
      checksumsVerified: hashSeed !== undefined,
      recordCount,
      records,
      damage,
      isShortened: records.length < recordCount,
    };
  } finally {
    file.closeSync();
  }
}

function describeRecord(record: Uint8Array, offset: number): DescribedBlobRecord {
  const valueBytes = recordValueBytes(record, 0);
  const value = recordValue(record, 0, valueBytes);
  return {
    offset,
    bytes: record.length,
    codec: codecsById[record[recordHeaderBytes - 1]!]!,
    valueBytes,
    ...(value && { value: formatValuePreview(value) }),
  };
}
