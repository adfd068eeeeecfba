/** Bad input to a row bucket of `open`, whose calls on the executor bypass the coordinator. */
import { expect, test } from "vitest";
import { open } from "../../src/index.ts";

const refusal = { code: "INVALID_ARGUMENT", message: expect.stringContaining('begin with "/"') };

test.each([
  ["get", (db) => db.get("/a")],
  ["get of bytes", (db) => db.get(Buffer.from("/a"))],
  ["has", (db) => db.has("/a")],
  ["getMany", (db) => db.getMany(["a/1", "/a"])],
  ["set", (db) => db.set("/a", 1)],
  ["delete", (db) => db.delete("/a")],
  ["increment", (db) => db.increment("/a")],
  ["atomic", (db) => db.atomic([{ type: "set", key: "/a", value: 1 }])],
  ["scan", (db) => db.scan({ prefix: "/" }).toArray()],
  ["count", (db) => db.count({ prefix: "/a" })],
  ["clear", (db) => db.clear({ prefix: "/a" })],
  ["watch", (db) => db.watch({ prefix: "/" }).next()],
  ["watch of keys", (db) => db.watch({ keys: ["a/1", "/a"] }).next()],
])("%s refuses a leading slash", async (_, call) => {
  await using db = await open(":memory:", { bucket: "chat@rows" });
  await db.set("a/1", 1);
  await expect(async () => call(db)).rejects.toMatchObject(refusal);
});

test("setMany stores no key with a leading slash", async () => {
  await using db = await open(":memory:", { bucket: "chat@rows" });
  const entries = Array.from({ length: 100 }, (_, i) => [i === 50 ? "/a" : `a/${i}`, i]);
  await expect(db.setMany(entries)).rejects.toMatchObject(refusal);
  expect(await db.keys({ limit: 1 }).toArray()).not.toContain("/a");
});

test("a key of another bucket may begin with a slash", async () => {
  await using db = await open(":memory:");
  await db.set("/a", 1);
  expect(await db.keys({ prefix: "/" }).toArray()).toEqual(["/a"]);
});

test("strict is refused for a range over several partition keys", async () => {
  await using db = await open(":memory:", { bucket: "chat@rows" });
  await expect(db.count({ prefix: "a", strict: true })).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
  });
});
