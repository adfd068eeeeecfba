/**
 * Tests behaviour that the abstract-level conformance suite (run.mjs) does not cover: the
 * extensions of EverwriteLevel, and compatibility with classic-level.
 */
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { openEngine } from "../../../native-free-engine/index.ts";
import { EverwriteLevel, type LevelError } from "../../../native-free-engine/level.ts";
import { createLevelDirectory, levelErrorCode, openLevel } from "./fixture.ts";

describe("location", () => {
  test("must be a non-empty string", () => {
    for (const location of ["", {}, undefined, 7]) {
      expect(() => new EverwriteLevel(location as string)).toThrow(TypeError);
    }
  });

  test("is not normalized", async () => {
    const location = join(createLevelDirectory(), "a", "..", "b");
    const db = await openLevel({}, location);
    expect(db.location).toBe(location);
  });

  test("is created with its parent directories", async () => {
    const location = join(createLevelDirectory(), "beep", "boop");
    await openLevel({}, location);
    expect(existsSync(location)).toBe(true);
  });

  test("is not created if createIfMissing is false", async () => {
    const location = join(createLevelDirectory(), "beep", "boop");
    const db = new EverwriteLevel(location, { createIfMissing: false });
    const failure = await db.open().catch((error) => error);
    expect(failure.code).toBe("LEVEL_DATABASE_NOT_OPEN");
    expect(failure.cause.code).toBe("LEVEL_DATABASE_MISSING");
    expect(failure.cause.message).toMatch(/does not exist/);
    expect(existsSync(location)).toBe(false);
  });

  test("is rejected if it exists and errorIfExists is true", async () => {
    const db = await openLevel();
    await db.close();
    const failure = await db.open({ errorIfExists: true }).catch((error) => error);
    expect(failure.cause.code).toBe("LEVEL_DATABASE_EXISTS");
    expect(failure.cause.message).toMatch(/exists/);
    await db.open();
  });
});

describe("one writer", () => {
  test("a second instance fails with LEVEL_LOCKED until the first closes", async () => {
    const first = await openLevel();
    const second = new EverwriteLevel(first.location, { multithreading: true });
    expect(await levelErrorCode(second.open())).toBe("LEVEL_DATABASE_NOT_OPEN < LEVEL_LOCKED");
    await first.close();
    await second.open();
    await second.close();
  });

  test("a read-only instance opens alongside the writer and rejects writes", async () => {
    const writer = await openLevel();
    await writer.put("a", "1");
    const reader = await openLevel({ readOnly: true }, writer.location);
    expect(await reader.get("a")).toBe("1");
    expect(await levelErrorCode(reader.put("a", "2"))).toBe("LEVEL_READONLY");
  });

  test("operations fail after close", async () => {
    const db = await openLevel();
    await db.close();
    expect(await levelErrorCode(db.flush())).toMatch(/^LEVEL_DATABASE_NOT_OPEN/);
    expect(await levelErrorCode(db.compactRange("a", "b"))).toMatch(/^LEVEL_DATABASE_NOT_OPEN/);
    expect(await levelErrorCode(db.approximateSize("a", "b"))).toMatch(/^LEVEL_DATABASE_NOT_OPEN/);
    expect(() => db.getProperty("leveldb.stats")).toThrow(/not open/);
  });
});

test("chained batch write ignores custom options", async () => {
  const db = await openLevel();
  const options = { sync: true, custom: 1 };
  await db.batch().put("key", "value").write(options);
  expect(await db.get("key")).toBe("value");
});

describe("close", () => {
  const operations: Record<string, (db: EverwriteLevel) => Promise<unknown>> = {
    get: (db) => db.get("key"),
    put: (db) => db.put("key2", "value"),
    "put with sync": (db) => db.put("key2", "value", { sync: true }),
    del: (db) => db.del("key", { sync: true }),
    batch: (db) => db.batch([{ type: "del", key: "key" }], { sync: true }),
    "chained batch": (db) => db.batch().del("key").write({ sync: true }),
    clear: (db) => db.clear(),
    hasMany: (db) => db.hasMany(Array.from({ length: 3000 }, (_, i) => `key${i}`)),
    approximateSize: (db) => db.approximateSize("a", "z"),
    flush: (db) => db.flush(),
    compactRange: (db) => db.compactRange("a", "z"),
  };

  for (const [name, run] of Object.entries(operations)) {
    test(`waits for a pending ${name}`, async () => {
      const db = await openLevel();
      await db.put("key", "value");
      let finished = "no";
      const running = run(db).then(
        () => (finished = "yes"),
        (error) => (finished = String(error)),
      );
      await db.close();
      await Promise.race([running, new Promise(setImmediate)]);
      expect(finished).toBe("yes");
    });
  }
});

describe("approximateSize and compactRange", () => {
  test("require both bounds", async () => {
    const db = await openLevel();
    const missing = undefined as unknown as string;
    await expect(db.approximateSize("a", missing)).rejects.toThrow(TypeError);
    await expect(db.compactRange(missing, "b")).rejects.toThrow(TypeError);
  });

  test("wait for the database to open", async () => {
    const db = new EverwriteLevel(join(createLevelDirectory(), "db"));
    expect(db.status).toBe("opening");
    const results = await Promise.all([db.approximateSize("a", "b"), db.compactRange("a", "b")]);
    expect(results).toEqual([0, undefined]);
    await db.close();
  });

  test("encode both bounds with the default or the specified key encoding", async () => {
    const seen: string[] = [];
    const keyEncoding = {
      name: "seen",
      format: "utf8" as const,
      encode: (key: string) => {
        seen.push(key);
        return key;
      },
      decode: (key: string) => key,
    };
    const customEncodingDb = await openLevel({ keyEncoding });
    await customEncodingDb.approximateSize("a", "b");
    await customEncodingDb.compactRange("c", "d");
    const defaultEncodingDb = await openLevel();
    await defaultEncodingDb.approximateSize("e", "f", { keyEncoding });
    await defaultEncodingDb.compactRange("g", "h", { keyEncoding });
    expect(seen.join("")).toBe("abcdefgh");
  });

  test("the size of a range reflects its entries before and after a flush", async () => {
    const db = await openLevel();
    const value = "a".repeat(100_000);
    await db.batch(Array.from({ length: 10 }, (_, i) => ({ type: "put", key: `foo${i}`, value })));
    expect(await db.approximateSize("!", "~")).toBeGreaterThan(400_000);
    await db.flush();
    const size = await db.approximateSize("!", "~");
    expect(size).toBeGreaterThan(900_000);
    expect(size).toBeLessThan(1_200_000);
    expect(await db.approximateSize("!", "a")).toBeLessThan(100_000);
  });

  test("compaction reclaims the space of deleted keys", async () => {
    const db = await openLevel();
    const keys = Array.from({ length: 100 }, (_, i) => `key${100 + i}`);
    await db.batch(keys.map((key) => ({ type: "put", key, value: "v".repeat(1000) })));
    await db.compactRange("key", "kez");
    expect(await db.approximateSize("key", "kez")).toBeGreaterThan(90_000);
    await db.batch(keys.map((key) => ({ type: "del", key })));
    await db.compactRange("key", "kez");
    expect(await db.approximateSize("key", "kez")).toBe(0);
  });

  // A range that ends after a table's last key must include the table's last block.
  test("the size of a range includes a single-block table", async () => {
    const db = await openLevel();
    await db.put("a", "1");
    await db.compactRange("a", "b");
    expect(await db.approximateSize("a", "z")).toBeGreaterThan(0);
  });

  test("compression makes repetitive values small, and is off by default", async () => {
    const sizes = [];
    for (const compression of [undefined, false, true] as const) {
      const db = await openLevel({ compression });
      for (let i = 0; i < 10; i++) await db.put(`key${i}`, "a".repeat(100_000));
      await db.compactRange("a", "z");
      sizes.push(await db.approximateSize("a", "z"));
      expect(await db.get("key7")).toBe("a".repeat(100_000));
    }
    expect(sizes[0]).toBe(sizes[1]);
    expect(sizes[2]).toBeLessThan(sizes[1]! / 20);
  });
});

describe("getProperty", () => {
  test("takes a string", async () => {
    const db = await openLevel();
    expect(() => db.getProperty(undefined as unknown as string)).toThrow(TypeError);
    expect(() => db.getProperty({} as string)).toThrow(
      expect.objectContaining({ name: "TypeError", code: "INVALID_ARGUMENT" }),
    );
  });

  test("returns an empty string for unknown properties", async () => {
    const db = await openLevel();
    for (const name of ["foo", "leveldb.foo", "leveldb.num-files-at-level7"]) {
      expect(db.getProperty(name)).toBe("");
    }
  });

  test("counts the tables of each level", async () => {
    const db = await openLevel();
    const counts = () =>
      [0, 1, 2, 3, 4, 5, 6].map((level) => db.getProperty(`leveldb.num-files-at-level${level}`));
    expect(counts()).toEqual(["0", "0", "0", "0", "0", "0", "0"]);
    await db.put("a", "1");
    await db.flush();
    expect(counts().join("")).toMatch(/1/);
  });

  test("describes levels and memory", async () => {
    const db = await openLevel();
    expect(db.getProperty("leveldb.stats").split("\n").length).toBeGreaterThan(3);
    const levels = [0, 1, 2, 3, 4, 5, 6].map((level) => `--- level ${level} ---\n`);
    expect(db.getProperty("leveldb.sstables")).toBe(levels.join(""));
    const before = Number(db.getProperty("leveldb.approximate-memory-usage"));
    await db.put("a", "x".repeat(10_000));
    expect(Number(db.getProperty("leveldb.approximate-memory-usage"))).toBeGreaterThan(before);
  });
});

test.each([
  [{}, 1],
  [{ blobValueBytesMin: 1 << 20 }, 0],
  [{ formatVersion: 1 }, 0],
] as const)("with %o, sizes and properties count %i blob files", async (options, blobFiles) => {
  const db = await openLevel({ ...options, compression: false });
  await db.put("b", randomBytes(50_000).toString("hex"));
  await db.flush();
  expect(await db.approximateSize("a", "c")).toBeGreaterThan(90_000);
  expect(db.getProperty("leveldb.stats")).toContain(`blob files ${blobFiles},`);
  expect(db.getProperty("leveldb.sstables").includes("--- blob files ---")).toBe(blobFiles > 0);
});

describe("destroy", () => {
  test("requires a location and accepts a nonexistent one", async () => {
    await expect(EverwriteLevel.destroy("")).rejects.toThrow(TypeError);
    const absent = join(createLevelDirectory(), "1", "2");
    await EverwriteLevel.destroy(absent);
    expect(existsSync(join(absent, ".."))).toBe(false);
  });

  test("keeps unrelated files", async () => {
    const directory = createLevelDirectory();
    writeFileSync(join(directory, "foo"), "FOO");
    await EverwriteLevel.destroy(directory);
    expect(readdirSync(directory)).toEqual(["foo"]);
  });

  test("removes the database files, then the directory if it is empty", async () => {
    const db = await openLevel();
    await db.put("a", "1");
    await db.close();
    writeFileSync(join(db.location, "foo"), "FOO");
    await EverwriteLevel.destroy(db.location);
    expect(readdirSync(db.location)).toEqual(["foo"]);
    expect(readFileSync(join(db.location, "foo"), "utf8")).toBe("FOO");
    const alone = await openLevel();
    await alone.close();
    await EverwriteLevel.destroy(alone.location);
    expect(existsSync(alone.location)).toBe(false);
  });

  test("rejects an open database and leaves it usable", async () => {
    const db = await openLevel();
    await db.put("a", "1");
    expect(await levelErrorCode(EverwriteLevel.destroy(db.location))).toBe("LEVEL_LOCKED");
    expect(await db.get("a")).toBe("1");
  });
});

describe("repair", () => {
  test("needs a location", async () => {
    await expect(EverwriteLevel.repair("")).rejects.toThrow(TypeError);
  });

  test("rejects a nonexistent location", async () => {
    const absent = join(createLevelDirectory(), "1", "2");
    expect(await levelErrorCode(EverwriteLevel.repair(absent))).toMatch(/^LEVEL_/);
  });

  test("recovers a database with a corrupt CURRENT file", async () => {
    const db = await openLevel();
    await db.put("a", "1");
    await db.flush();
    await db.put("b", "2");
    await db.close();
    writeFileSync(join(db.location, "CURRENT"), "nonsense");
    expect(await levelErrorCode(db.open())).toBe("LEVEL_DATABASE_NOT_OPEN < LEVEL_CORRUPTION");
    await EverwriteLevel.repair(db.location);
    await db.open();
    expect(await db.iterator().all()).toEqual([
      ["a", "1"],
      ["b", "2"],
    ]);
  });
});

describe("errors", () => {
  test("carry a Level code, and the engine's error as their cause", async () => {
    const db = await openLevel();
    const failure: LevelError = await db.put("k".repeat(70_000), "v").catch((error) => error);
    expect(failure.code).toBe("LEVEL_INVALID_KEY");
    expect(failure.cause).toMatchObject({ name: "EngineError", code: "KEY_TOO_LARGE" });
    expect(() => db.getSync("k".repeat(70_000))).toThrow(/limit/);
    expect(await levelErrorCode(db.iterator({ gt: "k".repeat(70_000) }).next())).toBe(
      "LEVEL_INVALID_KEY",
    );
    expect(await levelErrorCode(db.put("k", "v", { ttlMs: -1 }))).toBe("LEVEL_INVALID_OPTION");
  });

  test("name an option that has the wrong type", async () => {
    const options = { cacheSize: "8 MB" as unknown as number };
    const db = new EverwriteLevel(join(createLevelDirectory(), "db"), options);
    const failure = await db.open().catch((error) => error);
    expect(failure.cause.code).toBe("LEVEL_INVALID_OPTION");
    expect(failure.cause.message).toMatch(/cacheBytes/);
  });

  test("are not raised for out-of-range sizes that LevelDB clamps", async () => {
    const db = await openLevel({ cacheSize: 2 ** 40, writeBufferSize: 1, maxOpenFiles: 5 });
    await db.put("a", "1");
    expect(await db.get("a", { fillCache: false })).toBe("1");
  });

  test("are not raised for null options or for sizes given as strings of digits", async () => {
    const options: object = { cacheSize: "1048576", writeBufferSize: null, compression: null };
    const nullSync: object = { sync: null };
    const db = await openLevel(options);
    await db.put("a", "1", nullSync);
    await db.batch([{ type: "put", key: "b", value: "2" }], nullSync);
    expect(await db.getMany(["a", "b"])).toEqual(["1", "2"]);
  });

  test("are raised for a snapshot of another database", async () => {
    const db = await openLevel();
    const other = await openLevel();
    const foreign = other.snapshot();
    await expect(db.get("a", { snapshot: foreign })).rejects.toThrow(/snapshot/);
  });
});

describe("extensions to classic-level", () => {
  test("an entry expires after its TTL", async () => {
    const db = await openLevel();
    await db.put("a", "1", { ttlMs: 20 });
    await db.batch([{ type: "put", key: "b", value: "2", ttlMs: 20 }]);
    await db.batch().put("c", "3", { ttlMs: 20 }).put("d", "4").write();
    await db.put("e", "5", { ttlMs: 3_600_000 });
    await expect.poll(() => db.keys().all()).toEqual(["d", "e"]);
  });

  test("a checkpoint opens as an independent database", async () => {
    const db = await openLevel();
    await db.put("a", "1");
    const copy = join(createLevelDirectory(), "copy");
    await db.checkpoint(copy);
    await db.put("a", "2");
    const restored = await openLevel({}, copy);
    expect(await restored.get("a")).toBe("1");
  });

  test("openEngine reads a directory written by EverwriteLevel", async () => {
    const db = await openLevel({ valueEncoding: "json" });
    await db.put("a", "1", { sync: true });
    await db.close();
    const engine = await openEngine(db.location);
    expect(await engine.get("a")).toEqual(new TextEncoder().encode('"1"'));
    await engine.close();
  });
});
