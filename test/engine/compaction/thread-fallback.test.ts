import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { Job, JobResult } from "../../../native-free-engine/compaction/job.ts";
import {
  threadRetryIntervalMs,
  withInlineFallback,
} from "../../../native-free-engine/compaction/thread-fallback.ts";
import type { Workers } from "../../../native-free-engine/compaction/workers.ts";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import { EngineError, workerInitFailedCode } from "../../../native-free-engine/errors.ts";
import { flushJob } from "../job-fixture.ts";

const job = flushJob([]);

beforeEach(() => void vi.spyOn(process, "emitWarning").mockImplementation(() => {}));
afterEach(() => void vi.restoreAllMocks());

function setUp(firstError: Error) {
  const stub = () => ({
    isParallel: false,
    prepare: () => {},
    run: vi.fn<(job: Job) => Promise<JobResult>>(),
    close: () => Promise.resolve(),
  });
  const [threads, inline] = [stub(), stub()] satisfies Workers[];
  threads.run.mockRejectedValueOnce(firstError);
  const time = { elapsedMs: 0 };
  const clock = { ...systemClock, elapsed: () => time.elapsedMs };
  return { threads, inline, time, workers: withInlineFallback(threads, inline, clock) };
}

function startupError(code: string): EngineError {
  const failure = Object.assign(new Error(code), { code });
  const cause = Object.assign(new Error(code, { cause: failure }), { code: workerInitFailedCode });
  return new EngineError("WORKER", "a worker thread failed", { cause });
}

test("jobs run inline after a thread fails to load its code, until the next attempt", async () => {
  const { threads, inline, time, workers } = setUp(startupError("MODULE_NOT_FOUND"));
  await workers.run(job);
  await workers.run(job);
  expect([threads.run.mock.calls.length, inline.run.mock.calls.length]).toEqual([1, 2]);
  time.elapsedMs += threadRetryIntervalMs;
  await workers.run(job);
  expect([threads.run.mock.calls.length, inline.run.mock.calls.length]).toEqual([2, 2]);
});

test.each([
  ["a shortage of descriptors", startupError("EMFILE")],
  ["a shortage of threads", startupError(workerInitFailedCode)],
  ["a thread's exit during the job", new EngineError("WORKER", "exit", { cause: new Error() })],
  ["an error of the job itself", new EngineError("CORRUPTION", "bad checksum")],
])("a job does not run inline after %s", async (_, error) => {
  const { inline, workers } = setUp(error);
  await expect(workers.run(job)).rejects.toBe(error);
  expect(inline.run).not.toHaveBeenCalled();
});
