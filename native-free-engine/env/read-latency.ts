/**
 * Chooses between synchronous and asynchronous reads. A page-cached read takes about 1 µs directly
 * and 40 µs through the thread pool; an uncached read takes milliseconds. One slow read switches to
 * asynchronous mode, and several consecutive fast reads switch back.
 */
import type { Clock } from "./clock.ts";

/** A synchronous read slower than this switches to asynchronous mode. */
export const slowReadMs = 2;
/** An asynchronous read counts as fast below this latency, excluding queueing. */
export const fastReadMs = 1;
/** Consecutive fast reads needed to return to synchronous mode. */
export const fastReadsNeeded = 3;
/** Default size of Node's thread pool, used to discount queueing time. */
const poolThreads = 4;

export class ReadLatencyMonitor {
  readonly #clock: Clock;
  #allowsSyncReads: boolean;
  #fastReadsUntilSyncMode = 1;
  #readsInFlight = 0;

  /** With `startsSlow`, reads are asynchronous until the first fast read. */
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
