/** The retry policy for a shortage of file descriptors or threads. */
import type { Clock } from "./clock.ts";

const retryMs = 100;
const retriesMax = 10;

/**
 * Allows one second of retries. After that, attempts fail at once until one succeeds: the
 * application may be waiting for the result before it releases its descriptors.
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
