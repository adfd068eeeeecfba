/** The Overview page: health, the ring, hints, transfers and nodes. */
import { useState } from "preact/hooks";
import { Chart } from "../components/chart.tsx";
import { Field } from "../components/controls.tsx";
import { Notice } from "../components/feedback.tsx";
import { NodeName, NodeState } from "../components/node.tsx";
import { Owners, Ring } from "../components/ring.tsx";
import type { KeyName } from "../model/api.ts";
import { formatNumber, plural } from "../model/format.ts";
import { describeHealth } from "../model/health.ts";
import type { ClusterHistory } from "../model/polling.ts";

export function Overview({
  cluster,
  initialKey,
}: {
  cluster: ClusterHistory;
  initialKey: KeyName;
}) {
  const { status, ring, history } = cluster;
  const { clusterId, epoch, n, r, w } = status;
  const { tone, sentence } = describeHealth(status);
  const [selected, setSelected] = useState(initialKey);
  return (
    <>
      <header>
        <h1 class={`dot ${tone}`}>{sentence}</h1>
        <p class="muted">{`Cluster ${clusterId.slice(0, 8)} · epoch ${epoch} · n=${n}, r=${r}, w=${w}`}</p>
      </header>
      {status.membershipLock && <Notice tone="warning">{status.membershipLock}</Notice>}
      {ring.staged.length > 0 && (
        <Notice tone="info">
          {plural(ring.staged.length, "membership change")} staged. Review with{" "}
          <code>kvctl plan</code>.
        </Notice>
      )}
      <div class="overview">
        <section class="card">
          <header>
            <h2>Ring</h2>
            <p class="muted">One band per replica, coloured by owner</p>
          </header>
          <Ring cluster={cluster} selected={selected} />
          <p class="row legend muted">
            <span class="dot warning">Under-replicated</span>
            <span class="dot neutral">Moving</span>
            <span class="dot down">Owner down</span>
          </p>
          <div class="row">
            <Field
              label="Locate a key"
              placeholder="user:42"
              value={selected.key}
              onChange={(key) => setSelected({ ...selected, key })}
            />
            <Field
              label="Bucket"
              placeholder="(default)"
              value={selected.bucket}
              onChange={(bucket) => setSelected({ ...selected, bucket })}
            />
          </div>
          <Owners cluster={cluster} selected={selected} />
        </section>
        <div class="stack">
          <NodeTable cluster={cluster} />
          <div class="charts grow">
            <Chart
              title="Hints"
              caption="Writes awaiting handoff"
              tone="warning"
              points={history.map(({ time, hints }) => [time, hints])}
            />
            <Chart
              title="Transfers"
              caption="Partitions changing owners"
              points={history.map(({ time, transfers }) => [time, transfers])}
            />
          </div>
        </div>
      </div>
    </>
  );
}

function NodeTable({ cluster: { status, ring } }: { cluster: ClusterHistory }) {
  const ownedBy = (id: number) => ring.owners.filter((owners) => owners.includes(id)).length;
  return (
    <section class="card">
      <h2>Nodes</h2>
      <div class="scroll">
        <table>
          <thead>
            <tr>
              <th>Node</th>
              <th>State</th>
              <th>Address</th>
              <th>Location</th>
              <th>Version</th>
              <th class="number">Partitions</th>
              <th class="number">Weight</th>
            </tr>
          </thead>
          <tbody>
            {status.nodes.map((node) => (
              <tr key={node.id}>
                <td>
                  <NodeName id={node.id} />
                </td>
                <td>
                  <NodeState node={node} />
                </td>
                <td>
                  <code>{node.address}</code>
                </td>
                <td>{[node.dc, node.rack].filter(Boolean).join(" / ")}</td>
                <td>{node.version ?? "–"}</td>
                <td class="number">{formatNumber(ownedBy(node.id))}</td>
                <td class="number">{node.weight}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}
