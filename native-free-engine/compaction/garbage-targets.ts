/**
 * Selects the tables and blob files whose garbage is worth a compaction. While writes continue,
 * only files that are mostly garbage are. Otherwise the garbage of the whole database is limited too,
 * because deleting a key range leaves a little garbage in every blob file.
 */
import { type BlobFileUsage, garbageBytes } from "../blob/usage.ts";
import { liveBlobFiles, totalTableBytes, type Version } from "../manifest/version.ts";
import { blobFilesWithGarbage, tablesReferringTo } from "./blob-relocation.ts";
import type { GarbageEstimate } from "./garbage.ts";

/** `closing` applies to a program that ends before a full check. */
export type Load = "busy" | "normal" | "idle" | "disk-full" | "closing";

/** Garbage fraction at which a file is compacted: one half, less a margin for sampling error. */
const garbageFractionMin = 0.4;
/**
 * A table of blob references is cheap to rewrite, so less garbage justifies it. This fraction of
 * its bytes, with the blobs, is seven samples.
 */
const referencedGarbageFractionMin = 0.1;
/**
 * Garbage fraction at which a blob file is collected under heavy writes. Each freed byte then costs
 * at most 0.67 copied bytes, compared with 1.5 at `garbageFractionMin`.
 */
const busyBlobGarbageFractionMin = 0.6;
/**
 * Limits on the garbage as a fraction of the database. An idle database is 1.25 times its live data
 * at a fraction of 0.2; the difference is the margin for sampling error.
 */
const totalLimits: Partial<Record<Load, { total: number; blobs: number; tables: number }>> = {
  idle: { total: 0.12, blobs: 0.08, tables: 0.05 },
  "disk-full": { total: 0, blobs: 0, tables: 0 },
  closing: { total: 0.36, blobs: 0.24, tables: 0.15 },
};

export interface GarbageState {
  readonly version: Version;
  readonly load: Load;
  readonly memtableBytes: number;
}

/** Selects tables, and the memtable, among those that were estimated. */
export function selectTables(
  estimates: readonly GarbageEstimate[],
  state: GarbageState,
): readonly GarbageEstimate[] {
  const limits = totalLimits[state.load];
  const estimated = sum(estimates, (each) => each.garbageBytes);
  if (limits !== undefined && estimated >= garbageBytesFloor(state)) {
    const sampledBytes = sum(estimates, (each) => each.bytes);
    const totalBytes = databaseBytes(state.version);
    // Only a closing check takes the tables that it sampled as typical of the others.
    const fraction = estimated / Math.max(sampledBytes, state.load === "closing" ? 1 : totalBytes);
    const blobFraction = sum(liveBlobFiles(state.version), garbageBytes) / Math.max(1, totalBytes);
    if (fraction > limits.tables && fraction + blobFraction > limits.total)
      return estimates.filter((each) => each.garbageBytes > limits.tables * each.bytes);
  }
  const targets = estimates.filter(
    (each) =>
      each.garbageBytes > garbageFractionMin * (each.table ?? each).bytes &&
      each.garbageBytes > referencedGarbageFractionMin * each.bytes,
  );
  return sum(targets, (each) => each.garbageBytes) >= garbageBytesMin(state) ? targets : [];
}

/** Returns the blob files to collect, the largest garbage fraction first. */
export function selectBlobFiles(state: GarbageState): readonly BlobFileUsage[] {
  const { version, load } = state;
  const files = blobFilesWithGarbage(version, 0);
  const bytesMax = (totalLimits[load]?.blobs ?? 1) * databaseBytes(version);
  let bytes = sum(files, garbageBytes);
  if (bytes > bytesMax && bytes >= garbageBytesFloor(state)) {
    // Go well below the limit, so that the next delete does not start another collection.
    return files.filter((file) => {
      const isNeeded = bytes > bytesMax / 4;
      bytes -= garbageBytes(file);
      return isNeeded;
    });
  }
  const fraction = load === "busy" ? busyBlobGarbageFractionMin : garbageFractionMin;
  const targets = files.filter((file) => garbageBytes(file) > fraction * file.bytes);
  const freedBytes = sum(targets, garbageBytes);
  if (freedBytes < garbageBytesMin(state)) return [];
  const rewrittenBytes = totalTableBytes(tablesReferringTo(version, targets));
  return freedBytes >= garbageFractionMin * rewrittenBytes ? targets : [];
}

export function databaseBytes(version: Version): number {
  return totalTableBytes(version.levels.flat()) + sum(liveBlobFiles(version), ({ bytes }) => bytes);
}

/**
 * The database is idle if less than this is written between two full checks. A small database has a
 * lower limit, or a slow writer would cause a flush and a rewrite of every table every few checks.
 */
export function idleWrittenBytesMax({ version, memtableBytes }: GarbageState): number {
  return Math.min(memtableBytes / 16, Math.max(64 << 10, databaseBytes(version) / 256));
}

/** Less garbage than this is never reclaimed. A program waits for `close()`, so it keeps more. */
export function garbageBytesFloor({ load, memtableBytes }: GarbageState): number {
  return load === "closing" ? memtableBytes : memtableBytes / 16;
}

/**
 * The least garbage for which single files are compacted: a tenth of the database, and at most 4
 * memtables. Without this minimum, updates of a few hot keys would cause a flush and a rewrite of
 * level 1 at every full check.
 */
function garbageBytesMin(state: GarbageState): number {
  const bytes = Math.max(databaseBytes(state.version) / 10, garbageBytesFloor(state));
  return Math.min(bytes, 4 * state.memtableBytes);
}

function sum<T>(items: readonly T[], bytesOf: (item: T) => number): number {
  return items.reduce((total, item) => total + bytesOf(item), 0);
}
