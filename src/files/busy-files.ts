/** Applies the engine's retries of busy files to the other files of a node and of kvctl. */
import { TransientRetries } from "../../native-free-engine/env/retries.ts";
import { systemClock } from "../../native-free-engine/env/system-clock.ts";
import { isBusyError } from "../../native-free-engine/errors.ts";
import { isError } from "../errors.ts";

/**
 * Repeats `call` while its error, or that error's cause, shows that another program holds the file.
 * Create a file and rename it in separate calls, because a virus scanner holds each new file.
 */
export async function retryFileCall<T>(call: () => T | Promise<T>): Promise<T> {
  for (const retries = new TransientRetries(systemClock); ;) {
    try {
      return await call();
    } catch (error) {
      const cause = (isError(error) ? error.cause : undefined) ?? error;
      if (!isBusyError(cause) || !(await retries.wait(cause))) throw error;
    }
  }
}
