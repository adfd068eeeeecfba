/** The Latency page: request rate, errors and latency of the node that serves the console. */
import { Chart } from "../components/chart.tsx";
import { Loading, Notice } from "../components/feedback.tsx";
import { formatDuration, formatNumber } from "../model/format.ts";
import { dataOperations, type Scrape, type Traffic, trafficBetween } from "../model/traffic.ts";

const columns = [
  ["rate", "Requests/s"],
  ["errorRate", "Errors/s"],
  ["p50", "p50 (ms)"],
  ["p99", "p99 (ms)"],
] as const;

export function Latency({ scrapes }: { scrapes: readonly Scrape[] }) {
  const [first, ...later] = scrapes;
  const last = later.at(-1);
  if (!first || !last) return <Loading>Collecting the first samples…</Loading>;
  const samples = later.map((scrape, i) => ({
    time: scrape.time,
    ...trafficBetween(scrapes[i]!, scrape),
  }));
  const points = (field: keyof Traffic) =>
    samples.map((sample) => [sample.time, sample[field]] as const);
  return (
    <>
      <header>
        <h1>Latency</h1>
        <p class="muted">Reads, writes and scans received by {location.host}</p>
      </header>
      {samples.every(({ rate }) => rate === 0) && (
        <Notice tone="info">This node has received no recent data requests.</Notice>
      )}
      <div class="charts">
        <Chart title="Requests" caption="All protocols" unit="/s" points={points("rate")} />
        <Chart
          title="Errors"
          caption="Excludes absent keys"
          unit="/s"
          tone="danger"
          points={points("errorRate")}
        />
        <Chart title="p50" caption="Median latency" unit="ms" points={points("p50")} />
        <Chart title="p99" caption="99th percentile latency" unit="ms" points={points("p99")} />
      </div>
      <section class="card">
        <h2>By operation, last {formatDuration(last.time - first.time)}</h2>
        <div class="scroll">
          <table>
            <thead>
              <tr>
                <th>Operation</th>
                {columns.map(([field, title]) => (
                  <th key={field} class="number">
                    {title}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {dataOperations.map((operation) => {
                const traffic = trafficBetween(first, last, [operation]);
                return (
                  <tr key={operation}>
                    <td>{operation}</td>
                    {columns.map(([field]) => (
                      <td key={field} class="number">
                        {traffic[field] === undefined ? "–" : formatNumber(traffic[field])}
                      </td>
                    ))}
                  </tr>
                );
              })}
            </tbody>
          </table>
        </div>
      </section>
    </>
  );
}
