import { expect, onTestFinished, test } from "vitest";
import { KeyvEverwrite } from "../../src/adapters/keyv.ts";
import { ClusterError, open } from "../../src/index.ts";
// Compiles the server before the first test, whose timeout would otherwise include that.
import "../../src/server/server.ts";

function storeOf(...args: ConstructorParameters<typeof KeyvEverwrite>): KeyvEverwrite {
  const store = new KeyvEverwrite(...args);
  onTestFinished(() => store.disconnect());
  return store;
}

test("calls made during the open apply in order", async () => {
  const store = storeOf({ uri: ":memory:" });
  await Promise.all([store.set("a", "1"), store.delete("a"), store.set("a", "2")]);
  expect([await store.get("a"), await store.has("a")]).toEqual(["2", true]);
  expect([await store.delete("a"), await store.delete("a")]).toEqual([true, false]);
  expect([await store.get("a"), await store.has("a")]).toEqual([undefined, false]);
});

test("batches may exceed the limit of pending calls", async () => {
  const store = storeOf(":memory:", { requestsMax: 64 });
  const keys = Array.from({ length: 300 }, (_, i) => `key${i}`);
  const all = keys.map(() => true);
  expect(await store.setMany(keys.map((key) => ({ key, value: key })))).toEqual(all);
  expect(await store.getMany([...keys, "absent"])).toEqual([...keys, undefined]);
  expect(await store.hasMany(["absent", ...keys])).toEqual([false, ...all]);
  expect(await store.deleteMany(keys.slice(1))).toBe(true);
  expect(await store.deleteMany(keys.slice(0, 2))).toBe(false);
});

test("deleteMany gives Keyv 6 one result per key", async () => {
  const store = storeOf(":memory:");
  expect(store.capabilities).toBeUndefined();
  await store.set("a", "1");
  expect(await store.deleteMany(["a", "b"])).toEqual([true, false]);
});

test("the database holds each key's TTL", async () => {
  await using db = await open(":memory:");
  const store = storeOf(db);
  await store.set("a", "1", 60_000);
  await store.setMany([
    { key: "b", value: "2", ttl: 600_000 },
    { key: "c", value: "3" },
  ]);
  const ttls = await Promise.all(["a", "b", "c"].map((key) => db.ttl(`keyv::${key}`)));
  expect(ttls.map((ms) => Math.ceil(ms! / 60_000))).toEqual([1, 10, Number.POSITIVE_INFINITY]);
});

test("iterator and clear cover only the store's namespace", async () => {
  await using db = await open(":memory:", { keyEncoding: "view" });
  await db.set("own", 1);
  const stores = [undefined, "a", "a:b"].map((namespace) =>
    Object.assign(storeOf(db), { namespace }),
  );
  for (const store of stores) await store.set("b:key", `in ${store.namespace}`);
  for (const store of stores) {
    const entries: [string, string][] = [];
    for await (const entry of store.iterator()) entries.push(entry);
    expect(entries).toEqual([["b:key", `in ${store.namespace}`]]);
    await store.clear();
  }
  expect(await db.keys({ keyEncoding: "utf8" }).toArray()).toEqual(["own"]);
});

test("failures reject, and a failed get also emits error", async () => {
  const store = storeOf(":memory:");
  const key = "\ud800";
  const invalid = { code: "KEY_ENCODING" };
  await expect(store.get(key)).rejects.toMatchObject(invalid);
  const errors: unknown[] = [];
  store.on("error", (error) => errors.push(error));
  await expect(store.get(key)).rejects.toMatchObject(invalid);
  expect(errors).toMatchObject([invalid]);
  await expect(store.setMany([{ key, value: "" }])).rejects.toMatchObject(invalid);
  await expect(store.deleteMany([key])).rejects.toMatchObject(invalid);
  await expect(store.set("a", {})).rejects.toThrow("the serialized value must be a string");
});

/** Does to the store what the constructor of Keyv 5 does. */
function addKeyv5(store: KeyvEverwrite, namespace: string | undefined): void {
  store.namespace = namespace;
  for (let i = 0; i < 3; i++) expect(store.opts).toHaveProperty("dialect");
}

/** Does to the store what the constructor of Keyv 6 does. */
function addKeyv6(store: KeyvEverwrite, namespace: string): void {
  expect(store.capabilities).toBeUndefined();
  store.namespace = namespace;
}

const sharedStore = /different namespaces share one store.*give each Keyv its own/;

test("a second Keyv 6 cannot change the namespace of a store", async () => {
  const store = storeOf(":memory:");
  addKeyv6(store, "old");
  store.namespace = "a";
  await store.set("key", "1");
  addKeyv6(store, "a");
  expect(() => addKeyv6(store, "b")).toThrow(sharedStore);
  expect([store.namespace, await store.get("key")]).toEqual(["a", "1"]);
});

test("a store that Keyv 5 instances share keeps each key in its own namespace", async () => {
  await using db = await open(":memory:");
  const store = storeOf(db);
  addKeyv5(store, "a");
  await store.set("a:early", "1");
  addKeyv5(store, undefined);
  addKeyv5(store, "b");
  await store.setMany(["a:late", "b:key", "plain"].map((key) => ({ key, value: "2" })));
  expect([await store.get("a:early"), await store.has("a:early")]).toEqual(["1", true]);
  expect(await db.keys().toArray()).toEqual([
    "keyv::plain",
    "keyv:a:a:early",
    "keyv:a:a:late",
    "keyv:b:b:key",
  ]);
});

test("a store that Keyv 5 instances share refuses calls of an unknown namespace", async () => {
  const store = storeOf(":memory:");
  for (const namespace of ["a", "b"]) addKeyv5(store, namespace);
  await store.set("b:key", "1");
  await expect(store.clear()).rejects.toThrow(sharedStore);
  await expect(store.iterator("b").next()).rejects.toThrow(sharedStore);
  await expect(store.get("key")).rejects.toThrow(sharedStore);
  expect(await store.get("b:key")).toBe("1");
});

test("Keyv 5 instances that set their namespaces later cannot clear each other's keys", async () => {
  const store = storeOf(":memory:");
  for (let i = 0; i < 2; i++) addKeyv5(store, "keyv");
  for (const namespace of ["a", "b"]) store.namespace = namespace;
  await store.setMany(["a:key", "b:key"].map((key) => ({ key, value: key })));
  await expect(store.clear()).rejects.toThrow(sharedStore);
  expect(await store.getMany(["a:key", "b:key"])).toEqual(["a:key", "b:key"]);
});

test("Keyv 5 instances of one namespace can clear their store, also after a rename", async () => {
  const store = storeOf(":memory:");
  addKeyv5(store, "keyv");
  // The setter of Keyv 5 assigns twice.
  store.namespace = "a";
  store.namespace = "a";
  addKeyv5(store, "a");
  await store.set("a:key", "1");
  await store.clear();
  expect(await store.has("a:key")).toBe(false);
});

test("entries that 0.5.0 wrote through a shared store stay readable until they are replaced", async () => {
  await using db = await open(":memory:", { valueEncoding: "utf8" });
  const keys = ["a:1", "a:2", "a:3", "a:4", "a:5", "b:1"];
  await db.setMany(keys.map((key) => [`keyv:b:${key}`, `old ${key}`]));
  const store = storeOf(db);
  for (const namespace of ["a", "b"]) addKeyv5(store, namespace);
  expect(await store.getMany(keys)).toEqual(keys.map((key) => `old ${key}`));
  expect([await store.get("a:1"), await store.has("a:1")]).toEqual(["old a:1", true]);
  await store.set("a:1", "new");
  await store.setMany([{ key: "a:2", value: "new" }]);
  expect([await store.delete("a:3"), await store.deleteMany(["a:4"])]).toEqual([true, true]);
  await expect(store.set("a:5", {})).rejects.toThrow("must be a string");
  expect(await db.keys().toArray()).toEqual(["keyv:a:a:1", "keyv:a:a:2", "keyv:b:b:1"]);
});

test("entries of 0.5.0 stay readable in their namespace only, up to its longest key", async () => {
  await using db = await open(":memory:", { valueEncoding: "utf8" });
  const longest = "k".repeat(1_024 - "keyv:a:".length);
  await db.set(`keyv:a:${longest}`, "\ufeffé");
  const [a, b] = ["a", "b"].map((namespace) => Object.assign(storeOf(db), { namespace }));
  expect([await a!.get(longest), await b!.get(longest)]).toEqual(["\ufeffé", undefined]);
});

test("long keys are read, iterated, deleted and cleared", async () => {
  const store = storeOf(":memory:");
  const [first, second] = [`${"u".repeat(1_500)}1`, `${"u".repeat(1_500)}2`];
  await store.set(first, "1");
  await store.setMany([second, "short"].map((key) => ({ key, value: "2" })));
  expect(await store.getMany([first, second, "short"])).toEqual(["1", "2", "2"]);
  expect([await store.delete(second), await store.has(second)]).toEqual([true, false]);
  const entries: [string, string][] = [];
  for await (const entry of store.iterator()) entries.push(entry);
  expect(entries).toEqual([
    ["short", "2"],
    [first, "1"],
  ]);
  await store.clear();
  expect(await store.hasMany([first, "short"])).toEqual([false, false]);
});

test("a refused set or setMany deletes the old value of that key only", async () => {
  await using db = await open(":memory:");
  const [store, value] = [storeOf(db), "v".repeat(2_000_000)];
  await store.setMany([..."abcd"].map((key) => ({ key, value: "old" })));
  await expect(store.set("a", value)).rejects.toMatchObject({ code: "VALUE_TOO_LARGE" });
  await expect(store.set("b", {})).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  const batch = [
    { key: "c", value },
    { key: "d", value: "new" },
  ];
  await expect(store.setMany(batch)).rejects.toMatchObject({ code: "VALUE_TOO_LARGE" });
  expect(await storeOf(db).getMany([..."abcd"])).toEqual([undefined, undefined, undefined, "new"]);
});

test("a refused write hides the old value at once, but deletes no later one", async () => {
  const store = storeOf(":memory:");
  await store.set("a", "old");
  const [, read] = await Promise.allSettled([store.set("a", {}), store.get("a")]);
  expect(read).toEqual({ status: "fulfilled", value: undefined });
  await Promise.allSettled([store.set("a", {}), store.set("a", "later")]);
  expect(await store.get("a")).toBe("later");
});

test("an old value that cannot be deleted is hidden until the key is written", async () => {
  await using db = await open(":memory:");
  const refuse = () => Promise.reject(new ClusterError("FORBIDDEN", "the role is read"));
  const store = storeOf({ ...db, set: refuse, delete: refuse, deleteMany: refuse });
  const writer = storeOf(db);
  await writer.setMany([..."ab"].map((key) => ({ key, value: "old" })));
  await expect(store.set("a", "new")).rejects.toMatchObject({ code: "FORBIDDEN" });
  await expect(store.delete("b")).rejects.toMatchObject({ code: "FORBIDDEN" });
  expect([await store.get("a"), await store.has("b")]).toEqual([undefined, false]);
  await writer.set("a", "new");
  await store.setMany([{ key: "b", value: "new" }]);
  expect(await store.getMany(["a", "b"])).toEqual(["new", "new"]);
});
