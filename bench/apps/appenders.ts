/** Appends to one log in each store of `bench apps`. Every store syncs an entry before it acknowledges it. */
import { DatabaseSync } from "node:sqlite";
import { connectEtcd } from "../cluster/stores/etcd.ts";

export interface Appender {
  readonly name: string;
  append(value: unknown): unknown;
  close(): unknown;
}

/** Each insert is a transaction of its own, as in a server whose requests each append one entry. */
export function sqliteAppender(path: string): Appender {
  const db = new DatabaseSync(path);
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    CREATE TABLE log (number INTEGER PRIMARY KEY, value TEXT);`);
  const insert = db.prepare("INSERT INTO log (value) VALUES (?)");
  return {
    name: "sqlite",
    append: (value) => insert.run(JSON.stringify(value)),
    close: () => db.close(),
  };
}

/** Writes the head and the entry if the head is unchanged. A failed transaction returns the new head. */
export async function etcdAppender(endpoints: readonly string[]): Promise<Appender> {
  const client = await connectEtcd(endpoints);
  const key = Buffer.from("log");
  const put = (name: string, text: string) => ({
    request_put: { key: Buffer.from(name), value: Buffer.from(text) },
  });
  await client.put("log").value("0");
  let last = 0;
  const append = async (value: unknown): Promise<void> => {
    for (;;) {
      const number = last + 1;
      const { succeeded, responses } = await client.kv.txn({
        compare: [{ key, target: "Value", result: "Equal", value: Buffer.from(`${last}`) }],
        success: [put("log", `${number}`), put(`log/${number}`, JSON.stringify(value))],
        failure: [{ request_range: { key } }],
      });
      const head = succeeded
        ? number
        : Number(responses[0]!.response_range!.kvs[0]!.value.toString());
      last = Math.max(last, head);
      if (succeeded) return;
    }
  };
  return { name: "etcd", append, close: () => client.close() };
}
