/** Exposes metrics through a private prom-client registry. The global registry is not used. */
import type { Gauge } from "prom-client";
import type { Metric } from "./metric.ts";

export const metricsContentType = "text/plain; version=0.0.4; charset=utf-8";

export interface MetricsRegistry {
  /** Collects all metrics and returns them in the Prometheus text format. */
  metrics(): Promise<string>;
}

export async function createRegistry(metrics: readonly Metric[]): Promise<MetricsRegistry> {
  const { Registry } = await import("prom-client");
  const registry = new Registry();
  for (const { name, help, type, collect } of metrics) {
    const get = async () => {
      const collected = await collect();
      const values = typeof collected === "number" ? [{ value: collected }] : collected;
      return { name, help, type, values };
    };
    // prom-client's Counter and Histogram cannot be set to totals that were counted elsewhere.
    // The registry needs only `name` and `get`, as in its own `AggregatorRegistry.aggregate`.
    registry.registerMetric({ name, get } as unknown as Gauge);
  }
  return registry;
}
