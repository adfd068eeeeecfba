/** Tests how much background work a full disk and `close` cause. */
import { expect, test } from "vitest";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { openMemoryEngine } from "../memory-engine.ts";

const memtableBytes = 64 << 10;
const keys = Array.from({ length: 2000 }, (_, i) => `key-${1000 + i}`);

async function openFilled(valueBytes: number) {
  const opened = await openMemoryEngine<string>(
    { memtableBytes, compression: "none" },
    new MemoryDisk({ journal: true }),
  );
  const { db, disk } = opened;
  for (const key of keys) await db.put(key, "x".repeat(valueBytes));
  await db.compact();
  const usedBytes = (): number =>
    disk.files().reduce((sum, path) => sum + disk.bytesOf(path).length, 0);
  return { ...opened, usedBytes };
}

test("a flush backs off on a full disk, and resumes within a second of free space", async () => {
  const { db, disk, clock, usedBytes } = await openFilled(10);
  await db.putMany(keys.slice(0, 500).map((key) => [key, "new"] as const));
  disk.capacityBytes = usedBytes() + 1000;
  const start = disk.operations;
  const flushed = db.flush();
  await clock.sleep(20_000);
  const attempts = disk.journal.slice(start).filter((line) => /^create .*sst/.test(line));
  expect(attempts).toHaveLength(6);
  disk.capacityBytes = Number.POSITIVE_INFINITY;
  await clock.sleep(1000);
  expect(db.stats()).toMatchObject({ flushQueueBytes: 0, retriedError: undefined });
  await flushed;
});

test("a full disk frees garbage that an idle engine keeps", async () => {
  const { db, disk, clock, usedBytes } = await openFilled(4000);
  await db.deleteMany(keys.filter((_, i) => i % 17 === 0));
  await clock.runFor(30);
  expect(usedBytes()).toBeGreaterThan(keys.length * 4000);
  disk.capacityBytes = usedBytes() + 3 * memtableBytes;
  db.stats();
  await clock.sleep(0);
  await expect(db.put("k", "x")).rejects.toMatchObject({ code: "DISK_FULL" });
  await clock.runFor(12);
  await db.put("k", "x");
});

test.each([true, false])("close with reclaimSpace: %s", async (reclaimSpace) => {
  const { db, usedBytes } = await openFilled(500);
  const before = usedBytes();
  await db.deleteMany(keys.slice(0, 1500));
  await db.close({ reclaimSpace });
  expect(usedBytes() < before / 2).toBe(reclaimSpace);
});
