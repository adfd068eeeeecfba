/**
 * The `Workers` interface runs flush and compaction jobs. The implementation in this file runs jobs
 * on the calling thread. It is used in tests, with `workers: false`, and when threads are
 * unavailable.
 */

import { loadHash } from "../base/hash.ts";
import type { Clock } from "../env/clock.ts";
import { DirectoryGuard } from "../env/directory-guard.ts";
import type { Disk } from "../env/disk.ts";
import { BackgroundSyncs } from "./background-syncs.ts";
import { compact } from "./compact.ts";
import { flush } from "./flush.ts";
import type { Job, JobResult } from "./job.ts";

export interface Workers {
  /** Whether two jobs can run on separate cores. */
  readonly isParallel: boolean;
  /** Starts a worker thread early, so that the next job need not wait for it. Never throws. */
  prepare(): void;
  /** Called soon after a write. Postpones the idle stop of a running thread, and starts none. */
  retain?(): void;
  run(job: Job): Promise<JobResult>;
  /** Releases this engine's reference to the shared workers. Idempotent. */
  close(): Promise<void>;
}

/** How long a job runs before yielding to the event loop. */
export const jobSliceMs = 4;

export function inlineWorkers(disk: Disk, clock: Clock): Workers {
  return {
    isParallel: false,
    prepare: () => {},
    async run(job) {
      await loadHash();
      return runJob(disk, job, { clock, sliceMs: jobSliceMs });
    },
    close: () => Promise.resolve(),
  };
}

interface Pacing {
  readonly clock: Clock;
  /** The job yields to the event loop this often. */
  readonly sliceMs: number;
  readonly onStep?: () => void;
}

/** Runs a job and syncs its output files. Await `loadHash` first. */
export async function runJob(baseDisk: Disk, job: Job, pacing: Pacing): Promise<JobResult> {
  const syncs = new BackgroundSyncs(
    new DirectoryGuard(baseDisk, job.directory, job.directoryId).disk,
  );
  try {
    return await runInSlices(jobSteps(syncs.disk, job), pacing);
  } finally {
    await syncs.finish();
  }
}

export function jobSteps(disk: Disk, job: Job): Generator<void, JobResult> {
  return job.kind === "flush" ? flush(disk, job) : compact(disk, job);
}

async function runInSlices(
  steps: Generator<void, JobResult>,
  { clock, sliceMs, onStep }: Pacing,
): Promise<JobResult> {
  for (let sliceStartMs = clock.elapsed(); ;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    onStep?.();
    if (clock.elapsed() - sliceStartMs < sliceMs) continue;
    await clock.sleep(0);
    sliceStartMs = clock.elapsed();
  }
}

/**
 * Wraps `workers` to sync the database directory:
 * - before a flush, so that a WAL file is durable before its table exists, which
 *   `checkManifestNotTruncated` relies on;
 * - after each job, so that new tables are durable before the manifest refers to them.
 *
 * The syncs run on the main thread, because only its `Disk` remembers failed syncs
 * (env/directory-sync-guard.ts).
 */
export function withDirectorySyncs(disk: Disk, workers: Workers): Workers {
  return {
    isParallel: workers.isParallel,
    prepare: () => workers.prepare(),
    retain: () => workers.retain?.(),
    close: () => workers.close(),
    async run(job) {
      if (job.kind === "flush") await disk.syncDirectory(job.directory);
      const result = await workers.run(job);
      if (result.tables.length > 0) await disk.syncDirectory(job.directory);
      return result;
    },
  };
}
