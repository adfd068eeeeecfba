/**
 * A scenario is a benchmark that reports named metrics, such as recovery time. In result files,
 * scenarios are called `scenes` and metrics `facts`.
 */
export interface ScenarioInput {
  /** Name of the benchmark scenario. */
  readonly scene: string;
  readonly engine: string;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** The read workloads of the `growth` scenario (all if empty), and the time limit of each. */
  readonly selectedWorkloads: readonly string[];
  readonly secondsMax: number;
  /** An empty directory, or the database left by the previous phase. */
  readonly directory: string;
}

export interface BenchMetric {
  readonly engine: string;
  readonly name: string;
  readonly value: number;
  readonly unit: string;
  /** Target maximum or minimum. Saved for result file compatibility; never printed or enforced. */
  readonly goal?: { readonly most: number } | { readonly least: number };
}

export interface ScenarioReport {
  /** Name of the benchmark scenario. */
  readonly scene: string;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** One entry per metric, engine and round. */
  readonly facts: readonly BenchMetric[];
  readonly failures: readonly string[];
}

export type ScenarioPhase = (request: ScenarioInput) => Promise<BenchMetric[]>;
