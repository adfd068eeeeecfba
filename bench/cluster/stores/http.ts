/**
 * Adapters for Everwrite's HTTP API and etcd's HTTP gateway. Both stores sync a write on two of
 * three nodes. Each caller has one keep-alive connection, and callers are spread over the nodes.
 */
import { HttpConnection, type HttpRequest, type HttpResponse } from "../http-connection.ts";
import type { StoreAdapter, StoreClient, StoreConnectOptions } from "../store.ts";
import { etcdServers } from "./etcd.ts";
import { syncStore } from "./everwrite.ts";

// The paced workload overlaps a caller's requests, which one HTTP/1.1 connection cannot do.
export const httpStores: readonly StoreAdapter[] = [
  {
    name: "everwrite-http",
    notes: [...syncStore.notes, "each PUT sends the key's last causal context"],
    unsupportedWorkloads: ["paced", "insert"],
    durability: syncStore.durability,
    start: syncStore.start,
    connect: connectEverwriteHttp,
  },
  {
    ...etcdServers,
    name: "etcd-http",
    unsupportedWorkloads: ["paced", "read-one", "insert"],
    connect: connectEtcdGateway,
  },
];

async function connectEverwriteHttp(options: StoreConnectOptions): Promise<StoreClient> {
  const { send, close } = openConnections(options);
  const paths = options.keys.map((key) => `/v1/kv/${encodeURIComponent(key)}`);
  // "0" is the causal context of a key that has never been written.
  const contexts = paths.map(() => "0");
  return {
    write: async ({ index, caller }, value) => {
      const { head } = await send(caller, {
        method: "PUT",
        path: paths[index]!,
        headers: `Everwrite-Context: ${contexts[index]}\r\n`,
        body: value.toString("latin1"),
      });
      const context = /^everwrite-context: (.+)/im.exec(head)?.[1];
      if (context === undefined) throw new Error("the PUT response has no Everwrite-Context");
      contexts[index] = context;
    },
    read: ({ index, caller }, replicas) =>
      send(caller, { method: "GET", path: `${paths[index]}?r=${replicas}` }),
    valueLength: (answer) => (answer as HttpResponse).body.length,
    close,
  };
}

async function connectEtcdGateway(options: StoreConnectOptions): Promise<StoreClient> {
  const { send, close } = openConnections(options);
  const keys = options.keys.map((key) => Buffer.from(key).toString("base64"));
  const post = (caller: number, path: string, message: object) =>
    send(caller, { method: "POST", path, body: JSON.stringify(message) });
  return {
    write: ({ index, caller }, value) =>
      post(caller, "/v3/kv/put", { key: keys[index], value: value.toString("base64") }),
    writeMany: (entries, caller) => {
      const success = entries.map(({ index, value }) => ({
        requestPut: { key: keys[index], value: value.toString("base64") },
      }));
      return post(caller, "/v3/kv/txn", { success });
    },
    read: ({ index, caller }) => post(caller, "/v3/kv/range", { key: keys[index] }),
    valueLength: (answer) => {
      const range: { kvs?: [{ value: string }] } = JSON.parse(`${(answer as HttpResponse).body}`);
      return range.kvs === undefined ? -1 : Buffer.byteLength(range.kvs[0].value, "base64");
    },
    close,
  };
}

function openConnections({ endpoints, callers }: StoreConnectOptions) {
  const connections = Array.from(
    { length: callers },
    (_, caller) => new HttpConnection(endpoints[caller % endpoints.length]!),
  );
  return {
    send: (caller: number, request: HttpRequest) => connections[caller]!.request(request),
    close: async () => {
      for (const connection of connections) connection.close();
    },
  };
}
