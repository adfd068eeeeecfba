/**
 * Latency histograms from hdr-histogram-js: three significant digits from 10 ns to one minute.
 * Reading the clock costs about 40 ns, so only one in 17 fast operations is timed. Concurrency
 * levels and batch sizes are powers of two, so an even interval would always skip the same request
 * loops and batch positions.
 */
import type { Histogram } from "hdr-histogram-js";
import { loadTool } from "./peers.ts";

export const latencySampleInterval = 17;

export interface Percentiles {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  readonly samples: number;
}

type HdrHistogramModule = typeof import("hdr-histogram-js");

const histogramUnitsPerMs = 100_000;
const highestMs = 60_000;

let library: HdrHistogramModule | undefined;

export const histogramPackage = "hdr-histogram-js";

export async function loadHistograms(): Promise<void> {
  library ??= await loadTool<HdrHistogramModule>(
    histogramPackage,
    () => import("hdr-histogram-js"),
  );
}

export class LatencyRecorder {
  readonly #histogram: Histogram;

  constructor() {
    if (library === undefined) throw new Error("await loadHistograms() before recording latencies");
    this.#histogram = library.build({
      lowestDiscernibleValue: 1,
      highestTrackableValue: highestMs * histogramUnitsPerMs,
      numberOfSignificantValueDigits: 3,
      bitBucketSize: 32,
      autoResize: true,
      useWebAssembly: false,
    });
  }

  record(ms: number): void {
    this.#histogram.recordValue(Math.max(1, Math.min(highestMs, ms) * histogramUnitsPerMs));
  }

  percentiles(): Percentiles {
    const at = (percentile: number): number =>
      this.#histogram.getValueAtPercentile(percentile) / histogramUnitsPerMs;
    return {
      p50Ms: at(50),
      p99Ms: at(99),
      p999Ms: at(99.9),
      maxMs: this.#histogram.maxValue / histogramUnitsPerMs,
      samples: this.#histogram.totalCount,
    };
  }
}
