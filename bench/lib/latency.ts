/** Latency histograms, with three significant digits from 1 ns to one minute. */
import { createHistogram } from "node:perf_hooks";

/**
 * Reading the clock costs about 40 ns, so only one in 17 fast operations is timed. Concurrency
 * levels and batch sizes are powers of two, so an even interval would always skip the same callers
 * and batch positions.
 */
export const latencySampleInterval = 17;

export interface Percentiles {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  readonly samples: number;
}

const nanosecondsMax = 60_000_000_000;

export class LatencyHistogram {
  readonly #histogram = createHistogram({ lowest: 1, highest: nanosecondsMax, figures: 3 });

  record(ms: number): void {
    // Record at least 1 ns. A measured duration can be 0, which the histogram rejects.
    this.#histogram.record(Math.max(1, Math.min(nanosecondsMax, Math.round(ms * 1e6))));
  }

  percentiles(): Percentiles {
    const at = (percentile: number): number => this.#histogram.percentile(percentile) / 1e6;
    const samples = this.#histogram.count;
    if (samples === 0) return { p50Ms: 0, p99Ms: 0, p999Ms: 0, maxMs: 0, samples };
    const maxMs = this.#histogram.max / 1e6;
    return { p50Ms: at(50), p99Ms: at(99), p999Ms: at(99.9), maxMs, samples };
  }
}
