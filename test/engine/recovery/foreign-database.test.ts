/** Tests that open, verify, salvage and destroy reject a LevelDB or RocksDB directory without modifying it. */
import { expect, test } from "vitest";
import { destroyDatabase } from "../../../native-free-engine/destroy.ts";
import { salvageDatabase } from "../../../native-free-engine/tools/salvage.ts";
import { verifyDatabase } from "../../../native-free-engine/tools/verify.ts";
import { directory, frozenClock, newIdentity, openFrozen } from "../../support/frozen-env.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";

/** Files as classic-level writes them. Several names are also valid Everwrite file names. */
const files = {
  CURRENT: "MANIFEST-000004\n",
  LOCK: "",
  LOG: "2026/01/01-00:00:00 Recovering log #3\n",
  "000005.ldb": "a table",
  "000006.log": "\x01\x02\x03\x04\x05\x00\x01record",
  "MANIFEST-000004": "V\xf9e\xf8\x1c\x00\x01\x01\x1aleveldb.BytewiseComparator",
};

/** Starts with RocksDB's magic number and version. */
const rocksDbBlobs = { "000007.blob": "\x37\x8f\x24\x00\x01\x00\x00\x00records" };
const directories = [
  { kind: "LevelDB database", files },
  { kind: "RocksDB database", files: { ...files, ...rocksDbBlobs, "000008.sst": "a table" } },
  { kind: "RocksDB blob directory", files: rocksDbBlobs },
];

const attempts: Readonly<Record<string, (disk: MemoryDisk) => Promise<unknown>>> = {
  opening: (disk) => openFrozen(disk),
  "opening read-only": (disk) => openFrozen(disk, { readOnly: true }),
  verify: (disk) => verifyDatabase(disk, directory),
  salvage: (disk) => salvageDatabase(disk, frozenClock, directory, newIdentity),
  destroy: (disk) => destroyDatabase(disk, directory),
};

for (const [name, attempt] of Object.entries(attempts)) {
  test.each(directories)(
    `${name} leaves a $kind unchanged and explains how to migrate`,
    async ({ files }) => {
      const disk = new MemoryDisk();
      disk.makeDirectorySync(directory);
      for (const [file, content] of Object.entries(files)) {
        disk.replace(`${directory}/${file}`, Buffer.from(content, "latin1"));
      }
      const before = disk.operations;
      await expect(attempt(disk)).rejects.toMatchObject({
        code: "DIRECTORY_INVALID",
        message: expect.stringMatching(/LevelDB.*classic-level.*kvctl.*import/),
      });
      expect(disk.operations).toBe(before);
    },
  );
}

test("a corrupt CURRENT file does not make an Everwrite database look like LevelDB", async () => {
  const disk = new MemoryDisk();
  const engine = await openFrozen(disk);
  await engine.put("key", "value");
  await engine.close();
  const path = `${directory}/CURRENT`;
  const [name = ""] = Buffer.from(disk.bytesOf(path)).toString().split(" ");
  disk.replace(path, Buffer.from(`${name}\n`));
  await expect(openFrozen(disk)).rejects.toMatchObject({ code: "CORRUPTION" });
  await salvageDatabase(disk, frozenClock, directory, newIdentity);
  const reopened = await openFrozen(disk);
  expect(Buffer.from(reopened.getSync("key") ?? []).toString()).toBe("value");
  await reopened.close();
});
