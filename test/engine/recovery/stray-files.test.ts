/** Tests recovery with missing tables and with files that the manifest does not list. */
import { expect, test } from "vitest";
import { directory, openFrozen } from "../../support/frozen-env.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";

async function createClosedDatabase(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const engine = await openFrozen(disk);
  for (let i = 0; i < 8; i++) await engine.put(`key ${i}`, `value ${i}`);
  await engine.flush();
  await engine.close();
  return disk;
}

function listTables(disk: MemoryDisk): readonly string[] {
  return disk.files().filter((path) => path.endsWith(".sst"));
}

test("a missing table causes a CORRUPTION error that names the file", async () => {
  const disk = await createClosedDatabase();
  const [table = ""] = listTables(disk);
  disk.removeSync(table);
  const name = table.slice(directory.length + 1);
  const expectedError = { code: "CORRUPTION", message: expect.stringContaining(name) };
  await expect(
    (async () => {
      const engine = await openFrozen(disk);
      try {
        await engine.get("key 3");
      } finally {
        await engine.close();
      }
    })(),
  ).rejects.toMatchObject(expectedError);
});

test("open removes orphaned tables and keeps unrelated files", async () => {
  const disk = await createClosedDatabase();
  const [stray = ""] = listTables(disk);
  const bytes = disk.bytesOf(stray);
  const compacting = await openFrozen(disk);
  await compacting.put("key 4", "newer");
  await compacting.compact();
  await compacting.close();
  // Simulate a crash before the deletion of a compaction's input.
  expect(disk.files()).not.toContain(stray);
  disk.replace(stray, bytes);
  disk.replace(`${directory}/notes.txt`, Buffer.from("mine"));
  const engine = await openFrozen(disk);
  expect(Buffer.from((await engine.get("key 3")) ?? []).toString()).toBe("value 3");
  await engine.close();
  expect(disk.files()).not.toContain(stray);
  expect(disk.files()).toContain(`${directory}/notes.txt`);
});
