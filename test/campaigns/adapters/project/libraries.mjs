/** Calls the adapters through Keyv 5, Keyv 6 and unstorage. The process must end by itself. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { test } from "node:test";
import { createCache } from "cache-manager";
import { open } from "everwrite";
import KeyvEverwrite from "everwrite/keyv";
import everwriteDriver from "everwrite/unstorage";
import got from "got";
import Keyv5 from "keyv";
import Keyv6 from "keyv6";
import { createStorage, snapshot } from "unstorage";

const keys = Array.from({ length: 5_000 }, (_, i) => `key${i}`);
const items = keys.map((key, value) => ({ key, value }));
const allTrue = keys.map(() => true);

async function entriesOf(keyv) {
  const entries = [];
  for await (const entry of keyv.iterator()) entries.push(entry);
  return entries;
}

async function openInMemory(t) {
  const db = await open(":memory:");
  t.after(() => db.close());
  return db;
}

for (const [version, Keyv] of [
  [5, Keyv5],
  [6, Keyv6],
]) {
  test(`Keyv ${version} runs batches of 5,000 keys with 200 pending calls`, async () => {
    const keyv = new Keyv({ store: new KeyvEverwrite(`batch${version}`, { requestsMax: 200 }) });
    assert.deepEqual(await keyv.setMany(items), allTrue);
    assert.deepEqual(await keyv.getMany(keys), [...keys.keys()]);
    assert.deepEqual(await keyv.hasMany([...keys, "absent"]), [...allTrue, false]);
    assert.equal((await entriesOf(keyv)).length, keys.length);
    const deleted = await keyv.deleteMany([...keys, "absent"]);
    assert.deepEqual(deleted, version === 5 ? false : [...allTrue, false]);
    assert.deepEqual(await entriesOf(keyv), []);
    await keyv.disconnect();
  });

  test(`Keyv ${version} keeps namespaces apart`, async (t) => {
    const db = await openInMemory(t);
    const options = [{}, { namespace: "a" }, { namespace: "a:b", useKeyPrefix: false }];
    const keyvs = options.map((each) => new Keyv({ store: new KeyvEverwrite(db), ...each }));
    for (const [index, keyv] of keyvs.entries()) await keyv.set("b:key", Buffer.of(index));
    for (const [index, keyv] of keyvs.entries()) {
      assert.deepEqual(await entriesOf(keyv), [["b:key", Buffer.of(index)]]);
      await keyv.clear();
      assert.equal(await keyv.has("b:key"), false);
    }
  });

  test(`Keyv ${version} passes TTLs to the database`, async (t) => {
    const db = await openInMemory(t);
    const keyv = new Keyv({ store: new KeyvEverwrite(db) });
    await keyv.set("a", 1, 60_000);
    await keyv.setMany([{ key: "b", value: 2, ttl: 120_000 }]);
    const ttls = await Promise.all((await db.keys().toArray()).map((key) => db.ttl(key)));
    assert.deepEqual(
      ttls.map((ms) => Math.round(ms / 60_000)),
      [1, 2],
    );
  });

  test(`Keyv ${version} emits one error per failed call, and recovers from a failed open`, async () => {
    const location = `blocked${version}`;
    writeFileSync(location, "");
    const keyv = new Keyv({ store: new KeyvEverwrite({ location }) });
    const errors = [];
    keyv.on("error", (error) => errors.push(error));
    assert.deepEqual([await keyv.get("a"), await keyv.set("a", 1)], [undefined, false]);
    assert.equal(errors.length, 2);
    rmSync(location);
    assert.equal(await keyv.set("a", 1), true);
    // The store stays open, and must not keep this process alive.
  });
}

const sharedStore = { code: "INVALID_ARGUMENT", message: /give each Keyv its own/ };

test("Keyv 5 namespaces on one store keep their keys, and cannot clear each other's", async (t) => {
  const store = new KeyvEverwrite(await openInMemory(t));
  const a = new Keyv5({ store, namespace: "a", throwOnErrors: true });
  await a.set("key", "of a");
  const b = new Keyv5({ store, namespace: "b" });
  assert.equal(await b.has("key"), false);
  await b.set("key", "of b");
  await assert.rejects(a.clear(), sharedStore);
  await assert.rejects(entriesOf(a), sharedStore);
  assert.deepEqual([await a.get("key"), await b.get("key")], ["of a", "of b"]);
});

test("Keyv 6 cannot add a second namespace to a store", async (t) => {
  const store = new KeyvEverwrite(await openInMemory(t));
  const a = new Keyv6({ store, namespace: "a" });
  await a.set("key", "of a");
  assert.throws(() => new Keyv6({ store, namespace: "b" }), sharedStore);
  assert.deepEqual(await entriesOf(a), [["key", "of a"]]);
  assert.equal(await new Keyv6({ store, namespace: "a" }).get("key"), "of a");
});

test("cache-manager misses after an overwrite that is too large", async (t) => {
  const cache = createCache({ stores: [new Keyv5(new KeyvEverwrite(await openInMemory(t)))] });
  const value = "v".repeat(2_000_000);
  await cache.mset(["a", "b"].map((key) => ({ key, value: "old" })));
  await cache.set("a", value);
  await cache.mset([{ key: "b", value }]);
  assert.deepEqual(await cache.mget(["a", "b"]), [undefined, undefined]);
});

test("got caches a URL of 1,500 characters, also after the directory is deleted", async (t) => {
  const server = createServer((_, response) =>
    response.setHeader("cache-control", "max-age=600").end("body"),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const cache = new KeyvEverwrite("got");
  t.after(() => cache.disconnect().finally(() => server.close()));
  const url = `http://127.0.0.1:${server.address().port}/${"p".repeat(1_500)}`;
  // got stores a response after it has returned it.
  const set = cache.set.bind(cache);
  const writes = new EventEmitter();
  cache.set = (...args) => set(...args).finally(() => writes.emit("stored"));
  for (let round = 0; round < 2; round++) {
    const [first] = await Promise.all([got(url, { cache }), once(writes, "stored")]);
    const second = await got(url, { cache });
    assert.deepEqual([first.isFromCache, second.isFromCache, second.body], [false, true, "body"]);
    if (round === 0) rmSync("got", { recursive: true });
  }
});

test("unstorage takes Nitro's mount options, and a snapshot with a binary item", async () => {
  const driver = everwriteDriver({ driver: "everwrite/unstorage", location: ":memory:" });
  const storage = createStorage().mount("db", driver);
  await storage.setItem("db:count", 1);
  await storage.setItemRaw("db:logo", Buffer.of(137, 80));
  assert.deepEqual(await snapshot(storage, "db"), { count: 1, logo: "\ufffdP" });
  assert.equal((await storage.getMeta("db:logo")).size, 2);
  await storage.dispose();
});

test("unstorage runs batches of 5,000 items with 200 pending calls", async () => {
  const storage = createStorage({
    driver: everwriteDriver({ location: "batch", requestsMax: 200 }),
  });
  await storage.setItems(items);
  assert.deepEqual(await storage.getItems(keys), items);
  assert.deepEqual(await storage.getKeys(), keys.toSorted());
  await storage.clear();
  assert.deepEqual(await storage.getKeys(), []);
  await storage.dispose();
});

test("unstorage mounts bases, and stores raw items, metadata and TTLs", async (t) => {
  const db = await openInMemory(t);
  const storage = createStorage({ driver: everwriteDriver(db) });
  storage.mount("cache", everwriteDriver({ location: db, base: "cache" }));
  await storage.setItem("users/ada", { admin: true }, { ttl: 60 });
  await storage.setMeta("users/ada", { owner: "grace" });
  await storage.setItemRaw("cache/a/logo", Uint8Array.of(0, 255));
  assert.deepEqual(await storage.getItem("users:ada"), { admin: true });
  assert.equal((await storage.getMeta("users:ada")).owner, "grace");
  assert.equal(Math.ceil((await db.ttl("unstorage::users:ada")) / 60_000), 1);
  assert.deepEqual(await storage.getItemRaw("cache:a:logo"), Buffer.of(0, 255));
  assert.deepEqual(await storage.getKeys("cache:a"), ["cache:a:logo"]);
  assert.deepEqual(await storage.getKeys("", { maxDepth: 1 }), ["users:ada"]);
  await storage.clear("cache");
  assert.deepEqual(await storage.getKeys(), ["users:ada"]);
});

test("unstorage watches other openers and expiries, also after the holder closes", async () => {
  const openStorage = () =>
    createStorage({ driver: everwriteDriver({ location: "watch", base: "app" }) });
  const [holder, watched, writer] = [openStorage(), openStorage(), openStorage()];
  const changes = new EventEmitter();
  await holder.setItem("old", 1);
  await watched.watch((...change) => changes.emit("change", ...change));
  const changeAfter = async (action) => (await Promise.all([once(changes, "change"), action()]))[0];
  assert.deepEqual(await changeAfter(() => holder.setItem("a", 1)), ["update", "a"]);
  await holder.dispose();
  assert.deepEqual(await changeAfter(() => writer.removeItem("old")), ["remove", "old"]);
  assert.deepEqual(await changeAfter(() => writer.setItem("b", 1, { ttl: 3 })), ["update", "b"]);
  assert.deepEqual(await once(changes, "change"), ["remove", "b"]);
  await Promise.all([watched.dispose(), writer.dispose()]);
});

test("the CommonJS copies have both exports, and open a database", async () => {
  const require = createRequire(import.meta.url);
  const keyv = require("./node_modules/everwrite/dist/cjs/keyv.cjs");
  const unstorage = require("./node_modules/everwrite/dist/cjs/unstorage.cjs");
  assert.equal(keyv.default, keyv.KeyvEverwrite);
  assert.equal(unstorage.default, unstorage.everwriteDriver);
  assert.equal(await new Keyv5({ store: new keyv.default(":memory:") }).set("a", 1), true);
  assert.deepEqual(await createStorage({ driver: unstorage.default(":memory:") }).getKeys(), []);
});
