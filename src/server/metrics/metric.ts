/** Metric definitions. They store no values: `collect` reads the current ones at scrape time. */

export interface Sample {
  readonly value: number;
  readonly labels?: Readonly<Record<string, string | number>>;
  /** Replaces the metric's name, for a histogram's `_bucket`, `_sum` and `_count` series. */
  readonly metricName?: string;
}

export interface Metric {
  readonly name: string;
  readonly help: string;
  readonly type: "counter" | "gauge" | "histogram";
  /** Returns one value without labels, or any number of samples. */
  collect(): number | Promise<number> | readonly Sample[];
}

export function counter(name: string, help: string, collect: Metric["collect"]): Metric {
  return { name, help, type: "counter", collect };
}

export function gauge(name: string, help: string, collect: Metric["collect"]): Metric {
  return { name, help, type: "gauge", collect };
}
