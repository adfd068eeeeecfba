/** Adapters that reach a directory of Everwrite through HTTP, the Redis protocol or the Keyv store. */
import type { KeyvEverwrite } from "../../src/adapters/keyv.ts";
import { HttpConnection } from "../servers/http-connection.ts";
import { type Argv, RedisPool } from "../servers/redis-connection.ts";
import { startDirectoryHolder } from "./everwrite-servers.ts";
import {
  type Entry,
  parseJson,
  type Range,
  type ScanOptions,
  type Store,
  type StoreAdapter,
  type StoreAddress,
} from "./store.ts";

const httpPageLength = 1_000;
/** The limit on the keys of an atomic `MGET`. */
const redisKeysMax = 100;
const durability = "durability sync";

export const everwriteInterfaces: readonly StoreAdapter[] = [
  {
    name: "everwrite-http",
    placement: "directory",
    durability: `${durability}; HTTP requests to the process that holds the directory`,
    start: (options) => startDirectoryHolder(options, "listen"),
    open: async ({ endpoints }) => httpStore(endpoints[0]!),
  },
  {
    name: "everwrite-redis",
    placement: "directory",
    durability: `${durability}; Redis commands to the process that holds the directory`,
    start: (options) => startDirectoryHolder(options, "redis"),
    open: async ({ redisPort }) => redisStore(new RedisPool(redisPort!)),
  },
  {
    name: "everwrite-keyv",
    placement: "directory",
    durability: `${durability}; the store of everwrite/keyv, without Keyv itself`,
    open: openKeyvStore,
  },
];

interface HttpPage {
  readonly keys: readonly unknown[];
  readonly next: string | null;
}

function httpStore(endpoint: string): Store {
  const idle: HttpConnection[] = [];
  const request = async <T>(method: string, target: string, content?: unknown): Promise<T> => {
    const connection = idle.pop() ?? new HttpConnection(endpoint);
    const { body } = await connection.request({
      method,
      path: `/v1/${target}${target.includes("?") ? "&" : "?"}bucket=main&timeoutMs=60000`,
      ...(content !== undefined && {
        headers: "Content-Type: application/json\r\n",
        body: JSON.stringify(content),
      }),
    });
    idle.push(connection);
    return (body.length === 0 ? undefined : parseJson(body)) as T;
  };
  const batch = async (operation: string, content: object): Promise<{ value?: unknown }[]> => {
    type Response = { results: { value?: unknown }[]; failed: number };
    const target = `batch/${operation}${operation === "delete" ? "" : "?valueEncoding=json"}`;
    const { results, failed } = await request<Response>("POST", target, content);
    if (failed > 0) throw new Error(`${failed} keys of a batch ${operation} failed`);
    return results;
  };
  const list = async (range: Range, query: string, limit = Infinity): Promise<unknown[]> => {
    const items: unknown[] = [];
    for (let cursor: string | null = ""; cursor !== null && items.length < limit;) {
      const pageLength = Math.min(httpPageLength, limit - items.length);
      const target: string = `kv?${queryOf(range)}&limit=${pageLength}${query}${cursor}`;
      const { keys, next }: HttpPage = await request("GET", target);
      items.push(...keys);
      cursor = next && `&cursor=${next}`;
    }
    return items;
  };
  const scan = async (range: Range, { limit, reverse = false }: ScanOptions = {}) => {
    const query = `&values=true&valueEncoding=json&reverse=${reverse}`;
    const rows = (await list(range, query, limit)) as { key: string; value: unknown }[];
    return rows.map(({ key, value }): Entry => [decodeURIComponent(key), value]);
  };
  return {
    get: (key) => request("GET", `kv/${key}`).catch(ignoreNotFound),
    getMany: async (keys) => (await batch("get", { keys })).map(({ value }) => value),
    set: (key, value) => request("PUT", `kv/${key}`, value),
    setMany: (entries) =>
      batch("put", { entries: entries.map(([key, value]) => ({ key, value })) }),
    setAtomically: (entries) =>
      request("POST", "atomic?valueEncoding=json", {
        operations: entries.map(([key, value]) => ({ type: "set", key, value })),
      }),
    setExpiring: (key, value, ttlMs) => request("PUT", `kv/${key}?ttlMs=${ttlMs}`, value),
    delete: (key) => request("DELETE", `kv/${key}`),
    deleteMany: (keys) => batch("delete", { keys }),
    scan,
    keys: (range) => list(range, ""),
    count: async (range) =>
      (await request<{ count: number }>("GET", range ? `count?${queryOf(range)}` : "count")).count,
    increment: (key) => request("POST", `kv/${key}`, { increment: 1 }),
    close() {
      for (const connection of idle) connection.close();
    },
  };
}

function queryOf({ gte, lt }: Range): string {
  return `gte=${gte}&lt=${lt}`;
}

function ignoreNotFound(error: Error): undefined {
  if (!error.message.startsWith("HTTP/1.1 404")) throw error;
}

/** A range must be that of a prefix, because Redis has no others. */
function redisStore(pool: RedisPool): Store {
  const run = async (...commands: readonly Argv[]) => stringsOf(await pool.run(commands));
  const setPipelined = (entries: readonly Entry[]) =>
    pool.run(entries.map(([key, value]) => ["SET", key, JSON.stringify(value)]));
  const keys = async ({ gte }: Range): Promise<unknown[]> => {
    const found: unknown[] = [];
    let cursor = "0";
    do {
      const [next, ...page] = await run(["SCAN", cursor, "MATCH", `${gte}*`, "COUNT", 1_000]);
      found.push(...page);
      cursor = next!;
    } while (cursor !== "0");
    return found;
  };
  return {
    get: async (key) => parseJson((await run(["GET", key]))[0]),
    async getMany(keys) {
      const commands = Array.from({ length: Math.ceil(keys.length / redisKeysMax) }, (_, i) => [
        "MGET",
        ...keys.slice(i * redisKeysMax, (i + 1) * redisKeysMax),
      ]);
      return (await run(...commands)).map(parseJson);
    },
    set: (key, value) => setPipelined([[key, value]]),
    setMany: setPipelined,
    setPipelined,
    setAtomically: (entries) =>
      run(["MSET", ...entries.flatMap(([key, value]) => [key, JSON.stringify(value)])]),
    setExpiring: (key, value, ttlMs) => run(["SET", key, JSON.stringify(value), "PX", ttlMs]),
    setHashFields: (key, fields) => run(["HSET", key, ...fields]),
    keys,
    count: async (range) => (range ? (await keys(range)).length : Number(await run(["DBSIZE"]))),
    increment: (key) => run(["INCR", key]),
    close() {},
  };
}

/** Returns the strings, integers and nils among the lines of Redis replies. */
function stringsOf(lines: readonly string[]): (string | undefined)[] {
  const strings: (string | undefined)[] = [];
  for (let i = 0; i < lines.length; i++) {
    const line = lines[i]!;
    if (line.startsWith("$")) strings.push(line === "$-1" ? undefined : lines[++i]);
    else if (!line.startsWith("*")) strings.push(line.slice(1));
  }
  return strings;
}

async function openKeyvStore({ moduleUrl, path }: StoreAddress): Promise<Store> {
  const build: { KeyvEverwrite: typeof KeyvEverwrite } = await import(
    new URL("keyv.js", moduleUrl).href
  );
  const store = new build.KeyvEverwrite(path, { timeoutMs: 60_000 });
  // The first call opens the directory.
  await store.has("key");
  return {
    get: async (key) => parseJson(await store.get(key)),
    getMany: async (keys) => (await store.getMany(keys)).map(parseJson),
    set: (key, value) => store.set(key, JSON.stringify(value)),
    setMany: (entries) =>
      store.setMany(entries.map(([key, value]) => ({ key, value: JSON.stringify(value) }))),
    setExpiring: (key, value, ttlMs) => store.set(key, JSON.stringify(value), ttlMs),
    // Keyv can only iterate over a whole namespace, with its values.
    keys: async ({ gte, lt }) =>
      (await Array.fromAsync(store.iterator(), ([key]) => key)).filter(
        (key) => key >= gte && key < lt,
      ),
    close: () => store.disconnect(),
  };
}
