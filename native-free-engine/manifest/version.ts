/**
 * A version is the immutable set of live tables, by level. Lower-numbered levels hold newer data.
 * Every edit checks these invariants:
 * - A table is in exactly one level.
 * - Level 0 is ordered by file number, newest first, and its tables may overlap.
 * - Every other level is ordered by key, and its tables are disjoint.
 */

import { assert } from "../base/assert.ts";
import { compare } from "../base/bytes.ts";
import { blobName, tableName } from "../base/file-names.ts";
import { levelCount } from "../base/limits.ts";
import { type BlobFileUsage, blobUsage, referencedBlobBytes } from "../blob/usage.ts";
import { byNumber, updateBlobUsage } from "../blob/usage-update.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { SealedLog } from "../wal/replay.ts";
import type { LostKeys } from "./lost-keys.ts";

export interface Version {
  /** Always has `levelCount` elements. */
  readonly levels: readonly (readonly TableInfo[])[];
  /** Undefined if no key is lost. */
  readonly lostKeys?: readonly LostKeys[] | undefined;
}

export interface AddedTable {
  readonly level: number;
  readonly table: TableInfo;
}

export interface RemovedTable {
  readonly level: number;
  readonly number: number;
}

/** A change to the manifest. Omitted fields keep their value. Numeric fields never decrease. */
export interface VersionEdit {
  readonly added: readonly AddedTable[];
  readonly removed: readonly RemovedTable[];
  /** Replaces the list of lost keys. */
  readonly lostKeys?: readonly LostKeys[] | undefined;
  /** Number of the oldest WAL file that recovery needs. */
  readonly logNumber?: number;
  /** Lower bound for file numbers allocated in the future. */
  readonly nextFile?: number;
  /** All operations below this sequence number are in tables. */
  readonly lastSequence?: number;
  /** WAL files synced by a clean close or by recovery. Each must be readable up to its `end`. */
  readonly sealedLogs?: readonly SealedLog[];
  /** Set by a clean close, which leaves no unfinished files. */
  readonly isClosed?: true;
}

/** The file numbers that a crash may have left as torn or empty files. */
export interface UnfinishedFiles {
  readonly from: number;
  /** Numbers of unrelated files that the open found. */
  readonly except: readonly number[];
}

/** An inclusive key range. Omit a bound to leave that side unlimited. */
export interface KeyBounds {
  readonly smallest?: Uint8Array | undefined;
  readonly largest?: Uint8Array | undefined;
}

export const emptyVersion: Version = { levels: Array.from({ length: levelCount }, () => []) };

/** Applies an edit created by this process, and asserts that it is valid. */
export function applyEdit(version: Version, edit: VersionEdit): Version {
  const edited = tryApplyEdit(version, edit);
  if (typeof edited === "string") assert(false, edited);
  deriveBlobFiles(version, edited);
  return edited;
}

/** Applies an edit that may be invalid, such as one read from disk, or returns an error message. */
export function tryApplyEdit(version: Version, edit: VersionEdit): Version | string {
  const levels = [...version.levels];
  const touched = new Set<number>();
  for (const { level } of [...edit.removed, ...edit.added]) {
    if (levels[level] === undefined) return `there is no level ${level}`;
    touched.add(level);
  }
  for (const level of touched) {
    const numbers = new Set<number>();
    for (const removal of edit.removed) if (removal.level === level) numbers.add(removal.number);
    if (numbers.size === 0) continue;
    levels[level] = levels[level]!.filter((table) => !numbers.delete(table.number));
    for (const number of numbers) {
      return `the edit removes table ${number}, which is not at level ${level}`;
    }
  }
  const duplicate = findDuplicateFileNumber(levels, edit.added);
  if (duplicate !== undefined)
    return `the edit adds table ${duplicate}, which is already in the manifest`;
  for (const level of touched) {
    const added = edit.added.filter((entry) => entry.level === level).map((entry) => entry.table);
    if (added.length === 0) continue;
    const tables = [...levels[level]!, ...added].sort(level === 0 ? newestFirst : byKey);
    const overlap = level === 0 ? undefined : findOverlap(tables);
    if (overlap !== undefined) return `${overlap} at level ${level}`;
    levels[level] = tables;
  }
  const lostKeys = edit.lostKeys ?? version.lostKeys;
  return lostKeys?.length ? { levels, lostKeys } : { levels };
}

/**
 * Groups level 0 tables, given newest first, into sublevels: sorted runs of disjoint tables. Each
 * table is in a newer sublevel than every older table that it overlaps. Returns the newest sublevel
 * first. Sublevels are derived from the file numbers and key ranges, and are not stored.
 */
export function sublevelsOf(level0: readonly TableInfo[]): TableInfo[][] {
  const sublevels: TableInfo[][] = [];
  for (const table of level0.toReversed()) {
    const below = sublevels.findLastIndex((run) => overlappingTables(run, table).length > 0);
    if (below === sublevels.length - 1) sublevels.push([]);
    const run = sublevels[below + 1]!;
    run.splice(overlapIndexRange(run, table)[0], 0, table);
  }
  return sublevels.reverse();
}

/** Returns the level 0 sublevels and the other non-empty levels, newest data first. */
export function sortedRunsOf({ levels }: Version): (readonly TableInfo[])[] {
  return [...sublevelsOf(levels[0]!), ...levels.slice(1).filter((tables) => tables.length > 0)];
}

/** A table or blob file, with the size that the manifest records. */
export interface LiveFile {
  readonly name: string;
  readonly bytes: number;
}

const blobFilesByVersion = new WeakMap<Version, readonly BlobFileUsage[]>();

/** Returns the usage of each blob file, by number. Cached, because every table may list every file. */
export function liveBlobFiles(version: Version): readonly BlobFileUsage[] {
  const files =
    blobFilesByVersion.get(version) ??
    [...blobUsage(version.levels.flat()).values()].sort(byNumber);
  blobFilesByVersion.set(version, files);
  return files;
}

/** Caches the blob usage of `edited`, without reading the tables that both versions have. */
function deriveBlobFiles(previous: Version, edited: Version): void {
  const files = blobFilesByVersion.get(previous);
  if (files === undefined) return;
  const removed = new Set(previous.levels.flat());
  const added = edited.levels.flat().filter((table) => !removed.delete(table));
  blobFilesByVersion.set(edited, updateBlobUsage(files, added, [...removed]));
}

/** Lists the tables of a version, then the blob files that they refer to. */
export function liveFiles(version: Version): LiveFile[] {
  const tables = version.levels.flat();
  const blobFiles = liveBlobFiles(version);
  return [
    ...tables.map(({ number, bytes }) => ({ name: tableName(number), bytes })),
    ...blobFiles.map(({ number, bytes }) => ({ name: blobName(number), bytes })),
  ];
}

export function totalTableBytes(tables: readonly TableInfo[]): number {
  let bytes = 0;
  for (const table of tables) bytes += table.bytes;
  return bytes;
}

/**
 * Estimates the uncompressed size of the live data. Excludes level 0, which may consist mostly of
 * overwrites of keys in deeper levels.
 */
export function estimateUncompressedBytes({ levels }: Version): number {
  const deeper = levels.slice(1).flat();
  return deeper.reduce(
    (sum, table) =>
      sum + (table.rawBytes ?? table.bytes) + (table.blobRawBytes ?? referencedBlobBytes(table)),
    0,
  );
}

export function overlaps(table: TableInfo, bounds: KeyBounds): boolean {
  const { smallest, largest } = bounds;
  if (largest !== undefined && compare(table.smallest, largest) > 0) return false;
  return smallest === undefined || compare(table.largest, smallest) >= 0;
}

/** Returns the tables that overlap the inclusive bounds. `tables` must be sorted and disjoint. */
export function overlappingTables(tables: readonly TableInfo[], bounds: KeyBounds): TableInfo[] {
  return tables.slice(...overlapIndexRange(tables, bounds));
}

/** Like `overlappingTables`, but returns the index range [from, to). */
export function overlapIndexRange(
  tables: readonly TableInfo[],
  bounds: KeyBounds,
): [number, number] {
  const { smallest, largest } = bounds;
  const from =
    smallest === undefined ? 0 : partitionPoint(tables, (t) => compare(t.largest, smallest) >= 0);
  const to =
    largest === undefined
      ? tables.length
      : partitionPoint(tables, (table) => compare(table.smallest, largest) > 0);
  return [from, Math.max(from, to)];
}

/** Binary search for the first index at which a monotonic predicate is true. */
function partitionPoint<T>(items: readonly T[], predicate: (item: T) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (predicate(items[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}

function findDuplicateFileNumber(
  levels: readonly (readonly TableInfo[])[],
  added: readonly AddedTable[],
): number | undefined {
  const numbers = new Set<number>();
  let lowest = Number.POSITIVE_INFINITY;
  for (const { table } of added) {
    if (numbers.has(table.number)) return table.number;
    numbers.add(table.number);
    if (table.number < lowest) lowest = table.number;
  }
  if (numbers.size === 0) return undefined;
  for (const tables of levels) {
    for (const { number } of tables) if (number >= lowest && numbers.has(number)) return number;
  }
  return undefined;
}

function findOverlap(tables: readonly TableInfo[]): string | undefined {
  for (let i = 1; i < tables.length; i++) {
    const before = tables[i - 1]!;
    const table = tables[i]!;
    if (compare(before.largest, table.smallest) >= 0) {
      return `tables ${before.number} and ${table.number} overlap`;
    }
  }
  return undefined;
}

function newestFirst(a: TableInfo, b: TableInfo): number {
  return b.number - a.number;
}

function byKey(a: TableInfo, b: TableInfo): number {
  return compare(a.smallest, b.smallest);
}

/** The database state that results from replaying the manifest. */
export interface ManifestState {
  readonly databaseId: string;
  readonly hashSeed: number;
  readonly version: Version;
  readonly nextFile: number;
  readonly lastSequence: number;
  readonly logNumber: number;
  /** WAL files synced by a clean close or by recovery, with their lengths. */
  readonly sealedLogs: readonly SealedLog[];
  /** Undefined after a clean close. Releases before 0.6.0 neither write nor read it. */
  readonly unfinishedFiles?: UnfinishedFiles | undefined;
  /** Set if the manifest that was read has engine format 3. */
  readonly hasBlobFileRanges?: true;
}
