/** Repeats a call that failed. The caller's policy decides whether and when. */

import { sleep } from "../../native-free-engine/base/real-timers.ts";

/**
 * Runs `attempt` until it succeeds. After each failure, `delayMsAfter` receives the error and the
 * number of attempts so far. It returns the delay before the next one, or undefined to throw the error.
 */
export async function retry<T>(
  attempt: () => Promise<T>,
  delayMsAfter: (error: unknown, attempts: number) => number | undefined,
): Promise<T> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await attempt();
    } catch (error) {
      const delayMs = delayMsAfter(error, attempts);
      if (delayMs === undefined) throw error;
      if (delayMs > 0) await sleep(delayMs);
    }
  }
}
