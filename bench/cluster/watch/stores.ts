/** The stores of `bench watch`: how to start each one, write to it and subscribe to it. */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { connect as dial } from "node:net";
import { createInterface } from "node:readline";
import { type Client, connect } from "../../../src/index.ts";
import { loadPeer } from "../../lib/peers.ts";
import { RedisConnection } from "../redis/connection.ts";
import { stopAll } from "../servers.ts";
import type { RunningStore, StoreAdapter } from "../store.ts";
import { etcdServers } from "../stores/etcd.ts";
import { type NodeDurability, spawnBenchCluster } from "../stores/everwrite.ts";
import { startRedis } from "../stores/redis.ts";

export interface Writer {
  /** Writes a new key, or publishes a message, that carries the number `index`. */
  write(index: number): unknown;
  close(): unknown;
}

export interface Subscription {
  /** A bucket, a key prefix or a channel. Each measurement uses a new one. */
  readonly topic: string;
  /** Everwrite only: watch this key instead of the prefix of all writes. */
  readonly key?: string | undefined;
  /** Stop reading once the subscription is ready. */
  readonly stalls: boolean;
  onWrite(index: number): void;
  onReset(): void;
  onError(error: unknown): void;
}

export interface WatchStore extends Pick<StoreAdapter, "name" | "package" | "server"> {
  readonly note: string;
  start(directory: string): Promise<RunningStore>;
  openWriter(endpoints: readonly string[], topic: string): Promise<Writer>;
  /** Resolves once later writes will be delivered. A subscription lasts as long as its process. */
  subscribe(endpoints: readonly string[], subscription: Subscription): Promise<void>;
}

interface EtcdConnection {
  put(key: string): { value(value: string): Promise<unknown> };
  watch(): { prefix(prefix: string): { create(): Promise<NodeJS.EventEmitter> } };
  close(): void;
}

const value = "v".repeat(100);
const keyPrefix = "key-";
const keyOf = (index: number): string => `${keyPrefix}${`${index}`.padStart(12, "0")}`;
const indexOf = (key: string): number => Number(key.slice(-12));
const portOf = (endpoint = ""): number => Number(endpoint.split(":")[1]);
/** The idle watches of a process share one client. */
let sharedClient: Promise<Client> | undefined;

const everwrite: WatchStore = {
  name: "everwrite",
  note: "three nodes, an ordinary bucket, no fsync; the Node client's watch",
  start: (directory) => startEverwrite(directory, "os"),
  openWriter: (endpoints, topic) => openEverwriteWriter(endpoints, topic, false),
  subscribe: async (endpoints, subscription) => {
    const { topic, key, onWrite, onReset, onError } = subscription;
    sharedClient ??= connect(endpoints);
    const selection = key === undefined ? { prefix: keyPrefix } : { key };
    const watch = (await sharedClient).bucket(topic).watch({ ...selection, keyEncoding: "utf8" });
    while ((await watch.next()).value?.type !== "ready");
    if (subscription.stalls) return;
    const read = async (): Promise<void> => {
      for await (const event of watch) {
        if (event.type === "put") onWrite(indexOf(event.key));
        else if (event.type === "reset") onReset();
        else if (event.type === "stale") throw new Error(`the watch is stale: ${event.code}`);
      }
    };
    read().catch(onError);
  },
};

const pubSub = { openWriter: openPublisher, subscribe: subscribeToChannel };

export const watchStores: readonly WatchStore[] = [
  everwrite,
  {
    ...everwrite,
    name: "everwrite-consistent",
    note: "three nodes, a consistent bucket, fsync; the Node client's watch",
    start: (directory) => startEverwrite(directory, "sync"),
    openWriter: (endpoints, topic) => openEverwriteWriter(endpoints, topic, true),
  },
  {
    ...everwrite,
    name: "everwrite-http",
    note: "three nodes, an ordinary bucket, no fsync; server-sent events from the first node",
    subscribe: subscribeOverHttp,
  },
  {
    ...etcdServers,
    name: "etcd",
    package: "etcd3",
    note: "three servers, fsync; the etcd3 client's watch",
    start: (directory) => etcdServers.start(directory, {}),
    openWriter: async (endpoints, topic) => {
      const etcd = await connectEtcd(endpoints);
      const write = (index: number) => etcd.put(`${topic}/${keyOf(index)}`).value(value);
      return { write, close: () => etcd.close() };
    },
    subscribe: async (endpoints, { topic, stalls, onWrite, onError }) => {
      const watcher = await (await connectEtcd(endpoints)).watch().prefix(`${topic}/`).create();
      watcher.on("put", ({ key }) => onWrite(indexOf(`${key}`))).on("error", onError);
      // The client cannot pause a watch, so block its thread.
      if (stalls) setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));
    },
  },
  {
    ...pubSub,
    name: "everwrite-redis",
    note: "three nodes; PUBLISH on the first and SUBSCRIBE on the last",
    start: (directory) => startEverwrite(directory, "os", { redis: "127.0.0.1:0" }),
  },
  {
    ...pubSub,
    name: "redis",
    server: { command: "redis-server", debian: "redis-server" },
    note: "one server; PUBLISH and SUBSCRIBE",
    start: (directory) => startRedis(directory, 0),
  },
];

/** The endpoints are those of the Redis port if `settings` enable it. */
async function startEverwrite(
  directory: string,
  durability: NodeDurability,
  settings: object = {},
): Promise<RunningStore> {
  const nodes = await spawnBenchCluster({ directory, nodes: 3, durability, settings });
  const servers = nodes.map(({ server }) => server);
  return {
    endpoints: nodes.map(({ address, redisUrl }) => (redisUrl ? new URL(redisUrl).host : address)),
    pids: servers.map(({ pid }) => pid),
    stop: () => stopAll(servers),
  };
}

async function openEverwriteWriter(
  endpoints: readonly string[],
  topic: string,
  consistent: boolean,
): Promise<Writer> {
  const client = await connect(endpoints);
  await client.createBucket(topic, { consistent });
  const bucket = client.bucket(topic);
  return { write: (index) => bucket.put(keyOf(index), value), close: () => client.close() };
}

async function subscribeOverHttp(endpoints: readonly string[], subscription: Subscription) {
  const { topic, key, stalls, onWrite, onReset, onError } = subscription;
  const selection = key === undefined ? `prefix=${keyPrefix}` : `key=${key}`;
  const url = `http://${endpoints[0]}/v1/watch?bucket=${topic}&${selection}`;
  const request = get(url, { agent: false });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  if (response.statusCode !== 200) throw new Error(`${url}: ${await response.toArray()}`);
  request.on("error", onError);
  let isReady = false;
  await new Promise<void>((resolve) => {
    const lines = createInterface(response).on("error", onError);
    lines.on("close", () => onError(new Error("the node ended the stream")));
    lines.on("line", (line) => {
      if (!line.startsWith("data: ")) return;
      const event = JSON.parse(line.slice("data: ".length));
      if (event.type === "put") onWrite(indexOf(event.key));
      else if (event.type === "reset" && isReady) onReset();
      else if (event.code !== undefined) onError(new Error(line));
      if (event.type !== "ready") return;
      isReady = true;
      if (stalls) lines.pause();
      resolve();
    });
  });
}

async function connectEtcd(endpoints: readonly string[]): Promise<EtcdConnection> {
  const { Etcd3 } = await loadPeer<{ Etcd3: new (options: object) => EtcdConnection }>("etcd3");
  return new Etcd3({ hosts: endpoints.map((endpoint) => `http://${endpoint}`) });
}

/** Opens one connection for each PUBLISH in flight. */
async function openPublisher(endpoints: readonly string[], topic: string): Promise<Writer> {
  const idle: RedisConnection[] = [];
  return {
    write: async (index) => {
      const connection = idle.pop() ?? (await RedisConnection.open(portOf(endpoints[0])));
      await connection
        .run(["PUBLISH", topic, `${value}${keyOf(index)}`])
        .finally(() => idle.push(connection));
    },
    close: () => {
      for (const connection of idle) connection.close();
    },
  };
}

function subscribeToChannel(endpoints: readonly string[], subscription: Subscription) {
  const { topic, stalls, onWrite, onError } = subscription;
  const socket = dial(portOf(endpoints.at(-1)), "127.0.0.1");
  socket.write(`SUBSCRIBE ${topic}\r\n`);
  return new Promise<void>((resolve) => {
    const lines = createInterface({ input: socket, crlfDelay: Infinity }).on("error", onError);
    lines.on("close", () => onError(new Error("the server closed the connection")));
    lines.on("line", (line) => {
      if (line.startsWith(value)) onWrite(indexOf(line));
      else if (line.startsWith("-")) onError(new Error(line.slice(1)));
      if (line !== ":1") return;
      if (stalls) lines.pause();
      resolve();
    });
  });
}
