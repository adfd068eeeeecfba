/** The charts of request rates and latency. */
import { type Instant, pointsOf } from "../model/history.ts";
import { type Traffic, trafficOf } from "../model/traffic.ts";
import { Chart } from "./chart.tsx";

const rate = { unit: "/s", axis: "requests/s" };
const latency = { unit: "ms", axis: "ms", topMin: 0.1 };
const charts = {
  rate: { ...rate, title: "Requests", caption: "Reads, writes and scans" },
  errorRate: { ...rate, title: "Errors", caption: "Excludes absent keys", tone: "danger" },
  p50: { ...latency, title: "p50", caption: "Median latency" },
  p99: { ...latency, title: "p99", caption: "99th percentile latency" },
} as const;

export function TrafficCharts(props: {
  instants: readonly Instant[];
  fields: readonly (keyof Traffic)[];
}) {
  return (
    <div class="charts">
      {props.fields.map((field) => (
        <Chart
          key={field}
          {...charts[field]}
          points={pointsOf(props.instants, (all) => trafficOf(all.map((one) => [one]))[field])}
        />
      ))}
    </div>
  );
}
