/** Runs jobs on the calling thread when a worker thread cannot load its code, as in a bundle. */
import type { Clock } from "../env/clock.ts";
import { errorMessage, isResourceShortage } from "../errors.ts";
import type { Job, JobResult } from "./job.ts";
import { startupFailureOf } from "./thread-workers.ts";
import type { Workers } from "./workers.ts";

/**
 * How long jobs run inline before the engine tries to start a thread again. The failure may be
 * temporary: a thread that runs out of file descriptors can report MODULE_NOT_FOUND.
 */
export const threadRetryIntervalMs = 60_000;

let hasWarned = false;

/** Emits one process warning, however many engines run without threads. */
export function warnWithoutThreads(reason: string): void {
  if (hasWarned) return;
  hasWarned = true;
  process.emitWarning(
    `Everwrite runs flushes and compactions on the calling thread, because ${reason}. ` +
      'To use worker threads, mark "everwrite" as external in your bundler, ' +
      "or restart the process if the package has changed. " +
      "To hide this warning, run Node with --disable-warning=EVERWRITE_NO_WORKER_THREADS.",
    { code: "EVERWRITE_NO_WORKER_THREADS" },
  );
}

/** Runs jobs in `threads`, or in `inline` after a thread failed to load its code. */
export function withInlineFallback(threads: Workers, inline: Workers, clock: Clock): Workers {
  let retryAtMs = Number.NEGATIVE_INFINITY;
  const usesThreads = (): boolean => clock.elapsed() >= retryAtMs;
  return {
    isParallel: threads.isParallel,
    retain: () => threads.retain?.(),
    prepare(): void {
      if (usesThreads()) threads.prepare();
    },
    async run(job: Job): Promise<JobResult> {
      if (!usesThreads()) return inline.run(job);
      try {
        return await threads.run(job);
      } catch (error) {
        // Only a job that never started is safe to run again. The engine itself retries a job
        // after a shortage of descriptors or threads.
        const failure = startupFailureOf(error);
        if (failure === undefined || isResourceShortage(failure)) throw error;
        retryAtMs = clock.elapsed() + threadRetryIntervalMs;
        const [summary] = errorMessage(failure).split("\n", 1);
        warnWithoutThreads(`a worker thread failed to start (${summary})`);
        return inline.run(job);
      }
    },
    close: () => threads.close(),
  };
}
