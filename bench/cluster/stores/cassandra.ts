/**
 * Adapter for Cassandra: three replicas, QUORUM reads and writes, and prepared statements. It has no
 * transactions: a logged batch is not isolated, and a lightweight transaction covers one partition.
 */
import { loadPeer } from "../../runner/peers.ts";
import { type RunningStore, runningStore, stopIfRejected, waitUntilReady } from "../servers.ts";
import type { StoreAdapter } from "../store.ts";
import { installCassandra } from "./cassandra-install.ts";
import { spawnCassandraNodes } from "./cassandra-nodes.ts";

/** The part of the package cassandra-driver that the benchmarks use. */
export interface CassandraClient {
  execute<Row>(query: string, params?: unknown[], options?: object): Promise<{ rows: Row[] }>;
  batch(statements: readonly { query: string; params: unknown[] }[]): Promise<unknown>;
  shutdown(): Promise<void>;
}

interface Driver {
  readonly Client: new (options: object) => CassandraClient;
  readonly types: { readonly consistencies: { readonly quorum: number } };
}

interface Entry {
  readonly key: string;
  readonly value: Buffer;
}

const readyTimeoutMs = 600_000;
const requestTimeoutMs = 60_000;

const schema = [
  "CREATE KEYSPACE bench WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
  "CREATE TABLE bench.kv (key text PRIMARY KEY, value blob)",
  "CREATE TABLE bench.chat (prefix text, key text, value text, PRIMARY KEY (prefix, key)) WITH CLUSTERING ORDER BY (key DESC)",
];
const insert = "INSERT INTO bench.kv (key, value) VALUES (?, ?)";
const selectOne = "SELECT value FROM bench.kv WHERE key = ?";
const selectMany = "SELECT key, value FROM bench.kv WHERE key IN ?";

export const cassandraStore: StoreAdapter = {
  name: "cassandra",
  package: "cassandra-driver",
  install: installCassandra,
  note: "QUORUM of three replicas, commitlog_sync batch; putMany is an unlogged batch, and getMany one SELECT with IN",
  start: startCassandra,
  async connect({ endpoints, keys }) {
    const client = await connectCassandra(endpoints);
    return {
      write: (index, value) => client.execute(insert, [keys[index], value]),
      read: (index) => client.execute(selectOne, [keys[index]]),
      writeMany: (entries) =>
        client.batch(
          entries.map(({ index, value }) => ({ query: insert, params: [keys[index], value] })),
        ),
      async readMany(indexes) {
        const wanted = indexes.map((index) => keys[index]!);
        const { rows } = await client.execute<Entry>(selectMany, [wanted]);
        // Cassandra returns each key once, in its own order.
        const rowsByKey = Map.groupBy(rows, ({ key }) => key);
        return wanted.map((key) => ({ rows: rowsByKey.get(key) ?? [] }));
      },
      valueIn: (answer) => (answer as { rows: Entry[] }).rows[0]?.value,
    };
  },
};

/** The client connects at its first request. Its default policy sends each request to a replica. */
export async function connectCassandra(endpoints: readonly string[]): Promise<CassandraClient> {
  const { Client, types } = await loadDriver();
  return new Client({
    contactPoints: endpoints,
    localDataCenter: "datacenter1",
    queryOptions: { prepare: true, consistency: types.consistencies.quorum, logged: false },
    socketOptions: { connectTimeout: requestTimeoutMs, readTimeout: requestTimeoutMs },
    // A heartbeat would time out while the nodes are suspended.
    pooling: { heartBeatInterval: 0 },
  });
}

async function startCassandra(directory: string): Promise<RunningStore> {
  const { endpoints, servers } = await spawnCassandraNodes(directory);
  const exits = servers.map(({ failure }) => failure);
  const store = runningStore(endpoints, servers);
  const stopped = new AbortController();
  const ready = Promise.race([createSchema(endpoints, stopped.signal), ...exits]);
  return stopIfRejected(
    store,
    ready.finally(() => stopped.abort()),
  );
}

/** Waits until every node accepts clients and has two peers, and then creates the tables. */
async function createSchema(endpoints: readonly string[], signal: AbortSignal): Promise<void> {
  const withClient = async <T>(
    contactPoints: readonly string[],
    use: (client: CassandraClient) => Promise<T>,
  ): Promise<T> => {
    const client = await connectCassandra(contactPoints);
    return use(client).finally(() => client.shutdown());
  };
  const hasPeers = async (client: CassandraClient): Promise<boolean> => {
    const query = "SELECT tokens FROM system.peers";
    const { rows } = await client.execute<{ tokens: unknown }>(query, [], { prepare: false });
    return rows.filter(({ tokens }) => tokens !== null).length === endpoints.length - 1;
  };
  for (const endpoint of endpoints) {
    const limits = { timeoutMs: readyTimeoutMs, intervalMs: 500, signal };
    await waitUntilReady("cassandra", () => withClient([endpoint], hasPeers), limits);
  }
  await withClient(endpoints, async (client) => {
    // The driver waits for schema agreement after each statement.
    for (const statement of schema) await client.execute(statement, [], { prepare: false });
  });
}

async function loadDriver(): Promise<Driver> {
  return (await loadPeer<{ default: Driver }>("cassandra-driver")).default;
}
