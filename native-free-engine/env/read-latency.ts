/**
 * Chooses between synchronous and asynchronous reads. A read from the page cache takes about 1 µs
 * synchronously and 40 µs asynchronously. A read from the disk takes milliseconds. The engine
 * switches to asynchronous mode after one slow read, and back after several consecutive fast reads.
 */
import type { Clock } from "./clock.ts";

/** If a synchronous read takes longer than this, later reads are asynchronous. */
export const slowReadMs = 2;
/** An asynchronous read counts as fast below this latency, excluding queueing. */
export const fastReadMs = 1;
/** Consecutive fast reads needed to return to synchronous mode. */
export const fastReadsNeeded = 3;
/** Default size of Node's thread pool. Used to estimate how long a read waited for a thread. */
const poolThreads = 4;

export class ReadLatencyMonitor {
  readonly #clock: Clock;
  #allowsSyncReads: boolean;
  #fastReadsUntilSyncMode = 1;
  #readsInFlight = 0;

  /** If `startsSlow` is set, reads are asynchronous until one takes less than `fastReadMs`. */
  constructor(clock: Clock, options: { readonly startsSlow: boolean } = { startsSlow: false }) {
    this.#clock = clock;
    this.#allowsSyncReads = !options.startsSlow;
  }

  allowsSyncReads(): boolean {
    return this.#allowsSyncReads;
  }

  /** Returns the start time to pass to `endSyncRead`. */
  beginSyncRead(): number {
    return this.#clock.elapsed();
  }

  /** Records the latency of a synchronous read. Call this even if the read failed. */
  endSyncRead(startedAt: number): void {
    if (this.#clock.elapsed() - startedAt <= slowReadMs) return;
    this.#allowsSyncReads = false;
    this.#fastReadsUntilSyncMode = fastReadsNeeded;
  }

  /** Runs an asynchronous read, and records its latency if it succeeds. */
  async timeAsyncRead<T>(read: () => Promise<T>): Promise<T> {
    const startedAt = this.#clock.elapsed();
    const queueFactor = 1 + Math.floor(this.#readsInFlight / poolThreads);
    this.#readsInFlight++;
    try {
      const result = await read();
      this.#recordAsyncRead(this.#clock.elapsed() - startedAt < fastReadMs * queueFactor);
      return result;
    } finally {
      this.#readsInFlight--;
    }
  }

  #recordAsyncRead(isFast: boolean): void {
    if (this.#allowsSyncReads) return;
    this.#fastReadsUntilSyncMode = isFast ? this.#fastReadsUntilSyncMode - 1 : fastReadsNeeded;
    if (this.#fastReadsUntilSyncMode <= 0) this.#allowsSyncReads = true;
  }
}
