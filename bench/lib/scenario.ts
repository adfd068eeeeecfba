/**
 * A scenario is a benchmark that reports named metrics, such as recovery time. In result files,
 * scenarios are called `scenes` and metrics `facts`.
 */
export interface SceneRequest {
  readonly scene: string;
  readonly engine: string;
  readonly n: number;
  readonly valueBytes: number;
  /** An empty directory, or the database left by the previous phase. */
  readonly directory: string;
}

export interface Fact {
  readonly engine: string;
  readonly name: string;
  readonly value: number;
  readonly unit: string;
  /** Kept for compatibility of result files. Goals are neither printed nor enforced. */
  readonly goal?: { readonly most: number } | { readonly least: number };
}

export interface SceneResult {
  readonly scene: string;
  readonly n: number;
  readonly valueBytes: number;
  /** One entry per metric, engine and round. */
  readonly facts: readonly Fact[];
  readonly failures: readonly string[];
}

export type Scene = (request: SceneRequest) => Promise<Fact[]>;

export function meets({ value, goal }: Fact): boolean | undefined {
  if (goal === undefined) return undefined;
  return "most" in goal ? value <= goal.most : value >= goal.least;
}
