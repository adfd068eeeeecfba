/** `trimLog` and `deleteLog`, in memory and on three nodes. */
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { PendingRange } from "../../../src/core/pages/range.ts";
import { type Database, open } from "../../../src/index.ts";
import { startCluster } from "../../server/cluster-fixture.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
const entryKey = (number) => `log/${String(number).padStart(16, "0")}`;
const fill = (db, count) =>
  Promise.all(Array.from({ length: count }, (_, i) => db.append("log", i + 1)));
const numbersOf = async (db, options = {}) =>
  (await db.readLog("log", options).toArray()).map(([n]) => n);
afterAll(() => fixture.close());

/** Delays a later trim or clear, which waits for the earlier writes in its range, until the returned call. */
function blockRange(db) {
  const { promise, resolve } = Promise.withResolvers();
  const modified = db.modify(`${entryKey(1)}/likes`, () => promise);
  return () => {
    resolve(undefined);
    return modified;
  };
}

/** Returns the number of records in the largest replica's page, summed over the pages that `run` causes. */
async function recordsListedBy(run) {
  using merges = vi.spyOn(PendingRange.prototype, "merge");
  await run();
  const sizes = merges.mock.calls.map(([pages]) => pages.map(({ entries }) => entries.length));
  return sizes.reduce((sum, page) => sum + Math.max(...page), 0);
}

describe.each(["memory", "cluster"])("%s", (kind) => {
  let root: Database;
  let viewCount = 0;
  const newView = () => root.prefix(`${viewCount++}/`);
  beforeAll(async () => {
    root = await open(
      kind === "cluster" ? `everwrite://${(await startCluster(fixture))[0].address}` : ":memory:",
    );
  });
  afterAll(() => root.close());

  test.each(["main", "tenants@rows"])("only the log's entries are deleted in %s", async (name) => {
    const bucket = name === "main" ? root : await root.openBucket(name, { consistent: true });
    const db = bucket.prefix("tenant/");
    await fill(db, 12);
    const logs = ["log/#general", "log/-100123", "log/1234567890123456", `${entryKey(2)}/likes`];
    for (const log of logs) await db.append(log, "kept");
    expect(await db.trimLog("log", { upTo: 3 })).toBe(3);
    expect(await db.trimLog("log", { upTo: 3 })).toBe(0);
    expect(await numbersOf(db, { limit: 1 })).toEqual([4]);
    expect(await db.deleteLog("log")).toBe(9);
    expect(await db.count()).toBe(2 * logs.length);
    for (const log of logs) expect(await db.readLog(log).toArray()).toEqual([[1, "kept"]]);
    expect(await db.deleteLog("log")).toBe(0);
    expect(await db.append("log", 1)).toBe(1);
  });

  test("calls that are not awaited take effect in call order", async () => {
    const db = newView();
    const results = await Promise.all([
      fill(db, 4),
      db.get(entryKey(1)).then(({ value }) => value),
      db.trimLog("log", { upTo: 3 }),
      db.has(entryKey(2)),
      db.set(entryKey(3), "again").then(() => "set"),
      numbersOf(db),
      db.append("log", 5),
    ]);
    expect(results).toEqual([[1, 2, 3, 4], 1, 3, false, "set", [3, 4], 5]);
    const beyond = db.trimLog("log", { upTo: 6 }).catch(({ code }) => code);
    const calls = [beyond, db.append("log", 6), db.deleteLog("log"), db.append("log", "new")];
    expect(await Promise.all(calls)).toEqual(["RANGE_INVALID", 6, 4, 1]);
    expect(await db.readLog("log").toArray()).toEqual([[1, "new"]]);
  });

  test("appends and reads of newer entries do not wait for trims", async () => {
    const db = newView();
    await fill(db, 140);
    const unblock = blockRange(db);
    const trims = [130, 139].map((upTo) => db.trimLog("log", { upTo }));
    expect(await db.append("log", 141)).toBe(141);
    expect(await numbersOf(db, { after: 139 })).toEqual([140, 141]);
    await unblock();
    expect(await Promise.all(trims)).toEqual([130, 9]);
  });

  test("an append waits for a clear of entries only if its entry can be in the range", async () => {
    const db = newView();
    const clearUpTo = (number) => db.clear({ gt: "log/", lte: entryKey(number) });
    const last = 4;
    await fill(db, last);
    const unblock = blockRange(db);
    const cleared = clearUpTo(last - 1);
    expect(await db.append("log", 0)).toBe(last + 1);
    await unblock();
    expect(await cleared).toBe(last - 1);
    expect(await Promise.all([clearUpTo(last + 9), db.append("log", 0)])).toEqual([2, last + 2]);
    const calls = [clearUpTo(last + 2), db.delete("log"), db.append("log", "new")];
    expect((await Promise.all(calls)).at(-1)).toBe(1);
    expect(await numbersOf(db)).toEqual([1]);
  });

  test.runIf(kind === "cluster")(
    "the first append after deleteLog reads few of the tombstones",
    async () => {
      const db = newView();
      await fill(db, 520);
      await db.deleteLog("log");
      const count = await recordsListedBy(async () => expect(await db.append("log", 1)).toBe(1));
      expect(count).toBeGreaterThan(0);
      expect(count).toBeLessThan(260);
    },
  );

  test.runIf(kind === "cluster")(
    "the search for the highest entry skips the keys between two possible entries",
    async () => {
      const db = newView();
      await fill(db, 3);
      const prefixes = ["log/01H", "log/01-", `${entryKey(3)}/like`];
      await db.setMany(
        prefixes.flatMap((one) => Array.from({ length: 150 }, (_, i) => [one + i, 0])),
      );
      await db.set("log", 0);
      const append = async () => expect(await db.append("log", 4)).toBe(4);
      expect(await recordsListedBy(append)).toBeLessThan(100);
      expect(await numbersOf(db, { limit: 4 })).toEqual([1, 2, 3, 4]);
    },
  );

  test("deleteLog deletes the entries of a log whose head is gone or lowered", async () => {
    const db = newView();
    await fill(db, 3);
    await db.delete("log");
    await expect(db.trimLog("log", { upTo: 1 })).rejects.toThrow("deleteLog");
    expect(await db.deleteLog("log")).toBe(3);
    await fill(db, 4);
    await db.set("log", 1);
    expect(await db.trimLog("log", { upTo: 2 })).toBe(2);
    expect(await db.getNumber("log")).toBe(4);
    await db.set("log", 1);
    expect(await db.deleteLog("log")).toBe(2);
    expect(await db.count()).toBe(0);
  });
});

test("a mistake gives a coded error, and deletes nothing", async () => {
  await using db = await open(":memory:");
  await fill(db, 3);
  await db.set("text", "not a log");
  await db.openBucket("ordinary", { consistent: false });
  const ordinary = db.client.bucket("ordinary");
  const mistakes = [
    [() => db.trimLog("log", { upTo: "2" }), "RANGE_INVALID", "Number()"],
    [() => db.trimLog("log", { upTo: -1 }), "RANGE_INVALID", "upTo"],
    [() => db.trimLog("log", { upTo: Number.POSITIVE_INFINITY }), "RANGE_INVALID", "upTo"],
    [() => db.trimLog("log", { upTo: 4 }), "RANGE_INVALID", "last entry is 3"],
    [() => db.trimLog("lgo", { upTo: 1 }), "RANGE_INVALID", "no such log"],
    [() => db.trimLog("log"), "INVALID_ARGUMENT", "needs upTo"],
    [() => db.trimLog("log", 2), "INVALID_ARGUMENT", "upTo"],
    [() => db.deleteLog("log", { upTo: 2 }), "INVALID_ARGUMENT", "no option upTo"],
    [() => db.trimLog("text", { upTo: 0 }), "WRONG_TYPE", "not an entry's number"],
    [() => db.deleteLog("text"), "WRONG_TYPE", "not an entry's number"],
    [() => ordinary.trimLog("log", { upTo: 0 }), "INVALID_ARGUMENT", "consistent"],
    [() => ordinary.deleteLog("log"), "INVALID_ARGUMENT", "consistent"],
    [() => db.deleteLog("log", { signal: AbortSignal.abort() }), "ABORTED", ""],
    [() => db.transaction(() => db.deleteLog("log")), "INVALID_ARGUMENT", "after the transaction"],
    [() => db.transaction(() => db.trimLog("log", { upTo: 1 })), "INVALID_ARGUMENT", "tx.delete"],
  ] as const;
  for (const [call, code, text] of mistakes)
    await expect(call(), `${call}`).rejects.toMatchObject({
      code,
      applied: "no",
      message: expect.stringContaining(text),
    });
  expect(await db.trimLog("log", { upTo: 0 })).toBe(0);
  expect(await db.count()).toBe(5);
});
