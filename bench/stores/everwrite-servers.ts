/** Starts the processes of an Everwrite store, other than its client. */
import { rmSync } from "node:fs";
import { busyNodeFlags, busyProcessFlags } from "../lib/idle-gc.ts";
import { sum } from "../lib/statistics.ts";
import { fetchNodeStats } from "../servers/node-stats.ts";
import {
  type ClusterStatus,
  isRebuilt,
  type NodeOptions,
  nodeAt,
  type StartedNode,
  spawnBenchCluster,
  spawnBenchNode,
  withRedisPort,
} from "../servers/nodes.ts";
import { freePorts, runningStore, startServer, waitUntilReady } from "../servers/servers.ts";
import type { Servers, StartOptions } from "./store.ts";

const rebuildPolling = { timeoutMs: 3_600_000, intervalMs: 100 };

export async function startNodes(start: StartOptions): Promise<Servers | undefined> {
  if (start.nodes === 0) return undefined;
  const options = {
    ...start,
    durability: "sync",
    settings: withRedisPort,
    nodeFlags: busyNodeFlags,
  } as const;
  const { endpoints, redisPorts, nodes: started } = await spawnBenchCluster(options);
  const nodes = [...started];
  const servers = () => nodes.map(({ server }) => server);
  return {
    endpoints,
    get pids() {
      return servers().map(({ pid }) => pid);
    },
    // Of three nodes, the last forwards every command to the leader.
    redisPort: redisPorts.at(-1),
    async readCounters() {
      const stats = await fetchNodeStats(endpoints, { timeoutMs: 60_000 });
      return {
        frames: sum(stats.map(({ io }) => io.frames)),
        fsyncs: sum(stats.map(({ io }) => io.fsyncs)),
      };
    },
    rebuild: () => rebuildLastNode(nodes, options),
    stop: () => runningStore(endpoints, servers()).stop(),
  };
}

/** Replaces the last of `nodes` with an empty node. Returns the seconds until it is rebuilt. */
async function rebuildLastNode(
  nodes: StartedNode[],
  options: NodeOptions & StartOptions,
): Promise<number> {
  const seed = nodes[0]!.address;
  const { address, server, data } = nodes.at(-1)!;
  await using client = await options.build.connect(seed);
  const readStatus = async () => (await client.admin("status")) as ClusterStatus;
  const { id } = nodeAt(await readStatus(), address)!;
  await server.stop("SIGKILL");
  rmSync(data, { recursive: true });
  const isDown = async () => nodeAt(await readStatus(), address)?.live === false;
  await waitUntilReady("the status that shows the killed node as down", isDown);
  const startedAt = performance.now();
  const identity = { number: nodes.length, listen: address, join: seed };
  nodes[nodes.length - 1] = await spawnBenchNode(options, identity);
  const isDone = async () => isRebuilt(await readStatus(), address, id);
  await waitUntilReady("the new node", isDone, rebuildPolling);
  return (performance.now() - startedAt) / 1000;
}

/**
 * Starts a process that opens the directory first, and so serves the calls of the client.
 * `portSetting` also opens that TCP port.
 */
export async function startDirectoryHolder(
  { directory, path, build }: StartOptions,
  portSetting?: "listen" | "redis",
): Promise<Servers> {
  const [port] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  const node = portSetting && { [portSetting]: address };
  const source = `const { open } = await import(${JSON.stringify(build.clientUrl)});
    globalThis.db = await open(process.argv[1], ${JSON.stringify({ node })});
    console.log("ready");
    setInterval(() => {}, 60_000);`;
  const args = [...busyProcessFlags, "--input-type=module", "-e", source, path];
  const holder = startServer({ command: process.execPath, args, directory });
  await holder.firstLine;
  return {
    ...runningStore(portSetting === "listen" ? [address] : [], [holder]),
    redisPort: portSetting === "redis" ? port : undefined,
  };
}
