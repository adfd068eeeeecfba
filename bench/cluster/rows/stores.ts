/** The stores of `bench cluster rows`. Each keeps JSON rows, and returns them decoded. */
import type { Bucket } from "../../../src/index.ts";
import { connectCassandra } from "../stores/cassandra.ts";
import { connectEtcd } from "../stores/etcd.ts";

export type Row = readonly [key: string, value: unknown];

export interface RowStore {
  write(rows: readonly Row[]): unknown;
  /** Returns the last rows that begin with `prefix`, which ends in `/`, newest first. */
  last(prefix: string, limit: number): readonly Row[] | Promise<readonly Row[]>;
}

/** etcd's default limit on the operations of a transaction is 128. */
export const rowsPerWrite = 100;

const endOf = (prefix: string): string => `${prefix.slice(0, -1)}0`;

export function everwriteRows(bucket: Pick<Bucket<unknown, string>, "setMany" | "scan">): RowStore {
  return {
    async write(rows) {
      for (const result of await bucket.setMany(rows)) if (!result.ok) throw result.error;
    },
    async last(prefix, limit) {
      const rows = await bucket.scan({ prefix, reverse: true, limit }).toArray();
      return rows.map(([key, { value }]) => [key, value]);
    },
  };
}

export async function etcdRows(endpoints: readonly string[]): Promise<RowStore & AsyncDisposable> {
  const client = await connectEtcd(endpoints);
  const toPut = ([key, value]: Row) => ({
    request_put: { key: Buffer.from(key), value: Buffer.from(JSON.stringify(value)) },
  });
  return {
    write: (rows) => client.kv.txn({ success: rows.map(toPut) }),
    // etcd reads and sorts the whole range for a descending order, so this reads the first rows instead.
    async last(prefix, limit) {
      const range = { key: Buffer.from(prefix), range_end: Buffer.from(endOf(prefix)), limit };
      const { kvs } = await client.kv.range(range);
      return kvs.map(({ key, value }) => [key.toString(), JSON.parse(value.toString())]);
    },
    [Symbol.asyncDispose]: async () => client.close(),
  };
}

/** The prefix is the partition key, and the key is the clustering column, in descending order. */
export async function cassandraRows(
  endpoints: readonly string[],
): Promise<RowStore & AsyncDisposable> {
  const client = await connectCassandra(endpoints);
  const toInsert = ([key, value]: Row) => ({
    query: "INSERT INTO bench.chat (prefix, key, value) VALUES (?, ?, ?)",
    params: [key.slice(0, key.indexOf("/") + 1), key, JSON.stringify(value)],
  });
  return {
    write: (rows) => client.batch(rows.map(toInsert)),
    async last(prefix, limit) {
      const query = "SELECT key, value FROM bench.chat WHERE prefix = ? LIMIT ?";
      const { rows } = await client.execute<{ key: string; value: string }>(query, [prefix, limit]);
      return rows.map(({ key, value }) => [key, JSON.parse(value)]);
    },
    [Symbol.asyncDispose]: () => client.shutdown(),
  };
}

export async function sqliteRows(path: string): Promise<RowStore & Disposable> {
  const { DatabaseSync } = await import("node:sqlite");
  const db = new DatabaseSync(path);
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    CREATE TABLE entries (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID;`);
  const insert = db.prepare("INSERT INTO entries VALUES (?, ?)");
  const select = db.prepare(
    "SELECT key, value FROM entries WHERE key >= ? AND key < ? ORDER BY key DESC LIMIT ?",
  );
  return {
    write(rows) {
      db.exec("BEGIN");
      for (const [key, value] of rows) insert.run(key, JSON.stringify(value));
      db.exec("COMMIT");
    },
    last: (prefix, limit) =>
      select
        .all(prefix, endOf(prefix), limit)
        .map((row) => [String(row["key"]), JSON.parse(String(row["value"]))]),
    [Symbol.dispose]: () => db.close(),
  };
}
