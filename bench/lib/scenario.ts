/**
 * A scenario is a benchmark that reports named metrics, such as recovery time. In result files,
 * scenarios are called `scenes` and metrics `facts`.
 */
import type { ShapeName } from "./shapes.ts";

export interface ScenarioInput {
  /** Name of the benchmark scenario. */
  readonly scene: string;
  readonly engine: string;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** The data set of the `large`, `mixed` and `capacity` scenarios. */
  readonly shape?: ShapeName | undefined;
  /** The read workloads of the `growth` scenario (all if empty). */
  readonly selectedWorkloads: readonly string[];
  /** Time limit of each workload. */
  readonly secondsMax: number;
  /** Time between the load and the first read of the `large` scenario. */
  readonly pauseSeconds: number;
  /** An empty directory, or the database left by the previous phase. */
  readonly directory: string;
}

export interface BenchMetric {
  readonly engine: string;
  readonly name: string;
  readonly value: number;
  readonly unit: string;
  /** Set in a time series: the end of the interval that the value describes. */
  readonly atSeconds?: number;
  /** Target maximum or minimum. Only `cluster overload` prints and enforces it. */
  readonly goal?: { readonly most: number } | { readonly least: number };
}

export interface ScenarioReport {
  /** Name of the benchmark scenario. */
  readonly scene: string;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly shape?: ShapeName | undefined;
  /** One entry per metric, engine and round. */
  readonly facts: readonly BenchMetric[];
  /** Metrics over time: one entry per metric, engine, round and interval. */
  readonly series?: readonly BenchMetric[];
  readonly failures: readonly string[];
}

export type ScenarioPhase = (request: ScenarioInput) => Promise<BenchMetric[]>;
