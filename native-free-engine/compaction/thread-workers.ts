/**
 * Runs jobs in Piscina worker threads. All engines in a process share at most two threads, which
 * start on demand, and stop when they are idle or the last engine closes. Memtables are passed in
 * shared memory. Idle threads do not keep the process alive.
 */
import { availableParallelism } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Piscina } from "piscina";
import { assert } from "../base/assert.ts";
import { buildId } from "../base/build-id.ts";
import { lazyPackage, preloadSoon, requirePackage } from "../base/lazy-package.ts";
import { clearInterval, clearTimeout, setInterval, setTimeout } from "../base/real-timers.ts";
import type { Disk } from "../env/disk.ts";
import { EngineError, errorMessage, isEngineError, workerInitFailedCode } from "../errors.ts";
import type { CompactionJob, Job, JobResult } from "./job.ts";
import type { WorkerReply, WorkerTask } from "./thread-entry.ts";
import { unwrap, wrap } from "./thread-envelope.ts";
import { deserializeError } from "./thread-failure.ts";
import type { Workers } from "./workers.ts";

/** Concurrent tasks per thread: more than one, so that a flush can run during a compaction. */
const tasksPerThread = 4;
const threadsMax = Math.min(2, availableParallelism());
const pingTimeoutMs = 20_000;
/** How long the extra thread for parallel compactions stays alive after its last job. */
const secondaryIdleTimeoutMs = 500;
/**
 * The same for the first thread. An idle thread collects no garbage, so it would keep its buffers
 * and the memtables that it has flushed.
 */
const primaryIdleTimeoutMs = 10_000;

/**
 * A Piscina pool with exactly one thread, destroyed when that thread exits. Piscina must never add
 * or replace a thread itself, because a failure to create that thread would crash the process.
 */
interface Pool {
  readonly threads: Piscina;
  readonly watchdog: WorkerWatchdog;
}

/** A worker thread shared by all engines. If the thread exits, the next job starts a new one. */
class SharedThread {
  /** Number of compactions assigned to this thread, including any that have not started yet. */
  activeCompactions = 0;
  readonly #idleTimeoutMs: number;
  #pool: Promise<Pool> | undefined;
  #activeJobs = 0;
  #idleTimer: NodeJS.Timeout | undefined;

  constructor(idleTimeoutMs: number) {
    this.#idleTimeoutMs = idleTimeoutMs;
  }

  /** Keeps the thread during `work`, and stops it if no other job follows. */
  async use<T>(work: () => Promise<T>): Promise<T> {
    clearTimeout(this.#idleTimer);
    this.#activeJobs += 1;
    try {
      return await work();
    } finally {
      this.#activeJobs -= 1;
      this.restartIdleTimer();
    }
  }

  restartIdleTimer(): void {
    clearTimeout(this.#idleTimer);
    if (this.#activeJobs === 0 && this.#pool !== undefined)
      this.#idleTimer = setTimeout(() => void this.close(), this.#idleTimeoutMs).unref();
  }

  /** Returns the pool, starting the thread if necessary. */
  pool(): Promise<Pool> {
    if (this.#pool !== undefined) return this.#pool;
    const clearPool = (): void => {
      if (this.#pool === started) this.#pool = undefined;
    };
    const started: Promise<Pool> = startPool(clearPool);
    this.#pool = started;
    // If the thread fails to start, the next job tries again.
    started.catch(clearPool);
    return started;
  }

  async close(): Promise<void> {
    clearTimeout(this.#idleTimer);
    const last = this.#pool;
    this.#pool = undefined;
    // A startup failure has already been reported to the job that needed the pool.
    await last?.then(({ threads }) => threads.destroy()).catch(() => {});
  }
}

/**
 * Flushes and compactions share the primary thread, which leaves a core for the application on a
 * two-core machine. The secondary thread is used only for urgent or parallel compactions.
 */
const primaryThread = new SharedThread(primaryIdleTimeoutMs);
const secondaryThread = new SharedThread(secondaryIdleTimeoutMs);
let openEngineCount = 0;

/** Whether the worker script exists. Bundlers usually omit it. */
export function hasWorkerScript({ existsSync }: Pick<Disk, "existsSync">): boolean {
  const script = workerScriptPath();
  return script !== undefined && existsSync(script);
}

const loadPiscina = lazyPackage<{ Piscina: typeof Piscina }>(() => requirePackage("piscina"));

/** Returns one engine's reference-counted handle to the shared threads. */
export function threadWorkers(): Workers {
  let open = true;
  let cancelPreload: (() => void) | undefined;
  openEngineCount += 1;
  return {
    isParallel: threadsMax > 1,
    prepare(): void {
      if (!open) return;
      // Ignore a failure to start the thread here; the next job reports it.
      primaryThread.pool().catch(() => {});
    },
    retain(): void {
      if (open) cancelPreload ??= preloadSoon(loadPiscina);
      primaryThread.restartIdleTimer();
    },
    async run(job: Job): Promise<JobResult> {
      assert(open, "cannot run a job after the workers are closed");
      return job.kind === "flush" ? runOn(primaryThread, job) : runCompaction(job);
    },
    async close(): Promise<void> {
      if (!open) return;
      open = false;
      cancelPreload?.();
      openEngineCount -= 1;
      if (openEngineCount === 0)
        await Promise.all([primaryThread.close(), secondaryThread.close()]);
    },
  };
}

async function runCompaction(job: CompactionJob): Promise<JobResult> {
  const primaryJobs = primaryThread.activeCompactions + (job.isUrgent === true ? 1 : 0);
  const thread =
    threadsMax > 1 && primaryJobs > secondaryThread.activeCompactions
      ? secondaryThread
      : primaryThread;
  thread.activeCompactions += 1;
  try {
    return await runOn(thread, job);
  } finally {
    thread.activeCompactions -= 1;
  }
}

function runOn(thread: SharedThread, job: Job): Promise<JobResult> {
  return thread.use(() =>
    thread.pool().then(
      (pool) => runInPool(pool, job),
      // Fall back to the primary thread if the secondary cannot start.
      (error: unknown) =>
        thread === primaryThread ? Promise.reject(error) : runOn(primaryThread, job),
    ),
  );
}

async function runInPool({ threads, watchdog }: Pool, job: Job): Promise<JobResult> {
  watchdog.onJobStart();
  let reply: WorkerReply;
  try {
    const task: WorkerTask = { kind: "job", job, heartbeat: watchdog.heartbeat };
    reply = unwrap(await threads.run(wrap(task)));
  } catch (cause) {
    throw threadError(watchdog.isHung ? new Error("no job made progress for 5 minutes") : cause);
  } finally {
    watchdog.onJobEnd();
  }
  if (reply.kind === "failed") throw deserializeError(reply.failure);
  assert(reply.kind === "done", "worker must reply to a job with a result");
  return reply.result;
}

async function startPool(onEnd: () => void): Promise<Pool> {
  const filename = workerScriptPath();
  assert(filename !== undefined, "worker script path must be known");
  let threads: Piscina | undefined;
  try {
    const { Piscina } = loadPiscina();
    threads = new Piscina({
      filename,
      name: "handleMessage" satisfies keyof typeof import("./thread-entry.ts"),
      ...workerOptionsWithoutPreloads(),
      minThreads: 1,
      maxThreads: 1,
      // Jobs allocate few objects. Capping the young generation saves 27 MiB per thread.
      resourceLimits: { maxYoungGenerationSizeMb: 4 },
      concurrentTasksPerWorker: tasksPerThread,
      // Disable Piscina's blocking wait, so that the thread can receive a flush mid-compaction.
      atomics: "disabled",
    });
    // Prevent an unhandled "error" event. The running task rejects with the thread's error anyway.
    threads.on("error", () => {});
    threads.once("workerDestroy", () => {
      onEnd();
      // Destroy the pool so that Piscina does not start a replacement thread.
      threads?.destroy().catch(() => {});
    });
    await ping(threads);
    return attachWatchdog(threads);
  } catch (cause) {
    await threads?.destroy().catch(() => {});
    // Give every startup failure the same retryable code, because running out of file descriptors
    // can also surface as an unrelated error such as MODULE_NOT_FOUND.
    const error = new Error(errorMessage(cause), { cause });
    throw threadError(Object.assign(error, { code: workerInitFailedCode }));
  }
}

/** Returns why a thread did not start, or undefined if a job failed with `error` after it started. */
export function startupFailureOf(error: unknown): unknown {
  if (!isEngineError(error, "WORKER")) return undefined;
  const { code, cause } = (error.cause ?? {}) as { code?: unknown; cause?: unknown };
  return code === workerInitFailedCode ? cause : undefined;
}

/** Keeps the application's `--require`, `--import` and NODE_OPTIONS out of worker threads. */
function workerOptionsWithoutPreloads(): { execArgv?: string[]; env?: Record<string, string> } {
  // Under Yarn Plug'n'Play, a thread cannot resolve any package without Yarn's preload.
  if (process.versions["pnp"] !== undefined) return {};
  const inherited = ["--no-addons", "--preserve-symlinks"];
  return { execArgv: process.execArgv.filter((flag) => inherited.includes(flag)), env: {} };
}

async function ping(threads: Piscina): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    const message = `no reply to the startup ping within ${pingTimeoutMs} ms`;
    timer = setTimeout(() => reject(new Error(message)), pingTimeoutMs);
  });
  try {
    await Promise.race([threads.run(wrap<WorkerTask>({ kind: "ping", buildId })), timeout]);
  } finally {
    clearTimeout(timer);
  }
}

/** Destroys the pool if its thread hangs. Running jobs reject, and later jobs start a new pool. */
function attachWatchdog(threads: Piscina): Pool {
  const watchdog = new WorkerWatchdog();
  const checkTimer = setInterval(() => {
    // Do not await `destroy`: a thread that is blocked in a system call may never exit.
    if (watchdog.check()) threads.destroy().catch(() => {});
  }, watchdogIntervalMs);
  checkTimer.unref();
  threads.once("workerDestroy", () => clearInterval(checkTimer));
  return { threads, watchdog };
}

/**
 * Returns the path of the compiled worker script (in dist/ when running from TypeScript). Returns
 * undefined if `import.meta.url` names no file, as in a CommonJS bundle.
 */
function workerScriptPath(): string | undefined {
  const moduleUrl: string | undefined = import.meta.url;
  if (!moduleUrl?.startsWith("file:")) return undefined;
  const built = moduleUrl.endsWith(".ts")
    ? "../../dist/native-free-engine"
    : "../native-free-engine";
  // Bundlers treat `new URL(path, import.meta.url)` as an asset, and fail if `path` is not a literal.
  return join(dirname(fileURLToPath(moduleUrl)), built, "thread-entry.js");
}

/** Error for a failure of the thread itself, as opposed to an error thrown by a job. */
function threadError(cause: unknown): EngineError {
  return new EngineError("WORKER", `a worker thread failed: ${errorMessage(cause)}`, { cause });
}

/**
 * Interval between checks of a worker's heartbeat. A worker is considered hung after 10 checks (5
 * minutes) without a heartbeat. That allows for the slowest job step, the fdatasync of a table.
 */
export const watchdogIntervalMs = 30_000;
export const missedHeartbeatsMax = 10;

/**
 * Detects a hung worker: one with running jobs but no heartbeat for 10 consecutive checks. It
 * counts checks instead of elapsed time, so that a system suspend does not look like a hang.
 */
export class WorkerWatchdog {
  /** Incremented by the worker thread after each job step. */
  readonly heartbeat = new Int32Array(new SharedArrayBuffer(4));
  #runningJobCount = 0;
  #lastHeartbeat = 0;
  #missedHeartbeats = 0;

  onJobStart(): void {
    this.#runningJobCount += 1;
  }

  onJobEnd(): void {
    this.#runningJobCount -= 1;
  }

  get isHung(): boolean {
    return this.#missedHeartbeats >= missedHeartbeatsMax;
  }

  /** Call every `watchdogIntervalMs`. Returns true from the moment a hang is detected. */
  check(): boolean {
    if (this.isHung) return true;
    const now = Atomics.load(this.heartbeat, 0);
    const isStuck = this.#runningJobCount > 0 && now === this.#lastHeartbeat;
    this.#lastHeartbeat = now;
    this.#missedHeartbeats = isStuck ? this.#missedHeartbeats + 1 : 0;
    return this.isHung;
  }
}
