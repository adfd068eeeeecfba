/** The client refuses a call that would lose data, and applies every option that it accepts. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Database, open, type WriteResult } from "../../src/index.ts";

let db: Database;

beforeAll(async () => {
  db = await open(":memory:");
});
afterAll(() => db.close());

function throwFirstError([result]: WriteResult[]): void {
  if (!result!.ok) throw result!.error;
}

describe.each(["main", "ordinary"])("in the bucket %s", (name) => {
  test.each([Math.floor(Date.now() / 1000) + 3_600, 3_600])(
    "every write refuses expiresAt %d, and keeps the key",
    async (expiresAt) => {
      const bucket = db.client.bucket(name);
      await bucket.setMany([
        ["count", 1],
        ["object", { a: 1 }],
      ]);
      const options = { expiresAt };
      for (const write of [
        () => bucket.set("count", 2, options),
        () => bucket.put("count", 2, options),
        () => bucket.modify("count", () => 2, options),
        () => bucket.update("count", () => 2, options),
        () => bucket.increment("count", 1, options),
        () => bucket.patch("object", { a: 2 }, options),
        () => bucket.setMany([["count", 2]], options).then(throwFirstError),
        () => bucket.putMany([{ key: "count", value: 2, expiresAt }]).then(throwFirstError),
        () => bucket.putSiblings("count", [{ value: 2, expiresAt }]),
        () => bucket.atomic([{ type: "set", key: "count", value: 2, expiresAt }]),
        () => bucket.atomic([{ type: "increment", key: "count", expiresAt }]),
      ])
        await expect(write(), `${write}`).rejects.toMatchObject({
          code: "TTL_INVALID",
          applied: "no",
        });
      const found = await bucket.getMany(["count", "object"]);
      expect(found.map(({ value }) => value)).toEqual([1, { a: 1 }]);
    },
  );
});

test("putSiblings refuses a sibling's ttlMs, which it would ignore", async () => {
  const written = db.client.bucket("ordinary").putSiblings("k", [{ value: 1, ...{ ttlMs: 1 } }]);
  await expect(written).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

test("an inherited bound or condition applies", async () => {
  class Tenant {
    get prefix(): string {
      return "a/";
    }
  }
  await db.setMany(["a/1", "b/1", "c/1"].map((key) => [key, "old"]));
  expect(await db.clear(new Tenant())).toBe(1);
  expect(await db.clear(Object.create({ prefix: "b/" }))).toBe(1);
  const ifAbsent = Object.create({ ifAbsent: true });
  for (const write of [
    () => db.set("c/1", "new", ifAbsent),
    () => db.setMany([["c/1", "new"]], ifAbsent),
    () => db.setMany([["c/1", "new", ifAbsent]]),
  ])
    await expect(write()).rejects.toMatchObject({ code: "PRECONDITION_FAILED" });
  expect((await db.get("c/1")).value).toBe("old");
});

test("an entry's undefined option leaves that of the batch", async () => {
  await db.set("taken", "old");
  const unset = { ifAbsent: undefined, valueEncoding: undefined };
  const entries = ["taken", "free"].map((key) => ({ key, value: "new", ...unset }));
  const written = db.setMany(entries, { ifAbsent: true, valueEncoding: "utf8" });
  await expect(written).rejects.toMatchObject({ code: "PRECONDITION_FAILED" });
  const found = await db.getMany(["taken", "free"], { valueEncoding: "utf8" });
  expect(found.map(({ value }) => value)).toEqual(['"old"', "new"]);
});
