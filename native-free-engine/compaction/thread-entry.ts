/**
 * Worker thread entry point. A flush and a compaction on the same thread take turns. The flush gets
 * longer turns, because writers may be waiting for it.
 *
 * The thread keeps normal priority. With a lower one, writes would stall on a busy host, and only a
 * privileged process could raise it again.
 */
import { checkSameBuild } from "../base/build-id.ts";
import { loadHash } from "../base/hash.ts";
import { nodeDisk } from "../env/node-disk.ts";
import { systemClock } from "../env/system-clock.ts";
import type { Job, JobResult } from "./job.ts";
import { type Envelope, unwrap, wrap } from "./thread-envelope.ts";
import { type SerializedError, serializeError } from "./thread-failure.ts";
import { jobSliceMs, runJob } from "./workers.ts";

/** The pool sends a ping first, to detect a thread that failed to load this file, or runs another build. */
export type WorkerTask =
  | { readonly kind: "ping"; readonly buildId?: string | undefined }
  /** The worker increments `heartbeat` after each step, so `WorkerWatchdog` can detect a hang. */
  | { readonly kind: "job"; readonly job: Job; readonly heartbeat: Int32Array };

export type WorkerReply =
  | { readonly kind: "pong" }
  | { readonly kind: "done"; readonly result: JobResult }
  | { readonly kind: "failed"; readonly failure: SerializedError };

/** Leaves a compaction a fifth of the thread while flushes run without a pause. */
const flushSliceMs = 4 * jobSliceMs;

/** Piscina, the thread pool, finds this export by name. */
export async function handleMessage(task: Envelope<WorkerTask>): Promise<Envelope<WorkerReply>> {
  return wrap(await runTask(unwrap(task)));
}

/** Runs one task in the worker thread. */
export async function runTask(task: WorkerTask): Promise<WorkerReply> {
  await loadHash();
  if (task.kind === "ping") {
    checkSameBuild(task.buildId);
    return { kind: "pong" };
  }
  try {
    const sliceMs = task.job.kind === "flush" ? flushSliceMs : jobSliceMs;
    const onStep = () => Atomics.add(task.heartbeat, 0, 1);
    const result = await runJob(nodeDisk(), task.job, { clock: systemClock, sliceMs, onStep });
    return { kind: "done", result };
  } catch (error) {
    return { kind: "failed", failure: serializeError(error) };
  }
}
