/** The retry policy for a shortage of file descriptors or threads. */
import type { Clock } from "./clock.ts";

const retryDelayMs = 100;
const retriesMax = 10;

/**
 * Retries for one second when file descriptors or threads run out. After that, operations fail
 * without a retry until one succeeds. Waiting longer could deadlock an application that releases
 * its own descriptors only after the operation returns.
 */
export class ShortageRetries {
  readonly #clock: Clock;
  #consecutiveFailures = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Resolves with whether to retry. Always yields, so a caller's loop cannot starve timers. */
  async wait(): Promise<boolean> {
    this.#consecutiveFailures += 1;
    const mayRetry = this.#consecutiveFailures <= retriesMax;
    await this.#clock.sleep(mayRetry ? retryDelayMs : 0);
    return mayRetry;
  }

  reset(): void {
    this.#consecutiveFailures = 0;
  }
}
