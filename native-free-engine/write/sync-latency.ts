/** Times the WAL's syncs, to choose their thread and for a node's metrics. Not part of the public API. */

import type { Clock } from "../env/clock.ts";

/**
 * WAL syncs may run on the main thread while their average latency is below this limit. The thread
 * pool adds 25% to a 150 µs fdatasync, but a slow blocking sync would delay other requests.
 */
const fastSyncMs = 1;
/** Weight of the newest sample in the moving average. */
const sampleWeight = 0.2;

export interface SyncTimes {
  /** The time that the current sync has taken so far, or 0. */
  readonly runningMs: number;
  /** Receives the duration of each sync. */
  onSync: ((ms: number) => void) | undefined;
}

export class SyncLatencyMonitor implements SyncTimes {
  onSync: SyncTimes["onSync"];
  readonly #clock: Clock;
  /** Moving average of sync latency. It starts high, so the first syncs use the thread pool. */
  #averageMs = 2 * fastSyncMs;
  #startedAt: number | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get runningMs(): number {
    return this.#startedAt === undefined ? 0 : this.#clock.elapsed() - this.#startedAt;
  }

  isFast(): boolean {
    return this.#averageMs < fastSyncMs;
  }

  start(): void {
    this.#startedAt = this.#clock.elapsed();
  }

  finish(): void {
    const ms = this.runningMs;
    this.#startedAt = undefined;
    this.#averageMs += (ms - this.#averageMs) * sampleWeight;
    this.onSync?.(ms);
  }
}

/** Key of the method. A symbol keeps it out of the engine's public names. */
export const syncTimes = Symbol("syncTimes");

export interface HasSyncTimes {
  [syncTimes](): SyncTimes;
}

export function syncTimesOf(engine: object): SyncTimes {
  return (engine as HasSyncTimes)[syncTimes]();
}
