/** Tests prefix ranges, `putMany`, `deleteMany` and `clear`. */
import { expect, test } from "vitest";
import { collect, openMemoryEngine } from "../memory-engine.ts";

test("putMany accepts tuples and objects, and writes all entries or none", async () => {
  const { db, clock } = await openMemoryEngine();
  await db.setMany(
    [["a", 1], ["b", 2, { ttlMs: 5 }], { key: "c", value: 3, expiresAtMs: clock.now() + 7 }],
    { ttlMs: 9 },
  );
  expect(await Promise.all(["a", "b", "c"].map((key) => db.ttl(key)))).toEqual([9, 5, 7]);
  await expect(
    db.putMany([
      ["a", 0],
      ["b", undefined as never],
    ]),
  ).rejects.toMatchObject({ code: "VALUE_ENCODING" });
  await db.deleteMany(new Set(["b"]));
  expect(await db.getMany(["a", "b", "c"])).toEqual([1, undefined, 3]);
});

test("a prefix may end in 0xff and is narrowed by other bounds", async () => {
  const { db } = await openMemoryEngine();
  const hex = (text: string) => Buffer.from(text, "hex");
  await db.putMany(["01", "01ff", "01ffff", "02", "ff", "ff00"].map((key, i) => [hex(key), i]));
  const values = async (range: object) => (await collect(db.scan(range))).map(([, value]) => value);
  expect(await values({ prefix: hex("01ff") })).toEqual([1, 2]);
  expect(await values({ prefix: hex("ff"), reverse: true })).toEqual([5, 4]);
  expect(await values({ prefix: hex("01"), gt: hex("01"), lt: hex("01ffff") })).toEqual([1]);
  expect(await values({ prefix: hex("01"), gte: hex("ff") })).toEqual([]);
});

test("clear deletes a range of several batches and counts its keys", async () => {
  const { db } = await openMemoryEngine();
  await db.putMany(Array.from({ length: 2500 }, (_, i) => [`a:${i}`, i]));
  await db.put("b", 1);
  expect(await db.clear({ prefix: "a:" })).toBe(2500);
  expect(await collect(db.keys({ keyEncoding: "utf8" }))).toEqual(["b"]);
  expect(await Promise.all([db.put("c", 1), db.clear()])).toEqual([undefined, 2]);
  expect(db.stats().openScans).toBe(0);
});

test("mistaken arguments delete nothing", async () => {
  const { db } = await openMemoryEngine();
  await db.put("a", 1);
  const invalid = { name: "TypeError", code: "INVALID_ARGUMENT" };
  for (const options of [
    "a",
    "",
    1,
    null,
    [],
    /a/,
    Buffer.alloc(0),
    { prefix: undefined },
    { prefix: null },
  ]) {
    await expect(db.clear(options as never)).rejects.toMatchObject(invalid);
  }
  await expect(db.clear({ prefx: "b" } as never)).rejects.toMatchObject({ code: "OPTION_INVALID" });
  await expect(db.deleteMany("abc")).rejects.toMatchObject(invalid);
  await expect(db.putMany(["ab"] as never)).rejects.toMatchObject(invalid);
  expect(await db.get("a")).toBe(1);
});

test.each([
  ["an asynchronous WAL write", 4 << 20, 60_000],
  ["a write stall", 1 << 10, 500],
])("clear deletes earlier puts that are in %s", async (_, memtableBytes, valueBytes) => {
  const { db } = await openMemoryEngine<string>({ memtableBytes });
  const writes = Array.from({ length: 20 }, (_, i) => db.put(`k${i}`, "x".repeat(valueBytes)));
  const prefix = Buffer.from("k");
  const cleared = db.clear({ prefix });
  prefix.fill(0);
  await Promise.all(writes);
  expect(await cleared).toBe(20);
});
