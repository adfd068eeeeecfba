/** The opener that runs the node runs a batch's writes on the executor, in chunks. Other openers send each key alone. */
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { open } from "../../src/index.ts";
import { InProcessCalls } from "../../src/server/in-process-calls.ts";
import { scratch } from "../cli/run-kvctl.ts";

async function opened(location = join(scratch(), "data")) {
  const db = await open(location, { node: { partitions: 4 } });
  onTestFinished(() => db.close());
  return db;
}

const keysOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`);

test("a large batch runs 1,024 keys or about 4 MiB at once, and the rest in call order", async () => {
  const db = await opened(":memory:");
  const updates = vi.spyOn(InProcessCalls.prototype, "update");
  onTestFinished(() => updates.mockRestore());
  const keys = keysOf(1_600);
  const batch = db.setMany([...keys, "k1599"].map((key, i) => [key, i]));
  expect(updates).toHaveBeenCalledTimes(1_024);
  expect(await db.increment("k1599")).toBe(1_601);
  expect((await batch).map(({ key }) => key)).toEqual([...keys, "k1599"]);
  const found = await db.getMany(keys.slice(0, -1));
  expect(found.map(({ value }) => value)).toEqual([...keys.keys()].slice(0, -1));
  updates.mockClear();
  const large = db.setMany(keysOf(7).map((key) => [key, "x".repeat(1_000_000)]));
  expect(updates.mock.calls.length).toBeLessThanOrEqual(5);
  await large;
});

test("each write of a chunk has the result that it would have alone", async () => {
  const path = join(scratch(), "data");
  const [holder, other] = [await opened(path), await opened(path)];
  const resultsOf = async (db: typeof holder) => {
    const entries = [
      { key: "a", value: 1 },
      { key: "b", value: 2, ttlMs: 60_000 },
      { key: "expired", value: 3, expiresAt: Date.now() - 1_000 },
    ];
    const written = await db.setMany(entries);
    const found = await Promise.all(entries.map(({ key }) => db.get(key)));
    const contextsOf = (results) => results.map(({ context }) => String(context));
    expect(contextsOf(written)).toEqual(contextsOf(found));
    expect(written.slice(0, 2)).toMatchObject(
      found.slice(0, 2).map(({ version }) => ({ version })),
    );
    expect(await db.ttl("b")).toBeLessThanOrEqual(60_000);
    const deleted = await db.deleteMany(["a", "b", "absent"]);
    const shapes = written.map((one) => ({ ...one, context: undefined }));
    return [...shapes, ...deleted].map((one) => ({
      ...one,
      context: String(one.context),
      version: typeof one.version,
    }));
  };
  expect(await resultsOf(holder)).toEqual(await resultsOf(other));
});

test("a batch keeps the order of a key's calls, and of a key that it repeats", async () => {
  const db = await opened();
  const earlier = db.set("a", 0);
  const batch = db.setMany([
    ["a", 1],
    ["b", 1],
    ["c", 1],
    ["b", 2],
    ["d", 1, { ifAbsent: true }],
    ["d", 2],
    ["e", 1],
    ["e", 2, { timeoutMs: 9_000 }],
  ]);
  const later = db.increment("c");
  const found = await db.getMany(["a", "b", "c", "d", "e"]);
  expect(found.map(({ value }) => value)).toEqual([1, 2, 2, 2, 2]);
  await Promise.all([earlier, batch, later]);
});

test("a key's running modify does not delay the other keys of a batch", async () => {
  const db = await opened();
  const gate = Promise.withResolvers<number>();
  const modified = db.modify("a", () => gate.promise);
  const batch = db.setMany(["a", "b", "c"].map((key) => [key, 1]));
  expect((await db.get("c")).value).toBe(1);
  gate.resolve(0);
  await Promise.all([modified, batch]);
  expect((await db.get("a")).value).toBe(1);
});

test("a chunk replaces large values, in call order", async () => {
  const db = await opened();
  const keys = keysOf(5);
  await db.setMany(keys.map((key) => [key, "x".repeat(1_000_000)]));
  const batch = db.setMany(keys.map((key) => [key, 1]));
  expect(await db.increment("k4")).toBe(2);
  expect(await batch).toMatchObject(keys.map((key) => ({ key, ok: true })));
});
