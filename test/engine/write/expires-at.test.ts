/** Tests absolute expiry times. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { type Engine, openEngine } from "../../../native-free-engine/index.ts";

const expiresAt = Date.now() + 3_600_000;
let directory: string;
let db: Engine;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "everwrite-expiry-"));
  db = await openEngine(directory, { workers: false });
});

afterEach(async () => {
  await db.close();
  rmSync(directory, { recursive: true, force: true });
});

async function expiries(): Promise<Record<string, number | undefined>> {
  const found: Record<string, number | undefined> = {};
  for await (const pair of db.scan({ expiries: true }))
    found[Buffer.from(pair[0]).toString()] = pair.expiresAtMs;
  return found;
}

test("batch honours expiresAt, with and without an encoding", async () => {
  await db.batch([{ type: "put", key: "a", value: "1", expiresAt }]);
  await db.batch([{ type: "put", key: "b", value: 1, expiresAt }], { valueEncoding: "json" });
  await db.batch([
    { type: "put", key: "past", value: "1", expiresAt: 1 },
    { type: "put", key: "null", value: "1", expiresAt: null as never },
    { type: "put", key: "both", value: "1", expiresAt: 1, expiresAtMs: expiresAt },
  ]);
  expect(await expiries()).toStrictEqual({
    a: expiresAt,
    b: expiresAt,
    both: expiresAt,
    null: undefined,
  });
});

test("put, set and putMany take expiresAt, and an entry's expiry overrides the call's", async () => {
  await db.put("a", "1", { expiresAt: expiresAt - 0.5 });
  await db.set("b", "1", { expiresAtMs: expiresAt });
  await db.putMany(
    [
      ["c", "1"],
      ["d", "1", { expiresAt: Number.POSITIVE_INFINITY }],
    ],
    { expiresAt },
  );
  await db.putMany([{ key: "e", value: "1", expiresAt }], { ttlMs: 1 });
  expect(await expiries()).toStrictEqual({
    a: expiresAt,
    b: expiresAt,
    c: expiresAt,
    d: undefined,
    e: expiresAt,
  });
});

test("an invalid or conflicting expiresAt writes nothing", async () => {
  const invalid = [0, -1, Number.NaN, 2 ** 48, "1", new Date()].map((at) => ({
    expiresAt: at as number,
  }));
  const code = { code: "TTL_INVALID" };
  for (const options of [...invalid, { expiresAt, ttlMs: 1 }]) {
    await expect(db.put("a", "1", options)).rejects.toMatchObject(code);
    await expect(db.putMany([["a", "1"]], options)).rejects.toMatchObject(code);
    await expect(db.modify("a", () => "1", options)).rejects.toMatchObject(code);
    await expect(db.increment("a", 1, options)).rejects.toMatchObject(code);
  }
  for (const options of invalid)
    await expect(
      db.batch([{ type: "put", key: "a", value: "1", ...options }]),
    ).rejects.toMatchObject(code);
  expect(await expiries()).toStrictEqual({});
});

test.each([
  [Math.floor(expiresAt / 1000), "looks like seconds"],
  [3_600, "looks like a duration"],
])("every write refuses the expiry time %d, and keeps the key", async (time, problem) => {
  await db.put("a", "1");
  for (const options of [{ expiresAt: time }, { expiresAtMs: time }]) {
    const writes = [
      () => db.put("a", "2", options),
      () => db.set("b", "2", { ...options, ifAbsent: true }),
      () => db.putMany([["a", "2"]], options),
      () => db.putMany([{ key: "a", value: "2", ...options }]),
      () => db.modify("a", () => "2", options),
      () => db.update("a", () => "2", options),
      () => db.increment("a", 1, options),
      () =>
        db.batch([
          { type: "del", key: "a" },
          { type: "put", key: "b", value: "2", ...options },
        ]),
    ];
    const error = { code: "TTL_INVALID", message: expect.stringContaining(problem) };
    for (const write of writes) await expect(write()).rejects.toMatchObject(error);
  }
  expect(await expiries()).toStrictEqual({ a: undefined });
  expect(await db.getNumber("a")).toBe(1);
});

test.each(["modify", "update", "increment"])(
  "%s sets, keeps and removes an expiry time",
  async (call) => {
    const write = (options: object) => db[call]("a", call === "increment" ? 1 : () => "1", options);
    for (const [options, expected] of [
      [{ expiresAt }, { a: expiresAt }],
      [{ expiresAt: undefined }, { a: expiresAt }],
      [{ expiresAtMs: expiresAt + 1 }, { a: expiresAt + 1 }],
      [{ expiresAt: Infinity }, { a: undefined }],
      [{ expiresAt: 1 }, {}],
    ]) {
      await write(options);
      expect(await expiries()).toStrictEqual(expected);
    }
  },
);

test("increment refuses initialTtlMs beside expiresAt", async () => {
  await expect(db.increment("a", 1, { expiresAt, initialTtlMs: 1 })).rejects.toThrow("only one of");
});

test("every write takes a TTL of Infinity, which ttl returns", async () => {
  const ttlMs = Infinity;
  await db.put("a", "1", { ttlMs });
  await db.set("b", "1", { ttlMs, ifAbsent: true });
  await db.putMany([["c", "1", { ttlMs }]], { expiresAt });
  await db.batch([{ type: "put", key: "d", value: "1", ttlMs }]);
  for (const key of "abcd") expect(await db.ttl(key)).toBe(Infinity);
});
