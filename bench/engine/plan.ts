/** Input and output of the child process that benchmarks an engine. Both are sent as JSON. */
import type { Measurement, RowKey } from "../lib/measurement.ts";
import type { PlanKind } from "../lib/workloads.ts";

/** The workloads that one process runs on one database in one round. */
export interface EnginePlan {
  readonly kind: PlanKind;
  readonly engine: string;
  readonly round: number;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly secondsMax: number;
  /** If set, workloads start this long after the load, even if compactions are still running. */
  readonly pauseSeconds: number | undefined;
  /** An empty directory for the database. The parent removes it. */
  readonly directory: string;
  /** Workloads in execution order. A plan that fills an empty database has only one workload. */
  readonly rows: readonly { readonly workload: string; readonly callers: number }[];
}

/**
 * The result of one workload. The child process sends each result immediately, so that a later
 * crash loses no results.
 */
export interface RowResult extends RowKey {
  readonly kind: "row";
  readonly engine: string;
  readonly measurement: Measurement | undefined;
  readonly failure?: string;
}
