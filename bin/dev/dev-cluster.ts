/** The nodes of `kvctl dev`. They run in kvctl's own process, so that none can outlive it. */

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { RunningNode, Status } from "../../src/index.ts";
import { serveNode } from "../../src/server/serve.ts";
import { isHealthy } from "../cluster/cluster-health.ts";
import { host, savePorts } from "./ports.ts";

interface DevClusterOptions {
  readonly directory: string;
  readonly ports: readonly number[];
  /** 0 picks a free port, which the node keeps when it restarts. */
  readonly redisPorts: readonly number[];
  readonly redisSplitMulti: boolean;
  /** The node validates it. */
  readonly redisErrors: unknown;
  readonly logLevel: string;
  /** Called after a node has shut itself down, for example because its disk failed. */
  onFatal(error: Error): void;
}

/** The default cache size suits a dedicated host, not several nodes on a workstation. */
const cacheBytes = 32 << 20;
const healthyTimeoutMs = 30_000;
const pollIntervalMs = 100;

/** Nodes are numbered from 1. Await each method before calling the next. */
export class DevCluster {
  readonly endpoints: readonly string[];
  /** The URL of each node that has started. */
  readonly redisUrls: string[] = [];
  readonly #options: DevClusterOptions;
  readonly #running = new Map<number, RunningNode>();

  constructor(options: DevClusterOptions) {
    this.#options = options;
    this.endpoints = options.ports.map((port) => `${host}:${port}`);
  }

  /** Starts the nodes in order, so that node IDs match node numbers. Returns early if aborted. */
  async start(signal: AbortSignal): Promise<void> {
    const { directory, ports } = this.#options;
    await this.startNode(1);
    await savePorts(directory, ports);
    for (let number = 2; number <= ports.length && !signal.aborted; number++) {
      await this.startNode(number, this.endpoints.slice(0, 1));
    }
  }

  /** Waits until every node reports complete replicas. Returns false on timeout or abort. */
  async waitUntilHealthy(signal: AbortSignal): Promise<boolean> {
    const deadline = performance.now() + healthyTimeoutMs;
    while (!signal.aborted && performance.now() < deadline) {
      const reports = [...this.#running.values()].map(reportsHealthy);
      if ((await Promise.all(reports)).every(Boolean)) return true;
      await sleep(pollIntervalMs);
    }
    return false;
  }

  /** Starts a node unless it is running. Only a node's first start needs `seeds`. */
  async startNode(number: number, seeds: readonly string[] = []): Promise<void> {
    if (this.#running.has(number)) return;
    const { directory, logLevel, redisPorts, redisSplitMulti, redisErrors, onFatal } =
      this.#options;
    const data = join(directory, `n${number}`);
    const flags = { data, listen: this.endpoints[number - 1], join: seeds, logLevel, cacheBytes };
    const url = this.redisUrls[number - 1];
    const redis = url === undefined ? `${host}:${redisPorts[number - 1]}` : new URL(url).host;
    // Ignore EVERWRITE_* variables, which may hold the addresses of another cluster.
    const node = await serveNode(undefined, {}, { ...flags, redis, redisSplitMulti, redisErrors });
    this.redisUrls[number - 1] = node.redisUrl!;
    this.#running.set(number, node);
    void node.died.then(onFatal);
  }

  async stopNode(number: number): Promise<void> {
    const node = this.#running.get(number);
    this.#running.delete(number);
    await node?.close();
  }

  /** Stops all nodes, even if one fails to close. */
  async [Symbol.asyncDispose](): Promise<void> {
    const stops = [...this.#running.keys()].map((number) => this.stopNode(number));
    for (const result of await Promise.allSettled(stops)) {
      if (result.status === "rejected") throw result.reason;
    }
  }
}

async function reportsHealthy(node: RunningNode): Promise<boolean> {
  try {
    await using client = await node.client({ routing: "any" });
    const status = (await client.admin("status")) as Status;
    return isHealthy(status) && status.transfers + status.rebuilding === 0;
  } catch {
    // The request can time out while the nodes are still connecting to each other.
    return false;
  }
}
