/**
 * Worker thread entry point. A flush runs without yielding, because writers may be waiting for it.
 * A compaction yields every 4 ms, so that a flush on the same thread does not wait for it.
 */
import { getPriority, setPriority } from "node:os";
import { setImmediate } from "node:timers/promises";
import { loadHash } from "../base/hash.ts";
import { nodeDisk } from "../env/node-disk.ts";
import { systemClock } from "../env/system-clock.ts";
import { loadFilterPackage } from "../sstable/bloom-filter.ts";
import type { Job, JobResult } from "./job.ts";
import { type SerializedError, serializeError } from "./thread-failure.ts";
import { runJob } from "./workers.ts";

/** The pool sends a ping first, to detect a thread that failed to load this file. */
export type WorkerTask =
  | { readonly kind: "ping" }
  /** The worker increments `heartbeat` after each step, for `WorkerWatchdog`. */
  | { readonly kind: "job"; readonly job: Job; readonly heartbeat: Int32Array };

export type WorkerReply =
  | { readonly kind: "pong" }
  | { readonly kind: "done"; readonly result: JobResult }
  | { readonly kind: "failed"; readonly failure: SerializedError };

const sliceMs = 4;
/**
 * Gives requests priority over background jobs. With three nodes compacting on two cores, p99
 * latency was 30 to 42 ms instead of 56 to 164 ms (`npm run changes -- --only compaction --rate
 * 1000`). A slower machine showed no clear difference.
 */
const workerNiceness = 10;

/** Linux only: on other systems `setPriority` affects the whole process. */
function lowerThreadPriority(): void {
  if (process.platform !== "linux") return;
  try {
    if (getPriority() < workerNiceness) setPriority(workerNiceness);
  } catch {
    // A sandbox may forbid the call. Continue at normal priority.
  }
}

/** Piscina looks up this export by name. */
export async function runTask(task: WorkerTask): Promise<WorkerReply> {
  await Promise.all([loadHash(), loadFilterPackage()]);
  lowerThreadPriority();
  if (task.kind === "ping") return { kind: "pong" };
  try {
    return { kind: "done", result: await runSteps(task.job, task.heartbeat) };
  } catch (error) {
    return { kind: "failed", failure: serializeError(error) };
  }
}

async function runSteps(job: Job, heartbeat: Int32Array): Promise<JobResult> {
  const steps = runJob(nodeDisk(), job);
  for (let sliceStartMs = systemClock.elapsed(); ; ) {
    const step = steps.next();
    if (step.done === true) return step.value;
    Atomics.add(heartbeat, 0, 1);
    if (job.kind === "flush" || systemClock.elapsed() - sliceStartMs < sliceMs) continue;
    await setImmediate();
    sliceStartMs = systemClock.elapsed();
  }
}
