/** Starts the servers, writers and consumers of a measurement, and stops them afterwards. */
import { withTempDirectory } from "../../lib/cleanup.ts";
import { readProcessUsage } from "../process-usage.ts";
import { type Consumer, startConsumer, type Viewers } from "./consumer.ts";
import type { WatchSettings } from "./settings.ts";
import type { WatchServers, WatchStore } from "./stores.ts";
import type { Topic } from "./subscription.ts";

export interface TopicWriter {
  readonly topic: Topic;
  write(index: number): unknown;
}

/** The number of concurrent writes at the full rate. */
export const callers = 64;
let topicCount = 0;

export class Deployment {
  readonly store: WatchStore;
  readonly servers: WatchServers;
  readonly #closers: (() => unknown)[] = [];

  constructor(store: WatchStore, servers: WatchServers) {
    this.store = store;
    this.servers = servers;
  }

  /** Uses a new topic, because a node logs a bucket's changes for a while after its last watch. */
  async openWriter(hotKeys?: number): Promise<TopicWriter> {
    const topic = { name: `topic${++topicCount}`, hotKeys };
    const { write, close } = await this.store.openWriter(this.servers.endpoints, topic);
    this.#closers.push(close);
    if (hotKeys === undefined) return { topic, write };
    // The writes of one key must not overlap, or its final state would be unknown.
    const lastWrites: Promise<unknown>[] = [];
    const writeInOrder = (index: number): Promise<unknown> => {
      const key = index % hotKeys;
      lastWrites[key] = Promise.resolve(lastWrites[key]).then(() => write(index));
      return lastWrites[key];
    };
    return { topic, write: writeInOrder };
  }

  async startConsumer(viewers: Viewers): Promise<Consumer> {
    const { endpoints } = this.servers;
    const consumer = await startConsumer({ store: this.store.name, endpoints }, viewers);
    this.#closers.push(consumer[Symbol.asyncDispose]);
    return consumer;
  }

  /** The CPU time of all servers. */
  cpuMs(): number {
    return this.servers.pids.reduce((sum, pid) => sum + readProcessUsage(pid).cpuMs, 0);
  }

  async closeClients(): Promise<void> {
    for (const close of this.#closers.splice(0).reverse()) await close();
  }
}

export function withDeployment<T>(
  store: WatchStore,
  settings: WatchSettings,
  use: (deployment: Deployment) => Promise<T>,
): Promise<T> {
  return withTempDirectory(settings.directory, async (directory) => {
    const deployment = new Deployment(store, await store.start(directory));
    try {
      return await use(deployment);
    } finally {
      await deployment.closeClients().finally(() => deployment.servers.stop());
    }
  });
}

/** Runs the servers of all stores at the same time. */
export function withDeployments<T>(
  [store, ...others]: readonly WatchStore[],
  settings: WatchSettings,
  use: (deployments: readonly Deployment[]) => Promise<T>,
): Promise<T> {
  if (store === undefined) return use([]);
  return withDeployment(store, settings, (first) =>
    withDeployments(others, settings, (rest) => use([first, ...rest])),
  );
}
