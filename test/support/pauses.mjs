/**
 * Preload with `node --import` to log event-loop and GC pauses to stderr as JSON lines. Each loop
 * pause includes its CPU time, which separates the process's own work from waits on a busy machine.
 */
import { PerformanceObserver } from "node:perf_hooks";
import { isMainThread } from "node:worker_threads";

const sampleIntervalMs = 5;
const reportedPauseMsMin = 8;
const majorGcKind = 4;

// Use per-thread CPU time if available. Older Node versions report only the total for the process,
// which includes worker threads.
const usage = (process.threadCpuUsage ?? process.cpuUsage).bind(process);

// Worker threads also load this module, but their pauses do not delay requests.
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
