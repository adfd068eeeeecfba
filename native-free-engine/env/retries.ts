/** How long a call waits for a busy file, or for file descriptors or threads. No wait blocks. */
import { hasCode, isBusyError, isEngineError } from "../errors.ts";
import type { Clock } from "./clock.ts";

const delayMsMin = 10;
const delayMsMax = 500;
const busyWaitMs = 5_000;
/** EACCES usually means a missing permission, which should be reported soon. */
const deniedWaitMs = 2_000;
const shortageWaitMs = 1_000;
/** The limit for optional work that delays flushes. */
export const briefWaitMs = 500;

/**
 * Backs off between attempts, for a limited total time. After that, operations fail without retries
 * until one succeeds. Retrying forever could deadlock, because the application may be waiting for
 * the operation before it closes its own files.
 */
export class TransientRetries {
  readonly #clock: Pick<Clock, "sleep">;
  #waitedMs = 0;

  constructor(clock: Pick<Clock, "sleep">) {
    this.#clock = clock;
  }

  /** Waits at least one event-loop turn, then resolves to true if the caller should retry. */
  async wait(error: unknown, waitMsMax: number = waitMsFor(error)): Promise<boolean> {
    const backoffMs = Math.max(delayMsMin, this.#waitedMs >> 1);
    const delayMs = Math.max(0, Math.min(backoffMs, delayMsMax, waitMsMax - this.#waitedMs));
    this.#waitedMs += delayMs;
    await this.#clock.sleep(delayMs);
    return delayMs > 0;
  }

  reset(): void {
    this.#waitedMs = 0;
  }
}

function waitMsFor(error: unknown): number {
  if (isEngineError(error, "IO")) return waitMsFor(error.cause);
  if (hasCode(error, "EACCES")) return deniedWaitMs;
  return isBusyError(error) ? busyWaitMs : shortageWaitMs;
}

/** Errors that have outlasted their retries. An enclosing `retryWhileBusy` does not wait again. */
const finalErrors = new WeakSet<Error>();

/**
 * Repeats `operation` while a file is busy. The first attempt starts synchronously. Wrap single
 * steps: a scanner holds each new file, so repeating both its creation and its rename never succeeds.
 */
export async function retryWhileBusy<T>(
  clock: Pick<Clock, "sleep">,
  operation: () => T | Promise<T>,
  waitMsMax?: number,
): Promise<T> {
  for (const retries = new TransientRetries(clock); ;) {
    try {
      return await operation();
    } catch (error) {
      if (!isBusyError(error) || finalErrors.has(error as Error)) throw error;
      if (await retries.wait(error, waitMsMax)) continue;
      finalErrors.add(error as Error);
      throw error;
    }
  }
}

/** Applies `retryWhileBusy` to each item. Runs synchronously until a file is busy. */
export async function forEachWithRetries<T>(
  clock: Pick<Clock, "sleep">,
  items: Iterable<T>,
  operation: (item: T) => void,
): Promise<void> {
  for (const item of items) {
    try {
      operation(item);
    } catch (error) {
      if (!isBusyError(error)) throw error;
      await retryWhileBusy(clock, () => operation(item));
    }
  }
}
