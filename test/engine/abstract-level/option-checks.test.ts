/** The Level adapter refuses the options that classic-level ignores at the cost of data. */
import { describe, expect, onTestFinished, test } from "vitest";
import { EverwriteLevel } from "../../../native-free-engine/level.ts";
import { createLevelDirectory, levelErrorCode, openLevel } from "./fixture.ts";

const entries = [
  ["a/1", "old"],
  ["b/1", "old"],
];

describe.each([0, 1, 2])("in a sublevel of depth %i", (depth) => {
  async function open() {
    const root = await openLevel();
    let db = root;
    for (let i = 0; i < depth; i++) db = db.sublevel("sub");
    await db.batch(entries.map(([key, value]) => ({ type: "put", key, value })));
    return db;
  }

  test("clear refuses an option that selects keys but would be ignored", async () => {
    const db = await open();
    for (const options of [
      { prefix: "a/" },
      { prefix: undefined },
      { gte: "a", prefix: "a/" },
      { start: "a", end: "b" },
      { gte: "a", end: "b" },
      { gte: "a", ltt: "b" },
      { gte: "a", LT: "b" },
      { gte: "a", limt: 1 },
      { gte: "a", sublevel: db.sublevel("other") },
      { namespace: "a" },
      { keys: ["a/1"] },
      { gte: "a", lt: undefined },
      { lt: null },
      { lt: Number.NaN },
      ...["1", 1.5, Number.NaN, -2, undefined].map((limit) => ({ limit })),
      Object.create({ lt: "b" }),
      "a/",
      ["a/1"],
    ])
      expect(await levelErrorCode(db.clear(options)), options).toBe("LEVEL_INVALID_OPTION");
    expect(await db.iterator().all()).toEqual(entries);
  });

  test("clear accepts the options of an iterator, and a custom one beside a bound", async () => {
    const db = await open();
    await db.clear({ lt: "b", limit: -1, requestId: 7 });
    expect(await db.keys().all()).toEqual(["b/1"]);
    await db.clear({ limit: Number.POSITIVE_INFINITY, values: false, snapshot: undefined });
    expect(await db.keys().all()).toEqual([]);
  });

  test("a write refuses a condition, and an expiry option other than ttlMs", async () => {
    const db = await open();
    const [key, value] = ["a/1", "new"];
    const puts = (options: object) => [
      () => db.put(key, value, options),
      () => db.batch([{ type: "put", key, value, ...options }]),
      () => db.batch([{ type: "put", key, value }], options),
      async () => db.batch().put(key, value, options).write(),
      () => db.batch().put(key, value).write(options),
    ];
    const deletes = (options: object) => [
      () => db.del(key, options),
      () => db.batch([{ type: "del", key, ...options }]),
      async () => db.batch().del(key, options).write(),
    ];
    const sublevel = db.sublevel("other");
    for (const write of [
      ...[{ ifAbsent: true }, { ttl: 60 }, { expiresAt: Date.now() + 60_000 }].flatMap(puts),
      ...[{ ifVersion: "1" }, { ifVersion: undefined }].flatMap(deletes),
      () => db.put(key, value, { sublevel }),
      () => db.del(key, { sublevel }),
    ])
      expect(await levelErrorCode(write()), `${write}`).toBe("LEVEL_INVALID_OPTION");
    expect(await db.iterator().all()).toEqual(entries);
  });

  test("a hook receives custom options", async () => {
    const db = await open();
    const index = db.sublevel("index");
    db.hooks.prewrite.add((op, batch) => {
      if (op.author === undefined) return;
      batch.add({ type: "put", sublevel: index, key: op.author, value: op.key });
    });
    await db.put("a/1", "new", { author: "ada", ttlMs: 60_000 });
    expect([await db.get("a/1"), await index.get("ada")]).toEqual(["new", "a/1"]);
  });
});

test("a chained batch refuses ttlMs in write, which would not reach its puts", async () => {
  const db = await openLevel();
  const written = db.batch().put("k", "v").write({ ttlMs: 1_000 });
  expect(await levelErrorCode(written)).toBe("LEVEL_INVALID_OPTION");
  expect(await db.has("k")).toBe(false);
});

test("a subclass can give clear an option of its own", async () => {
  class PrefixLevel extends EverwriteLevel {
    override clear({ prefix }: { prefix?: string; lt?: unknown } = {}): Promise<void> {
      return super.clear({ gte: prefix, lt: `${prefix}~` });
    }
  }
  const db = new PrefixLevel(createLevelDirectory());
  onTestFinished(() => db.close());
  await db.batch(["a/1", "b/1"].map((key) => ({ type: "put", key, value: "old" })));
  await db.clear({ prefix: "a/" });
  expect(await db.keys().all()).toEqual(["b/1"]);
});
