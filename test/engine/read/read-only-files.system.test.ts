/** Tests a read-only engine with more files than the default `maxOpenFiles` of a writer. */
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { spareDescriptors } from "../../../native-free-engine/base/open-file-limit.ts";
import { openEngine } from "../../../native-free-engine/index.ts";
import { collect, openMemoryEngine } from "../memory-engine.ts";

const count = 1100;

test.skipIf(spareDescriptors() < 2 * count)(
  "a read-only engine keeps more than 1,000 files readable after they are deleted",
  async () => {
    // Build the database in memory, which saves thousands of syncs.
    const { db, disk } = await openMemoryEngine<string>({ memtableBytes: 16 << 10 });
    for (let i = 0; i < count; i++) {
      await db.put(`key ${i}`, "x".repeat(2000));
      await db.flush();
    }
    await db.close();
    const directory = mkdtempSync(join(tmpdir(), "everwrite-read-only-"));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    for (const path of disk.files())
      writeFileSync(join(directory, basename(path)), disk.bytesOf(path));
    const reader = await openEngine(directory, { readOnly: true });
    onTestFinished(() => reader.close());
    expect(reader.stats().blobFiles).toBe(count);
    for (const name of readdirSync(directory)) rmSync(join(directory, name));
    expect(await collect(reader.scan())).toHaveLength(count);
  },
);
