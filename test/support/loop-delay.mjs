/**
 * Measures event-loop delay. On Linux, also reports the delay without the time that the process
 * waited for a CPU.
 */
import { readFileSync } from "node:fs";

const sampleIntervalMs = 1;

/**
 * Starts sampling event-loop delay. `stop()` returns percentiles in ms: `total` includes the time
 * spent waiting for a CPU, and `own` excludes it.
 */
export function measureLoopDelay() {
  const total = [];
  const own = [];
  let waitedMs = 0;
  let running = true;
  let scheduledAt = performance.now();
  let waitBefore = runQueueMs();
  const tick = () => {
    const now = performance.now();
    const wait = runQueueMs();
    const delay = Math.max(0, now - scheduledAt - sampleIntervalMs);
    total.push(delay);
    own.push(Math.max(0, delay - (wait - waitBefore)));
    waitedMs += wait - waitBefore;
    scheduledAt = now;
    waitBefore = wait;
    if (running) setTimeout(tick, sampleIntervalMs);
  };
  setTimeout(tick, sampleIntervalMs);
  return {
    stop() {
      running = false;
      return { total: summarize(total), own: summarize(own), waitedMs };
    },
  };
}

function summarize(samples) {
  const sorted = Float64Array.from(samples).sort();
  const percentile = (share) =>
    sorted[Math.min(sorted.length - 1, Math.floor(share * sorted.length))] ?? 0;
  return { p50: percentile(0.5), p99: percentile(0.99), max: sorted.at(-1) ?? 0 };
}

/** Returns the main thread's cumulative run-queue time, or 0 if it is unavailable. */
function runQueueMs() {
  try {
    const path = `/proc/self/task/${process.pid}/schedstat`;
    return Number(readFileSync(path, "latin1").split(" ")[1]) / 1e6;
  } catch {
    return 0;
  }
}
