/** The nodes of `kvctl dev` and of the cart demo. They run in kvctl's own process, so that none can outlive it. */

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { NodeConfig, RunningNode, Status } from "../../src/index.ts";
import { serveNode } from "../../src/server/serve.ts";
import { exists } from "../cli/files.ts";
import { isHealthy } from "../cluster/cluster-health.ts";
import { DevNetwork, type Groups } from "./network.ts";
import { host, savePorts } from "./ports.ts";

interface DevClusterOptions {
  readonly directory: string;
  readonly ports: readonly number[];
  /** 0 picks a free port, which the node keeps when it restarts. Default: no Redis listeners. */
  readonly redisPorts?: readonly number[];
  readonly redisSplitMulti?: boolean;
  /** The node validates it. */
  readonly redisErrors?: unknown;
  readonly logLevel: string;
  /** Called after a node has shut itself down, for example because its disk failed. */
  onFatal(error: Error): void;
}

/** The default cache size suits a dedicated host, not several nodes on a workstation. */
const cacheBytes = 32 << 20;
const statusTimeoutMs = 30_000;
/** How long the other nodes wait for one that failed to start. */
const bootstrapMsMax = 60_000;
const pollIntervalMs = 100;

/** Nodes are numbered from 1. Await each method before calling the next. */
export class DevCluster {
  readonly endpoints: readonly string[];
  /** The URL of each node that has started. */
  readonly redisUrls: string[] = [];
  readonly #network: DevNetwork;
  readonly #options: DevClusterOptions;
  readonly #running = new Map<number, RunningNode>();

  constructor(options: DevClusterOptions) {
    this.#options = options;
    this.endpoints = options.ports.map((port) => `${host}:${port}`);
    this.#network = new DevNetwork(this.endpoints);
  }

  /** The sides of the current split. Empty if there is none. */
  get groups(): Groups {
    return this.#network.groups;
  }

  /** Starts the nodes so that node IDs match node numbers. Returns early if aborted. */
  async start(signal: AbortSignal): Promise<void> {
    const { directory, ports } = this.#options;
    // A bootstrap assigns the IDs in the order of the addresses as text, where 10000 precedes 9999.
    const isOrdered = this.endpoints.toSorted().join() === this.endpoints.join();
    if (isOrdered && !exists(this.#directoryOf(1))) await this.#bootstrap();
    else await this.startNode(1);
    await savePorts(directory, ports);
    for (let number = 2; number <= ports.length && !signal.aborted; number++) {
      await this.startNode(number, { join: this.endpoints.slice(0, 1) });
    }
  }

  /** Waits until every node reports complete replicas. Returns false on timeout or abort. */
  waitUntilHealthy(signal: AbortSignal): Promise<boolean> {
    const isComplete = (status: Status) =>
      isHealthy(status) && status.transfers + status.rebuilding === 0;
    return this.#waitForEachStatus(isComplete, signal);
  }

  /**
   * Replaces the current split. Waits until each node sees exactly the running nodes of its group,
   * and has delivered its hints for them. Returns false on timeout or abort.
   */
  split(groups: Groups, signal: AbortSignal): Promise<boolean> {
    this.#network.split(groups);
    const isSettled = ({ nodes }: Status, observer: number): boolean =>
      nodes.every(({ address, live, hints }) => {
        const number = this.endpoints.indexOf(address) + 1;
        // A node that joined with "kvctl serve" is outside this network.
        if (number === 0) return true;
        const isReachable = this.#running.has(number) && !this.#network.isCut(observer, number);
        return isReachable ? live && hints === 0 : !live;
      });
    return this.#waitForEachStatus(isSettled, signal);
  }

  /** Ends the split, and waits like `split`. */
  heal(signal: AbortSignal): Promise<boolean> {
    return this.split([], signal);
  }

  /** Starts a node unless it is running. Only a node's first start needs `membership`. */
  async startNode(number: number, membership: Partial<NodeConfig> = {}): Promise<void> {
    if (this.#running.has(number)) return;
    const { logLevel, redisPorts, redisSplitMulti, redisErrors, onFatal } = this.#options;
    const data = this.#directoryOf(number);
    const flags = { ...membership, data, listen: this.endpoints[number - 1], logLevel, cacheBytes };
    const url = this.redisUrls[number - 1];
    const redis = url ? new URL(url).host : redisPorts && `${host}:${redisPorts[number - 1]}`;
    // Ignore EVERWRITE_* variables, which may hold the addresses of another cluster.
    const node = await serveNode(
      undefined,
      {},
      { ...flags, redis, redisSplitMulti, redisErrors },
      this.#network.dialFrom(number),
    );
    if (node.redisUrl !== undefined) this.redisUrls[number - 1] = node.redisUrl;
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
    await settleAll([...this.#running.keys()].map((number) => this.stopNode(number)));
  }

  /** Unlike joins, a bootstrap transfers no partitions, and gives a key the same owners every time. */
  #bootstrap(): Promise<void> {
    const join = this.endpoints;
    const membership = { join, bootstrapExpect: join.length, joinMsMax: bootstrapMsMax };
    return settleAll(join.map((_, i) => this.startNode(i + 1, membership)));
  }

  #directoryOf(number: number): string {
    return join(this.#options.directory, `n${number}`);
  }

  async #waitForEachStatus(
    isExpected: (status: Status, number: number) => boolean,
    signal: AbortSignal,
  ): Promise<boolean> {
    const deadline = performance.now() + statusTimeoutMs;
    while (!signal.aborted && performance.now() < deadline) {
      const reports = [...this.#running].map(async ([number, node]) => {
        const status = await readStatus(node);
        return status !== undefined && isExpected(status, number);
      });
      if ((await Promise.all(reports)).every(Boolean)) return true;
      await sleep(pollIntervalMs);
    }
    return false;
  }
}

/** Waits for every promise, then throws the error that came first. Later ones may be its effects. */
async function settleAll(promises: readonly Promise<void>[]): Promise<void> {
  const errors: unknown[] = [];
  await Promise.all(promises.map((promise) => promise.catch((error) => errors.push(error))));
  if (errors.length > 0) throw errors[0];
}

async function readStatus(node: RunningNode): Promise<Status | undefined> {
  try {
    await using client = await node.client({ routing: "any" });
    return (await client.admin("status")) as Status;
  } catch {
    // The request can time out while the nodes are still connecting to each other.
    return undefined;
  }
}
