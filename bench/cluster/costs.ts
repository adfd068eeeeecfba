/**
 * Measures the cost of one operation: CPU time, messages, hedged requests, network bytes and disk
 * bytes. One node coordinates all requests, so that the CPU time of the client, the coordinator and
 * the replicas can be measured separately.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { runChild } from "../lib/child-process.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchMetric } from "../lib/scenario.ts";
import { everwriteName } from "../report/table.ts";
import { messagesPerOperation } from "./node-stats.ts";
import type { ClientPlan, ClientResult, ClusterMeasurement, ClusterRow } from "./plan.ts";
import { type ProcessRole, readCpuBreakdown } from "./profile.ts";
import { pinnedStore } from "./stores/everwrite.ts";

export interface CostsOptions {
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  readonly directory: string;
  readonly round: number;
  /** Also break CPU time down by component. Profiling adds a small overhead. */
  readonly isProfiled: boolean;
}

const concurrentCallers = 64;
const rows: readonly ClusterRow[] = [
  { workload: "write", callers: concurrentCallers },
  { workload: "read", callers: concurrentCallers },
  { workload: "read-one", callers: concurrentCallers },
];
const messagesPerOperationMax: Readonly<Record<string, number>> = {
  write: 6,
  read: 4,
  "read-one": 2,
};
const hedgesPercentMax = 5;
const clientTimeoutMinutes = 10;
const profileNames: Readonly<Record<ProcessRole, string>> = {
  client: "client",
  coordinator: "node-1",
  replica: "node-2",
};

/**
 * Runs the workloads and returns their costs per operation. When profiling, each workload gets new
 * processes, because a CPU profile covers the whole lifetime of a process.
 */
export async function measureCosts(request: CostsOptions): Promise<BenchMetric[]> {
  if (!request.isProfiled) return (await runWorkloads(request, rows)).flatMap(toMetrics);
  const facts: BenchMetric[] = [];
  for (const row of rows) facts.push(...(await runWorkloads(request, [row])).flatMap(toMetrics));
  return facts;
}

interface ProfiledResult {
  readonly row: ClusterRow;
  readonly measurement: ClusterMeasurement;
  readonly cpuShares: ReadonlyMap<ProcessRole, ReadonlyMap<string, number>>;
}

async function runWorkloads(
  request: CostsOptions,
  chosen: readonly ClusterRow[],
): Promise<readonly ProfiledResult[]> {
  const { n, valueBytes, seconds, round, isProfiled } = request;
  return withTempDirectory(request.directory, async (scratch) => {
    const servers = join(scratch, "servers");
    const profiles = join(scratch, "profiles");
    for (const path of [servers, profiles]) mkdirSync(path);
    const running = await pinnedStore.start(servers, isProfiled ? { profiles } : {});
    const done: ClientResult[] = [];
    try {
      const { endpoints, pids } = running;
      const target = { store: pinnedStore.name, endpoints, pids, directory: servers };
      const timing = { seconds, warmUpSeconds: request.warmUpSeconds, rate: 0 };
      const plan: ClientPlan = { ...target, ...timing, n, valueBytes, round, rows: chosen };
      const profiling = ["--cpu-prof", `--cpu-prof-dir=${profiles}`];
      const exitStatus = await runChild<ClientResult>({
        script: "client-child",
        argument: JSON.stringify(plan),
        timeoutMs: clientTimeoutMinutes * 60_000,
        execArgv: isProfiled ? [...profiling, `--cpu-prof-name=client.cpuprofile`] : [],
        onMessage: (row) => done.push(row),
      });
      if (exitStatus !== "code 0") throw new Error(`client process exited with ${exitStatus}`);
    } finally {
      await running.stop();
    }
    const cpuShares = new Map<ProcessRole, ReadonlyMap<string, number>>();
    for (const [role, name] of Object.entries(profileNames) as [ProcessRole, string][]) {
      if (isProfiled) cpuShares.set(role, readCpuBreakdown(join(profiles, `${name}.cpuprofile`)));
    }
    return done.map(({ measurement, failure, ...row }) => {
      if (measurement === undefined) throw new Error(failure);
      return { row, measurement, cpuShares };
    });
  });
}

function toMetrics({ row: { workload }, measurement, cpuShares }: ProfiledResult): BenchMetric[] {
  const { operations, clientCpuMs, serverCpuMs, counts, wireBytes, writtenBytes } = measurement;
  const metric = (name: string, unit: string, value: number, most?: number): BenchMetric => ({
    engine: everwriteName,
    name: `${workload}: ${name}`,
    unit,
    value,
    ...(most === undefined ? {} : { goal: { most } }),
  });
  const [coordinatorMs = 0, ...replicasMs] = serverCpuMs;
  const replicaMs = replicasMs.reduce((sum, ms) => sum + ms, 0) / Math.max(1, replicasMs.length);
  const micros: Readonly<Record<ProcessRole, number>> = {
    client: (1000 * clientCpuMs) / operations,
    coordinator: (1000 * coordinatorMs) / operations,
    replica: (1000 * replicaMs) / operations,
  };
  // A hedged request adds two messages: the request and its reply.
  const hedges = (counts["notices.hedged"] ?? 0) / operations;
  const messages = messagesPerOperation(counts, operations) - 2 * hedges;
  const facts = [
    metric("operations", "/s", operations / measurement.seconds),
    metric("messages but for hedges", "messages", messages, messagesPerOperationMax[workload]),
    metric("bytes on the wire", "B", wireBytes / operations),
  ];
  if (workload === "write") facts.push(metric("bytes to disks", "B", writtenBytes / operations));
  else {
    // Avoid the unit "%" here. Fewer hedges are better, but `bench compare` treats a higher
    // percentage as an improvement.
    facts.push(metric("hedges in a hundred", "hedges", 100 * hedges, hedgesPercentMax));
  }
  for (const [role, value] of Object.entries(micros) as [ProcessRole, number][]) {
    facts.push(metric(`CPU of the ${role}`, "µs", value));
    for (const [part, share] of cpuShares.get(role) ?? []) {
      facts.push(metric(`  ${role}, ${part}`, "µs", share * value));
    }
  }
  return facts;
}
