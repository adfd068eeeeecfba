/** Tests value separation through the engine's API. The model test covers it with random histories. */
import { randomBytes } from "node:crypto";
import { afterEach, expect, test, vi } from "vitest";
import type { EngineOptions } from "../../../native-free-engine/api.ts";
import { BlobReader } from "../../../native-free-engine/blob/reader.ts";
import { readWholeFile } from "../../../native-free-engine/env/disk.ts";
import { ReadLatencyMonitor } from "../../../native-free-engine/env/read-latency.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { collect, openMemoryEngine } from "../memory-engine.ts";

const valueBytes = 4000;
const count = 300;
const totalBytes = count * valueBytes;
const keyOf = (i: number) => String(Math.imul(i, 0x9e3779b1) >>> 0).padStart(10, "0");
const randomValue = () => randomBytes(valueBytes / 2).toString("hex");

afterEach(() => {
  vi.restoreAllMocks();
});

async function open(options: EngineOptions<string> = {}, disk = new MemoryDisk()) {
  const defaults = { valueEncoding: "utf8", memtableBytes: 128 << 10 } as const;
  const { db, clock } = await openMemoryEngine<string>({ ...defaults, ...options }, disk);
  const blobNames = () => disk.listSync("/db").filter((name) => name.endsWith(".blob"));
  const blobBytesOnDisk = () =>
    blobNames().reduce((sum, name) => sum + readWholeFile(disk, `/db/${name}`).length, 0);
  const wait = async (seconds: number) => {
    for (let second = 0; second < seconds; second++) {
      await clock.runFor(1);
      while (db.stats().backgroundJobs > 0) await clock.sleep(0);
    }
  };
  const expectContents = async (expected: Map<string, string>) => {
    expect(new Map(await collect(db.scan({ keyEncoding: "utf8" })))).toEqual(expected);
    expect(await db.getMany([...expected.keys()])).toEqual([...expected.values()]);
  };
  return { db, clock, disk, blobNames, blobBytesOnDisk, wait, expectContents };
}

async function openFilled(options: EngineOptions<string> = {}, ttlMsOf = (_: number) => 1e9) {
  const fixture = await open(options);
  const values = new Map(Array.from({ length: count }, (_, i) => [keyOf(i), randomValue()]));
  for (const [i, [key, value]] of [...values].entries())
    await fixture.db.put(key, value, { ttlMs: ttlMsOf(i) });
  await fixture.db.flush();
  return { ...fixture, values };
}

test("large values are written once after the WAL, however often their keys are compacted", async () => {
  const { db, values, expectContents, blobBytesOnDisk } = await openFilled();
  await db.compact();
  const stats = db.stats();
  expect(stats.compactions).toBeGreaterThan(0);
  expect(stats.writeAmplification).toBeGreaterThan(2);
  expect(stats.writeAmplification).toBeLessThan(2.2);
  expect(stats.blobBytes).toBe(blobBytesOnDisk());
  expect(db.approximateBytes()).toBeGreaterThan(totalBytes);
  await expectContents(values);
});

test("a value is separated from blobValueBytesMin bytes", async () => {
  const { db } = await open({ blobValueBytesMin: 100 });
  await db.put("small", "x".repeat(99));
  await db.flush();
  expect(db.stats().blobFiles).toBe(0);
  await db.put("large", "x".repeat(100));
  await db.flush();
  expect(db.stats()).toMatchObject({ blobFiles: 1, blobBytes: 113, blobGarbageBytes: 0 });
});

test.each([true, false])(
  "calls that return no value read no blob (fast disk: %s)",
  async (isFast) => {
    const { db } = await openFilled({ cacheBytes: 0 });
    vi.spyOn(ReadLatencyMonitor.prototype, "allowsSyncReads").mockReturnValue(isFast);
    const opens = vi.spyOn(BlobReader.prototype, "open");
    expect(await collect(db.keys())).toHaveLength(count);
    expect(await collect(db.scan({ values: false }))).toHaveLength(count);
    expect(await db.has(keyOf(1))).toBe(true);
    expect(await db.ttl(keyOf(1))).toBeGreaterThan(1e8);
    expect(opens).not.toHaveBeenCalled();
    await db.get(keyOf(1));
    expect(opens).toHaveBeenCalledOnce();
  },
);

test.each([true, false])(
  "a repeated get is served from the cache (fast disk: %s)",
  async (isFast) => {
    const { db, values } = await openFilled();
    vi.spyOn(ReadLatencyMonitor.prototype, "allowsSyncReads").mockReturnValue(isFast);
    (await db.get(keyOf(1), { valueEncoding: "view" }))!.fill(0);
    const opens = vi.spyOn(BlobReader.prototype, "open");
    expect(await db.get(keyOf(1))).toBe(values.get(keyOf(1)));
    expect(opens).not.toHaveBeenCalled();
  },
);

test("a cache with few slots returns the right value for every key", async () => {
  const { values, expectContents } = await openFilled({ cacheBytes: 32 << 10 });
  for (let round = 0; round < 3; round++) await expectContents(values);
});

test("on a slow disk, gets and scans read blobs asynchronously", async () => {
  const { values, expectContents } = await openFilled();
  vi.spyOn(ReadLatencyMonitor.prototype, "allowsSyncReads").mockReturnValue(false);
  const readSync = vi.spyOn(BlobReader.prototype, "readSync");
  const readRunSync = vi.spyOn(BlobReader.prototype, "readRunSync");
  await expectContents(values);
  expect(readSync).not.toHaveBeenCalled();
  expect(readRunSync).not.toHaveBeenCalled();
});

test.each(["values", "deflate"] as const)("blobs are compressed with %s", async (compression) => {
  const { db, expectContents } = await open({ compression });
  const values = new Map([
    ["random", randomBytes(3000).toString("latin1")],
    ["repeated", "abcdefgh".repeat(8000)],
  ]);
  await db.putMany(values);
  await db.flush();
  expect(db.stats().blobBytes).toBeLessThan(6000);
  await expectContents(values);
});

test.each(["deleted", "overwritten", "expired"])(
  "the space of %s values returns without further writes",
  async (removal) => {
    const isRemoved = (i: number) => i % 3 > 0;
    const ttlMsOf = (i: number) => (removal === "expired" && isRemoved(i) ? 1e6 : 1e9);
    const { db, clock, values, wait, blobBytesOnDisk, expectContents } = await openFilled(
      {},
      ttlMsOf,
    );
    await wait(20);
    for (let i = 0; i < count; i++) {
      if (!isRemoved(i)) continue;
      values.delete(keyOf(i));
      if (removal === "deleted") await db.delete(keyOf(i));
      if (removal !== "overwritten") continue;
      await db.put(keyOf(i), "x");
      values.set(keyOf(i), "x");
    }
    clock.advanceWall(1e6);
    await wait(30);
    expect(blobBytesOnDisk()).toBeLessThan(0.4 * totalBytes);
    const { compactions } = db.stats();
    await wait(60);
    expect(db.stats().compactions).toBe(compactions);
    await expectContents(values);
  },
);

test("a few deleted large values are found among many small ones", async () => {
  const { db, wait, blobBytesOnDisk } = await open({ memtableBytes: 4 << 20 });
  await db.putMany(Array.from({ length: 5000 }, (_, i) => [keyOf(i), "small"]));
  for (let i = 0; i < 4; i++) await db.put(keyOf(i), randomBytes(200_000).toString("hex"));
  await db.compact();
  await db.deleteMany([0, 1, 2].map(keyOf));
  await wait(30);
  expect(blobBytesOnDisk()).toBe(400_013);
});

test("a snapshot and an open scan keep their values while the blob files are collected", async () => {
  const { db, values, blobBytesOnDisk, wait } = await openFilled();
  const scan = db.scan({ keyEncoding: "utf8" });
  await db.deleteMany([...values.keys()].slice(0, 100));
  const snapshot = db.snapshot();
  await db.deleteMany([...values.keys()].slice(0, 250));
  await db.compact();
  expect(new Map(await collect(scan))).toEqual(values);
  expect(await db.get(keyOf(150), { snapshot })).toBe(values.get(keyOf(150)));
  await snapshot.close();
  await db.compact();
  await wait(1);
  expect(blobBytesOnDisk()).toBe(50 * (valueBytes + 13));
});

test("occasional large values do not leave one blob file per flush", async () => {
  const { db, wait, blobNames } = await open({ memtableBytes: 1 << 20 });
  for (let i = 0; i < 12; i++) {
    await db.putMany([
      ["a", ""],
      [keyOf(i), randomValue()],
      ["0", ""],
    ]);
    await db.flush();
  }
  await wait(2);
  expect(blobNames()).toHaveLength(1);
});

test("a checkpoint keeps its values after the database has deleted them", async () => {
  const { db, disk, values } = await openFilled();
  await db.checkpoint("/copy");
  await db.clear();
  await db.compact();
  await db.close();
  for (const name of disk.listSync("/db")) disk.removeSync(`/db/${name}`);
  for (const name of disk.listSync("/copy")) await disk.link(`/copy/${name}`, `/db/${name}`);
  await (await open({}, disk)).expectContents(values);
});

test("a read-only engine keeps its values after the writer has deleted them", async () => {
  const { db, disk, values, wait, blobNames } = await openFilled();
  const reader = await open({ readOnly: true }, disk);
  await db.clear();
  await db.compact();
  await wait(1);
  expect(blobNames()).toEqual([]);
  await reader.expectContents(values);
});

test("a missing blob file fails the open, and a copy under another number is kept", async () => {
  const { db, disk, blobNames } = await openFilled();
  await db.close();
  const [name] = blobNames();
  disk.renameSync(`/db/${name}`, "/db/999999.blob");
  await expect(open({}, disk)).rejects.toMatchObject({ code: "CORRUPTION", place: { file: name } });
  await disk.link("/db/999999.blob", `/db/${name}`);
  await open({}, disk);
  expect(blobNames()).toContain("999999.blob");
});

test("format 1 writes no blob file, and a full compaction converts a database back to it", async () => {
  expect((await openFilled({ formatVersion: 1 })).blobNames()).toEqual([]);
  const { db, disk, values } = await openFilled();
  await db.close();
  const converted = await open({ formatVersion: 1 }, disk);
  await converted.db.compact();
  await converted.db.close();
  expect(converted.blobNames()).toEqual([]);
  await (await open({ readOnly: true }, disk)).expectContents(values);
  const manifest = disk.listSync("/db").find((name) => name.startsWith("MANIFEST"));
  expect(Buffer.from(readWholeFile(disk, `/db/${manifest}`)).includes("blobFiles")).toBe(false);
});
