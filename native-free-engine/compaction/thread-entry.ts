/**
 * Worker thread entry point. A flush and a compaction on the same thread take turns. The flush gets
 * longer turns, because writers may be waiting for it.
 */
import { getPriority, setPriority } from "node:os";
import { loadHash } from "../base/hash.ts";
import { releaseVersion } from "../base/release.ts";
import { nodeDisk } from "../env/node-disk.ts";
import { hasThreadPriorities } from "../env/platform.ts";
import { systemClock } from "../env/system-clock.ts";
import { loadFilterPackage } from "../sstable/bloom-filter.ts";
import type { Job, JobResult } from "./job.ts";
import { type Envelope, unwrap, wrap } from "./thread-envelope.ts";
import { type SerializedError, serializeError } from "./thread-failure.ts";
import { jobSliceMs, runJob } from "./workers.ts";

/** The pool sends a ping first, to detect a thread that failed to load this file. */
export type WorkerTask =
  | { readonly kind: "ping" }
  /** The worker increments `heartbeat` after each step, so `WorkerWatchdog` can detect a hang. */
  | { readonly kind: "job"; readonly job: Job; readonly heartbeat: Int32Array };

export type WorkerReply =
  | { readonly kind: "pong"; readonly release: string }
  | { readonly kind: "done"; readonly result: JobResult }
  | { readonly kind: "failed"; readonly failure: SerializedError };

/** Leaves a compaction a fifth of the thread while flushes run without a pause. */
const flushSliceMs = 4 * jobSliceMs;

/**
 * Worker threads run at this nice value, so that requests have priority over background jobs. With
 * three nodes compacting on two cores, p99 latency fell from 56-164 ms to 30-42 ms. A slower
 * machine showed no clear difference.
 */
const workerNiceness = 10;

function lowerThreadPriority(): void {
  if (!hasThreadPriorities()) return;
  try {
    if (getPriority() < workerNiceness) setPriority(workerNiceness);
  } catch {
    // A sandbox may forbid `setPriority`. Continue at normal priority.
  }
}

/** Piscina, the thread pool, finds this export by name. */
export async function handleMessage(task: Envelope<WorkerTask>): Promise<Envelope<WorkerReply>> {
  return wrap(await runTask(unwrap(task)));
}

/** Runs one task in the worker thread. */
export async function runTask(task: WorkerTask): Promise<WorkerReply> {
  await Promise.all([loadHash(), loadFilterPackage()]);
  if (task.kind === "ping") return { kind: "pong", release: releaseVersion };
  // Writes wait for an urgent compaction, so a thread that runs only those keeps normal priority.
  if (task.job.kind === "flush" || task.job.isUrgent !== true) lowerThreadPriority();
  try {
    const sliceMs = task.job.kind === "flush" ? flushSliceMs : jobSliceMs;
    const onStep = () => Atomics.add(task.heartbeat, 0, 1);
    const result = await runJob(nodeDisk(), task.job, { clock: systemClock, sliceMs, onStep });
    return { kind: "done", result };
  } catch (error) {
    return { kind: "failed", failure: serializeError(error) };
  }
}
