import { chmodSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Backend, prefixOf, ttlMsOf } from "../../src/adapters/backend.ts";
import { open } from "../../src/index.ts";
// Compiles the server before the first test, whose timeout would otherwise include that.
import "../../src/server/server.ts";
import { skipOnWindows } from "../support/skips.ts";

test("a failed open rejects the waiting calls, and the next call opens again", async () => {
  const parent = mkdtempSync(join(tmpdir(), "everwrite-adapter-"));
  const location = join(parent, "data");
  const backend = new Backend({ location, node: { partitions: 2 } });
  onTestFinished(() => backend.close().finally(() => rmSync(parent, { recursive: true })));
  const has = () => backend.run((db) => db.has("a"));
  writeFileSync(location, "a file in place of the directory");
  const results = await Promise.allSettled([has(), has()]);
  expect(results.map(({ status }) => status)).toEqual(["rejected", "rejected"]);
  rmSync(location);
  expect(await has()).toBe(false);
});

test.each([undefined, "", "other://name"])("the location %j rejects each call", async (uri) => {
  const backend = new Backend({ uri });
  await expect(backend.readMany(["a"])).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await expect(backend.close()).resolves.toBeUndefined();
});

test("close waits for a batch, closes its own database and rejects later calls", async () => {
  const backend = new Backend({ location: ":memory:" });
  const keys = Array.from({ length: 600 }, (_, i) => `key${i}`);
  const [database, read] = [backend.run((db) => db), backend.readMany(keys)];
  await backend.close();
  expect(await read).toHaveLength(600);
  await expect((await database).has("a")).rejects.toMatchObject({ code: "CLOSED" });
  await expect(backend.readMany([])).rejects.toMatchObject({ code: "CLOSED" });
});

test("the caller's database stays open, and accepts no options of open", async () => {
  await using db = await open(":memory:");
  const backend = new Backend({ location: db });
  await backend.run((same) => same.set("a", 1));
  await backend.close();
  expect(await db.has("a")).toBe(true);
  const misconfigured = new Backend({ location: db, bucket: "other" });
  await expect(misconfigured.readMany(["a"])).rejects.toThrow("option bucket has no effect");
});

test("no namespace's prefix starts with that of another", () => {
  const prefixes = [undefined, "a", "a:b", "a%3Ab"].map((name) => prefixOf("keyv", name));
  expect(prefixes).toEqual(["keyv::", "keyv:a:", "keyv:a%3Ab:", "keyv:a%253Ab:"]);
});

test("TTLs outside the database's range are converted", () => {
  const ttls = [undefined, 0, -5, 250, Number.MAX_SAFE_INTEGER].map(ttlMsOf);
  expect(ttls).toEqual([undefined, undefined, 1, 250, Number.POSITIVE_INFINITY]);
});

test("calls that fail because the directory was deleted run again, in order", async () => {
  const location = mkdtempSync(join(tmpdir(), "everwrite-adapter-"));
  const backend = new Backend({ location });
  onTestFinished(() => backend.close().finally(() => rmSync(location, { recursive: true })));
  const first = await backend.run((db) => db);
  const order: number[] = [];
  const calls: Promise<number>[] = [1, 2, 3].map((number) =>
    backend.run(async (db) => {
      if (db !== first) return order.push(number);
      if (number !== 3) await calls[2];
      if (number === 3) rmSync(location, { recursive: true });
      throw new Error("the WAL is gone");
    }),
  );
  await Promise.all(calls);
  expect(order).toEqual([1, 2, 3]);
});

test.each([
  ["its files", []],
  ["its subdirectory", ["seed.json"]],
])(
  "the next call reopens a database after the deletion of %s",
  skipOnWindows("open files cannot be deleted"),
  async (_, otherFiles: string[]) => {
    const location = mkdtempSync(join(tmpdir(), "everwrite-adapter-"));
    chmodSync(location, 0o755);
    for (const name of otherFiles) writeFileSync(join(location, name), "{}");
    const backend = new Backend({ location, node: { partitions: 2 } });
    onTestFinished(() => backend.close().finally(() => rmSync(location, { recursive: true })));
    await backend.run((db) => db.set("before", 1));
    for (const name of readdirSync(location))
      if (!otherFiles.includes(name)) rmSync(join(location, name), { recursive: true });
    await backend.run((db) => db.set("after", 2));
    expect(await backend.run((db) => db.keys().toArray())).toEqual(["after"]);
  },
);
