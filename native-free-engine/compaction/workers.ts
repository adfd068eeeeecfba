/**
 * The Workers port: who runs flush and compaction jobs. Here is the one that runs them on the
 * calling thread, in slices, for tests, for `workers: false`, and where threads cannot be had.
 */

import { unreachable } from "../base/assert.ts";
import { loadHash } from "../base/hash.ts";
import type { Clock } from "../env/clock.ts";
import type { Disk } from "../env/disk.ts";
import { loadFilterPackage } from "../sstable/bloom-filter.ts";
import { compact } from "./compact.ts";
import { flush } from "./flush.ts";
import type { Job, JobResult } from "./job.ts";

export interface Workers {
  /** Two jobs at once end sooner than one after the other. */
  readonly isParallel: boolean;
  /** A job will come soon: what takes long to start may start now. Never throws. */
  prepare(): void;
  /** Rejects with what the job threw. */
  run(job: Job): Promise<JobResult>;
  /** No more jobs will come from this engine. Idempotent. */
  close(): Promise<void>;
}

/** Milliseconds of work between two turns of the event loop. */
const sliceMs = 4;

export function inlineWorkers(disk: Disk, clock: Clock): Workers {
  return {
    isParallel: false,
    prepare: () => {},
    async run(job) {
      await Promise.all([loadHash(), loadFilterPackage()]);
      const steps = runJob(disk, job);
      for (let began = clock.elapsed(); ; ) {
        const step = steps.next();
        if (step.done === true) return step.value;
        if (clock.elapsed() - began < sliceMs) continue;
        await clock.sleep(0);
        began = clock.elapsed();
      }
    },
    close: () => Promise.resolve(),
  };
}

/** The one place that knows which function does which job. */

/** Yields where the caller may pause. Needs `loadHash` and `loadFilterPackage` done before. */
export function runJob(disk: Disk, job: Job): Generator<void, JobResult> {
  switch (job.kind) {
    case "flush":
      return flush(disk, job);
    case "compaction":
      return compact(disk, job);
    default:
      return unreachable(job);
  }
}

/**
 * Workers whose jobs are framed by syncs of the directory. Before a flush, so that a log's name is
 * durable before there is a table from it: a table whose log is nowhere is then proof that the
 * manifest once knew of it (lost-edits.ts). After each job, so that its tables have durable names
 * before the manifest relies on them. The syncs are made here and not by the jobs, because the
 * disk given must be the one that remembers failed syncs (final-syncs.ts), and threads have none.
 */
export function namedWorkers(disk: Disk, workers: Workers): Workers {
  return {
    isParallel: workers.isParallel,
    prepare: () => workers.prepare(),
    close: () => workers.close(),
    async run(job) {
      if (job.kind === "flush") await disk.syncDirectory(job.directory);
      const result = await workers.run(job);
      if (result.tables.length > 0) await disk.syncDirectory(job.directory);
      return result;
    },
  };
}
