/** status: node states and replication health. */

import { setTimeout } from "node:timers/promises";
import { certificateWarningMs, skewMsMax } from "../../src/core/base/limits.ts";
import type { ClusterError } from "../../src/errors.ts";
import type { NodeStatus, Status } from "../../src/index.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { warn } from "../cli/output.ts";
import { formatTable } from "../cli/table.ts";
import { count, duration, parseTimeout, plural, size } from "../cli/units.ts";
import { isConverged, isHealthy, needsRelay, nextPollArgs } from "../cluster/cluster-health.ts";
import { sendAdminRequest, withClient } from "../cluster/connection.ts";
import { damageLines } from "../cluster/damage-text.ts";
import { unmergedLines } from "../cluster/unmerged-text.ts";
import { formatKnown } from "../cluster/usage-text.ts";

export const statusCommand: CommandSpec = {
  name: "status",
  usesLocalNode: "always",
  onlyReads: () => true,
  summary: "show node states, key counts, pending hints and replica health; exit 9 if degraded",
  options: [
    flags.timeout,
    [
      "--wait <time>",
      "wait up to this time (30s, 10m) for connected nodes and consistent replicas",
    ],
  ],
  examples: ["kvctl -e localhost:7400 status --json", "kvctl -e localhost:7400 status --wait 10m"],
  run: status,
};

const pollIntervalMs = 500;
/** Errors to retry during --wait, because nodes may be starting or restarting. */
const transientCodes: ReadonlySet<string> = new Set([
  "NO_ENDPOINT",
  "NOT_READY",
  "CLOSED",
  "CONNECTION_LOST",
  "READ_TIMEOUT",
  "OVERLOADED",
]);

/** Prints the status. With --wait, exit code 0 means that all replicas have converged. */
async function status(invocation: Invocation): Promise<number> {
  const { wait } = invocation.options;
  const waits = typeof wait === "string";
  const deadline = performance.now() + (waits ? parseTimeout(wait) : 0);
  let cluster = await fetchStatus(invocation, deadline, {});
  while (!isConverged(cluster) && performance.now() < deadline) {
    await setTimeout(pollIntervalMs);
    cluster = await fetchStatus(invocation, deadline, nextPollArgs(cluster));
  }
  const { statusJson } = await import("../../src/calls/status-json.ts");
  const copies = isLocalDatabase(invocation, cluster) ? "  this directory is the only copy\n" : "";
  await invocation.output.result(statusJson(cluster), statusText(cluster) + copies);
  for (const report of cluster.discardedValues ?? [])
    warn(invocation.output, discardedValuesWarning(report));
  for (const { message, remedy } of cluster.largePartitions ?? [])
    warn(invocation.output, { code: "LARGE_PARTITION", message: `${message}; ${remedy}` });
  for (const { bucket, message: problem, remedy } of cluster.reservedBuckets ?? []) {
    const message = `${problem}; the cluster stays at protocol ${cluster.clusterProtocol}; ${remedy}`;
    warn(invocation.output, { code: "BUCKET_NAME_RESERVED", message, buckets: [bucket] });
  }
  const isOk = waits ? isConverged(cluster) : isHealthy(cluster) && !hasWarning(cluster);
  return isOk ? exitCodes.ok : exitCodes.partial;
}

function isLocalDatabase({ isLocalNode }: Invocation, { nodes }: Status): boolean {
  return isLocalNode === true && nodes.length === 1;
}

function discardedValuesWarning(
  report: NonNullable<Status["discardedValues"]>[number],
): Parameters<typeof warn>[1] {
  const { node, bucket, keys, isComplete, exportPath } = report;
  const cause = `bucket ${JSON.stringify(bucket)} became consistent while node ${node} was unreachable`;
  const loss = `discarded that node's values of ${isComplete ? "" : "over "}${plural(keys, "key")}`;
  const remedy =
    exportPath === undefined
      ? "the node could not save them, and its log says why"
      : `to recover ${isComplete ? "them" : `${count(keys)} of them`}, run "kvctl import ${exportPath} --bucket NAME" on that node, with the name of an unused bucket`;
  return {
    code: "VALUES_DISCARDED",
    message: `${cause}, and ${loss}; ${remedy}`,
    buckets: [bucket],
  };
}

function hasWarning(cluster: Status): boolean {
  const { nodes, healthIssues, discardedValues = [], largePartitions = [] } = cluster;
  if (discardedValues.length > 0 || largePartitions.length > 0) return true;
  if (cluster.reservedBuckets !== undefined) return true;
  return nodes.some(isSkewed) || healthIssues.some(({ severity }) => severity === "warning");
}

/** Fetches the cluster status. Retries after transient errors until the deadline. */
async function fetchStatus(
  invocation: Invocation,
  deadline: number,
  args: object,
): Promise<Status> {
  for (;;) {
    try {
      const cluster = await withClient(invocation, (client) =>
        sendAdminRequest(invocation, client, "status", { ...args, skipSlowNodes: true }),
      );
      // Such a database has n = 3 only so that it can grow, and has no replicas to compare.
      if (!isLocalDatabase(invocation, cluster)) return cluster;
      return { ...cluster, underReplicated: 0, rootsAgree: true };
    } catch (error) {
      const isTransient =
        error instanceof Error && transientCodes.has((error as ClusterError).code);
      if (!isTransient || performance.now() >= deadline) throw error;
    }
    await setTimeout(pollIntervalMs);
  }
}

export function statusText(cluster: Status): string {
  const { clusterId, epoch, n, r, w, nodes } = cluster;
  const live = nodes.filter((node) => node.live).length;
  const head =
    `cluster ${clusterId.slice(0, 8)}  epoch ${epoch}  n=${n} r=${r} w=${w}  ` +
    `${live} of ${plural(nodes.length, "node")} live\n`;
  const owners = [...nodes, ...(cluster.removals ?? [])];
  const owned = owners.reduce((total, { partitions }) => total + partitions, 0);
  const table = formatTable(nodes, {
    id: (node) => node.id,
    address: (node) => node.address,
    state: stateLabel,
    dc: (node) => node.dc,
    rack: (node) => node.rack,
    weight: (node) => node.weight,
    "share of replicas": (node) =>
      owned === 0 ? "-" : `${((100 * node.partitions) / owned).toFixed(1)}%`,
    "pending hints": (node) => count(node.hints),
    version: (node) => node.version ?? "-",
    keys: ({ usage }) => formatKnown(usage?.keys, count),
    data: ({ usage }) => formatKnown(usage?.bytes, size),
    "on disk": ({ usage }) => formatKnown(usage?.diskBytes, size),
    ...(nodes.some((node) => node.redisUrl) && { redis: (node) => node.redisUrl ?? "-" }),
  });
  return `${head}${table}${[usageLine(cluster), ...healthLines(cluster)].join("\n")}\n`;
}

function usageLine({ usage }: Status): string {
  const { keys = null, bytes = null } = usage ?? {};
  if (keys === null || bytes === null) return "  the number of keys is unknown";
  return `  about ${plural(keys, "key")} and ${size(bytes)} of data, before replication`;
}

function stateLabel({ live, health, state, diskFull, hasForgottenVotes }: NodeStatus): string {
  if (!live && !needsRelay(health)) return "DOWN";
  if (diskFull) return "FULL";
  if (health && health !== "recovering") return health.toUpperCase();
  if (hasForgottenVotes) return "up, no vote";
  return state === "member" ? "up" : state;
}

function healthLines(cluster: Status): string[] {
  const lines = [...damageLines(cluster.damagedTables), ...unmergedLines(cluster.unmergedKeys)];
  const { underReplicated, hintsPending, rebuilding, rootsAgree, n } = cluster;
  const { transfers, timeLeftMs, staged, nodes, membershipLock, clusterProtocol } = cluster;
  const { healthIssues, singleRackPartitions } = cluster;
  for (const { severity, message, remedy } of healthIssues)
    lines.push(`${severity === "info" ? " " : "!"} ${message}; ${remedy}`);
  const full = nodes.filter(({ diskFull }) => diskFull).map(({ id }) => id);
  if (full.length > 0) {
    const noun = full.length === 1 ? "node" : "nodes";
    lines.push(
      `! disk full on ${noun} ${full.join(", ")}: puts are refused, and deletes too if the reserve is used up`,
    );
  }
  lines.push(...nodes.filter(isSkewed).map(clockSkewLine));
  lines.push(...certificateLines(nodes, Date.now()));
  const scope = new Set(nodes.map(({ dc }) => dc)).size > 1 ? " in some data centre" : "";
  if (underReplicated > 0) {
    lines.push(
      `! ${plural(underReplicated, "partition")} with fewer than ${n} live owners${scope}`,
    );
  }
  if (singleRackPartitions > 0) {
    const problem = `${plural(singleRackPartitions, "partition")} with all replicas in one rack${scope}`;
    // Running moves may already spread them.
    lines.push(`! ${problem}${transfers > 0 ? "" : "; add nodes or weight to the smaller racks"}`);
  }
  if (nodes.some(({ protocol }) => (protocol ?? 0) > clusterProtocol)) {
    const until = "until every member is up and upgraded";
    lines.push(`  upgrade in progress: the cluster uses protocol ${clusterProtocol} ${until}`);
  }
  const cuts = healthIssues.filter(({ cause }) => cause === "partly-connected");
  for (const { from, to } of cluster.missingLinks) {
    const isListed = cuts.some(({ node, peers }) => node === from && peers.includes(to));
    if (!isListed) lines.push(`! node ${from} cannot reach node ${to}`);
  }
  if (cluster.addressChangePending) lines.push("  an address change is in progress");
  if (hintsPending > 0) lines.push(`! ${plural(hintsPending, "hint")} pending delivery`);
  if (transfers > 0) lines.push(`  ${plural(transfers, "partition")} moving to new owners`);
  for (const { waitsFor, message } of cluster.removals ?? [])
    lines.push(`${waitsFor.length > 0 ? "!" : " "} ${message}`);
  if (membershipLock !== null) {
    lines.push(
      "! membership changes are blocked: no voter quorum; this does not block reads or writes",
    );
    lines.push(`  ${membershipLock}`);
  }
  if (staged > 0) lines.push(`  ${plural(staged, "change")} staged; see "kvctl plan"`);
  if (rebuilding > 0) {
    const left = timeLeftMs === null ? "" : `, about ${duration(timeLeftMs)} left`;
    lines.push(`! ${plural(rebuilding, "replica")} rebuilding${left}`);
  }
  if (rootsAgree) lines.push("  all replicas agree");
  else if (nodes.some(({ live, health, version }) => live && health && version === null))
    lines.push("  cannot compare all replicas while a node is slow");
  else if (nodes.every(({ live }) => live)) lines.push("  replicas have not converged yet");
  else lines.push("  cannot compare all replicas while a node is down");
  return lines;
}

function isSkewed({ clockSkewMs = 0 }: NodeStatus): boolean {
  return Math.abs(clockSkewMs) > skewMsMax;
}

function clockSkewLine({ id, clockSkewMs = 0 }: NodeStatus): string {
  const skew = `${duration(Math.abs(clockSkewMs))} ${clockSkewMs > 0 ? "ahead of" : "behind"}`;
  return `! the clock of node ${id} is ${skew} the cluster's median; synchronize it with NTP`;
}

/** Lists the certificates that expire within 14 days, or else the first one to expire. */
function certificateLines(nodes: readonly NodeStatus[], now: number): string[] {
  const expiries = nodes
    .flatMap(({ id, certificateExpiresAt, caExpiresAt }) => [
      { name: `the certificate of node ${id}`, at: certificateExpiresAt },
      { name: `a CA certificate of node ${id}`, at: caExpiresAt },
    ])
    .flatMap(({ name, at }) => (at === undefined ? [] : [{ name, at }]))
    .sort((a, b) => a.at - b.at);
  const isUrgent = (at: number): boolean => at - now < certificateWarningMs;
  return expiries
    .filter(({ at }, index) => index === 0 || isUrgent(at))
    .map(({ name, at }) => {
      const time = new Date(at).toISOString().replace(".000Z", "Z");
      if (isUrgent(at)) return `! ${name} ${at < now ? "expired" : "expires"} at ${time}`;
      return `  the first certificate expires at ${time}`;
    });
}
