/**
 * Measures event-loop delay under a workload. On Linux, time spent waiting for a CPU is subtracted,
 * so that a busy machine does not fail the test. The measurement can also be retried. Retries hide
 * no bugs, because a workload that blocks the event loop fails every attempt.
 */
import { readFileSync } from "node:fs";

const probeIntervalMs = 10;

/**
 * Runs `load` to completion and returns the worst timer delay in ms. If `load` never yields, its
 * whole run counts as delay.
 */
export async function maxLoopDelay(load: () => Promise<void>): Promise<number> {
  let worst = 0;
  let running = true;
  let due = performance.now() + probeIntervalMs;
  let waited = runQueueWaitMs();
  const late = (): number => performance.now() - due - (runQueueWaitMs() - waited);
  const tick = (): void => {
    worst = Math.max(worst, late());
    due = performance.now() + probeIntervalMs;
    waited = runQueueWaitMs();
    if (running) setTimeout(tick, probeIntervalMs);
  };
  setTimeout(tick, probeIntervalMs);
  await load();
  running = false;
  return Math.max(worst, late());
}

/** Total time this thread waited for a CPU, from Linux schedstat. Returns 0 on other systems. */
function runQueueWaitMs(): number {
  try {
    return Number(readFileSync("/proc/thread-self/schedstat", "utf8").split(" ")[1]) / 1e6;
  } catch {
    return 0;
  }
}

/**
 * Measures the event-loop delay up to `bound.tries` times and returns the lowest result. Stops
 * early once a result is at most `bound.ms`.
 */
export async function bestLoopDelay(
  load: () => Promise<void>,
  bound: { readonly ms: number; readonly tries: number },
): Promise<number> {
  let best = Number.POSITIVE_INFINITY;
  for (let left = bound.tries; left > 0 && best > bound.ms; left--) {
    best = Math.min(best, await maxLoopDelay(load));
  }
  return best;
}
