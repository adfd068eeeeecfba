/** Adapter for Everwrite: three `kvctl serve` processes with n = 3, r = 2 and w = 2. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  type Bucket,
  type Client,
  type Context,
  connect,
  type Found,
  type SetOptions,
} from "../../../src/index.ts";
import { serveStdio } from "../../../src/process/child-processes.ts";
import { fetchNodeStats, sumCounters } from "../node-stats.ts";
import { transactionWorkloads } from "../plan.ts";
import { type ServerProcess, startServer, stopAll } from "../servers.ts";
import type {
  StoreAdapter,
  StoreClient,
  StoreConnectOptions,
  StoreEntry,
  StoreOperation,
  StoreUpdates,
} from "../store.ts";
import { baselineBuild, currentBuild, type EverwriteBuild } from "./everwrite-build.ts";

export type NodeDurability = "os" | "sync";

export interface BenchNodesOptions {
  readonly directory: string;
  readonly nodes: number;
  readonly durability: NodeDurability;
  /** Directory for the nodes' CPU profiles. Profiling is off if undefined. */
  readonly profiles?: string | undefined;
  /** Contents of each node's `--config` file. */
  readonly settings?: object;
  readonly build?: EverwriteBuild;
}

interface BenchNodeOptions {
  readonly number: number;
  readonly join?: string | undefined;
  readonly listen?: string;
  /** Flags for Node.js. */
  readonly nodeFlags?: readonly string[];
  onSpawn?(server: ServerProcess): void;
}

export interface StartedNode {
  readonly server: ServerProcess;
  readonly address: string;
  /** Set if the settings enable the Redis port. */
  readonly redisUrl: string | undefined;
  /** Path of the node's data directory. */
  readonly data: string;
}

const stableTimeoutMs = 60_000;
/** Each poll surveys every node, so a larger cluster is polled less often. */
const stablePollMs = 100;
const contextReadConcurrency = 64;
/** On a slow machine, 64 transactions of 100 keys can queue for longer than the default timeout. */
const uncontendedTimeoutMs = 60_000;

export const syncStore = createStore("everwrite-sync", "sync");

const consistentStore: StoreAdapter = {
  ...syncStore,
  name: "everwrite-consistent",
  notes: ["a consistent bucket; write and putMany pass a context, which acts as a condition"],
  unsupportedWorkloads: ["read-one"],
  updateWorkloads: ["set", "cas", "increment", ...transactionWorkloads],
  connect: async (request) => {
    const client = await connect(request.endpoints);
    await client.createBucket("bench", { consistent: true });
    return new EverwriteClient(client, request, client.bucket("bench"));
  },
};

export const everwriteStores: readonly StoreAdapter[] = [
  createStore("everwrite", "os"),
  syncStore,
  consistentStore,
];

/** The `--baseline` counterpart of each Everwrite store, by that store's name. */
export const baselineStores: ReadonlyMap<string, StoreAdapter> = new Map([
  ["everwrite", createStore("baseline", "os", baselineBuild)],
  ["everwrite-sync", createStore("baseline-sync", "sync", baselineBuild)],
]);

/** Sends all requests to one node, so that coordinator and replica costs can be separated. */
export const pinnedStore: StoreAdapter = {
  ...createStore("everwrite-pinned", "os"),
  connect: async ({ endpoints, keys }) => {
    const [coordinator = ""] = endpoints;
    const client = await connect(coordinator, { routing: "any" });
    return new EverwriteClient(client, { endpoints, keys });
  },
};

function createStore(name: string, durability: NodeDurability, build = currentBuild): StoreAdapter {
  const ackCondition =
    durability === "os"
      ? "two nodes have written it to the WAL, without fsync"
      : "two nodes have synced it";
  return {
    name,
    durability: durability === "os" ? "os" : "power cut",
    supportsBatches: true,
    updateWorkloads: build === currentBuild ? ["set", "increment"] : [],
    notes: [`durability ${durability}: a write is acknowledged once ${ackCondition}`],
    start: async (directory, { profiles }) => {
      const nodes = await spawnBenchCluster({ directory, nodes: 3, durability, profiles, build });
      const servers = nodes.map(({ server }) => server);
      return {
        endpoints: nodes.map(({ address }) => address),
        pids: servers.map(({ pid }) => pid),
        stop: () => stopAll(servers),
      };
    },
    connect: async (request) =>
      new EverwriteClient(await build.connect(request.endpoints), request),
  };
}

/** Starts a new cluster and waits until all nodes are live and no data is being transferred. */
export async function spawnBenchCluster(
  request: BenchNodesOptions,
  nodeFlags: readonly string[] = [],
): Promise<StartedNode[]> {
  const started: StartedNode[] = [];
  try {
    for (let i = 0; i < request.nodes; i++) {
      started.push(
        await spawnBenchNode(request, { number: i + 1, join: started[0]?.address, nodeFlags }),
      );
    }
    await waitUntilStable(
      started.map(({ address }) => address),
      { nodes: request.nodes, build: request.build },
    );
  } catch (error) {
    await stopAll(started.map(({ server }) => server));
    throw error;
  }
  return started;
}

/** Starts one node process. Uses a free port unless `listen` gives an address. */
export async function spawnBenchNode(
  {
    directory,
    durability,
    profiles,
    settings = {},
    build = currentBuild,
  }: Omit<BenchNodesOptions, "nodes">,
  { number, join: seed, listen, nodeFlags = [], onSpawn }: BenchNodeOptions,
): Promise<StartedNode> {
  const data = join(directory, `n${number}`);
  const config = join(directory, `n${number}.json`);
  writeFileSync(config, JSON.stringify(settings), { mode: 0o600 });
  if (profiles !== undefined) mkdirSync(profiles, { recursive: true });
  const profiled =
    profiles === undefined
      ? []
      : ["--cpu-prof", `--cpu-prof-dir=${profiles}`, `--cpu-prof-name=node-${number}.cpuprofile`];
  const args = [
    ...nodeFlags,
    ...[...profiled, build.kvctlPath(), "serve", "--json", "--data", data, "--config", config],
    ...["--listen", listen ?? "127.0.0.1:0", "--durability", durability],
    ...["--log-level", "error", ...(seed === undefined ? [] : ["--join", seed])],
  ];
  const server = startServer({ command: process.execPath, args, directory, stdio: serveStdio });
  onSpawn?.(server);
  const line = await server.firstLine;
  const { address, redisUrl } = JSON.parse(line) as { address: string; redisUrl?: string };
  return { server, address, redisUrl, data };
}

interface StableCondition {
  readonly nodes: number;
  /** Also wait until all replicas are identical, which rarely happens under write load. */
  readonly converged?: boolean;
  /** The build whose client asks. Two builds that are compared must see the same calls. */
  readonly build?: EverwriteBuild | undefined;
}

/**
 * Waits until the expected number of nodes is live and no transfer or rebuild is running. Returns
 * the cluster's status.
 */
export async function waitUntilStable(
  endpoints: readonly string[],
  { nodes, converged = false, build = currentBuild }: StableCondition,
  timeoutMs = stableTimeoutMs,
): Promise<ClusterStatus> {
  const client = await build.connect(endpoints);
  const deadline = performance.now() + timeoutMs;
  try {
    for (;;) {
      const status = (await client.admin("status", {}, { timeoutMs: 20_000 }).catch(() => ({
        nodes: [],
      }))) as ClusterStatus;
      const isLive = status.nodes.length === nodes && status.nodes.every(({ live }) => live);
      const isStable = isLive && status.transfers === 0 && status.rebuilding === 0;
      if (isStable && (!converged || (status.hintsPending === 0 && status.rootsAgree)))
        return status;
      if (performance.now() > deadline) {
        throw new Error(`cluster is not stable after ${timeoutMs} ms: ${JSON.stringify(status)}`);
      }
      await new Promise((resolve) => setTimeout(resolve, stablePollMs * Math.max(1, nodes - 3)));
    }
  } finally {
    await client.close();
  }
}

/** The fields of `kvctl status --json` that are used here. */
export interface ClusterStatus {
  readonly nodes: readonly {
    readonly id: number;
    readonly address: string;
    readonly live: boolean;
    readonly version: string | null;
    readonly partitions: number;
  }[];
  readonly transfers?: number;
  readonly rebuilding?: number;
  readonly hintsPending?: number;
  readonly rootsAgree?: boolean;
}

/** Connects a benchmark client. "aware" routes to a key's owners; "any" routes round-robin. */
export async function connectEverwrite(
  { endpoints, keys }: Pick<StoreConnectOptions, "endpoints" | "keys">,
  routing: "aware" | "any",
): Promise<EverwriteClient> {
  return new EverwriteClient(await connect(endpoints, { routing }), { endpoints, keys });
}

/** Passes each key's last causal context to its next write, so that writes create no siblings. */
export class EverwriteClient implements StoreClient {
  readonly #client: Client;
  readonly #bucket: Bucket;
  readonly #endpoints: readonly string[];
  readonly #keys: readonly Buffer[];
  readonly #keyNames: readonly string[];
  readonly #contexts: (Context | undefined)[];

  constructor(
    client: Client,
    { endpoints, keys }: Pick<StoreConnectOptions, "endpoints" | "keys">,
    bucket: Bucket = client,
  ) {
    this.#client = client;
    this.#bucket = bucket;
    this.#endpoints = endpoints;
    this.#keys = keys.map((key) => Buffer.from(key));
    this.#keyNames = keys;
    this.#contexts = new Array(keys.length).fill(undefined);
  }

  readonly updates: StoreUpdates = {
    set: (index, value) => this.#set(index, value),
    readVersioned: (indexes) => this.readMany(indexes),
    compareAndSet: (index, value, ifVersion) =>
      this.#set(index, value, { ifVersion }).catch((error) => {
        if (error.code !== "PRECONDITION_FAILED") throw error;
        return undefined;
      }),
    increment: () => this.#bucket.increment("counter"),
    setAtomically: (entries) => {
      // A transaction returns no context, and a later `write` with the old one would be refused.
      for (const { index } of entries) this.#contexts[index] = undefined;
      return this.#bucket.atomic(
        entries.map(({ index, value }) => ({ type: "set", key: this.#key(index), value }) as const),
        { timeoutMs: uncontendedTimeoutMs },
      );
    },
    transfer: async (amount) => {
      const results = await this.#bucket.atomic([
        { type: "increment", key: "account-1", by: -amount },
        { type: "increment", key: "account-2", by: amount },
      ]);
      return results.map(({ value }) => value);
    },
  };

  async write({ index }: Pick<StoreOperation, "index">, value: Buffer): Promise<void> {
    const context = this.#contexts[index];
    const stored = await this.#bucket.put(this.#key(index), value, { context });
    // An inserted key is not written again.
    if (index < this.#contexts.length) this.#contexts[index] = stored.context;
  }

  read({ index }: Pick<StoreOperation, "index">, replicas: number): Promise<Found> {
    return this.#bucket.get(this.#key(index), { r: replicas });
  }

  async writeMany(entries: readonly StoreEntry[]): Promise<void> {
    // Release 0.1.0 has no `putMany`.
    if (this.#bucket.putMany === undefined) {
      await Promise.all(entries.map((entry) => this.write(entry, entry.value)));
      return;
    }
    const results = await this.#bucket.putMany(
      entries.map(
        ({ index, value }) =>
          [this.#key(index), value, { context: this.#contexts[index] }] as const,
      ),
    );
    for (const [i, result] of results.entries()) {
      if (!result.ok) throw result.error;
      this.#contexts[entries[i]!.index] = result.context;
    }
  }

  readMany(indexes: readonly number[]): Promise<Found[]> {
    return this.#bucket.getMany(indexes.map((index) => this.#key(index)));
  }

  valueLength(answer: unknown): number {
    return (answer as Found).value?.length ?? -1;
  }

  /** Reads and caches every key's causal context, so that later writes create no siblings. */
  async loadContexts(): Promise<void> {
    let next = 0;
    const runCaller = async (): Promise<void> => {
      while (next < this.#keys.length) {
        const index = next++;
        this.#contexts[index] = (await this.read({ index }, 2)).context;
      }
    };
    await Promise.all(Array.from({ length: contextReadConcurrency }, runCaller));
  }

  async counts(): Promise<Readonly<Record<string, number>>> {
    return sumCounters(await fetchNodeStats(this.#endpoints));
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  /** Returns the new version, in a consistent bucket. */
  async #set(index: number, value: Buffer, options?: SetOptions): Promise<string | undefined> {
    const { context, version } = await this.#bucket.set(this.#key(index), value, options);
    this.#contexts[index] = context;
    return version;
  }

  #key(index: number): Buffer {
    const key = this.#keys[index] ?? this.#keyNames[index];
    if (key === undefined) throw new Error(`key index ${index} is out of range`);
    return typeof key === "string" ? Buffer.from(key) : key;
  }
}
