/** The retry policy for a shortage of file descriptors or threads. */
import type { Clock } from "./clock.ts";

const retryDelayMs = 100;
const retriesMax = 10;

/**
 * Retries an operation for up to one second when file descriptors or threads run out. After that,
 * operations fail without retries until one succeeds. Retrying forever could deadlock, because the
 * application may be waiting for the operation before it closes its own files.
 */
export class ShortageRetries {
  readonly #clock: Clock;
  #consecutiveFailures = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Waits at least one event-loop turn, then resolves to true if the caller should retry. */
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
