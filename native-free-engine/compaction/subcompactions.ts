/**
 * Splits a large compaction into subcompactions by key range. They run one at a time to leave CPU
 * for writes, or two at a time when the database is idle or writes are stalled. All outputs are
 * installed with one version edit; if any subcompaction fails, all outputs are discarded.
 */
import { totalTableBytes } from "../manifest/version.ts";
import { checkEntryCount } from "./compact.ts";
import type { CompactionJob, JobResult } from "./job.ts";
import { totalMergeBytes } from "./split-keys.ts";

const preferredSubcompactionsMax = 8;
const parallelSubcompactionsMax = 2;

/**
 * Splits a compaction into subcompactions, in key order. Each subcompaction reads up to roughly
 * `partBytesMax` bytes, and reserves as many file numbers as the whole compaction could need.
 */
export function splitCompaction(
  job: Omit<CompactionJob, "numbers" | "part">,
  allocateFileNumber: () => number,
  partBytesMax = Number.POSITIVE_INFINITY,
  relocatedBytes = 0,
): readonly CompactionJob[] {
  const inputs = job.runs.flat();
  const bytes = totalTableBytes(inputs);
  const tables = totalMergeBytes(inputs) / job.tableBytes;
  const preferredCount = Math.min(preferredSubcompactionsMax, Math.max(1, Math.floor(tables)));
  const count = Math.max(preferredCount, Math.ceil(bytes / partBytesMax));
  const blobFiles = Math.floor(relocatedBytes / (job.blobFileBytes ?? Number.POSITIVE_INFINITY));
  const outputsMax =
    2 * Math.ceil(tables) + inputs.length + (job.splitKeys?.length ?? 0) + blobFiles + 2;
  return Array.from({ length: count }, (_, index) => {
    const numbers = Array.from({ length: outputsMax }, allocateFileNumber);
    return count === 1 ? { ...job, numbers } : { ...job, numbers, part: { index, count } };
  });
}

export interface SubcompactionHooks {
  readonly run: (part: CompactionJob) => Promise<JobResult>;
  /** Checked before each subcompaction. Returning false cancels the compaction. */
  readonly shouldContinue: () => boolean;
  readonly mayRunInParallel: () => boolean;
  /** Sleeps between checks of `mayRunInParallel`. Never rejects. */
  readonly pause: () => Promise<void>;
  /** Deletes a subcompaction's output files after a failure or cancellation. */
  readonly discard: (result: JobResult) => void;
}

/** Returns the combined result, or undefined if the compaction was cancelled. */
export async function runSubcompactions(
  jobs: readonly CompactionJob[],
  { run, shouldContinue, mayRunInParallel, pause, discard }: SubcompactionHooks,
): Promise<JobResult | undefined> {
  const results: JobResult[] = [];
  const failures: unknown[] = [];
  let next = 0;
  const runNext = async (): Promise<void> => {
    try {
      results.push(await run(jobs[next++]!));
    } catch (error) {
      failures.push(error);
    }
  };
  const running = new Set<Promise<void>>();
  while (next < jobs.length && failures.length === 0 && shouldContinue()) {
    const task = runNext().finally(() => running.delete(task));
    running.add(task);
    while (
      next < jobs.length &&
      running.size >= (mayRunInParallel() ? parallelSubcompactionsMax : 1)
    ) {
      await Promise.race([...running, pause()]);
    }
  }
  await Promise.all(running);
  let combined: JobResult | undefined;
  try {
    if (failures.length > 0) throw failures[0];
    if (next === jobs.length) combined = combineResults(jobs[0]!, results);
    return combined;
  } finally {
    if (combined === undefined) for (const result of results) discard(result);
  }
}

function combineResults(job: CompactionJob, results: readonly JobResult[]): JobResult {
  const sum = (field: "entriesIn" | "entriesOut" | "bytesRead" | "bytesWritten") =>
    results.reduce((total, result) => total + result[field], 0);
  checkEntryCount(job, sum("entriesIn"));
  return {
    tables: results.flatMap(({ tables }) => tables),
    metadataByTable: new Map(results.flatMap(({ metadataByTable }) => [...metadataByTable])),
    entriesIn: sum("entriesIn"),
    entriesOut: sum("entriesOut"),
    bytesRead: sum("bytesRead"),
    bytesWritten: sum("bytesWritten"),
    droppedBlobFiles: results.flatMap(({ droppedBlobFiles = [] }) => droppedBlobFiles),
  };
}
