/** Adapter for etcd: three servers, a WAL sync before each reply, and linearizable reads. */
import { join } from "node:path";
import { loadPeer } from "../../runner/peers.ts";
import {
  freePorts,
  type RunningStore,
  runningStore,
  type ServerProcess,
  startServer,
  stopIfRejected,
  waitUntilReady,
} from "../servers.ts";
import type { StoreAdapter, StoreEntry } from "../store.ts";

/** The part of the package etcd3 that the benchmarks use. */
export interface EtcdClient {
  put(key: string): { value(value: Buffer | string): Promise<unknown> };
  get(key: string): { buffer(): Promise<Buffer | null> };
  delete(): { key(key: string): Promise<unknown> };
  watch(): { prefix(prefix: string): { create(): Promise<NodeJS.EventEmitter> } };
  readonly kv: {
    txn(request: { compare?: object[]; success: object[]; failure?: object[] }): Promise<TxnResult>;
    range(request: object): Promise<RangeResult>;
  };
  close(): void;
}

interface RangeResult {
  readonly kvs: readonly { readonly key: Buffer; readonly value: Buffer }[];
  /** A decimal integer. */
  readonly count: string;
}

interface TxnResult {
  readonly succeeded: boolean;
  readonly responses: readonly {
    readonly response_range?: RangeResult;
  }[];
}

/** The HOST:PORT addresses of a member. */
interface EtcdMember {
  readonly client: string;
  readonly peer: string;
  readonly advertisedPeer: string;
}

const serverCount = 3;

export const etcdRequirements = { name: "etcd", program: "etcd", package: "etcd3" };

export const etcdStore: StoreAdapter = {
  ...etcdRequirements,
  note: "writes are synced on two of three nodes; reads are linearizable; a batch is one transaction",
  start: startEtcd,
  async connect({ endpoints, keys }) {
    const client = await connectEtcd(endpoints);
    const keyBytes = (index: number): Buffer => Buffer.from(keys[index]!);
    const writeMany = (entries: readonly StoreEntry[]): Promise<unknown> =>
      client.kv.txn({
        success: entries.map(({ index, value }) => ({
          request_put: { key: keyBytes(index), value },
        })),
      });
    return {
      // The put builder is a lazy thenable: it sends the request only when awaited.
      write: (index, value) => client.put(keys[index]!).value(value),
      read: (index) => client.get(keys[index]!).buffer(),
      writeMany,
      async readMany(indexes) {
        const success = indexes.map((index) => ({ request_range: { key: keyBytes(index) } }));
        const { responses } = await client.kv.txn({ success });
        return responses.map((response) => response.response_range?.kvs[0]?.value);
      },
      writeAtomically: writeMany,
      valueIn: (answer) => (answer as Buffer | null) ?? undefined,
    };
  },
};

export async function connectEtcd(
  endpoints: readonly string[],
  options: object = {},
): Promise<EtcdClient> {
  const { Etcd3 } = await loadPeer<{ Etcd3: new (options: object) => EtcdClient }>("etcd3");
  return new Etcd3({ ...options, hosts: endpoints.map((endpoint) => `http://${endpoint}`) });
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

export async function startEtcd(directory: string): Promise<RunningStore> {
  const ports = await freePorts(2 * serverCount);
  const members = Array.from({ length: serverCount }, (_, i) => {
    const peer = `127.0.0.1:${ports[2 * i + 1]}`;
    return { client: `127.0.0.1:${ports[2 * i]}`, peer, advertisedPeer: peer };
  });
  const endpoints = members.map(({ client }) => client);
  const store = runningStore(endpoints, spawnEtcdMembers(directory, members));
  return stopIfRejected(store, waitForEtcd(members));
}
