/** The clusters of one row of `bench scale-out`, and their costs under a load. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import type { Client } from "../../../src/index.ts";
import { closedLoop } from "../load-generator.ts";
import { fetchNodeStats, type NodeIo } from "../node-stats.ts";
import { readMainThreadCpuMs, readProcessUsage } from "../process-usage.ts";
import { stopAll } from "../servers.ts";
import { type StartedNode, spawnBenchCluster } from "../stores/everwrite.ts";
import type { EverwriteBuild } from "../stores/everwrite-build.ts";
import { prepareCluster, type Workload } from "./workloads.ts";

export interface Layout {
  readonly label: string;
  readonly build: EverwriteBuild;
  readonly clusters: number;
  readonly nodesPerCluster: number;
}

/** Costs per key. The counts are NaN for a build that lacks them. */
export interface Sample extends NodeIo {
  readonly totalUs: number;
  readonly busiestUs: number;
  /** The highest time of an event loop, which excludes the threads of V8's compiler. */
  readonly eventLoopUs: number;
}

/** Cold nodes that share cores can need longer than the default timeout. */
const timeoutMs = 60_000;

export class Deployment {
  readonly #layout: Layout;
  readonly #nodes: StartedNode[] = [];
  readonly #clients: Client[] = [];

  constructor(layout: Layout) {
    this.#layout = layout;
  }

  /** Call `stop` also after a failure. */
  async start(parent: string): Promise<void> {
    const { build, clusters, nodesPerCluster } = this.#layout;
    while (this.#clients.length < clusters) {
      const directory = join(parent, `${this.#clients.length}`);
      mkdirSync(directory, { recursive: true });
      const nodes = await spawnBenchCluster({
        directory,
        build,
        nodes: nodesPerCluster,
        durability: "sync",
      });
      this.#nodes.push(...nodes);
      const endpoints = nodes.map(({ address }) => address);
      this.#clients.push(await build.connect(endpoints, { timeoutMs }));
      await prepareCluster(this.#clients.at(-1)!, nodesPerCluster);
    }
  }

  async measure(workload: Workload, keysPerNode: number, seconds: number): Promise<Sample> {
    const clients = this.#clients;
    const pids = this.#nodes.map(({ server }) => server.pid);
    const readTotal = (pid: number): number => readProcessUsage(pid).cpuMs;
    const ioBefore = await this.#readIo();
    const [totalsBefore, loopsBefore] = [pids.map(readTotal), pids.map(readMainThreadCpuMs)];
    const load = await closedLoop({
      callers: pids.length * Math.ceil(keysPerNode / workload.keysPerCall),
      seconds,
      operate: (caller) =>
        workload.operate(clients[caller % clients.length]!, this.#layout.nodesPerCluster),
      onResult: () => {},
    });
    if (load.failures > 0) throw new Error(`${workload.name} failed: ${load.errorMessages[0]}`);
    const keys = load.operations * workload.keysPerCall;
    const totals = pids.map((pid, i) => (1000 * (readTotal(pid) - totalsBefore[i]!)) / keys);
    const loops = pids.map(
      (pid, i) => (1000 * (readMainThreadCpuMs(pid) - loopsBefore[i]!)) / keys,
    );
    const io = await this.#readIo();
    return {
      frames: (io.frames - ioBefore.frames) / keys,
      batches: (io.batches - ioBefore.batches) / keys,
      fsyncs: (io.fsyncs - ioBefore.fsyncs) / keys,
      totalUs: totals.reduce((sum, us) => sum + us),
      busiestUs: Math.max(...totals),
      eventLoopUs: Math.max(...loops),
    };
  }

  async stop(): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()));
    await stopAll(this.#nodes.map(({ server }) => server));
  }

  async #readIo(): Promise<NodeIo> {
    const stats = await fetchNodeStats(
      this.#nodes.map(({ address }) => address),
      { timeoutMs },
    );
    const sumOf = (name: keyof NodeIo): number =>
      stats.reduce((sum, { io }) => sum + (io?.[name] ?? Number.NaN), 0);
    return { frames: sumOf("frames"), batches: sumOf("batches"), fsyncs: sumOf("fsyncs") };
  }
}
