/** status: node states and replication health. */

import { setTimeout } from "node:timers/promises";
import type { ClusterError } from "../../src/errors.ts";
import type { NodeStatus, Status } from "../../src/index.ts";
import { isSettled, isWhole, remembered } from "../lib/cluster-health.ts";
import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { askNode, withClient } from "../lib/connection.ts";
import { exits } from "../lib/exit.ts";
import { table } from "../lib/table.ts";
import { count, duration, parseTimeout, plural } from "../lib/units.ts";

export const statusCommand: CommandSpec = {
  name: "status",
  summary: "show node states, pending hints and replica health; exit 9 if degraded",
  options: [
    flags.timeout,
    ["--wait <time>", "wait up to this time (30s, 10m) for complete, consistent replicas"],
  ],
  examples: ["kvctl -e localhost:7400 status --json", "kvctl -e localhost:7400 status --wait 10m"],
  run: status,
};

const lookMs = 500;
/** Errors to retry during --wait, because nodes may be starting or restarting. */
const passing: ReadonlySet<string> = new Set([
  "NO_ENDPOINT",
  "NOT_READY",
  "CONNECTION_LOST",
  "READ_TIMEOUT",
  "OVERLOADED",
]);

/** With --wait, exits 0 only once the replicas have converged, so it is safe to stop a node. */
async function status(invocation: Invocation): Promise<number> {
  const { wait } = invocation.options;
  const waits = typeof wait === "string";
  const giveUp = performance.now() + (waits ? parseTimeout(wait) : 0);
  let found = await look(invocation, giveUp, {});
  while (!isSettled(found) && performance.now() < giveUp) {
    await setTimeout(lookMs);
    found = await look(invocation, giveUp, remembered(found));
  }
  await invocation.output.result(contractOf(found), statusText(found));
  return (waits ? isSettled(found) : isWhole(found)) ? exits.ok : exits.partial;
}

/** Retries transient errors until the deadline. */
async function look(invocation: Invocation, giveUp: number, earlier: object): Promise<Status> {
  for (;;) {
    try {
      return await withClient(invocation, (client) =>
        askNode<Status>(invocation, client, "status", earlier),
      );
    } catch (error) {
      const isPassing = error instanceof Error && passing.has((error as ClusterError).code);
      if (!isPassing || performance.now() >= giveUp) throw error;
    }
    await setTimeout(lookMs);
  }
}

/** Returns the stable --json fields, omitting those used only for text output or polling. */
function contractOf(found: Status): object {
  const nodes = found.nodes.map(({ partitions: _owned, hints: _kept, ...node }) => node);
  const { timeLeftMs: _left, staged: _staged, differing: _differing, ...promised } = found;
  return { ...promised, nodes };
}

export function statusText(found: Status): string {
  const { clusterId, epoch, n, r, w, nodes } = found;
  const live = nodes.filter((node) => node.live).length;
  const head =
    `cluster ${clusterId.slice(0, 8)}  epoch ${epoch}  n=${n} r=${r} w=${w}  ` +
    `${live} of ${plural(nodes.length, "node")} live\n`;
  const owned = nodes.reduce((total, { partitions }) => total + partitions, 0);
  const rows = nodes.map((node) => [
    String(node.id),
    node.address,
    stateOf(node),
    node.dc,
    node.rack,
    String(node.weight),
    owned === 0 ? "-" : `${((100 * node.partitions) / owned).toFixed(1)}%`,
    count(node.hints),
    // Nodes of release 0.1.0 answer `status` without versions.
    node.version ?? "-",
  ]);
  const heads = [
    "id",
    "address",
    "state",
    "dc",
    "rack",
    "weight",
    "owns",
    "pending hints",
    "version",
  ];
  return `${head}${table(heads, rows)}${concerns(found)
    .map((line) => `${line}\n`)
    .join("")}`;
}

function stateOf({ live, state, diskFull, hasForgottenVotes }: NodeStatus): string {
  if (!live) return "DOWN";
  if (diskFull) return "FULL";
  if (hasForgottenVotes) return "up, no vote";
  return state === "member" ? "up" : state;
}

function concerns(found: Status): string[] {
  const lines: string[] = [];
  const { underReplicated, hintsPending, rebuilding, rootsAgree, n } = found;
  const { transfers, timeLeftMs, staged, nodes, membershipLock } = found;
  const full = nodes.filter(({ diskFull }) => diskFull).map(({ id }) => id);
  if (full.length > 0) {
    const whose = full.length === 1 ? "node" : "nodes";
    lines.push(`! disk full on ${whose} ${full.join(", ")}: only reads and deletes are accepted`);
  }
  if (underReplicated > 0) {
    lines.push(`! ${plural(underReplicated, "partition")} with fewer than ${n} live owners`);
  }
  if (nodes.some(({ protocol }) => (protocol ?? 0) > found.clusterProtocol)) {
    const until = "until every member is up and upgraded";
    lines.push(
      `  upgrade in progress: the cluster uses protocol ${found.clusterProtocol} ${until}`,
    );
  }
  if (hintsPending === 1) lines.push("! 1 hint pending delivery");
  if (hintsPending > 1) lines.push(`! ${count(hintsPending)} hints pending delivery`);
  if (transfers > 0) lines.push(`  ${plural(transfers, "partition")} moving to new owners`);
  if (membershipLock !== null) {
    lines.push(
      "! membership changes are blocked: no voter quorum; reads and writes do not need one",
    );
    lines.push(`  ${membershipLock}`);
  }
  if (staged > 0) lines.push(`  ${plural(staged, "change")} staged; see kvctl plan`);
  if (rebuilding > 0) {
    const left = timeLeftMs === null ? "" : `, about ${duration(timeLeftMs)} left`;
    lines.push(`! ${plural(rebuilding, "replica")} rebuilding${left}`);
  }
  lines.push(rootsAgree ? "  all replicas agree" : "  replicas have not converged yet");
  return lines;
}
