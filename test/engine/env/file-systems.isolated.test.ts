/** Tests the engine against mocks of exFAT and FUSE, and beside the files of Finder and Explorer. */
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { destroyEngine, openEngine, verifyEngine } from "../../../native-free-engine/index.ts";

const options = { workers: false };
const [fuse, fakeowner, nfs] = [0x65735546, 0x6a656a63, 0x6969];
let base: string;

beforeEach(() => {
  base = fs.mkdtempSync(join(tmpdir(), "everwrite-file-systems-"));
});
afterEach(() => {
  vi.restoreAllMocks();
  fs.rmSync(base, { recursive: true });
});

/** Writes a table, a blob file and a WAL, and reads them from a checkpoint in `base`/copy. */
async function expectWorkingDatabase(): Promise<void> {
  const db = await openEngine(join(base, "db"), options);
  try {
    await db.put("flushed", "value".repeat(2_000));
    await db.compact();
    await db.put("logged", "value", { sync: true });
    await db.checkpoint(join(base, "copy"));
  } finally {
    await db.close();
  }
  const copy = await openEngine(join(base, "copy"), options);
  const values = [await copy.get("flushed"), await copy.get("logged")];
  await copy.close();
  expect(values.map((value) => value?.length)).toEqual([10_000, 5]);
}

function mockStatfs(fields: object): void {
  vi.spyOn(fs.promises, "statfs").mockResolvedValue({ ...fs.statfsSync(base), ...fields });
}

function mockStats(call: "statSync" | "fstatSync", change: (stats: fs.BigIntStats) => void): void {
  const original = fs[call];
  vi.spyOn(fs, call).mockImplementation((...args: unknown[]) => {
    const stats = Reflect.apply(original, fs, args);
    if (typeof stats?.ino === "bigint") change(stats);
    return stats;
  });
}

test.each([
  ["virtiofs", 4096, fuse, 1 << 20, undefined],
  ["virtiofs with larger transfers", 4096, fuse, 2 << 20, undefined],
  ["Docker Desktop", 4096, fakeowner, 1 << 20, undefined],
  ["virtiofs with frsize", 16_384, fuse, 2 << 20, 16_384],
  ["FUSE with large clusters", 128 << 10, fuse, 128 << 10, undefined],
  ["CephFS on FUSE", 4 << 20, fuse, 4 << 20, undefined],
  ["NFS", 1 << 20, nfs, 1 << 20, undefined],
])("free space on %s is counted in blocks of %i bytes", async (_, bytes, type, bsize, frsize) => {
  mockStatfs({ type, bsize, frsize, bavail: 100 });
  expect(await nodeDisk().freeBytes(base)).toBe(100 * bytes);
});

test("the disk reserve applies on virtiofs", async () => {
  mockStatfs({ type: fuse, bsize: 1 << 20, frsize: undefined, bavail: 2_000 });
  await expect(expectWorkingDatabase()).rejects.toMatchObject({ code: "DISK_FULL" });
});

test("a file system that reports no size is not full", async () => {
  mockStatfs({ blocks: 0, bavail: 0 });
  await expectWorkingDatabase();
});

test("a file's inode number may change at its first write", async () => {
  for (const call of ["statSync", "fstatSync"] as const) {
    mockStats(call, (stats) => {
      if (stats.isFile() && stats.size === 0n) stats.ino = 999_999_999n;
    });
  }
  await expectWorkingDatabase();
});

test("stat and fstat may report different device numbers", async () => {
  mockStats("fstatSync", (stats) => {
    stats.dev += 1n;
  });
  await expectWorkingDatabase();
});

test.each(["EISDIR", "EINVAL", "UNKNOWN"])("a checkpoint copies if link gives %s", async (code) => {
  vi.spyOn(fs, "linkSync").mockImplementation(() => {
    throw Object.assign(new Error(code), { code });
  });
  await expectWorkingDatabase();
});

test("a directory with only the files of Finder and Explorer counts as empty", async () => {
  for (const directory of ["db", "copy"]) {
    fs.mkdirSync(join(base, directory));
    for (const name of [".DS_Store", "._.DS_Store", "._000001.log", "desktop.ini", "Thumbs.db"])
      fs.writeFileSync(join(base, directory, name), "metadata");
  }
  await expectWorkingDatabase();
});

test("a database opens after git converts CURRENT to CRLF", async () => {
  await expectWorkingDatabase();
  const current = join(base, "db", "CURRENT");
  fs.writeFileSync(current, fs.readFileSync(current, "utf8").replace("\n", "\r\n"));
  expect((await verifyEngine(join(base, "db"))).problems).toEqual([]);
  const db = await openEngine(join(base, "db"), options);
  expect(await db.has("logged").finally(() => db.close())).toBe(true);
});

test("a LevelDB database whose CURRENT ends in CRLF is not destroyed", async () => {
  fs.writeFileSync(join(base, "CURRENT"), "MANIFEST-000002\r\n");
  fs.writeFileSync(join(base, "000003.log"), "LevelDB's records");
  await expect(destroyEngine(base)).rejects.toMatchObject({ code: "DIRECTORY_INVALID" });
  expect(fs.readdirSync(base).sort()).toEqual(["000003.log", "CURRENT"]);
});
