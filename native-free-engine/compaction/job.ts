/**
 * Flush and compaction as plain, clonable jobs: functions of a Disk and one of these records.
 * The same code runs in a Piscina thread and, in slices, on the caller's thread.
 */

import type { SnapshotMark } from "../iterator/visibility.ts";
import type { BuiltTable, Tails } from "../sstable/metadata.ts";
import type { TableMeta } from "../sstable/table-info.ts";
import type { TableShape } from "../sstable/writer.ts";

export interface KeyRange {
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
}

interface JobBase {
  readonly directory: string;
  readonly shape: TableShape;
  /** Ascending by sequence. */
  readonly snapshots: readonly SnapshotMark[];
  readonly now: number;
}

/** Writes one memtable, given as the image of its log, into one table (none if nothing is left). */
export interface FlushJob extends JobBase {
  readonly kind: "flush";
  readonly number: number;
  /** Over a SharedArrayBuffer: crosses threads without a copy. */
  readonly arena: Uint8Array;
  /** Records to flush stand in [fileHeaderBytes, end). */
  readonly end: number;
  readonly firstSequence: number;
}

/** Merges sorted runs of tables, newest run first, into tables of about `tableBytes`. */
export interface CompactionJob extends JobBase {
  readonly kind: "compaction";
  readonly runs: readonly (readonly TableMeta[])[];
  /** File numbers for the outputs: more than are needed, unless they compress far worse. */
  readonly numbers: readonly number[];
  readonly tableBytes: number;
  /** Ranges of the tables below the output level, ascending: where a tombstone must stay. */
  readonly deeper: readonly KeyRange[];
  /** Only this part of the keys is merged; other jobs merge the others (parts.ts). */
  readonly part?: Part;
}

/** Part `index`, counted from 0, of `count` of about equal size. */
export interface Part {
  readonly index: number;
  readonly count: number;
}

export type Job = FlushJob | CompactionJob;

export interface JobResult {
  readonly tables: readonly TableMeta[];
  readonly tails: Tails;
  readonly entriesIn: number;
  readonly entriesOut: number;
  readonly bytesRead: number;
  readonly bytesWritten: number;
}

/** Apart: what is known of a table goes on into versions and further jobs, its tail does not. */
export function handedOver(built: readonly BuiltTable[]): Pick<JobResult, "tables" | "tails"> {
  return {
    tables: built.map(({ meta }) => meta),
    tails: new Map(built.map(({ meta, tail }) => [meta.number, tail])),
  };
}
