/** Polling for tests and campaigns. It does not need Vitest. */
import { clearTimeout, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { timeouts } from "./timeouts.mjs";

/**
 * Polls until `condition` is true. Throws after `timeoutMs`, even if a call of `condition` is still
 * pending. An error from `condition` ends the wait. `description` may be a function, to report the
 * last observed state.
 */
export async function waitFor(
  description,
  condition,
  { timeoutMs = timeouts.waitMs, intervalMs = 100 } = {},
) {
  let timer;
  let hasExpired = false;
  const expiry = new Promise((resolve) => {
    timer = setTimeout(resolve, timeoutMs, false);
  }).finally(() => {
    hasExpired = true;
  });
  try {
    while (!(await Promise.race([condition(), expiry]))) {
      if (hasExpired) {
        const what = typeof description === "function" ? description() : description;
        throw new Error(`timed out after ${timeoutMs} ms waiting for ${what}`);
      }
      await sleep(intervalMs);
    }
  } finally {
    clearTimeout(timer);
  }
}
