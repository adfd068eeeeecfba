/** Keeps a histogram of the WAL's fsync times, and warns of a slow fsync, also while it runs. */
import { performance } from "../../../native-free-engine/base/real-timers.ts";
import type { SyncTimes } from "../../../native-free-engine/online-repair.ts";
import { type Log, throttleLog } from "../logging/log.ts";
import { gauge, type Metric, type Sample } from "./metric.ts";

const slowSyncMs = 1_000;
/** A slow fsync is reported for this long, so that a scrape every 5 s sees it. */
const reportMs = 5_000;
const boundsMs = [0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 10_000, Infinity];
const histogramName = "everwrite_fsync_duration_seconds";

export class SyncMonitor {
  readonly #times: SyncTimes;
  readonly #warn: (fields: { readonly ms: number; readonly finished: boolean }) => void;
  readonly #counts = boundsMs.map(() => 0);
  #totalMs = 0;
  #slowAt = Number.NEGATIVE_INFINITY;

  constructor(times: SyncTimes, log: Log) {
    this.#times = times;
    this.#warn = throttleLog((fields) => log.warn("disk.slow-sync", fields));
    times.onSync = (ms) => this.#record(ms);
  }

  get isSlow(): boolean {
    return this.#times.runningMs > slowSyncMs || performance.now() - this.#slowAt < reportMs;
  }

  get count(): number {
    return this.#counts.reduce((sum, count) => sum + count);
  }

  checkRunningSync(): void {
    const { runningMs } = this.#times;
    if (runningMs > slowSyncMs) this.#warn({ ms: Math.round(runningMs), finished: false });
  }

  metrics(): Metric[] {
    const help =
      "Duration of each finished fsync of the write-ahead log, including the wait for the event loop.";
    return [
      { name: histogramName, help, type: "histogram", collect: () => this.#samples() },
      gauge(
        "everwrite_fsync_running_seconds",
        "Time that the running fsync of the write-ahead log has taken so far, or 0 if none is running.",
        () => this.#times.runningMs / 1000,
      ),
    ];
  }

  #record(ms: number): void {
    this.#counts[boundsMs.findIndex((bound) => ms <= bound)]! += 1;
    this.#totalMs += ms;
    if (ms <= slowSyncMs) return;
    this.#slowAt = performance.now();
    this.#warn({ ms: Math.round(ms), finished: true });
  }

  #samples(): Sample[] {
    let count = 0;
    const buckets = boundsMs.map((bound, i) => {
      count += this.#counts[i]!;
      const le = bound === Infinity ? "+Inf" : bound / 1000;
      return { metricName: `${histogramName}_bucket`, labels: { le }, value: count };
    });
    return [
      ...buckets,
      { metricName: `${histogramName}_sum`, value: this.#totalMs / 1000 },
      { metricName: `${histogramName}_count`, value: count },
    ];
  }
}
