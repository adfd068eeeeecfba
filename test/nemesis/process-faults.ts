/** Process faults: kills, graceful stops, pauses and file descriptor exhaustion. */
import { readdirSync } from "node:fs";
import { runSystemCommand } from "./commands.ts";
import { areMostReady, type NemesisFault, pickTarget } from "./fault.ts";
import { between } from "./schedule.ts";

const stopMsMax = 30_000;
const normalOpenFilesLimit = 4_096;

export const kill: NemesisFault = {
  name: "kill",
  meanIntervalMs: 5_000,
  needs: ["signals"],
  inject: async (context, random) => {
    const node = pickTarget(context, random);
    const downtimeMs = between(random, 0, 4_000);
    if (node === undefined) return "";
    await node.kill();
    context.healer.schedule(downtimeMs, () => context.cluster.start(node));
    return `node ${node.hostId} is killed and restarts after ${downtimeMs} ms`;
  },
};

/** Kills all nodes at once, so that no write survives in a peer's memory. */
export const killAll: NemesisFault = {
  name: "blackout",
  meanIntervalMs: 22_000,
  needs: ["signals"],
  inject: async (context, random) => {
    const { cluster, healer } = context;
    const downtimeMs = between(random, 0, 500);
    const nodes = cluster.live;
    if (!areMostReady(context)) return "";
    await Promise.all(nodes.map((node) => node.kill()));
    for (const node of nodes) healer.schedule(downtimeMs, () => cluster.start(node));
    return `nodes ${nodes.map(({ hostId }) => hostId).join(" ")} are killed at once`;
  },
};

export const stop: NemesisFault = {
  name: "stop",
  meanIntervalMs: 14_000,
  needs: ["signals"],
  inject: async (context, random) => {
    const downtimeMs = between(random, 0, 3_000);
    const node = pickTarget(context, random);
    if (node === undefined) return "";
    // Stop in the background, so that other faults can hit the node during shutdown.
    context.healer.schedule(0, async () => {
      await node.stop(stopMsMax);
      context.healer.schedule(downtimeMs, () => context.cluster.start(node));
    });
    return `node ${node.hostId} gets SIGTERM and restarts after ${downtimeMs} ms`;
  },
};

/** Suspends a node with SIGSTOP for up to 6 s, which exceeds its peers' timeouts. */
export const pause: NemesisFault = {
  name: "pause",
  meanIntervalMs: 8_000,
  needs: ["signals"],
  inject: (context, random) => {
    const ms = between(random, 200, 6_000);
    const node = pickTarget(context, random);
    if (node === undefined) return "";
    node.pause();
    context.healer.schedule(ms, () => node.resume());
    return `node ${node.hostId} is paused for ${ms} ms`;
  },
};

export const descriptorLimit: NemesisFault = {
  name: "descriptors",
  meanIntervalMs: 12_000,
  needs: ["descriptors"],
  inject: (context, random) => {
    const ms = between(random, 1_000, 4_000);
    const spare = random.below(4);
    const node = pickTarget(context, random);
    const pid = node?.pid;
    if (node === undefined || pid === undefined || !node.isReady) return "";
    const highest = Math.max(...readdirSync(`/proc/${pid}/fd`).map(Number));
    node.allowExit("descriptors");
    limitOpenFiles(pid, highest + 1 + spare);
    context.healer.schedule(ms, () => {
      // The process may have exited in the meantime.
      if (node.pid === pid) limitOpenFiles(pid, normalOpenFilesLimit);
      context.healer.schedule(3_000, () => node.disallowExit("descriptors"));
    });
    return `node ${node.hostId} has ${spare} spare file descriptors for ${ms} ms`;
  },
};

/** Limits the open files of a process. Sets only the soft limit, which can be raised again. */
function limitOpenFiles(pid: number, count: number): void {
  runSystemCommand("prlimit", "--pid", String(pid), `--nofile=${count}:`);
}
