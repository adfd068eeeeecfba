/**
 * Chooses between synchronous and asynchronous reads. A page-cached read takes about 1 µs directly
 * and 40 µs through the thread pool; an uncached read takes milliseconds. One slow read switches to
 * asynchronous mode, and several consecutive fast reads switch back.
 */
import type { Clock } from "./clock.ts";

/** A synchronous read slower than this switches to asynchronous mode. */
export const slowReadMs = 2;
/** An asynchronous read counts as fast below this latency, excluding queueing. */
export const quickReadMs = 1;
/** Consecutive fast reads needed to return to synchronous mode. */
export const quickReadsNeeded = 3;
/** Default size of Node's thread pool, used to discount queueing time. */
const poolThreads = 4;

export class ReadPace {
  readonly #clock: Clock;
  #fast: boolean;
  #quickLeft: number;
  #underWay = 0;

  /** With `startsSlow`, reads are asynchronous until the first fast read. */
  constructor(clock: Clock, options: { readonly startsSlow: boolean } = { startsSlow: false }) {
    this.#clock = clock;
    this.#fast = !options.startsSlow;
    this.#quickLeft = 1;
  }

  synchronous(): boolean {
    return this.#fast;
  }

  /** Returns the start time to pass to `endSyncRead`. */
  begin(): number {
    return this.#clock.elapsed();
  }

  /** Must also be called if the read failed. */
  end(begun: number): void {
    if (this.#clock.elapsed() - begun <= slowReadMs) return;
    this.#fast = false;
    this.#quickLeft = quickReadsNeeded;
  }

  /** Runs an asynchronous read, and records its latency if it succeeds. */
  async timed<T>(read: () => Promise<T>): Promise<T> {
    const begun = this.#clock.elapsed();
    const waves = 1 + Math.floor(this.#underWay / poolThreads);
    this.#underWay++;
    try {
      const result = await read();
      this.#note(this.#clock.elapsed() - begun < quickReadMs * waves);
      return result;
    } finally {
      this.#underWay--;
    }
  }

  #note(quick: boolean): void {
    if (this.#fast) return;
    this.#quickLeft = quick ? this.#quickLeft - 1 : quickReadsNeeded;
    if (this.#quickLeft <= 0) this.#fast = true;
  }
}
