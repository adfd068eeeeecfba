/** Logs, in memory and on three nodes. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Database, open } from "../../../src/index.ts";
import { startCluster } from "../../server/cluster-fixture.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
const upTo = (count) => Array.from({ length: count }, (_, i) => i + 1);
const entryKey = (number) => `log/${String(number).padStart(16, "0")}`;
const fill = (db, count) => Promise.all(upTo(count).map((n) => db.append("log", `v${n}`)));
const numbersOf = async (db, options) =>
  (await db.readLog("log", options).toArray()).map(([n]) => n);
afterAll(() => fixture.close());

describe.each(["memory", "cluster"])("%s", (kind) => {
  let root: Database;
  let viewCount = 0;
  const newView = () => root.prefix(`${viewCount++}/`);
  beforeAll(async () => {
    const isCluster = kind === "cluster";
    root = await open(
      isCluster ? `everwrite://${(await startCluster(fixture))[0].address}` : ":memory:",
    );
  });
  afterAll(() => root.close());

  test("a burst of appends is numbered in call order, and a follower sees each entry once", async () => {
    const db = newView();
    const followed = db.readLog("log", { follow: true, limit: 250 }).toArray();
    expect(await fill(db, 250)).toEqual(upTo(250));
    expect(await followed).toEqual(upTo(250).map((n) => [n, `v${n}`]));
  });

  test("a read skips deleted entries, other keys and entries beyond the head", async () => {
    const db = newView();
    await fill(db, 6);
    await db.delete(entryKey(2));
    const others = [
      ...upTo(9).map((i) => `${entryKey(3)}/like${i}`),
      "log/000000000000000x",
      entryKey(8),
    ];
    await db.setMany(others.map((key) => [key, 0]));
    expect(await numbersOf(db)).toEqual([1, 3, 4, 5, 6]);
    expect(await numbersOf(db, { after: 1, limit: 2 })).toEqual([3, 4]);
    expect(await numbersOf(db, { before: 5, reverse: true, limit: 3 })).toEqual([4, 3, 1]);
    expect(await numbersOf(db, { after: 3, before: 6, follow: true })).toEqual([4, 5]);
    expect(await numbersOf(db, { after: 6 })).toEqual([]);
  });

  test("a lowered head fails readers and appends, and overwrites nothing", async () => {
    const db = newView();
    await fill(db, 3);
    const follower = db.readLog("log", { after: 2, follow: true })[Symbol.asyncIterator]();
    expect((await follower.next()).value).toEqual([3, "v3"]);
    await db.set("log", 1);
    await expect(follower.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
    await expect(numbersOf(db, { after: 2 })).rejects.toMatchObject({ code: "RANGE_INVALID" });
    const message = expect.stringContaining("to the number of the last entry");
    await expect(db.append("log", "new")).rejects.toMatchObject({
      code: "PRECONDITION_FAILED",
      message,
    });
    await db.set("log", 3);
    expect(await db.append("log", "v4")).toBe(4);
    expect((await db.get(entryKey(2))).value).toBe("v2");
  });

  test("an append follows its client's earlier transaction that sets the head", async () => {
    const db = newView();
    const calls = [
      db.append("log", 1),
      db.atomic([{ type: "set", key: "log", value: 10 }]),
      db.append("log", 2),
    ];
    expect(await Promise.all(calls)).toMatchObject([1, [{}], 11]);
  });

  test("a transaction in a batch sees the entry that an earlier one has appended", async () => {
    const db = newView();
    const both = [
      { type: "get", key: "log" },
      { type: "set", key: entryKey(1), value: "edited", ifPresent: true },
    ];
    await Promise.all([db.append("log", "first"), db.atomic(both)]);
    expect(await db.readLog("log").toArray()).toEqual([[1, "edited"]]);
  });

  test("listings and clears keep their call order with appends", async () => {
    const db = newView();
    const first = fill(db, 3);
    const listed = db.keys({ prefix: "log/", gt: entryKey(1) }).toArray();
    expect(await listed).toEqual([entryKey(2), entryKey(3)]);
    await first;
    const calls = [
      db.append("log", "cleared"),
      db.clear({ prefix: "log/" }),
      db.append("log", "kept"),
    ];
    expect(await Promise.all(calls)).toEqual([4, 4, 5]);
    expect(await db.readLog("log").toArray()).toEqual([[5, "kept"]]);
    const all = [db.append("log", "cleared"), db.clear(), db.append("log", "first again")];
    expect(await Promise.all(all)).toEqual([6, 3, 1]);
  });
});

test("entries take the bucket's TTL or their own, and the head has none", async () => {
  await using root = await open(":memory:");
  const db = await root.openBucket("expiring", { ttlMs: 60_000 });
  await db.set("log", 0);
  await db.append("log", 1);
  await db.append("log", 2, { ttlMs: 600_000 });
  expect(await db.ttl("log")).toBe(Number.POSITIVE_INFINITY);
  expect(await db.ttl(entryKey(1))).toBeLessThan(60_010);
  expect(await db.ttl(entryKey(2))).toBeGreaterThan(60_010);
});

test("a waiting follower ends on return, on an abort and on close", async () => {
  const db = await open(":memory:");
  const controller = new AbortController();
  const follow = (signal) => db.readLog("log", { follow: true, signal })[Symbol.asyncIterator]();
  const followers = [follow(), follow(controller.signal), follow()];
  const firsts = followers.map((one) => one.next());
  await db.append("log", 1);
  await Promise.all(firsts);
  const ends = followers.map((one) => one.next().catch(({ code }) => code));
  await followers[0].return();
  controller.abort();
  await ends[1];
  await db.close();
  expect(await Promise.all(ends)).toEqual([{ done: true }, "ABORTED", "CLOSED"]);
});

test.each([
  ["a head that is no number", (db) => db.append("text", 1), "WRONG_TYPE"],
  ["a read of such a head", (db) => db.readLog("text").toArray(), "WRONG_TYPE"],
  ["a name of 1,008 bytes", (db) => db.append("n".repeat(1_008), 1), "KEY_TOO_LARGE"],
  ["a position that is text", (db) => db.readLog("log", { after: "1" }), "RANGE_INVALID"],
  [
    "following in reverse",
    (db) => db.readLog("log", { follow: true, reverse: true }),
    "INVALID_ARGUMENT",
  ],
  [
    "a write of the head beside an append",
    (db) => db.transaction((tx) => [tx.append("log", 1), tx.delete("log")]),
    "INVALID_ARGUMENT",
  ],
])("%s is refused", async (_, call, code) => {
  await using db = await open(":memory:");
  await db.set("text", "a");
  await expect(async () => call(db)).rejects.toMatchObject({ code });
  expect(await db.append("n".repeat(1_007), 1)).toBe(1);
});

test("atomic names the operation that writes the head of a log beside an append", async () => {
  await using db = await open(":memory:");
  const operations = [
    { type: "increment", key: "log" },
    { type: "append", key: "log", value: 1 },
  ];
  await expect(db.atomic(operations)).rejects.toMatchObject({ code: "INVALID_ARGUMENT", index: 1 });
});
