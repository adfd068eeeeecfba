/**
 * Splits a large compaction into subcompactions by key range. They run one at a time to leave CPU
 * for writes, or two at a time when the database is idle or writes are stalled. All outputs are
 * installed with one version edit; if any subcompaction fails, all outputs are discarded.
 */
import { bytesOf } from "../manifest/version.ts";
import { countEntries } from "./compact.ts";
import type { CompactionJob, JobResult } from "./job.ts";

const partsMost = 8;
const atOnceMost = 2;

/**
 * Returns subcompactions in key order, each reading at most about `partBytesMax`. Each reserves
 * enough file numbers for the whole compaction.
 */
export function partsOf(
  job: Omit<CompactionJob, "numbers" | "part">,
  takeNumber: () => number,
  partBytesMax = Number.POSITIVE_INFINITY,
): readonly CompactionJob[] {
  const inputs = job.runs.flat();
  const bytes = bytesOf(inputs);
  const tables = bytes / job.tableBytes;
  const useful = Math.min(partsMost, Math.max(1, Math.floor(tables)));
  const count = Math.max(useful, Math.ceil(bytes / partBytesMax));
  const outputsMost = 2 * Math.ceil(tables) + inputs.length + 2;
  return Array.from({ length: count }, (_, index) => {
    const numbers = Array.from({ length: outputsMost }, takeNumber);
    return count === 1 ? { ...job, numbers } : { ...job, numbers, part: { index, count } };
  });
}

export interface PartSteps {
  readonly run: (part: CompactionJob) => Promise<JobResult>;
  /** Checked before each subcompaction. Returning false cancels the compaction. */
  readonly mayGoOn: () => boolean;
  readonly mayShare: () => boolean;
  /** Resolves when `mayRunInParallel` should be checked again. Never rejects. */
  readonly pause: () => Promise<void>;
  /** Deletes a subcompaction's output files after a failure or cancellation. */
  readonly discard: (result: JobResult) => void;
}

/** Returns the combined result, or undefined if the compaction was cancelled. */
export async function runParts(
  parts: readonly CompactionJob[],
  { run, mayGoOn, mayShare, pause, discard }: PartSteps,
): Promise<JobResult | undefined> {
  const results: JobResult[] = [];
  const failures: unknown[] = [];
  let next = 0;
  const runNext = async (): Promise<void> => {
    try {
      results.push(await run(parts[next++]!));
    } catch (error) {
      failures.push(error);
    }
  };
  const running = new Set<Promise<void>>();
  while (next < parts.length && failures.length === 0 && mayGoOn()) {
    const one = runNext().finally(() => running.delete(one));
    running.add(one);
    while (next < parts.length && running.size >= (mayShare() ? atOnceMost : 1)) {
      await Promise.race([...running, pause()]);
    }
  }
  await Promise.all(running);
  let isUsed = false;
  try {
    if (failures.length > 0) throw failures[0];
    if (next < parts.length) return undefined;
    const whole = joined(results);
    countEntries(parts[0]!, whole.entriesIn);
    isUsed = true;
    return whole;
  } finally {
    if (!isUsed) for (const result of results) discard(result);
  }
}

function joined(results: readonly JobResult[]): JobResult {
  const sum = (of: (result: JobResult) => number): number =>
    results.reduce((total, result) => total + of(result), 0);
  return {
    tables: results.flatMap(({ tables }) => tables),
    tails: new Map(results.flatMap(({ tails }) => [...tails])),
    entriesIn: sum(({ entriesIn }) => entriesIn),
    entriesOut: sum(({ entriesOut }) => entriesOut),
    bytesRead: sum(({ bytesRead }) => bytesRead),
    bytesWritten: sum(({ bytesWritten }) => bytesWritten),
  };
}
