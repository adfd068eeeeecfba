/** The stores of `bench watch`: how to start each one, write to it and subscribe to it. */
import { connect as dial } from "node:net";
import { createInterface } from "node:readline";
import type { Client } from "../../../src/index.ts";
import { loadPeer } from "../../lib/peers.ts";
import { RedisConnection } from "../redis/connection.ts";
import { stopAll } from "../servers.ts";
import type { RunningStore, StoreAdapter } from "../store.ts";
import { etcdServers } from "../stores/etcd.ts";
import { type NodeDurability, spawnBenchCluster, spawnBenchNode } from "../stores/everwrite.ts";
import { baselineBuild, currentBuild, type EverwriteBuild } from "../stores/everwrite-build.ts";
import { startRedis } from "../stores/redis.ts";
import { subscribeOverHttp } from "./event-stream.ts";
import {
  indexOf,
  keyOf,
  keyPrefix,
  type Subscription,
  type Topic,
  valueFor,
  valuePadding,
} from "./subscription.ts";

export interface Writer {
  /** Writes a key, or publishes a message, that carries the number `index`. */
  write(index: number): unknown;
  close(): unknown;
}

export interface WatchServers extends RunningStore {
  /** Everwrite only: stops the first node cleanly, and starts it again at the same address. */
  restartFirst?(): Promise<void>;
}

/** A viewer is a watch of a shared client, a watch of its own client, or an HTTP stream. */
export type ViewerKind = "watch" | "client" | "stream";

export interface WatchStore extends Pick<StoreAdapter, "name" | "package" | "server"> {
  readonly note: string;
  /** Undefined for pub/sub. */
  readonly viewer?: ViewerKind;
  /** Everwrite's watches only: the build of the nodes and the clients. */
  readonly build?: EverwriteBuild;
  /** The same store with the build of `--baseline`. */
  readonly baseline?: WatchStore;
  start(directory: string): Promise<WatchServers>;
  openWriter(endpoints: readonly string[], topic: Topic): Promise<Writer>;
  /** Resolves once later writes will be delivered. A subscription lasts as long as its process. */
  subscribe(endpoints: readonly string[], subscription: Subscription): Promise<void>;
}

interface EtcdWatchBuilder {
  create(): Promise<NodeJS.EventEmitter>;
}

interface EtcdConnection {
  put(key: string): { value(value: string): Promise<unknown> };
  watch(): Record<"key" | "prefix", (key: string) => EtcdWatchBuilder>;
  close(): void;
}

export const cleanStopTimeoutMs = 60_000;
const portOf = (endpoint = ""): number => Number(endpoint.split(":")[1]);
const nameSuffixes = { watch: "", client: "-clients", stream: "-http" };
const viewerNotes = {
  watch: "watches of one Node client",
  client: "one Node client for each watch",
  stream: "server-sent events from the first node",
};

function everwriteStore(viewer: ViewerKind, consistent: boolean, build = currentBuild): WatchStore {
  const isBaseline = build === baselineBuild;
  const name = `${isBaseline ? "baseline" : "everwrite"}${consistent ? "-consistent" : ""}`;
  const bucketNote = consistent ? "a consistent bucket, fsync" : "an ordinary bucket, no fsync";
  const clientOf = viewerClients(viewer, build.connect);
  return {
    name: `${name}${nameSuffixes[viewer]}`,
    note: `three nodes, ${bucketNote}; ${viewerNotes[viewer]}`,
    viewer,
    build,
    ...(isBaseline ? {} : { baseline: everwriteStore(viewer, consistent, baselineBuild) }),
    start: (directory) => startEverwrite(directory, consistent ? "sync" : "os", build),
    openWriter: async (endpoints, { name: bucketName, hotKeys }) => {
      const client = await build.connect(endpoints);
      await client.createBucket(bucketName, { consistent });
      const bucket = client.bucket(bucketName);
      const write = (index: number) =>
        hotKeys === undefined
          ? bucket.put(keyOf(index), valueFor(index))
          : bucket.set(keyOf(index % hotKeys), valueFor(index));
      return { write, close: () => client.close() };
    },
    subscribe: async (endpoints, subscription) =>
      viewer === "stream"
        ? subscribeOverHttp(endpoints, subscription)
        : subscribeWithClient(await clientOf(endpoints), subscription),
  };
}

function etcdStore(viewer: "watch" | "client"): WatchStore {
  const clientOf = viewerClients(viewer, connectEtcd);
  return {
    ...etcdServers,
    name: `etcd${nameSuffixes[viewer]}`,
    package: "etcd3",
    note: `three servers, fsync; ${viewerNotes[viewer]} (etcd3)`,
    viewer,
    start: (directory) => etcdServers.start(directory, {}),
    openWriter: async (endpoints, { name, hotKeys = Infinity }) => {
      const etcd = await connectEtcd(endpoints);
      const write = (index: number) =>
        etcd.put(`${name}/${keyOf(index % hotKeys)}`).value(valueFor(index));
      return { write, close: () => etcd.close() };
    },
    subscribe: async (endpoints, { topic, key, stalls, onWrite, onError }) => {
      const builder = (await clientOf(endpoints)).watch();
      const prefix = `${topic.name}/`;
      const selected = key === undefined ? builder.prefix(prefix) : builder.key(prefix + key);
      const watcher = await selected.create();
      watcher.on("put", ({ value }) => onWrite(indexOf(`${value}`))).on("error", onError);
      // The client cannot pause a watch, so block its thread.
      if (stalls) setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));
    },
  };
}

const pubSub = { openWriter: openPublisher, subscribe: subscribeToChannel };

export const watchStores: readonly WatchStore[] = [
  ...[false, true].flatMap((consistent) =>
    (["watch", "stream", "client"] as const).map((viewer) => everwriteStore(viewer, consistent)),
  ),
  etcdStore("watch"),
  etcdStore("client"),
  {
    ...pubSub,
    name: "everwrite-redis",
    note: "three nodes; PUBLISH on the first and SUBSCRIBE on the last",
    start: (directory) => startEverwrite(directory, "os", currentBuild, { redis: "127.0.0.1:0" }),
  },
  {
    ...pubSub,
    name: "redis",
    server: { command: "redis-server", debian: "redis-server" },
    note: "one server; PUBLISH and SUBSCRIBE",
    start: (directory) => startRedis(directory, 0),
  },
];

/** Returns a function that gives each viewer its client. */
function viewerClients<T>(
  viewer: ViewerKind,
  connect: (endpoints: readonly string[]) => Promise<T>,
): (endpoints: readonly string[]) => Promise<T> {
  let shared: Promise<T> | undefined;
  return (endpoints) => {
    if (viewer === "client") return connect(endpoints);
    shared ??= connect(endpoints);
    return shared;
  };
}

/** The endpoints are those of the Redis port if `settings` enable it. */
async function startEverwrite(
  directory: string,
  durability: NodeDurability,
  build: EverwriteBuild,
  settings: object = {},
): Promise<WatchServers> {
  const options = { directory, nodes: 3, durability, build, settings };
  const nodes = await spawnBenchCluster(options);
  const servers = nodes.map(({ server }) => server);
  return {
    endpoints: nodes.map(({ address, redisUrl }) => (redisUrl ? new URL(redisUrl).host : address)),
    get pids() {
      return servers.map(({ pid }) => pid);
    },
    stop: () => stopAll(servers),
    restartFirst: async () => {
      await servers[0]!.stop("SIGTERM", cleanStopTimeoutMs);
      servers[0] = (await spawnBenchNode(options, { number: 1, listen: nodes[0]!.address })).server;
    },
  };
}

async function subscribeWithClient(client: Client, subscription: Subscription): Promise<void> {
  const { topic, key, stalls, onWrite, onReset, onStale, onError } = subscription;
  const selection = key === undefined ? { prefix: keyPrefix } : { key };
  const encodings = { keyEncoding: "utf8", valueEncoding: "utf8" } as const;
  const watch = client.bucket(topic.name).watch({ ...selection, ...encodings });
  while ((await watch.next()).value?.type !== "ready");
  if (stalls) return;
  const indexField = topic.hotKeys === undefined ? "key" : "value";
  const read = async (): Promise<void> => {
    for await (const event of watch) {
      if (event.type === "put") onWrite(indexOf(event[indexField]));
      else if (event.type === "reset") onReset();
      else if (event.type === "stale") onStale(event.code);
    }
  };
  read().catch(onError);
}

async function connectEtcd(endpoints: readonly string[]): Promise<EtcdConnection> {
  const { Etcd3 } = await loadPeer<{ Etcd3: new (options: object) => EtcdConnection }>("etcd3");
  return new Etcd3({ hosts: endpoints.map((endpoint) => `http://${endpoint}`) });
}

/** Opens one connection for each PUBLISH in flight. */
async function openPublisher(endpoints: readonly string[], topic: Topic): Promise<Writer> {
  const idle: RedisConnection[] = [];
  return {
    write: async (index) => {
      const connection = idle.pop() ?? (await RedisConnection.open(portOf(endpoints[0])));
      await connection
        .run(["PUBLISH", topic.name, valueFor(index)])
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
  socket.write(`SUBSCRIBE ${topic.name}\r\n`);
  return new Promise<void>((resolve) => {
    const lines = createInterface({ input: socket, crlfDelay: Infinity }).on("error", onError);
    lines.on("close", () => onError(new Error("the server closed the connection")));
    lines.on("line", (line) => {
      if (line.startsWith(valuePadding)) onWrite(indexOf(line));
      else if (line.startsWith("-")) onError(new Error(line.slice(1)));
      if (line !== ":1") return;
      if (stalls) lines.pause();
      resolve();
    });
  });
}
