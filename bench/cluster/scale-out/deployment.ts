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
  /** The CPU time of each node. */
  readonly nodeUs: readonly number[];
  /** The same, plus the time of compaction and other threads between the cluster's turns. */
  readonly withBackgroundUs: readonly number[];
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
  /** Each node's CPU time under load since the last sample. */
  readonly #totalMs: number[] = [];
  readonly #eventLoopMs: number[] = [];
  #ioBefore: NodeIo | undefined;
  #backgroundMsBefore: readonly number[] | undefined;
  #keyCount = 0;
  #callCount = 0;

  constructor(layout: Layout) {
    this.#layout = layout;
  }

  get label(): string {
    return this.#layout.label;
  }

  get nodeCount(): number {
    return this.#nodes.length;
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

  /** The load lasts longer with more nodes, so that each gets the same share of the cores. */
  async load(workload: Workload, keysPerNode: number, secondsPerNode: number): Promise<void> {
    const clients = this.#clients;
    this.#ioBefore ??= await this.#readIo();
    this.#backgroundMsBefore ??= this.#readBackgroundMs();
    this.#addCpuTimes(-1);
    const load = await closedLoop({
      callers: this.nodeCount * Math.ceil(keysPerNode / workload.keysPerCall),
      seconds: this.nodeCount * secondsPerNode,
      operate: (caller) =>
        workload.operate(
          clients[caller % clients.length]!,
          this.#layout.nodesPerCluster,
          this.#callCount++ / clients.length,
        ),
      onResult: () => {},
    });
    this.#addCpuTimes(1);
    if (load.failures > 0) throw new Error(`${workload.name} failed: ${load.errorMessages[0]}`);
    this.#keyCount += load.operations * workload.keysPerCall;
  }

  /** Returns the costs of the loads since the last call. The counts include the pauses between them. */
  async takeSample(): Promise<Sample> {
    const [keys, before, io] = [this.#keyCount, this.#ioBefore!, await this.#readIo()];
    const toUsPerKey = (ms: number): number => (1000 * ms) / keys;
    const nodeUs = this.#totalMs.splice(0).map(toUsPerKey);
    const eventLoopMs = this.#eventLoopMs.splice(0);
    const backgroundMs = this.#readBackgroundMs();
    const withBackgroundUs = eventLoopMs.map((ms, i) =>
      toUsPerKey(ms + backgroundMs[i]! - this.#backgroundMsBefore![i]!),
    );
    this.#backgroundMsBefore = backgroundMs;
    this.#keyCount = 0;
    this.#ioBefore = io;
    return {
      frames: (io.frames - before.frames) / keys,
      batches: (io.batches - before.batches) / keys,
      fsyncs: (io.fsyncs - before.fsyncs) / keys,
      nodeUs,
      withBackgroundUs,
      totalUs: nodeUs.reduce((sum, us) => sum + us),
      busiestUs: Math.max(...nodeUs),
      eventLoopUs: toUsPerKey(Math.max(...eventLoopMs)),
    };
  }

  async stop(): Promise<void> {
    await Promise.allSettled(this.#clients.map((client) => client.close()));
    await stopAll(this.#nodes.map(({ server }) => server));
  }

  #addCpuTimes(sign: 1 | -1): void {
    for (const [i, { server }] of this.#nodes.entries()) {
      this.#totalMs[i] = (this.#totalMs[i] ?? 0) + sign * readProcessUsage(server.pid).cpuMs;
      this.#eventLoopMs[i] = (this.#eventLoopMs[i] ?? 0) + sign * readMainThreadCpuMs(server.pid);
    }
  }

  /** Returns each node's CPU time outside its event loop. */
  #readBackgroundMs(): number[] {
    return this.#nodes.map(
      ({ server: { pid } }) => readProcessUsage(pid).cpuMs - readMainThreadCpuMs(pid),
    );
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
