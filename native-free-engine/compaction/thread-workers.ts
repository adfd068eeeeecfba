/**
 * Workers over Piscina: two threads at most for the process, shared by all engines, each started by
 * the first job for it and let go of when the last engine closes. Jobs cross as plain data, arenas
 * and filters in shared memory. The threads never keep a process alive that has nothing else to do.
 */
import { availableParallelism } from "node:os";
import { fileURLToPath } from "node:url";
import type { Piscina } from "piscina";
import { assert } from "../base/assert.ts";
import type { Disk } from "../env/disk.ts";
import { EngineError, workerStartCode } from "../errors.ts";
import type { Job, JobResult } from "./job.ts";
import type { Reply, Task } from "./thread-entry.ts";
import { restoreError } from "./thread-failure.ts";
import type { Workers } from "./workers.ts";

/** One engine's flush and one compaction of it may run in each thread. */
const tasksPerThread = 4;
const threadsMax = Math.min(2, availableParallelism());
/** A thread that does not even answer a ping by then never will. */
const pingMs = 20_000;
/** The second thread stays this long without work, so that the next job finds one that is warm. */
const idleMs = 500;

/**
 * A pool of one thread, which ends with it. Piscina starts further ones, and others for those that
 * died, in its event handlers: where the system has no thread to give, it throws there, where
 * nobody can catch it, and the process ends.
 */
interface Pool {
  readonly threads: Piscina;
  readonly guard: StallGuard;
}

/** A thread for all engines, and its successors. */
class SharedThread {
  /** Compactions that run in it or wait for it to start. */
  merges = 0;
  #pool: Promise<Pool> | undefined;

  /** Starts it if need be. */
  pool(): Promise<Pool> {
    if (this.#pool !== undefined) return this.#pool;
    const forget = (): void => {
      if (this.#pool === started) this.#pool = undefined;
    };
    const started: Promise<Pool> = startPool(forget);
    this.#pool = started;
    // The next job tries again.
    started.catch(forget);
    return started;
  }

  async close(): Promise<void> {
    const last = this.#pool;
    this.#pool = undefined;
    // A pool that never started has nothing to close; its failure was some job's rejection.
    await last?.then(({ threads }) => threads.destroy()).catch(() => {});
  }
}

/**
 * A flush and a compaction share the first, so that on a machine with two cores the caller has the
 * other; the second is for a compaction beside another.
 */
const first = new SharedThread();
const second = new SharedThread();
let closesSecond: NodeJS.Timeout | undefined;
let users = 0;

/** Whether the script of the threads is beside this code: a bundler leaves it behind. */
export function hasThreads({ existsSync }: Pick<Disk, "existsSync">): boolean {
  const script = entryFile();
  return script !== undefined && existsSync(script);
}

/**
 * Loads what starts threads. Nothing else happens for tens of milliseconds, better spent while a
 * database opens than amid the writes that fill the first memtable.
 */
export async function loadThreads(): Promise<void> {
  await import("piscina");
}

/** A handle for one engine. */
export function threadWorkers(): Workers {
  let open = true;
  users += 1;
  return {
    isParallel: threadsMax > 1,
    prepare(): void {
      if (!open) return;
      // Its failure is the rejection of the job that comes.
      first.pool().catch(() => {});
    },
    async run(job: Job): Promise<JobResult> {
      assert(open, "a closed handle runs no jobs");
      return job.kind === "flush" ? runIn(await first.pool(), job) : merge(job);
    },
    async close(): Promise<void> {
      if (!open) return;
      open = false;
      users -= 1;
      if (users === 0) await Promise.all([first.close(), second.close()]);
    },
  };
}

/** Two at once have a thread each, where there are processors for them. */
async function merge(job: Job): Promise<JobResult> {
  const thread = threadsMax > 1 && first.merges > second.merges ? second : first;
  thread.merges += 1;
  try {
    // Where no second thread can be had, the first does it all.
    const pool = thread === first ? first.pool() : second.pool().catch(() => first.pool());
    return await runIn(await pool, job);
  } finally {
    thread.merges -= 1;
    if (thread === second) closeSecondLater();
  }
}

/** When it has had nothing to do for a while. */
function closeSecondLater(): void {
  clearTimeout(closesSecond);
  closesSecond = setTimeout(() => {
    if (second.merges === 0) void second.close();
  }, idleMs).unref();
}

async function runIn({ threads, guard }: Pool, job: Job): Promise<JobResult> {
  guard.begin();
  let reply: Reply;
  try {
    reply = await threads.run({ kind: "job", job, beat: guard.beat } satisfies Task);
  } catch (cause) {
    throw threadError(guard.hasGivenUp ? new Error("no job went on for minutes") : cause);
  } finally {
    guard.end();
  }
  if (reply.kind === "failed") throw restoreError(reply.failure);
  assert(reply.kind === "done", "a job is answered with its result");
  return reply.result;
}

async function startPool(onEnd: () => void): Promise<Pool> {
  const { Piscina } = await import("piscina");
  const filename = entryFile();
  assert(filename !== undefined, "who has no threads does without");
  let threads: Piscina | undefined;
  try {
    threads = new Piscina({
      filename,
      name: "runTask" satisfies keyof typeof import("./thread-entry.ts"),
      ...withoutPreloads(),
      minThreads: 1,
      maxThreads: 1,
      // A job makes few objects: more room for young ones only makes the thread larger, by 27 MiB.
      resourceLimits: { maxYoungGenerationSizeMb: 4 },
      concurrentTasksPerWorker: tasksPerThread,
      // A thread must hear of a flush while it is busy with a compaction.
      atomics: "disabled",
    });
    // What kills a thread also rejects its task; without a listener it would end the process too.
    threads.on("error", () => {});
    threads.once("workerDestroy", () => {
      onEnd();
      // While it is being destroyed, a pool starts no other thread.
      threads?.destroy().catch(() => {});
    });
    await ping(threads);
    return guarded(threads);
  } catch (cause) {
    await threads?.destroy().catch(() => {});
    // Without descriptors, module loading also fails with unrelated codes (MODULE_NOT_FOUND).
    const error = new Error(cause instanceof Error ? cause.message : String(cause), { cause });
    throw threadError(Object.assign(error, { code: workerStartCode }));
  }
}

/** Keeps the application's `--require`, `--import` and NODE_OPTIONS out of worker threads. */
function withoutPreloads(): { execArgv?: string[]; env?: Record<string, string> } {
  // Under Yarn Plug'n'Play, a thread cannot resolve any package without Yarn's preload.
  if (process.versions["pnp"] !== undefined) return {};
  const inherited = ["--no-addons", "--preserve-symlinks"];
  return { execArgv: process.execArgv.filter((flag) => inherited.includes(flag)), env: {} };
}

async function ping(threads: Piscina): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`no answer within ${pingMs} ms`)), pingMs);
  });
  try {
    await Promise.race([threads.run({ kind: "ping" } satisfies Task), late]);
  } finally {
    clearTimeout(timer);
  }
}

/** Watches over the jobs. Giving up a pool rejects what it was running; others start anew. */
function guarded(threads: Piscina): Pool {
  const guard = new StallGuard();
  const looks = setInterval(() => {
    // Not waited for: a thread that hangs in the operating system may never end.
    if (guard.look()) threads.destroy().catch(() => {});
  }, lookMs);
  looks.unref();
  threads.once("workerDestroy", () => clearInterval(looks));
  return { threads, guard };
}

/**
 * Threads load JavaScript: run from TypeScript sources, the built file stands in dist. Code that
 * was bundled into CommonJS does not know where it is.
 */
function entryFile(): string | undefined {
  const here: string | undefined = import.meta.url;
  if (here === undefined) return undefined;
  const built = here.endsWith(".ts") ? "../../dist/native-free-engine" : "../native-free-engine";
  return fileURLToPath(new URL(`${built}/thread-entry.js`, here));
}

/** What goes wrong with a thread, as opposed to within a job. */
function threadError(cause: unknown): EngineError {
  const said = cause instanceof Error ? cause.message : String(cause);
  return new EngineError("WORKER", `a worker thread failed: ${said}`, { cause });
}

/**
 * Tells threads that hang from threads that are slow. Each step of a job counts up one number in
 * shared memory; jobs that run while the number stands still for many looks in a row hang. Looks
 * are counted rather than time, so that a machine that was asleep is not taken for a thread that
 * is stuck.
 */

/** With a look each 30 s, five minutes: the longest step is one fdatasync of a whole table. */
export const lookMs = 30_000;
export const silentLooksMax = 10;

export class StallGuard {
  /** Counted up by the threads. */
  readonly beat = new Int32Array(new SharedArrayBuffer(4));
  #jobs = 0;
  #seen = 0;
  #silentLooks = 0;

  begin(): void {
    this.#jobs += 1;
  }

  end(): void {
    this.#jobs -= 1;
  }

  /** The threads hang: their jobs are to be given up. */
  get hasGivenUp(): boolean {
    return this.#silentLooks >= silentLooksMax;
  }

  /** To be called every `lookMs`; true once the threads hang, from then on. */
  look(): boolean {
    if (this.hasGivenUp) return true;
    const now = Atomics.load(this.beat, 0);
    const isSilent = this.#jobs > 0 && now === this.#seen;
    this.#seen = now;
    this.#silentLooks = isSilent ? this.#silentLooks + 1 : 0;
    return this.hasGivenUp;
  }
}
