/** Tests that an idle engine loads its tables into the block cache. */
import { expect, test } from "vitest";
import { openMemoryEngine } from "../memory-engine.ts";

const value = "v".repeat(50_000);
const keys = Array.from({ length: 100 }, (_, i) => String(i).padStart(3, "0"));

/** Writes 5 MB of tables. `idle` runs the background timers, which take one step per second. */
async function load(cacheBytes: number) {
  const { db, clock, disk } = await openMemoryEngine<string>({
    cacheBytes,
    compression: "none",
    blobValueBytesMin: 1 << 20,
  });
  const write = async () => {
    for (const key of keys) await db.put(key, value);
    await db.flush();
  };
  const idle = async (seconds = 60) => {
    for (let second = 0; second < seconds; second++) {
      await clock.runFor(1);
      while (db.stats().backgroundJobs > 0) await clock.sleep(0);
    }
  };
  const countReadMisses = async () => {
    const before = db.stats().cacheMisses;
    for (const key of keys) expect(await db.get(key)).toBe(value);
    return db.stats().cacheMisses - before;
  };
  await write();
  return { db, disk, write, idle, countReadMisses };
}

test("the first reads hit the cache after a load, and after every table is replaced", async () => {
  const { write, idle, countReadMisses } = await load(8 << 20);
  await idle();
  expect(await countReadMisses()).toBe(0);
  await write();
  await idle();
  expect(await countReadMisses()).toBe(0);
});

test("a database much larger than the cache is not preloaded", async () => {
  const { db, idle } = await load(2 << 20);
  await idle();
  expect(db.stats().cacheBytes).toBe(0);
});

test("a corrupt block is not preloaded, and the read that needs it fails", async () => {
  const { db, disk, idle } = await load(8 << 20);
  const path = disk.files().find((file) => file.endsWith(".sst"))!;
  const bytes = disk.bytesOf(path).slice();
  bytes[1000]! ^= 1;
  disk.replace(path, bytes);
  await idle(8);
  expect(db.stats().cacheBytes).toBeGreaterThan(0);
  await expect(db.get("000")).rejects.toMatchObject({ code: "CORRUPTION" });
  expect(await db.get("001")).toBe(value);
});

test("closing the engine ends a preload", async () => {
  const { db, idle } = await load(8 << 20);
  await idle(8);
  expect(db.stats().cacheBytes).toBeGreaterThan(0);
  await db.close();
  await idle();
  expect(db.stats().cacheBytes).toBe(0);
});

test("preloading stops when writes resume", async () => {
  const { db, idle } = await load(8 << 20);
  await idle(4);
  await db.put("new", value + value);
  await idle(1);
  const cachedBytes = db.stats().cacheBytes;
  expect(cachedBytes).toBeGreaterThan(0);
  await idle(3);
  expect(db.stats().cacheBytes).toBe(cachedBytes);
});
