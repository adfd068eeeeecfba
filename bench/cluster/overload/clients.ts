/** Clients that write and read JSON rows through the native protocol, HTTP or Redis. */
import { connect as dial } from "node:net";
import { createInterface } from "node:readline";
import { type Client, connect, open } from "../../../src/index.ts";
import { HttpConnection, type HttpRequest } from "../../servers/http-connection.ts";
import { type Argv, encodeCommand } from "../../servers/redis-connection.ts";
import type { Load } from "./options.ts";

/** Redis database 0, so that every protocol reaches the same keys. */
export const bucketName = "redis0";
const httpConnectionsMax = 256;

export interface Addresses {
  /** Set if native clients use `open` on a directory. */
  readonly directory?: string;
  readonly endpoints: readonly string[];
  readonly redisPorts: readonly number[];
}

export interface Row {
  readonly id: string;
  readonly text: string;
}

export interface RowClient {
  set(row: Row, options?: { readonly timeoutMs: number }): Promise<unknown>;
  get(id: string): Promise<{ readonly value: unknown }>;
  /** Opens the connections early. The clients share an address, whose handshakes a node limits. */
  fillPool?(): Promise<void>;
  close(): unknown;
}

/** Returns a row whose JSON has `bytes` bytes, if its ID fits. */
export function rowOf(id: string, bytes: number): Row {
  return { id, text: "".padEnd(bytes - `{"id":"${id}","text":""}`.length, id) };
}

/** `index` spreads HTTP and Redis clients over the nodes. */
export async function connectClient(
  addresses: Addresses,
  load: Load,
  index: number,
): Promise<RowClient> {
  const { endpoints, redisPorts } = addresses;
  if (load === "http") return httpClient(endpoints[index % endpoints.length]!);
  if (load === "redis") return redisClient(redisPorts[index % redisPorts.length]!);
  return connectNative(addresses);
}

export async function connectNative({
  directory,
  endpoints,
}: Addresses): Promise<RowClient & { readonly client: Client<unknown, string> }> {
  const db = directory === undefined ? undefined : await open(directory, { bucket: bucketName });
  const client =
    db?.client ?? (await connect(endpoints, { valueEncoding: "json", keyEncoding: "utf8" }));
  const bucket = db ?? client.bucket(bucketName);
  return {
    client,
    set: (row, options) => bucket.set(row.id, row, options),
    get: (id) => bucket.get(id),
    close: () => (db ?? client).close(),
  };
}

/** Adds the `code` and `applied` that the text of an HTTP or Redis error states. */
export function parseFailure(message: string): Error {
  const code = /(?:"code": ?"|^(?:ERR|CLUSTERDOWN|IOERR|REFUSED) )([A-Z_]{2,})/.exec(message)?.[1];
  const applied = /(?:"applied": ?"| applied=)(\w+)/.exec(message)?.[1];
  return Object.assign(new Error(message), { code, applied });
}

/** A node runs the requests of one connection in order, so each pending request has its own. */
function httpClient(endpoint: string): RowClient {
  const all = new Set<HttpConnection>();
  const idle: HttpConnection[] = [];
  const poolFull = Object.assign(new Error("not sent: the HTTP pool is full"), { applied: "no" });
  const pathOf = (id: string): string => `/v1/kv/${id}?bucket=${bucketName}`;
  const send = (request: HttpRequest) => {
    const connection = idle.pop() ?? new HttpConnection(endpoint);
    all.add(connection);
    return connection
      .request(request)
      .catch((error: Error) => Promise.reject(parseFailure(error.message.trim())))
      .finally(() => idle.push(connection));
  };
  return {
    async fillPool() {
      // Any response, such as this 404, leaves the connection open and authenticated.
      const request = { method: "GET", path: pathOf("absent") };
      await Promise.allSettled(Array.from({ length: httpConnectionsMax }, () => send(request)));
    },
    set(row, options) {
      if (all.size - idle.length >= httpConnectionsMax) return Promise.reject(poolFull);
      const path = pathOf(row.id) + (options ? `&timeoutMs=${options.timeoutMs}` : "");
      return send({ method: "PUT", path, body: JSON.stringify(row) });
    },
    async get(id) {
      const { body } = await send({ method: "GET", path: pathOf(id) });
      return { value: JSON.parse(body.toString()) };
    },
    close() {
      for (const connection of all) connection.close();
    },
  };
}

/** Reads have their own connection, because a Redis reply cannot precede earlier replies. */
function redisClient(port: number): RowClient {
  const writes = redisPipeline(port);
  let reads: typeof writes | undefined;
  return {
    set: (row) => writes.send(["SET", row.id, JSON.stringify(row)]),
    async get(id) {
      reads ??= redisPipeline(port);
      const reply = await reads.send(["GET", id]);
      return { value: reply === "$-1" ? undefined : JSON.parse(reply) };
    },
    close() {
      writes.close();
      reads?.close();
    },
  };
}

/** Sends each command at once. A reply must be a status, an error, or JSON on one line. */
function redisPipeline(port: number) {
  const socket = dial({ host: "127.0.0.1", port, noDelay: true });
  const pending: { resolve(line: string): void; reject(error: Error): void }[] = [];
  let failure = new Error("the node closed the Redis connection");
  createInterface({ input: socket, crlfDelay: Number.POSITIVE_INFINITY })
    .on("line", (line) => {
      if (line.startsWith("-")) pending.shift()?.reject(parseFailure(line.slice(1)));
      else if (!/^\$\d/.test(line)) pending.shift()?.resolve(line);
    })
    .on("error", (error: Error) => socket.destroy(error));
  socket.on("error", (error) => {
    failure = error;
  });
  socket.on("close", () => {
    for (const { reject } of pending.splice(0)) reject(failure);
  });
  return {
    send: (argv: Argv) =>
      new Promise<string>((resolve, reject) => {
        if (socket.destroyed) throw failure;
        pending.push({ resolve, reject });
        socket.write(encodeCommand(argv));
      }),
    close: () => socket.destroy(),
  };
}
