/** The version after a random load of 1 KiB values: every table refers to every blob file. */
import {
  applyEdit,
  emptyVersion,
  type ManifestState,
} from "../../../native-free-engine/manifest/version.ts";
import type { TableInfo } from "../../../native-free-engine/sstable/table-info.ts";

const blobFileBytes = 16 << 20;
const blobFilesPerGigabyte = 60;
const tablesPerGigabyte = 1.4;

export function syntheticState(gigabytes: number): ManifestState {
  const files = blobFilesPerGigabyte * gigabytes;
  const count = Math.ceil(tablesPerGigabyte * gigabytes);
  const referencedBytes = Math.floor(blobFileBytes / count);
  const tables = Array.from({ length: count }, (_, i): TableInfo => {
    const name = String(i).padStart(16, "0");
    const blobFiles = Array.from({ length: files }, (_, file) => ({
      number: file + 1,
      bytes: blobFileBytes,
      referencedBytes,
    }));
    return syntheticTable(files + i + 1, name, name, blobFiles);
  });
  return {
    databaseId: "0".repeat(32),
    hashSeed: 1,
    version: applyEdit(emptyVersion, {
      added: tables.map((table) => ({ level: 1, table })),
      removed: [],
    }),
    nextFile: files + count + 1,
    lastSequence: 0,
    logNumber: 0,
    sealedLogs: [],
  };
}

function syntheticTable(
  number: number,
  smallest: string,
  largest: string,
  blobFiles: NonNullable<TableInfo["blobFiles"]>,
): TableInfo {
  const encoder = new TextEncoder();
  return {
    number,
    bytes: 32 << 20,
    smallest: encoder.encode(smallest),
    largest: encoder.encode(largest),
    entries: 10,
    tombstones: 0,
    minSequence: 8 * number,
    maxSequence: 8 * number + 7,
    firstExpiry: 0,
    blobFiles,
  };
}
