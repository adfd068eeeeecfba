/** Polling for tests and campaigns. It does not need Vitest. */
import { setTimeout } from "node:timers/promises";

/**
 * Polls until `condition` is true, and throws after `timeoutMs`, so that a stuck test ends.
 * `description` may be a function, to report the last observed state.
 */
export async function waitFor(
  description,
  condition,
  { timeoutMs = 120_000, intervalMs = 100 } = {},
) {
  const deadline = performance.now() + timeoutMs;
  while (!(await condition())) {
    if (performance.now() > deadline) {
      const what = typeof description === "function" ? description() : description;
      throw new Error(`timed out after ${timeoutMs} ms waiting for ${what}`);
    }
    await setTimeout(intervalMs);
  }
}
