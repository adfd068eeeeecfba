/**
 * Chooses between synchronous and asynchronous reads. A read from the page cache takes a few
 * microseconds synchronously and 40 µs asynchronously. A read from the disk takes milliseconds.
 *
 * A busy CPU also delays reads by milliseconds, and must not be mistaken for a slow disk:
 * - The OS may preempt one synchronous read in a few hundred, so an isolated slow read is ignored.
 * - An asynchronous read waits for a pool thread and then for the event loop. An empty task that is
 *   queued just before the read has the same waits, so the read is timed from the end of that task.
 */
import type { Clock } from "./clock.ts";

/** A synchronous read counts as slow above this latency. */
const slowReadMs = 2;
/** Fast synchronous reads needed to ignore one slow read. */
const fastReadsPerIgnoredRead = 32;
/** Limits how many more reads block the event loop when a fast disk becomes slow. */
const ignoredReadsMax = 2;
/** An asynchronous read counts as fast below this latency, excluding queueing. */
const fastReadMs = 1;
/** Consecutive fast samples needed to return to synchronous mode. */
const fastSamplesNeeded = 3;
/** Default size of Node's thread pool. Used to estimate how long a read waited for other reads. */
const poolThreads = 4;

export class ReadLatencyMonitor {
  readonly #clock: Clock;
  /** Reads are synchronous while this is 0. */
  #fastSamplesUntilSyncMode: number;
  /** Each fast synchronous read adds 1. Each ignored read costs `fastReadsPerIgnoredRead`. */
  #fastReadCredit = 0;
  #readsInFlight = 0;
  #isSampling = false;

  /** If `startsSlow` is set, reads are asynchronous until one is fast. */
  constructor(clock: Clock, options: { readonly startsSlow: boolean } = { startsSlow: false }) {
    this.#clock = clock;
    this.#fastSamplesUntilSyncMode = options.startsSlow ? 1 : 0;
  }

  allowsSyncReads(): boolean {
    return this.#fastSamplesUntilSyncMode === 0;
  }

  /** Returns the start time to pass to `endSyncRead`. */
  beginSyncRead(): number {
    return this.#clock.elapsed();
  }

  /** Records the latency of a synchronous read. Call this even if the read failed. */
  endSyncRead(startedAt: number): void {
    if (this.#clock.elapsed() - startedAt <= slowReadMs) {
      if (this.#fastReadCredit < ignoredReadsMax * fastReadsPerIgnoredRead) this.#fastReadCredit++;
    } else if (this.#fastReadCredit >= fastReadsPerIgnoredRead) {
      this.#fastReadCredit -= fastReadsPerIgnoredRead;
    } else {
      this.#fastReadCredit = 0;
      this.#fastSamplesUntilSyncMode = fastSamplesNeeded;
    }
  }

  /**
   * Runs an asynchronous read. In asynchronous mode, one read at a time is sampled. Concurrent
   * samples would all seem fast after a single pause of the event loop.
   */
  async timeAsyncRead<T>(read: () => Promise<T>): Promise<T> {
    const earlierReads = this.#readsInFlight++;
    try {
      if (this.#isSampling || this.allowsSyncReads()) return await read();
      return await this.#sample(read, earlierReads);
    } finally {
      this.#readsInFlight--;
    }
  }

  async #sample<T>(read: () => Promise<T>, earlierReads: number): Promise<T> {
    const clock = this.#clock;
    // The estimate of queueing also covers the descriptor cache, which the empty task bypasses.
    let fastUntil = clock.elapsed() + fastReadMs * (1 + Math.floor(earlierReads / poolThreads));
    const emptyTask = clock.runEmptyPoolTask?.().then(() => {
      fastUntil = Math.max(fastUntil, clock.elapsed() + fastReadMs);
    });
    this.#isSampling = true;
    try {
      const result = await read();
      const endedAt = clock.elapsed();
      await emptyTask;
      this.#fastSamplesUntilSyncMode =
        endedAt < fastUntil ? this.#fastSamplesUntilSyncMode - 1 : fastSamplesNeeded;
      return result;
    } finally {
      this.#isSampling = false;
    }
  }
}
