/** Logs, in memory and on three nodes. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Database, open } from "../../../src/index.ts";
import { pageKeysMax } from "../../../src/model/base/limits.ts";
import { startCluster } from "../../server/cluster-fixture.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
const upTo = (count) => Array.from({ length: count }, (_, i) => i + 1);
const entryKey = (number) => `log/${String(number).padStart(16, "0")}`;
const fill = (db, count) => Promise.all(upTo(count).map((n) => db.append("log", `v${n}`)));
const numbersOf = async (db, options) =>
  (await db.readLog("log", options).toArray()).map(([n]) => n);
/** Returns a follower that has yielded one entry. */
async function follow(db, after) {
  const follower = db.readLog("log", { after, follow: true })[Symbol.asyncIterator]();
  expect((await follower.next()).value[0]).toBe(after + 1);
  return follower;
}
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

  test.each([0, 1, 3])(
    "after its head is set to %i, a log has all entries and continues",
    async (head) => {
      const db = newView();
      await fill(db, 3);
      // These keys are no entries.
      await db.setMany(
        [`${entryKey(9)}/like`, "log/0abc", "log/1234567890123456"].map((key) => [key, 0]),
      );
      await db.set("log", head);
      expect(await numbersOf(db)).toEqual([1, 2, 3]);
      expect(await numbersOf(db, { after: 2, reverse: true })).toEqual([3]);
      expect(await Promise.all([db.append("log", "v4"), db.append("log", "v5")])).toEqual([4, 5]);
      expect(await db.readLog("log").toArray()).toEqual(upTo(5).map((n) => [n, `v${n}`]));
    },
  );

  test("an append does not overwrite an entry that its own transaction has set", async () => {
    const db = newView();
    const operations = [
      { type: "set", key: entryKey(1), value: "set" },
      { type: "append", key: "log", value: "appended" },
    ];
    await expect(db.atomic(operations)).rejects.toMatchObject({
      code: "PRECONDITION_FAILED",
      message: expect.stringContaining("the same transaction writes"),
    });
    expect(await db.count()).toBe(0);
  });

  test("a function that reads a lowered head learns the true number of its entry", async () => {
    const db = newView();
    await fill(db, 3);
    await db.set("log", 1);
    const number = await db.transaction(async (tx) => {
      tx.append("log", "v4");
      return (await tx.get("log")).value;
    });
    expect([number, await numbersOf(db)]).toEqual([4, [1, 2, 3, 4]]);
  });

  test.each([
    ["the head was lowered", "log"],
    ["a plain write took the next number", entryKey(4)],
  ])("a function reads the entry that it has appended after %s", async (_, key) => {
    const db = newView();
    await fill(db, 3);
    await db.set(key, 1);
    const entry = await db.transaction(async (tx) => {
      tx.append("log", "new");
      const { value: number } = await tx.get("log");
      return [number, (await tx.get(entryKey(number))).value];
    });
    expect(entry).toEqual([key === "log" ? 4 : 5, "new"]);
    expect((await db.readLog("log").toArray()).at(-1)).toEqual(entry);
  });

  test("an append passes a taken number whose key its own transaction reads", async () => {
    const db = newView();
    await fill(db, 1);
    await db.set(entryKey(2), "added");
    const operations = [
      { type: "get", key: entryKey(2) },
      { type: "append", key: "log", value: "v3" },
    ];
    expect(await db.atomic(operations)).toMatchObject([{ value: "added" }, { number: 3 }]);
  });

  test("an append passes a key that has taken the next number, and a follower sees both", async () => {
    const db = newView();
    await fill(db, 1);
    const follower = await follow(db, 0);
    await db.set(entryKey(2), "added");
    expect(await db.append("log", "v3")).toBe(3);
    expect((await follower.next()).value).toEqual([2, "added"]);
    expect((await follower.next()).value).toEqual([3, "v3"]);
    await follower.return();
  });

  test.each([
    ["deleted", (db) => db.delete("log")],
    [
      "expired",
      (db) => db.expire("log", 1).then(() => expect.poll(() => db.has("log")).toBe(false)),
    ],
  ])(
    "a trimmed log whose head is %s refuses appends at once, and names both remedies",
    async (_, remove) => {
      const db = newView();
      await fill(db, 6);
      await db.trimLog("log", { upTo: 3 });
      await remove(db);
      const [refused, other] = await Promise.allSettled([
        db.append("log", 1),
        db.append("other", 1),
      ]);
      const message = expect.stringMatching(/deleteLog.*set the head to 0/);
      expect(refused.reason).toMatchObject({ code: "PRECONDITION_FAILED", applied: "no", message });
      expect([other.value, await numbersOf(db)]).toEqual([1, []]);
      await db.set("log", 0);
      expect([await db.append("log", "v7"), await numbersOf(db)]).toEqual([7, [4, 5, 6, 7]]);
      await remove(db);
      await db.deleteLog("log");
      expect(await db.append("log", "v1")).toBe(1);
    },
  );

  test("a head that is text names the remedy, and a higher one skips numbers", async () => {
    const db = newView();
    await fill(db, 2);
    await db.set("log", "text");
    const message = expect.stringContaining("set that key to 0");
    await expect(db.append("log", 1)).rejects.toMatchObject({ code: "WRONG_TYPE", message });
    await db.set("log", 50);
    expect([await db.append("log", 1), await numbersOf(db)]).toEqual([51, [1, 2, 51]]);
  });

  test.each([
    ["cleared", false, (db) => db.clear()],
    ["deleted", false, (db) => db.deleteLog("log")],
    ["cleared after a restore", true, (db) => db.clear()],
    ["given another head", false, (db) => db.set("log", 3)],
  ])("a busy follower fails if its log is %s, and then grows", async (_, hasNoId, change) => {
    const db = newView();
    await fill(db, 3);
    if (hasNoId) await db.set("log", 3);
    const follower = await follow(db, 2);
    await change(db);
    await fill(db, 5);
    await expect(follower.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
  });

  test.each([
    [3, false],
    [3, true],
    [5, false],
    [5, true],
  ])(
    "a busy follower of a head without an ID fails if %i other entries are imported (append: %s)",
    async (count, appends) => {
      const db = newView();
      const write = (last) =>
        db.setMany([["log", last], ...upTo(last).map((n) => [entryKey(n), n])]);
      await write(3);
      const follower = await follow(db, 2);
      await db.deleteLog("log");
      await write(count);
      if (appends) await db.append("log", "new");
      await expect(follower.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
    },
  );

  test("a follower continues after an expire of the head, and after the first append to a restored log", async () => {
    const db = newView();
    await fill(db, 2);
    await db.set("log", 1);
    const follower = await follow(db, 1);
    for (const number of [3, 4]) {
      await db.append("log", "new");
      expect((await follower.next()).value).toEqual([number, "new"]);
      await db.expire("log", 60_000);
    }
    await follower.return();
  });

  test("onGap fails a reader at the first missing number, after the entries before it", async () => {
    const db = newView();
    await fill(db, 7);
    await db.deleteMany([1, 4, 7].map(entryKey));
    const read = async (options) => {
      const seen = [];
      try {
        for await (const [n] of db.readLog("log", { onGap: "error", ...options })) seen.push(n);
      } catch ({ code, message }) {
        seen.push(`${code} ${/entry \d+/.exec(message)}`);
      }
      return seen;
    };
    expect(await read({})).toEqual(["RANGE_INVALID entry 1"]);
    expect(await read({ after: 1 })).toEqual([2, 3, "RANGE_INVALID entry 4"]);
    expect(await read({ after: 4, follow: true })).toEqual([5, 6, "RANGE_INVALID entry 7"]);
    expect(await read({ before: 7, reverse: true })).toEqual([6, 5, "RANGE_INVALID entry 4"]);
    expect(await read({ after: 1, limit: 2 })).toEqual([2, 3]);
    expect(await read({ after: 4, before: 7 })).toEqual([5, 6]);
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

test("a busy follower fails if its bucket is dropped, also if it is created again", async () => {
  await using root = await open(":memory:");
  const db = await root.openBucket("dropped");
  await fill(db, 3);
  const [follower, other] = [await follow(db, 2), await follow(db, 2)];
  await root.client.dropBucket("dropped");
  await expect(other.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
  await fill(await root.openBucket("dropped"), 5);
  await expect(follower.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
});

test("a reader does not continue in a log that was written again between two pages", async () => {
  await using db = await open(":memory:");
  await fill(db, pageKeysMax + 1);
  const numbers = [];
  const read = async () => {
    for await (const [number] of db.readLog("log"))
      if (numbers.push(number) === 1) await db.clear().then(() => fill(db, pageKeysMax + 1));
  };
  await expect(read()).rejects.toMatchObject({ code: "RANGE_INVALID" });
  expect(numbers.length).toBeLessThanOrEqual(pageKeysMax);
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
  ["an unknown onGap", (db) => db.readLog("log", { onGap: "throw" }), "INVALID_ARGUMENT"],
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
