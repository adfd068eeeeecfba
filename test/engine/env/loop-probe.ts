/**
 * Measures for how long a workload occupies the event loop without letting a timer fire. It leaves
 * out two delays that the workload does not control: waiting for a CPU, and garbage collection.
 */
import { readFileSync } from "node:fs";
import { PerformanceObserver } from "node:perf_hooks";
import { setImmediate } from "node:timers/promises";

interface Sample {
  readonly at: number;
  readonly cpuMs: number;
}

/**
 * Runs `load` to completion and returns the longest time in ms between two runs of a 1 ms timer. If
 * `load` never yields, that is its whole run.
 */
export async function longestBlockMs(load: () => Promise<void>): Promise<number> {
  const pauses: PerformanceEntry[] = [];
  const observer = new PerformanceObserver((list) => pauses.push(...list.getEntries()));
  observer.observe({ type: "gc" });
  const samples = [sample()];
  const timer = setInterval(() => samples.push(sample()), 1);
  try {
    await load();
    samples.push(sample());
    // Node reports a collection in a later turn.
    await setImmediate();
    pauses.push(...observer.takeRecords());
  } finally {
    clearInterval(timer);
    observer.disconnect();
  }
  const blocks = samples.slice(1).map((end, i) => {
    const start = samples[i]!;
    const pausedMs = pauses
      .filter(({ startTime }) => startTime >= start.at && startTime < end.at)
      .reduce((sum, { duration }) => sum + duration, 0);
    return Math.min(end.at - start.at, end.cpuMs - start.cpuMs) - pausedMs;
  });
  return Math.max(...blocks);
}

function sample(): Sample {
  return { at: performance.now(), cpuMs: cpuMs() };
}

/** The CPU time of this thread on Linux, and of the whole process elsewhere. */
export function cpuMs(): number {
  try {
    return Number(readFileSync("/proc/thread-self/schedstat", "utf8").split(" ")[0]) / 1e6;
  } catch {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1000;
  }
}
