/** Measures event-loop delay. On Linux, separates out the time spent waiting for a CPU. */
import { readFileSync } from "node:fs";

const everyMs = 1;

/** `stop()` returns the delays in ms, with (`total`) and without (`own`) waits for a CPU. */
export function measureLoopDelay() {
  const felt = [];
  const own = [];
  let waitedMs = 0;
  let running = true;
  let asked = performance.now();
  let waitBefore = waitForCoreMs();
  const tick = () => {
    const now = performance.now();
    const wait = waitForCoreMs();
    const delay = Math.max(0, now - asked - everyMs);
    felt.push(delay);
    own.push(Math.max(0, delay - (wait - waitBefore)));
    waitedMs += wait - waitBefore;
    asked = now;
    waitBefore = wait;
    if (running) setTimeout(tick, everyMs);
  };
  setTimeout(tick, everyMs);
  return {
    stop() {
      running = false;
      return { felt: summaryOf(felt), own: summaryOf(own), waitedMs };
    },
  };
}

function summaryOf(samples) {
  const sorted = Float64Array.from(samples).sort();
  const at = (share) => sorted[Math.min(sorted.length - 1, Math.floor(share * sorted.length))] ?? 0;
  return { p50: at(0.5), p99: at(0.99), max: sorted.at(-1) ?? 0 };
}

/** Returns the main thread's cumulative run-queue time, or 0 if it is unavailable. */
function waitForCoreMs() {
  try {
    const path = `/proc/self/task/${process.pid}/schedstat`;
    return Number(readFileSync(path, "latin1").split(" ")[1]) / 1e6;
  } catch {
    return 0;
  }
}
