import { expect, onTestFinished, test } from "vitest";
import { KeyvEverwrite } from "../../src/adapters/keyv.ts";
import { open } from "../../src/index.ts";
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
  const key = "k".repeat(1_024);
  const tooLarge = { code: "KEY_TOO_LARGE" };
  await expect(store.get(key)).rejects.toMatchObject(tooLarge);
  const errors: unknown[] = [];
  store.on("error", (error) => errors.push(error));
  await expect(store.get(key)).rejects.toMatchObject(tooLarge);
  expect(errors).toMatchObject([tooLarge]);
  await expect(store.setMany([{ key, value: "" }])).rejects.toMatchObject(tooLarge);
  await expect(store.deleteMany([key])).rejects.toMatchObject(tooLarge);
  await expect(store.set("a", {})).rejects.toThrow("the serialized value must be a string");
});
