/** Tests which files a read-only engine keeps open while the writer deletes them. */
import { expect, test } from "vitest";
import { collect, openMemoryEngine } from "../memory-engine.ts";

const valueAt = (i: number) => String(i).padEnd(2000, "x");

/** Opens a writer with one table that refers to `count` blob files. */
async function openWriter(count: number) {
  const options = { valueEncoding: "utf8", memtableBytes: 16 << 10, compression: "none" } as const;
  const { db, disk } = await openMemoryEngine<string>(options);
  for (let i = 0; i < count; i++) {
    await db.put(`key ${i}`, valueAt(i));
    // This key makes the tables overlap, so that they are merged.
    await db.put("a", "small");
    await db.flush();
  }
  await db.compact();
  expect(db.stats().blobFiles).toBe(count);
  return { db, disk };
}

test("a read-only engine closes blob files before tables", async () => {
  const { db, disk } = await openWriter(30);
  const tables = disk.files().filter((path) => path.endsWith(".sst"));
  const openBefore = disk.openFileCount;
  const options = { readOnly: true, maxOpenFiles: 20, cacheBytes: 0 };
  const reader = (await openMemoryEngine<string>({ ...options, valueEncoding: "utf8" }, disk)).db;
  expect(disk.openFileCount - openBefore).toBe(10);
  await db.put("key 1", "small");
  await db.compact();
  await db.close();
  expect(disk.files().filter((path) => tables.includes(path))).toEqual([]);
  for (let i = 2; i < 30; i++) expect(await reader.get(`key ${i}`)).toBe(valueAt(i));
  expect(await collect(reader.keys())).toHaveLength(31);
});
