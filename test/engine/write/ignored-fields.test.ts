/** The engine refuses a condition, option or bound that it cannot apply, and changes nothing. */
import { expect, test } from "vitest";
import { openEngine } from "../../../native-free-engine/index.ts";
import { scratch } from "../../cli/run-kvctl.ts";

async function openWithKey() {
  const db = await openEngine(scratch(), { valueEncoding: "json", workers: false });
  await db.put("log/1", "old");
  return db;
}

const conditions = [
  { ifAbsent: true },
  { ifVersion: "1" },
  { ifVersion: undefined },
  { ifAbsnet: true },
  { if_not_exists: true },
  { ifValue: "old" },
  { nx: true },
];
const misspelt = ["ttl", "tllMs", "expriesAt", "expires_in", "valueEncodng", "maxAge", "EX"];

test.each([
  ...conditions.flatMap((fields) => [["put", fields] as const, ["del", fields] as const]),
  ...misspelt.map((name) => ["put", { [name]: 1 }] as const),
])("batch refuses a %s with %o every time", async (type, fields) => {
  await using db = await openWithKey();
  const operations = [
    { type: "put", key: "other", value: 1 },
    { type, key: "log/1", value: "new", ...fields },
  ] as const;
  const message = expect.stringContaining(`"${Object.keys(fields)}"`);
  for (let i = 0; i < 2; i++)
    await expect(db.batch(operations)).rejects.toMatchObject({ code: "OPTION_INVALID", message });
  expect(await db.getMany(["log/1", "other"])).toEqual(["old", undefined]);
});

test("batch accepts an application's own fields, and still refuses after thousands of them", async () => {
  await using db = await openWithKey();
  const own = Object.fromEntries(Array.from({ length: 2_000 }, (_, i) => [`field${i}`, i]));
  const harmless = { id: 1, items: [], titles: [], createdAt: 1, ifAbsent: false, ttl: undefined };
  const put = { type: "put", key: "a", value: 1 } as const;
  await db.batch([
    { ...put, ...own, ...harmless },
    { type: "del", key: "log/1", ...{ ttl: 1 } },
  ]);
  const late = db.batch([{ ...put, value: 2, ...{ timeToLive: 1 } }]);
  await expect(late).rejects.toMatchObject({ code: "OPTION_INVALID" });
  expect(await db.getMany(["a", "log/1"])).toEqual([1, undefined]);
});

test.each(["prefix", "gt", "gte", "lt", "lte"])("clear refuses an undefined %s", async (name) => {
  await using db = await openWithKey();
  const cleared = db.clear({ prefix: "log/", lt: "log/2", [name]: undefined });
  await expect(cleared).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  expect(await db.clear({ prefix: "log/", sync: undefined })).toBe(1);
});
