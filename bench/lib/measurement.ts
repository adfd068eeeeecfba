/** Result types. A row holds one workload's measurements for every engine and round. */
import type { Percentiles } from "./latency.ts";

/** The parameters that identify a benchmark result. `bench compare` matches results by them. */
export interface RowKey {
  readonly workload: string;
  /** Number of concurrent request loops. */
  readonly callers: number;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
}

/**
 * The failure that a workload's writes survive: "os" means a process crash, and "power cut" means a
 * power loss. Read-only workloads use "read".
 */
export type DurabilityClass = "os" | "power cut" | "read";

export interface Measurement {
  /**
   * Operations per second, or entries per second for batches and scans. The measured time includes
   * `drainSeconds`.
   */
  readonly rate: number;
  readonly operations: number;
  readonly seconds: number;
  /** The part of `seconds` spent waiting for flushes and compactions after the last write. */
  readonly drainSeconds: number;
  /** Whether the time limit stopped the workload early. */
  readonly cutShort: boolean;
  readonly latency: Percentiles;
  readonly cpuSeconds: number;
  /** Peak resident memory. */
  readonly peakBytes: number;
  readonly diskBytes: number;
  readonly writtenBytes: number | undefined;
  /** Bytes written to disk per byte of user data. Undefined for read-only workloads. */
  readonly writeAmplification: number | undefined;
  /** Disk usage per byte of user data. Defined only for fill workloads. */
  readonly spaceAmplification: number | undefined;
  readonly details: Readonly<Record<string, number | string>> | undefined;
}

/** The value of `EngineRow.absent` for an unsupported operation. */
export const unsupportedReason = "has no such operation";

/** One engine's measurements of one workload, with one entry per round. */
export interface EngineRow {
  readonly engine: string;
  /** Set in cluster results, where it differs by store. Absent for servers that store nothing. */
  readonly durability?: DurabilityClass | undefined;
  /** Why the result is missing or invalid: `unsupportedReason` or an error message. */
  readonly absent: string | undefined;
  readonly rounds: readonly Measurement[];
}

export interface ReportRow extends RowKey {
  /** "mixed" means that the engines differ; see `EngineRow.durability`. */
  readonly durability: DurabilityClass | "mixed";
  /** Description of the workload. */
  readonly what: string;
  readonly engines: readonly EngineRow[];
}

export interface MedianAndRange {
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

export function medianAndRange(values: readonly number[]): MedianAndRange | undefined {
  if (values.length === 0) return undefined;
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle] ?? 0;
  const median = sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] ?? 0) + upper) / 2;
  return { median, min: sorted[0] ?? 0, max: sorted.at(-1) ?? 0 };
}

/** Formats a label such as "readrandom ×128". Shows the caller count only if it exceeds 1. */
export function rowLabel({ workload, callers }: RowKey): string {
  return callers <= 1 ? workload : `${workload} ×${callers}`;
}

export function sameRow(a: RowKey, b: RowKey): boolean {
  return (
    a.workload === b.workload &&
    a.callers === b.callers &&
    a.n === b.n &&
    a.valueBytes === b.valueBytes
  );
}
