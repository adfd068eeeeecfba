/**
 * Adapters for Redis: one primary and two replicas, each syncing its AOF once per second. `redis`
 * replicates asynchronously. `redis-wait` sends WAIT 1 after each SET, so that a write completes
 * only when two of the three nodes have it.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { loadPeer } from "../../lib/peers.ts";
import { freePorts, sendLine, startServer, stopAll, waitUntilReady } from "../servers.ts";
import type {
  RunningStore,
  StoreAdapter,
  StoreClient,
  StoreConnectOptions,
  StoreEntry,
} from "../store.ts";

interface RedisModule {
  createClient(options: object): Connection;
}

interface Connection {
  connect(): Promise<unknown>;
  on(event: "error", listener: (error: Error) => void): void;
  set(key: string, value: Buffer): Promise<unknown>;
  get(key: string): Promise<string | null>;
  mSet(pairs: [string, Buffer][]): Promise<unknown>;
  mGet(keys: string[]): Promise<(string | null)[]>;
  wait(replicas: number, msMax: number): Promise<number>;
  destroy(): void;
}

const waitMsMax = 5_000;
const sharedAdapterFields = {
  package: "redis",
  server: { command: "redis-server", debian: "redis-server" },
  durability: "os",
  supportsBatches: true,
  start: (directory: string) => startRedis(directory, 2, "everysec"),
} as const;

export const redisStores: readonly StoreAdapter[] = [
  {
    ...sharedAdapterFields,
    name: "redis",
    notes: [
      "appendfsync everysec; asynchronous replication; one connection",
      "no client command timeout; batches use MSET and MGET",
    ],
    connect: async ({ endpoints, keys }) => {
      const primary = await openConnection(endpoints);
      return {
        ...readMethods(keys, () => primary),
        write: ({ index }, value) => primary.set(keys[index] ?? "", value),
        writeMany: (entries) => primary.mSet(toPairs(keys, entries)),
        close: async () => primary.destroy(),
      };
    },
  },
  {
    ...sharedAdapterFields,
    name: "redis-wait",
    notes: ["pipelined SET and WAIT 1; one connection per caller, because WAIT blocks"],
    connect: connectWithWait,
  },
];

async function connectWithWait({
  endpoints,
  keys,
  callers,
}: StoreConnectOptions): Promise<StoreClient> {
  const connections = await Promise.all(
    Array.from({ length: callers }, () => openConnection(endpoints)),
  );
  const [first] = connections;
  if (first === undefined) throw new Error("at least one caller is required");
  return {
    ...readMethods(keys, () => first),
    write: ({ index, caller }, value) => {
      const connection = connections[caller] ?? first;
      return waitForReplica(connection, connection.set(keys[index] ?? "", value));
    },
    writeMany: (entries, caller) => {
      const connection = connections[caller] ?? first;
      return waitForReplica(connection, connection.mSet(toPairs(keys, entries)));
    },
    close: async () => {
      for (const connection of connections) connection.destroy();
    },
  };
}

async function waitForReplica(connection: Connection, write: Promise<unknown>): Promise<void> {
  const [, acks] = await Promise.all([write, connection.wait(1, waitMsMax)]);
  if (acks < 1) throw new Error(`no replica acknowledged the write within ${waitMsMax} ms`);
}

function toPairs(keys: readonly string[], entries: readonly StoreEntry[]): [string, Buffer][] {
  return entries.map(({ index, value }) => [keys[index] ?? "", value]);
}

/** All reads share one connection, which pipelines them automatically. */
function readMethods(
  keys: readonly string[],
  connection: () => Connection,
): Pick<StoreClient, "read" | "readMany" | "valueLength"> {
  return {
    read: ({ index }) => connection().get(keys[index] ?? ""),
    readMany: (indexes) => connection().mGet(indexes.map((index) => keys[index] ?? "")),
    valueLength: (answer) => (typeof answer === "string" ? answer.length : -1),
  };
}

async function openConnection([primary = ""]: readonly string[]): Promise<Connection> {
  const { createClient } = await loadPeer<RedisModule>("redis");
  const [host, port] = primary.split(":");
  const connection = createClient({
    socket: { host, port: Number(port) },
    // The default timeout of 5 s creates an AbortSignal and a timer for every command.
    commandOptions: { timeout: 0 },
    maintNotifications: "disabled",
  });
  // Ignore error events, which would otherwise crash the process. Failed commands still reject.
  connection.on("error", () => undefined);
  await connection.connect();
  return connection;
}

/** Starts a primary and its replicas. Without `appendfsync`, they have no AOF. */
export async function startRedis(
  directory: string,
  replicas: number,
  appendfsync?: string,
): Promise<RunningStore> {
  const ports = await freePorts(1 + replicas);
  const [primary = 0] = ports;
  const servers = ports.map((port, i) => {
    const dataDirectory = join(directory, `r${i}`);
    mkdirSync(dataDirectory);
    const args = [
      ...["--port", String(port), "--bind", "127.0.0.1", "--dir", dataDirectory, "--save", ""],
      ...(appendfsync === undefined ? [] : ["--appendonly", "yes", "--appendfsync", appendfsync]),
      ...(i === 0 ? ["--repl-diskless-sync-delay", "0"] : []),
      ...(i === 0 ? [] : ["--replicaof", "127.0.0.1", String(primary)]),
    ];
    return startServer({ command: "redis-server", args, directory: dataDirectory });
  });
  const stop = (): Promise<void> => stopAll(servers);
  try {
    await waitUntilReady("redis", async () => {
      const replication = await sendLine(primary, "INFO replication");
      return (replication.match(/state=online/g) ?? []).length === replicas;
    });
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    endpoints: ports.map((port) => `127.0.0.1:${port}`),
    pids: servers.map(({ pid }) => pid),
    stop,
  };
}
