/** The version after a random load of 1 KiB values: every table refers to every blob file. */
import type { ManifestState } from "../../../native-free-engine/manifest/version.ts";
import type { TableInfo } from "../../../native-free-engine/sstable/table-info.ts";
import { fakeTable, versionOf } from "../version-fixture.ts";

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
    return fakeTable(files + i + 1, name, name, { bytes: 32 << 20, blobFiles });
  });
  return {
    databaseId: "0".repeat(32),
    hashSeed: 1,
    version: versionOf([], tables),
    nextFile: files + count + 1,
    lastSequence: 0,
    logNumber: 0,
    sealedLogs: [],
  };
}
