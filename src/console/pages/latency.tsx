/** The Latency page: request rate, errors and latency of the cluster or of one node. */

import { Loading, Notice } from "../components/feedback.tsx";
import { NodeName } from "../components/node.tsx";
import { type Column, Table } from "../components/table.tsx";
import { TrafficCharts } from "../components/traffic-charts.tsx";
import type { Status } from "../model/api.ts";
import { formatDuration, formatKnown, formatNumber } from "../model/format.ts";
import { alignSamples, type History } from "../model/history.ts";
import { navigate, type Route } from "../model/route.ts";
import { dataOperations, type Traffic, trafficOf } from "../model/traffic.ts";

const titles = { rate: "Requests/s", errorRate: "Errors/s", p50: "p50 (ms)", p99: "p99 (ms)" };
const fields = ["rate", "errorRate", "p50", "p99"] as const;
const trafficColumns: Column<Traffic>[] = fields.map((field) => ({
  title: titles[field],
  isNumber: true,
  cell: (traffic) => formatKnown(traffic[field], formatNumber),
}));

export function Latency({
  route,
  history,
  status,
}: {
  route: Route;
  history: History;
  status: Status;
}) {
  // The URL may name a node that has left.
  const selected = [...history.samples.keys()].find((id) => `${id}` === route.node);
  const instants = alignSamples(history, selected);
  const nodes = [...history.samples].sort(([a], [b]) => a - b);
  const shown = nodes.flatMap(([id, samples]) => ((selected ?? id) === id ? [samples] : []));
  const spanMs = Math.max(0, ...nodes.map(([, all]) => history.time - (all[0]?.time ?? Infinity)));
  if (spanMs === 0) return <Loading>Collecting the first samples…</Loading>;
  return (
    <>
      <header class="row spread">
        <div>
          <h1>Latency</h1>
          <p class="muted">Client requests, counted at the node that received them</p>
        </div>
        <select
          aria-label="Nodes"
          value={selected ?? ""}
          onChange={(event) => navigate({ ...route, node: event.currentTarget.value })}
        >
          <option value="">All nodes</option>
          {nodes.map(([id]) => (
            <option key={id} value={id}>
              Node {id}
            </option>
          ))}
        </select>
      </header>
      <MissingNodes history={history} status={status} />
      {trafficOf(shown).rate === 0 && <Notice tone="info">There were no recent requests.</Notice>}
      <TrafficCharts instants={instants} fields={fields} />
      <div class="charts">
        <section class="card">
          <h2>By operation, last {formatDuration(spanMs)}</h2>
          <Table<Traffic & { name: string }>
            columns={[{ title: "Operation", cell: ({ name }) => name }, ...trafficColumns]}
            rows={dataOperations.map((name) => ({ name, ...trafficOf(shown, name) }))}
            keyOf={({ name }) => name}
          />
        </section>
        <section class="card">
          <h2>By node, last {formatDuration(spanMs)}</h2>
          <Table<Traffic & { id: number }>
            columns={[{ title: "Node", cell: ({ id }) => <NodeName id={id} /> }, ...trafficColumns]}
            rows={nodes.map(([id, samples]) => ({ id, ...trafficOf([samples]) }))}
            keyOf={({ id }) => id}
          />
        </section>
      </div>
    </>
  );
}

/** Warns if the charts omit live nodes. */
export function MissingNodes({ history, status }: { history: History; status: Status }) {
  const missing = status.nodes.filter(({ id, live }) => live && !history.reporting.includes(id));
  if (missing.length === 0) return null;
  const ids = missing.map(({ id }) => id).join(", ");
  return (
    <Notice
      tone="info"
      steps={[
        'If this lasts, run "kvctl status", and check the process and the log of each such node.',
      ]}
    >
      The charts and events omit {missing.length === 1 ? "node" : "nodes"} {ids}, which did not
      answer.
    </Notice>
  );
}
