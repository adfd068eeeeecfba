/** Computes request rates and latency quantiles from two reads of /metrics. */

import { commandTraits } from "../../core/commands.ts";

export const dataOperations: string[] = Object.values(commandTraits)
  .filter(({ access }) => access !== "admin")
  .flatMap(({ ops }) => ops);

/** One request counter or histogram bucket. Counters have a `code`, and buckets an `le`. */
interface Series {
  readonly labels: Readonly<Record<string, string | undefined>>;
  readonly value: number;
}

export interface Scrape {
  readonly time: number;
  readonly series: ReadonlyMap<string, Series>;
}

export interface Traffic {
  /** Requests per second. */
  readonly rate: number;
  /** Failed requests per second. */
  readonly errorRate: number;
  /** Latency in milliseconds; undefined if there were no requests. */
  readonly p50: number | undefined;
  readonly p99: number | undefined;
}

export function parseScrape(text: string, time: number): Scrape {
  const line = /^everwrite_(?:requests_total|request_duration_seconds_bucket)\{(.*)\} (\S+)$/gm;
  const series = new Map<string, Series>();
  for (const [, labelText = "", value] of text.matchAll(line)) {
    const pairs = [...labelText.matchAll(/(\w+)="([^"]*)"/g)].map((match) => match.slice(1));
    series.set(labelText, { labels: Object.fromEntries(pairs), value: Number(value) });
  }
  return { time, series };
}

/** True if a counter decreased, which means that the node restarted. */
export function hasCounterReset(before: Scrape, after: Scrape): boolean {
  return [...before.series].some(([id, { value }]) => (after.series.get(id)?.value ?? 0) < value);
}

/** Excludes admin requests by default, because the console's own polling is counted as admin. */
export function trafficBetween(
  before: Scrape,
  after: Scrape,
  operations = dataOperations,
): Traffic {
  let requests = 0;
  let errors = 0;
  const buckets = new Map<number, number>();
  for (const [id, { labels, value }] of after.series) {
    const { op = "", code, le } = labels;
    if (!operations.includes(op)) continue;
    const increase = value - (before.series.get(id)?.value ?? 0);
    if (le === undefined) {
      requests += increase;
      if (code !== "OK" && code !== "NOT_FOUND") errors += increase;
    } else {
      const boundMs = le === "+Inf" ? Infinity : Number(le) * 1000;
      buckets.set(boundMs, (buckets.get(boundMs) ?? 0) + increase);
    }
  }
  const seconds = (after.time - before.time) / 1000;
  return {
    rate: requests / seconds,
    errorRate: errors / seconds,
    p50: quantile(0.5, buckets),
    p99: quantile(0.99, buckets),
  };
}

/** Interpolates linearly in cumulative buckets, like Prometheus's `histogram_quantile`. */
function quantile(fraction: number, buckets: ReadonlyMap<number, number>): number | undefined {
  const rank = fraction * (buckets.get(Infinity) ?? 0);
  if (rank === 0) return undefined;
  let lower = { bound: 0, count: 0 };
  for (const [bound, count] of [...buckets].sort(([a], [b]) => a - b)) {
    if (bound === Infinity) break;
    if (count >= rank) {
      return lower.bound + ((bound - lower.bound) * (rank - lower.count)) / (count - lower.count);
    }
    lower = { bound, count };
  }
  return lower.bound;
}
