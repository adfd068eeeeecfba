/**
 * Estimates the duration and disk usage of a run from rough rates for a small machine.
 * `BenchProgress` corrects the duration as steps complete.
 */
import { keyBytes } from "../lib/keys.ts";
import type { Operation, Workload } from "../lib/workloads.ts";

export interface Shape {
  readonly n: number;
  readonly valueBytes: number;
}

/** Operations per second of a typical engine. Batches and scans count entries. */
const rates: Readonly<Record<Operation, number>> = {
  batch: 200_000,
  put: 50_000,
  putDurable: 4_000,
  delete: 60_000,
  mix: 50_000,
  get: 120_000,
  getSync: 300_000,
  getMany: 200_000,
  missing: 200_000,
  scan: 500_000,
  seek: 20_000,
};
const writtenBytesPerSecond = 60e6;
const readBytesPerSecond = 300e6;
const processSeconds = 0.4;
/** The pause after loading, plus the time to detect that the engine is idle. */
const restSeconds = 1.3;
/** A compaction or a checkpoint may hold two copies for a while, and LMDB's pages are half full. */
const diskFactor = 3;

export function loadSeconds({ n, valueBytes }: Shape): number {
  const bytes = n * (keyBytes + valueBytes);
  return n / rates.batch + bytes / writtenBytesPerSecond;
}

function rowSeconds(
  { operation, share, durability, mix }: Workload,
  { n, valueBytes }: Shape,
  secondsMax: number,
): number {
  const entries = n * share;
  const throughput = durability === "read" ? readBytesPerSecond : writtenBytesPerSecond;
  // A short scan costs about as much as 25 point operations.
  const perOperation = mix !== undefined && mix.scan > 50 ? 25 : 1;
  const seconds = (entries * perOperation) / rates[operation] + (entries * valueBytes) / throughput;
  return Math.min(operation === "scan" ? Number.POSITIVE_INFINITY : secondsMax, seconds);
}

export interface PlanLimits {
  readonly secondsMax: number;
  /** Whether the plan loads the database first. */
  readonly loads: boolean;
  /** The engine's speed as a multiple of `rates`. */
  readonly speed: number;
}

export function planSeconds(
  rows: readonly Workload[],
  shape: Shape,
  { secondsMax, loads, speed }: PlanLimits,
): number {
  const loading = loads ? restSeconds + loadSeconds(shape) / speed : 0;
  const each = rows.map((row) => rowSeconds(row, shape, secondsMax * speed) / speed);
  return processSeconds + loading + each.reduce((sum, seconds) => sum + seconds, 0);
}

/** Only one database exists at a time, so the largest data set determines the result. */
export function diskBytesAtMost(shapes: readonly Shape[]): number {
  const sizes = shapes.map(({ n, valueBytes }) => n * (keyBytes + valueBytes));
  // Allow for fixed overhead: an empty RocksDB database takes 74 MiB.
  return 100e6 + diskFactor * Math.max(0, ...sizes);
}
