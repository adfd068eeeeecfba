/** Result types. A row holds one workload's measurements for every engine and round. */
import type { Percentiles } from "./latency.ts";

/** A workload at one concurrency level. */
export interface RowLoad {
  readonly workload: string;
  /** Number of concurrent request loops, or 0 for a load at a fixed rate. */
  readonly callers: number;
}

export interface Dataset {
  /** Number of keys. */
  readonly n: number;
  readonly valueBytes: number;
}

/** The parameters that identify a benchmark result. `bench compare` matches results by them. */
export interface RowKey extends RowLoad, Dataset {}

export interface Measurement {
  /** Operations per second, or entries per second for batches and scans. */
  readonly rate: number;
  readonly operations: number;
  readonly seconds: number;
  /** Whether the time limit stopped the workload early. */
  readonly cutShort?: boolean;
  readonly latency: Percentiles;
  /** The resources that the workload used, by their heading in the table of costs. */
  readonly costs: Readonly<Record<string, number | undefined>>;
  /** The engine's own statistics. Only the result file has them. */
  readonly details?: Readonly<Record<string, number | string>> | undefined;
}

/** The value of `EngineRow.absent` for an unsupported operation. */
export const unsupportedReason = "has no such operation";

/** One engine's or store's measurements of one workload, with one entry per round. */
export interface EngineRow {
  readonly engine: string;
  /** Why the result is missing or invalid: `unsupportedReason` or an error message. */
  readonly absent: string | undefined;
  readonly rounds: readonly Measurement[];
}

export interface ReportRow extends RowKey {
  readonly engines: readonly EngineRow[];
}

/** Formats a label such as "readrandom ×128". Shows the caller count only if it exceeds 1. */
export function rowLabel({ workload, callers }: RowLoad): string {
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
