/** `bench sizing manifest-size` measures the manifest and version edits of large databases. */

import { listedBlobFilesMaxDefault } from "../../native-free-engine/manifest/blob-file-ranges.ts";
import { encodeEdit, encodeState } from "../../native-free-engine/manifest/json.ts";
import { TableCache, TableSet } from "../../native-free-engine/manifest/table-set.ts";
import {
  applyEdit,
  estimateUncompressedBytes,
  liveBlobFiles,
  type VersionEdit,
} from "../../native-free-engine/manifest/version.ts";
import { alignColumns } from "../report/table.ts";
import type { Measurement } from "./measurement.ts";
import { syntheticState, syntheticTable } from "./synthetic-version.ts";

const repeats = 101;

function medianMs(work: () => unknown): string {
  const times = Array.from({ length: repeats }, () => {
    const startedAt = performance.now();
    work();
    return performance.now() - startedAt;
  });
  return times.sort((a, b) => a - b)[repeats >> 1]!.toFixed(2);
}

function measure(gigabytes: number): Record<string, number | string> {
  const state = syntheticState(gigabytes);
  const { version, nextFile: number } = state;
  // No file is opened or deleted, so the cache needs no disk.
  const cache = new TableCache({} as never);
  cache.deletesObsoleteFiles = false;
  const tableSet = new TableSet(cache, version);
  liveBlobFiles(version);
  const install = (edit: VersionEdit): void => {
    const edited = applyEdit(version, edit);
    encodeEdit(edit, listedBlobFilesMaxDefault);
    new TableSet(cache, edited, undefined, tableSet).release();
    estimateUncompressedBytes(edited);
  };
  const blobFiles = [{ number, bytes: 16 << 20, referencedBytes: 16 << 20 }];
  const flush = {
    added: [{ level: 0, table: syntheticTable(number, "0", "9", blobFiles) }],
    removed: [],
  };
  const inputs = version.levels[1]!.slice(0, 4);
  const compaction = {
    added: inputs.map((table, i) => ({ level: 1, table: { ...table, number: number + i } })),
    removed: inputs.map((table) => ({ level: 1, number: table.number })),
  };
  return {
    GB: gigabytes,
    tables: version.levels[1]!.length,
    "blob files": liveBlobFiles(version).length,
    "manifest, kB": Math.round(encodeState(state).length / 1000),
    "new manifest, ms": medianMs(() => encodeState(state)),
    "flush edit, ms": medianMs(() => install(flush)),
    "edit of 4 tables, ms": medianMs(() => install(compaction)),
  };
}

export function measureManifestSize({ print }: Measurement): void {
  const rows = [10, 50, 100].map(measure);
  print(
    alignColumns([Object.keys(rows[0]!), ...rows.map((row) => Object.values(row).map(String))]),
  );
}
