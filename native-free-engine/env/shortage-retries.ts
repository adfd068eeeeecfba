/** The retry policy for a shortage of file descriptors or threads. */
import type { Clock } from "./clock.ts";

const retryMs = 100;
const retriesMax = 10;

/**
 * Retries for one second when file descriptors or threads run out. After that, operations fail
 * without a retry until one succeeds. Waiting longer could deadlock an application that releases
 * its own descriptors only after the operation returns.
 */
export class ShortageRetries {
  readonly #clock: Clock;
  #failures = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Resolves with whether to retry. Always yields, so a caller's loop cannot starve timers. */
  async wait(): Promise<boolean> {
    this.#failures += 1;
    const mayRetry = this.#failures <= retriesMax;
    await this.#clock.sleep(mayRetry ? retryMs : 0);
    return mayRetry;
  }

  reset(): void {
    this.#failures = 0;
  }
}
