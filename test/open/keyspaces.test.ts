/** `prefix` and `openBucket`. */
import { expect, test } from "vitest";
import { open } from "../../src/index.ts";

const outside = [
  ["user", 0],
  ["user.", 0],
  ["user0", 0],
];

test("a view adds its prefix to keys and bounds, and strips it from results", async () => {
  await using db = await open(":memory:");
  await db.setMany(outside);
  const users = db.prefix("us").prefix("er/");
  expect(
    (
      await users.setMany([
        ["a", 1],
        ["b", 2],
        ["é", 3],
      ])
    ).map(({ key }) => key),
  ).toEqual(["a", "b", "é"]);
  await users.modify("a", (n) => n + 10);
  await users.increment(Buffer.from("b"));
  await users.atomic([{ type: "set", key: "c", value: 4 }]);
  expect((await db.getMany(["user/a", "user/b", "user/c"])).map(({ value }) => value)).toEqual([
    11, 3, 4,
  ]);
  expect((await users.getMany(["é", "user"])).map(({ value }) => value)).toEqual([3, undefined]);
  expect(await users.keys({ reverse: true }).toArray()).toEqual(["é", "c", "b", "a"]);
  expect(await users.keys({ gt: "a", lte: "c" }).toArray()).toEqual(["b", "c"]);
  const page = users.scan({ limit: 1 });
  expect(await page.toArray()).toMatchObject([["a", { value: 11 }]]);
  expect(await users.keys({ cursor: page.cursor, limit: 1 }).toArray()).toEqual(["b"]);
  expect([await users.count(), await users.count({ prefix: "b" })]).toEqual([4, 1]);
  expect([await users.clear({ lt: "b" }), await users.clear()]).toEqual([1, 3]);
  expect(await db.keys().toArray()).toEqual(outside.map(([key]) => key));
});

test("the context of a view's read or scan serves a write of the same key", async () => {
  await using db = await open(":memory:");
  const view = db.client.bucket("main").prefix("p/");
  await view.set("a", 1);
  const [[, scanned]] = await view.scan().toArray();
  await view.put("a", 2, { context: scanned.context });
  await view.put("a", 3, { context: (await view.get("a")).context });
  expect((await db.get("p/a")).value).toBe(3);
});

test("a view can have its own value encoding, which a transaction takes with it", async () => {
  await using db = await open(":memory:");
  const texts = db.prefix("text/", { valueEncoding: "utf8" }).prefix("a/");
  await db.transaction((tx) => [tx.set("json", "v"), tx.with(texts).set("1", "v")]);
  const stored = await db.getMany(["json", "text/a/1"], { valueEncoding: "utf8" });
  expect(stored.map(({ value }) => value)).toEqual(['"v"', "v"]);
  expect(() => db.prefix("p/", { ttlMs: 1 })).toThrow(/no option ttlMs/);
});

test("a view's watch has only its own keys, without the prefix", async () => {
  await using db = await open(":memory:");
  const view = db.prefix(Uint8Array.of(0xff));
  await Promise.all([db.set("a", 0), view.set("a", 1)]);
  for (const selection of [{ prefix: "" }, { key: "a" }, { keys: ["a", "b"] }]) {
    const events = [];
    for await (const { type, key, value } of view.watch(selection)) {
      if (type === "ready") break;
      if (type === "put") events.push([key, value]);
    }
    expect(events).toEqual([["a", 1]]);
  }
});

test.each([
  ["prefix", (db) => db.prefix(undefined)],
  ["key", (db) => db.prefix("p/").set(undefined, 1)],
  ["numeric key", (db) => db.prefix("p/").get(1)],
  ["bound of a clear", (db) => db.prefix("p/").clear({ prefix: undefined })],
])("a missing or mistyped %s is refused", async (_, call) => {
  await using db = await open(":memory:");
  await expect(async () => call(db)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

test("openBucket creates a consistent bucket by default, with the database's encodings and rules", async () => {
  const db = await open(":memory:", { valueEncoding: "structured" });
  const bucket = await db.openBucket("b");
  await bucket.transaction((tx) => tx.set("a", new Date(1)));
  expect(await bucket.scan().toArray()).toMatchObject([["a", { value: new Date(1) }]]);
  const batch = bucket.prefix("").setMany([["a", 1]], { ifAbsent: true });
  await expect(batch).rejects.toMatchObject({ code: "PRECONDITION_FAILED" });
  expect(await db.count()).toBe(0);
  await db.close();
  await expect(bucket.get("a")).rejects.toMatchObject({ code: "CLOSED" });
  await expect(db.openBucket("b")).rejects.toMatchObject({ code: "CLOSED" });
});

test("openBucket refuses a bucket of another kind or with another given setting", async () => {
  await using db = await open(":memory:");
  const ordinary = await db.openBucket("o", { consistent: false, ttlMs: 60_000 });
  expect([ordinary.transaction, ordinary.prefix("p").append]).toEqual([undefined, undefined]);
  await db.openBucket("o", { consistent: false });
  for (const args of [
    ["o"],
    ["o", { consistent: false, ttlMs: 1 }],
    ["main", { consistent: false }],
  ])
    await expect(db.openBucket(...args)).rejects.toMatchObject({ code: "BUCKET_EXISTS" });
  await expect(db.openBucket("new", { resolver: "lww" })).rejects.toThrow("consistent: false");
  for (const settings of [{ ttl: 1 }, null, "ordinary"])
    await expect(db.openBucket("new", settings)).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
    });
});

test("a read-only database creates no bucket, and commits no write", async () => {
  await using db = await open(":memory:", { readOnly: true });
  await expect(db.openBucket("new")).rejects.toMatchObject({ code: "BUCKET_UNKNOWN" });
  const main = await db.openBucket("main");
  expect(await main.transaction(async (tx) => [await tx.has("a"), await tx.has("b")])).toEqual([
    false,
    false,
  ]);
  await expect(main.transaction((tx) => tx.set("a", 1))).rejects.toMatchObject({
    code: "READ_ONLY",
  });
  await expect(main.append("log", 1)).rejects.toMatchObject({ code: "READ_ONLY" });
});
