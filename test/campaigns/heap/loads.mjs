/**
 * The concurrent loads of the campaign. Each keeps a bounded amount of live data. Most use new key names
 * in every round, so that memory which the database keeps for each key that it has seen shows as growth.
 */
import assert from "node:assert/strict";

const keyCount = 50_000;
const logLength = 1_000;

const keyOf = (number) => `key/${String(number).padStart(6, "0")}`;
const anyKey = () => keyOf(Math.floor(Math.random() * keyCount));
const anyKeys = (count) => [...new Set(Array.from({ length: count }, anyKey))];
const entriesOf = (keys) => keys.map((key) => [key, { key, padding: "x".repeat(80) }]);

export async function writeKeys(db) {
  await db.setMany(entriesOf(Array.from({ length: keyCount }, (_, i) => keyOf(i))));
}

export const loads = {
  async reads(db, round) {
    const keys = anyKeys(100);
    assert.equal((await db.get(keys[0])).value.key, keys[0]);
    assert.equal((await db.get(`absent/${round}`)).value, undefined);
    assert.deepEqual(
      (await db.getMany(keys)).map(({ value }) => value.key),
      keys,
    );
  },
  async scans(db, round) {
    const range = { gte: anyKey(), lt: "key0" };
    for (const [key, { value }] of await db.scan({ ...range, limit: 20 }).toArray())
      assert.equal(value.key, key);
    for await (const _ of db.keys({ ...range, reverse: true })) break;
    // The database must release the view of an iterator that is never closed.
    if (round % 10 === 0) await db.scan(range)[Symbol.asyncIterator]().next();
    if (round % 100 === 0) assert.equal(await db.count({ prefix: "key/" }), keyCount);
  },
  sets: (db) => Promise.all(entriesOf(anyKeys(16)).map(([key, value]) => db.set(key, value))),
  batches: (db) => db.setMany(entriesOf(anyKeys(200))),
  async updates(db, round) {
    await db.patch(anyKey(), { round });
    await db.modify(anyKey(), async (value) => ({ ...value, round }));
    assert.equal(await db.increment("rounds"), round + 1);
  },
  async transactions(db, round) {
    const [from, to] = [`moved/${round}`, `moved/${round + 1}`];
    await db.transaction(async (tx) => {
      assert.equal((await tx.get(from)).value ?? 0, round);
      tx.delete(from);
      tx.set(to, round + 1);
    });
  },
  expiries: (db, round) => db.set(`session/${round}`, round, { ttlMs: 1_000 }),
  async clears(db, round) {
    const prefix = `cleared/${round}/`;
    await db.setMany(entriesOf(anyKeys(20).map((key) => prefix + key)));
    await db.clear({ prefix });
    assert.equal(await db.count({ prefix }), 0);
  },
  async logs(db, round) {
    const number = await db.append("log", round);
    assert.equal(number, round + 1);
    if (number % logLength === 0) await db.trimLog("log", { upTo: number });
  },
  async watches(db, round) {
    const key = `watched/${round}`;
    for await (const { type } of db.watch({ prefix: key })) {
      if (type === "ready") await db.set(key, round);
      else if (type === "put") break;
    }
    await db.delete(key);
  },
};
