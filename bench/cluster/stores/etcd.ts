/** Adapter for etcd: three servers, a WAL sync before each reply, and linearizable reads. */
import { join } from "node:path";
import { loadPeer } from "../../lib/peers.ts";
import { transactionWorkloads } from "../plan.ts";
import { freePorts, type ServerProcess, startServer, stopAll, waitUntilReady } from "../servers.ts";
import type { RunningStore, StoreAdapter, StoreClient, StoreEntry } from "../store.ts";

export interface EtcdModule {
  readonly Etcd3: new (options: object) => Connection;
}

interface Connection {
  put(key: string): { value(value: Buffer): Promise<unknown> };
  get(key: string): { buffer(): Promise<Buffer | null> };
  delete(): { key(key: string): Promise<unknown> };
  readonly kv: {
    txn(request: { compare?: object[]; success: object[]; failure?: object[] }): Promise<TxnResult>;
  };
  close(): void;
}

interface TxnResult {
  readonly header: { readonly revision: string };
  readonly succeeded: boolean;
  readonly responses: readonly {
    readonly response_range?: { readonly kvs: readonly KeyValue[] };
  }[];
}

interface KeyValue {
  readonly value: Buffer;
  readonly mod_revision: string;
}

const serverCount = 3;

/** The server setup that the gRPC and HTTP adapters share. */
export const etcdServers: Pick<StoreAdapter, "server" | "notes" | "durability" | "start"> = {
  server: { command: "etcd", debian: "etcd-server" },
  notes: ["writes are synced on two of three nodes; reads are linearizable"],
  durability: "power cut",
  start,
};

export const etcdStore: StoreAdapter = {
  ...etcdServers,
  name: "etcd",
  package: "etcd3",
  notes: [
    ...etcdServers.notes,
    "a batch is one transaction; cas is one that compares mod_revision",
    "atomic-hot reads both keys, compares their mod_revision, and retries until it succeeds",
  ],
  updateWorkloads: ["set", "cas", ...transactionWorkloads],
  supportsBatches: true,
  connect: async ({ endpoints, keys }): Promise<StoreClient> => {
    const { Etcd3 } = await loadPeer<EtcdModule>("etcd3");
    const hosts = endpoints.map((endpoint) => `http://${endpoint}`);
    const connection = new Etcd3({ hosts });
    const keyBytes = (index: number) => Buffer.from(keys[index] ?? "");
    const readRanges = (indexes: readonly number[]) =>
      connection.kv.txn({
        success: indexes.map((index) => ({ request_range: { key: keyBytes(index) } })),
      });
    const writeMany = (entries: readonly StoreEntry[]) =>
      connection.kv.txn({
        success: entries.map(({ index, value }) => ({
          request_put: { key: keyBytes(index), value },
        })),
      });
    return {
      updates: {
        setAtomically: writeMany,
        transfer: (amount) => transfer(connection, amount),
        set: (index, value) => connection.put(keys[index] ?? "").value(value),
        readVersioned: async (indexes) =>
          (await readRanges(indexes)).responses.map(({ response_range: range }) => ({
            value: range?.kvs[0]?.value,
            version: range?.kvs[0]?.mod_revision,
          })),
        compareAndSet: async (index, value, version) => {
          const key = keyBytes(index);
          const { succeeded, header } = await connection.kv.txn({
            compare: [isAtRevision(key, version)],
            success: [{ request_put: { key, value } }],
          });
          return succeeded ? header.revision : undefined;
        },
      },
      // The put builder is a lazy thenable: it sends the request only when awaited.
      write: ({ index }, value) => connection.put(keys[index] ?? "").value(value),
      read: ({ index }) => connection.get(keys[index] ?? "").buffer(),
      writeMany,
      readMany: async (indexes) => {
        const { responses } = await readRanges(indexes);
        return responses.map((response) => response.response_range?.kvs[0]?.value);
      },
      valueLength: (answer) => (answer as Buffer | null)?.length ?? -1,
      close: async () => connection.close(),
    };
  },
};

/** A failed comparison returns the current values, which saves a read before the next attempt. */
async function transfer({ kv }: Connection, amount: number): Promise<number[]> {
  const keys = ["account-1", "account-2"].map((name) => Buffer.from(name));
  const reads = keys.map((key) => ({ request_range: { key } }));
  let reply = await kv.txn({ success: reads });
  for (;;) {
    const found = reply.responses.map(({ response_range: range }) => range?.kvs[0]);
    const balances = [-amount, amount].map((by, i) => Number(found[i]?.value ?? 0) + by);
    reply = await kv.txn({
      compare: keys.map((key, i) => isAtRevision(key, found[i]?.mod_revision ?? "0")),
      success: keys.map((key, i) => ({
        request_put: { key, value: Buffer.from(`${balances[i]}`) },
      })),
      failure: reads,
    });
    if (reply.succeeded) return balances;
  }
}

function isAtRevision(key: Buffer, revision: string): object {
  return { key, target: "Mod", result: "Equal", mod_revision: revision };
}

/** The HOST:PORT addresses of a member. */
interface EtcdMember {
  readonly client: string;
  readonly peer: string;
  readonly advertisedPeer: string;
}

export function spawnEtcdMembers(
  directory: string,
  members: readonly EtcdMember[],
): ServerProcess[] {
  const cluster = members
    .map(({ advertisedPeer }, i) => `e${i}=http://${advertisedPeer}`)
    .join(",");
  return members.map(({ client, peer, advertisedPeer }, i) => {
    const args = [
      ...["--name", `e${i}`, "--data-dir", join(directory, `e${i}`)],
      ...["--listen-client-urls", `http://${client}`],
      ...["--advertise-client-urls", `http://${client}`],
      ...["--listen-peer-urls", `http://${peer}`],
      ...["--initial-advertise-peer-urls", `http://${advertisedPeer}`],
      ...["--initial-cluster", cluster, "--initial-cluster-state", "new"],
      ...["--log-level", "error"],
    ];
    return startServer({ command: "etcd", args, directory });
  });
}

export function waitForEtcd(members: readonly EtcdMember[]): Promise<void> {
  return waitUntilReady("etcd", async () => {
    const answers = await Promise.all(
      members.map(({ client }) => fetch(`http://${client}/health`).then((a) => a.text())),
    );
    return answers.every((text) => /"health":\s*"true"/.test(text));
  });
}

async function start(directory: string): Promise<RunningStore> {
  const ports = await freePorts(2 * serverCount);
  const members = Array.from({ length: serverCount }, (_, i) => {
    const peer = `127.0.0.1:${ports[2 * i + 1]}`;
    return { client: `127.0.0.1:${ports[2 * i]}`, peer, advertisedPeer: peer };
  });
  const started = spawnEtcdMembers(directory, members);
  const stop = (): Promise<void> => stopAll(started);
  try {
    await waitForEtcd(members);
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    endpoints: members.map(({ client }) => client),
    pids: started.map(({ pid }) => pid),
    stop,
  };
}
