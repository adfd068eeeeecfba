/**
 * Estimates the duration and disk usage of a run. The estimates assume the throughput of a small
 * machine. `BenchProgress` corrects the duration as steps complete.
 */
import { keyBytes } from "../lib/keys.ts";
import type { ShapeName } from "../lib/shapes.ts";
import type { Workload, WorkloadOperation } from "../lib/workloads.ts";

export interface DatasetSize {
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** Set for a data set of lib/shapes.ts. */
  readonly shape?: ShapeName;
}

/** Operations per second of a typical engine. For batches and scans, entries per second. */
const typicalRates: Readonly<Record<WorkloadOperation, number>> = {
  batch: 200_000,
  put: 50_000,
  putDurable: 4_000,
  delete: 60_000,
  queue: 10_000,
  mix: 50_000,
  get: 120_000,
  getSync: 300_000,
  getMany: 200_000,
  missing: 200_000,
  missingPastEnd: 200_000,
  scan: 500_000,
  seek: 20_000,
  seekMissing: 20_000,
};
const writtenBytesPerSecond = 60e6;
const readBytesPerSecond = 300e6;
const processStartupSeconds = 0.4;
/** The pause after loading, plus the time to detect that the engine is idle. */
const pauseSeconds = 1.3;
/**
 * Estimated peak disk usage as a multiple of the data size. A compaction or checkpoint may briefly
 * store the data twice, and LMDB's pages are half full.
 */
const diskFactor = 3;

export function estimateLoadSeconds({ n, valueBytes }: DatasetSize): number {
  const bytes = n * (keyBytes + valueBytes);
  return n / typicalRates.batch + bytes / writtenBytesPerSecond;
}

function estimateWorkloadSeconds(
  { operation, share, durability, mix }: Workload,
  { n, valueBytes }: DatasetSize,
  secondsMax: number,
): number {
  const entries = n * share;
  const throughput = durability === "read" ? readBytesPerSecond : writtenBytesPerSecond;
  // In a scan-heavy mix (YCSB E), one operation costs about as much as 25 point operations.
  const perOperation = mix !== undefined && mix.scan > 50 ? 25 : 1;
  const seconds =
    (entries * perOperation) / typicalRates[operation] + (entries * valueBytes) / throughput;
  return Math.min(operation === "scan" ? Number.POSITIVE_INFINITY : secondsMax, seconds);
}

export interface DurationEstimateOptions {
  readonly secondsMax: number;
  /** Whether the database is filled with data before the workloads run. */
  readonly preloads: boolean;
  /** The engine's throughput as a multiple of a typical engine's: 2 means twice as fast. */
  readonly relativeSpeed: number;
}

export function estimatePlanSeconds(
  rows: readonly Workload[],
  dataset: DatasetSize,
  { secondsMax, preloads, relativeSpeed }: DurationEstimateOptions,
): number {
  const loading = preloads ? pauseSeconds + estimateLoadSeconds(dataset) / relativeSpeed : 0;
  const durations = rows.map(
    (row) => estimateWorkloadSeconds(row, dataset, secondsMax * relativeSpeed) / relativeSpeed,
  );
  return processStartupSeconds + loading + durations.reduce((sum, seconds) => sum + seconds, 0);
}

/** Estimates peak disk usage from the largest data set. Only one database exists at a time. */
export function estimateDiskBytes(datasets: readonly DatasetSize[]): number {
  const sizes = datasets.map(({ n, valueBytes }) => n * (keyBytes + valueBytes));
  // Allow for fixed overhead: an empty RocksDB database takes 74 MiB.
  return 100e6 + diskFactor * Math.max(0, ...sizes);
}
