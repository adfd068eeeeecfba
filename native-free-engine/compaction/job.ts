/**
 * Flush and compaction job descriptions. They are structured-cloneable, so a job can run in a
 * worker thread or on the calling thread.
 */

import type { SnapshotMark } from "../iterator/visibility.ts";
import type { KeyBounds } from "../manifest/version.ts";
import type { BuiltTable, MetadataByTable } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { TableFormat } from "../sstable/writer.ts";

export interface KeyRange {
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
}

interface JobBase {
  readonly directory: string;
  /** If set, the job touches no file once `directory` has another `Disk.fileIdSync`. */
  readonly directoryId?: string | undefined;
  readonly format: TableFormat;
  /** Live snapshots in ascending sequence order. */
  readonly snapshots: readonly SnapshotMark[];
  /** Time in milliseconds since the epoch, used to decide which entries have expired. */
  readonly now: number;
  /** Ascending keys at which the job starts a new table (split-keys.ts). */
  readonly splitKeys?: readonly Uint8Array[];
  /** Size of its blob file at which a table ends, if a file number is left. */
  readonly blobFileBytes?: number;
}

/** Writes a memtable as one table per range between split keys. Writes no empty table. */
export interface FlushJob extends JobBase {
  readonly kind: "flush";
  /** File number of the first table. Each split key reserves one of the numbers after it. */
  readonly number: number;
  /** Further reserved numbers, for tables that end because their blob file is full. */
  readonly spareNumberCount?: number;
  /** The memtable's bytes, in shared memory so that a worker thread reads them without a copy. */
  readonly arena: Uint8Array;
  /** The records to flush are in `arena[fileHeaderBytes, end)`. */
  readonly end: number;
  readonly firstSequence: number;
}

/** Merges sorted runs of tables, newest run first, into tables of about `tableBytes`. */
export interface CompactionJob extends JobBase {
  readonly kind: "compaction";
  readonly runs: readonly (readonly TableInfo[])[];
  /** File numbers reserved for output tables, with extras in case the data compresses poorly. */
  readonly numbers: readonly number[];
  readonly tableBytes: number;
  /**
   * Sorted key ranges of the tables below the output level. The compaction must keep tombstones in
   * these ranges, because a deeper table may hold an older value.
   */
  readonly deeper: readonly KeyRange[];
  /** Blob files whose values the job copies, instead of their references (blob-relocation.ts). */
  readonly relocations?: readonly number[];
  /** The result lists the blob files whose values the job drops in these ranges. */
  readonly watchedRanges?: readonly KeyBounds[];
  /** Restricts the job to a part of the key range (subcompactions.ts). */
  readonly part?: Subcompaction;
  /** Whether writes are stalled for this job. It then avoids the thread of flushes. */
  readonly isUrgent?: boolean;
}

/** Selects one of `count` key ranges of similar size. `index` starts at 0. */
export interface Subcompaction {
  readonly index: number;
  readonly count: number;
}

export type Job = FlushJob | CompactionJob;

/** The file numbers that are reserved for the job's tables and blob files. */
export function outputNumbers(job: Job): readonly number[] {
  if (job.kind === "compaction") return job.numbers;
  const length = 1 + (job.splitKeys?.length ?? 0) + (job.spareNumberCount ?? 0);
  return Array.from({ length }, (_, i) => job.number + i);
}

export interface JobResult {
  readonly tables: readonly TableInfo[];
  readonly metadataByTable: MetadataByTable;
  readonly entriesIn: number;
  readonly entriesOut: number;
  readonly bytesRead: number;
  readonly bytesWritten: number;
  /** See `CompactionJob.watchedRanges`. */
  readonly droppedBlobFiles?: readonly number[];
}

/** Splits the results of a job into manifest entries and metadata (index and Bloom filter). */
export function toJobOutputs(
  built: readonly BuiltTable[],
): Pick<JobResult, "tables" | "metadataByTable"> {
  return {
    tables: built.map(({ info }) => info),
    metadataByTable: new Map(built.map(({ info, metadata }) => [info.number, metadata])),
  };
}
