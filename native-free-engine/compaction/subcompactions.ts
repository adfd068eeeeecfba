/**
 * A large compaction as several jobs, each over a part of its keys. One runs after the other while
 * somebody writes, who needs the processor more; when nobody does, or writes have to wait for
 * compaction, two run at a time. Together they are one compaction still: their outputs are
 * installed with one edit, and if one fails, those of the others are not used.
 */
import { bytesOf } from "../manifest/version.ts";
import { countEntries } from "./compact.ts";
import type { CompactionJob, JobResult } from "./job.ts";

const partsMost = 8;
const atOnceMost = 2;

/**
 * The jobs, in the order of their keys. Each has as many file numbers as the whole might need, and
 * reads about `partBytesMax` at most.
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
  /** Whether a further one may begin: once none may, the compaction is given up. */
  readonly mayGoOn: () => boolean;
  /** Whether another one may run beside the first. */
  readonly mayShare: () => boolean;
  /** Resolves when that should be asked again. Never rejects. */
  readonly pause: () => Promise<void>;
  /** Removes the outputs of a part that will not be used. */
  readonly discard: (result: JobResult) => void;
}

/** Runs all parts; the result is that of the whole, or undefined when it was given up. */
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
