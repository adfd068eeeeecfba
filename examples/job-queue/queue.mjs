/** A durable FIFO job queue for one consumer, on an engine that has JSON values. */

/** Adds a job. Once this resolves, the job survives a power failure. */
export async function enqueue(db, job) {
  const id = await db.increment("last-job-id");
  // Keys sort as bytes, so pad the ID to keep job 10 after job 9.
  await db.set(`job:${String(id).padStart(16, "0")}`, job, { sync: true });
}

/**
 * Runs jobs in order until the queue is empty or `handle` throws. A job is deleted after it
 * succeeds, so it can run again after a crash. `handle` must therefore be idempotent.
 */
export async function drain(db, handle) {
  // A scan reads a snapshot. Scan again to find the jobs that were added in the meantime.
  for (let foundJobs = true; foundJobs;) {
    foundJobs = false;
    for await (const [key, job] of db.scan({ prefix: "job:" })) {
      await handle(job);
      await db.delete(key);
      foundJobs = true;
    }
  }
}
