/** The stores of `bench bulk`. Each keeps JSON values, and syncs a write before it acknowledges it. */
import type { open } from "../../src/index.ts";
import { connectEtcd } from "../cluster/stores/etcd.ts";

export type Entry = readonly [key: string, value: unknown];

/** The keys from `gte` up to `lt`. */
export interface Range {
  readonly gte: string;
  readonly lt: string;
}

type Result<T> = T | Promise<T>;

/** A store omits the calls that it has no equivalent for. */
export interface BulkStore {
  get(key: string): Result<unknown>;
  getMany(keys: readonly string[]): Result<readonly unknown[]>;
  set(key: string, value: unknown): unknown;
  setMany(entries: readonly Entry[]): unknown;
  setAtomically(entries: readonly Entry[]): unknown;
  setExpiring?(entries: readonly Entry[], ttlMs: number): unknown;
  patch?(key: string, fields: Record<string, unknown>): unknown;
  delete(key: string): unknown;
  deleteMany(keys: readonly string[]): unknown;
  /** Returns the decoded entries in key order. */
  scan(range: Range, limit?: number): Result<readonly Entry[]>;
  keys(range: Range): Result<readonly unknown[]>;
  /** Default: all keys. */
  count(range?: Range): Result<number>;
  clear(): unknown;
  close(): unknown;
}

export type StoreAddress =
  /** `url` is the entry module of a build, and `location` the argument of `open`. */
  | { readonly kind: "everwrite"; readonly url: string; readonly location: string }
  | { readonly kind: "sqlite"; readonly path: string }
  | { readonly kind: "etcd"; readonly endpoints: readonly string[] };

export function openStore(address: StoreAddress): Promise<BulkStore> {
  if (address.kind === "everwrite") return openEverwrite(address.url, address.location);
  return address.kind === "sqlite" ? openSqlite(address.path) : openEtcd(address.endpoints);
}

async function openEverwrite(url: string, location: string): Promise<BulkStore> {
  const build: { open: typeof open } = await import(url);
  const db = await build.open(location);
  const checked = (results: readonly { ok: boolean; error?: unknown }[]): void => {
    for (const { ok, error } of results) if (!ok) throw error;
  };
  return {
    get: async (key) => (await db.get(key)).value,
    getMany: async (keys) => (await db.getMany(keys)).map(({ value }) => value),
    set: (key, value) => db.set(key, value),
    setMany: async (entries) => checked(await db.setMany(entries)),
    setAtomically: (entries) =>
      db.atomic(entries.map(([key, value]) => ({ type: "set", key, value }))),
    setExpiring: async (entries, ttlMs) => checked(await db.setMany(entries, { ttlMs })),
    patch: (key, fields) => db.patch(key, fields),
    delete: (key) => db.delete(key),
    deleteMany: async (keys) => checked(await db.deleteMany(keys)),
    scan: async (range, limit = Number.POSITIVE_INFINITY) =>
      (await db.scan({ ...range, limit }).toArray()).map(([key, { value }]) => [key, value]),
    keys: (range) => db.keys(range).toArray(),
    count: (range) => db.count(range),
    clear: () => db.clear(),
    close: () => db.close(),
  };
}

async function openSqlite(path: string): Promise<BulkStore> {
  const { DatabaseSync } = await import("node:sqlite");
  const db = new DatabaseSync(path);
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    CREATE TABLE entries (key TEXT PRIMARY KEY, value TEXT, expires_at INTEGER) WITHOUT ROWID;`);
  const inRange = "FROM entries WHERE key >= ? AND key < ?";
  const insert = db.prepare("INSERT OR REPLACE INTO entries VALUES (?, ?, ?)");
  const update = db.prepare("UPDATE entries SET value = json_patch(value, ?) WHERE key = ?");
  const remove = db.prepare("DELETE FROM entries WHERE key = ?");
  const select = db.prepare(
    "SELECT value FROM entries WHERE key = ? AND (expires_at IS NULL OR expires_at > ?)",
  );
  const scan = db.prepare(`SELECT key, value ${inRange} ORDER BY key LIMIT ?`);
  const keys = db.prepare(`SELECT key ${inRange} ORDER BY key`);
  const countRange = db.prepare(`SELECT count(*) AS count ${inRange}`);
  const countAll = db.prepare("SELECT count(*) AS count FROM entries");
  const get = (key: string): unknown => {
    const row = select.get(key, Date.now());
    return row && JSON.parse(String(row["value"]));
  };
  const transaction = <T>(items: readonly T[], run: (item: T) => unknown): void => {
    db.exec("BEGIN");
    for (const item of items) run(item);
    db.exec("COMMIT");
  };
  const setMany = (entries: readonly Entry[], expiresAt: number | null = null): void =>
    transaction(entries, ([key, value]) => insert.run(key, JSON.stringify(value), expiresAt));
  return {
    get,
    getMany: (list) => list.map(get),
    set: (key, value) => insert.run(key, JSON.stringify(value), null),
    setMany,
    setAtomically: setMany,
    setExpiring: (entries, ttlMs) => setMany(entries, Date.now() + ttlMs),
    patch: (key, fields) => update.run(JSON.stringify(fields), key),
    delete: (key) => remove.run(key),
    deleteMany: (list) => transaction(list, (key) => remove.run(key)),
    scan: ({ gte, lt }, limit = -1) =>
      scan.all(gte, lt, limit).map((row) => [String(row["key"]), JSON.parse(String(row["value"]))]),
    keys: ({ gte, lt }) => keys.all(gte, lt),
    count: (range) =>
      Number((range ? countRange.get(range.gte, range.lt) : countAll.get())!["count"]),
    clear: () => db.exec("DELETE FROM entries"),
    close: () => db.close(),
  };
}

/** etcd's default limit on the operations of a transaction is 128. */
const etcdOperationsMax = 100;
/** A range that ends at a zero byte has no end. */
const etcdAllKeys: Range = { gte: "\0", lt: "\0" };

async function openEtcd(endpoints: readonly string[]): Promise<BulkStore> {
  const client = await connectEtcd(endpoints, {
    grpcOptions: { "grpc.max_receive_message_length": -1 },
  });
  const { kv } = client;
  const bounds = ({ gte, lt }: Range) => ({ key: Buffer.from(gte), range_end: Buffer.from(lt) });
  const decode = (value: Buffer | null | undefined): unknown =>
    value ? JSON.parse(value.toString()) : undefined;
  const transactions = async <T>(items: readonly T[], toRequest: (item: T) => object) => {
    const pending = [];
    for (let at = 0; at < items.length; at += etcdOperationsMax)
      pending.push(kv.txn({ success: items.slice(at, at + etcdOperationsMax).map(toRequest) }));
    return (await Promise.all(pending)).flatMap(({ responses }) => responses);
  };
  const setMany = (entries: readonly Entry[]) =>
    transactions(entries, ([key, value]) => ({
      request_put: { key: Buffer.from(key), value: Buffer.from(JSON.stringify(value)) },
    }));
  return {
    get: async (key) => decode(await client.get(key).buffer()),
    getMany: async (keys) =>
      (await transactions(keys, (key) => ({ request_range: { key: Buffer.from(key) } }))).map(
        (response) => decode(response.response_range?.kvs[0]?.value),
      ),
    set: (key, value) => client.put(key).value(JSON.stringify(value)),
    setMany,
    setAtomically: setMany,
    delete: (key) => client.delete().key(key),
    deleteMany: (keys) =>
      transactions(keys, (key) => ({ request_delete_range: { key: Buffer.from(key) } })),
    scan: async (range, limit = 0) =>
      (await kv.range({ ...bounds(range), limit })).kvs.map(({ key, value }) => [
        key.toString(),
        decode(value),
      ]),
    keys: async (range) => (await kv.range({ ...bounds(range), keys_only: true })).kvs,
    count: async (range = etcdAllKeys) =>
      Number((await kv.range({ ...bounds(range), count_only: true })).count),
    clear: () => kv.txn({ success: [{ request_delete_range: bounds(etcdAllKeys) }] }),
    close: () => client.close(),
  };
}
