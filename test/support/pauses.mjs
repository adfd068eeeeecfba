/**
 * Logs event-loop pauses and garbage collection pauses to stderr as JSON lines. Load this module
 * with `node --import`. Each event-loop pause is logged with its CPU time, which shows whether the
 * process was working or waiting for a CPU.
 */
import { PerformanceObserver } from "node:perf_hooks";
import { isMainThread } from "node:worker_threads";

const sampleIntervalMs = 5;
const reportedPauseMsMin = 8;
const majorGcKind = 4;

// Use per-thread CPU time if available. Older Node versions report only the total for the process,
// which includes worker threads.
const usage = (process.threadCpuUsage ?? process.cpuUsage).bind(process);

// Watch only the main thread. Worker threads also load this module, but their pauses do not delay
// requests.
if (isMainThread) watch();

function watch() {
  let due = performance.now() + sampleIntervalMs;
  let used = usage();
  setInterval(() => {
    const now = performance.now();
    const { user, system } = usage(used);
    if (now - due >= reportedPauseMsMin)
      log({ pauseMs: now - due, workMs: (user + system) / 1000 });
    due = now + sampleIntervalMs;
    used = usage();
  }, sampleIntervalMs).unref();

  new PerformanceObserver((list) => {
    for (const { duration, detail } of list.getEntries()) {
      if (duration >= reportedPauseMsMin)
        log({ gcMs: duration, isMajor: detail.kind === majorGcKind });
    }
  }).observe({ entryTypes: ["gc"] });
}

function log(fields) {
  process.stderr.write(`${JSON.stringify(fields)}\n`);
}
