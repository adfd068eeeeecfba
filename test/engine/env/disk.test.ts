/** Tests the Disk contract, except crash behaviour, against the real and in-memory disks. */
import fs from "node:fs";
import os from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import {
  type Disk,
  type DiskFile,
  readFullySync,
  writeFullySync,
} from "../../../native-free-engine/env/disk.ts";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { needsProc, skipOnWindows } from "../../support/skips.ts";
import { bytes, bytesToText, errorWithCode } from "../disk-fixture.ts";

let scratch = "";
let directoryCount = 0;

beforeAll(() => {
  scratch = fs.mkdtempSync(join(os.tmpdir(), "everwrite-disk-"));
});

afterAll(() => fs.rmSync(scratch, { recursive: true, force: true }));

const disks = [
  { name: "node disk", make: nodeDisk, root: () => join(scratch, `${directoryCount++}`) },
  { name: "memory disk", make: () => new MemoryDisk(), root: () => "/db" },
];

for (const { name, make, root } of disks) {
  describe(name, () => {
    const unixOnly = (reason: string) => (make === nodeDisk ? skipOnWindows(reason) : {});
    const replacesOpenFile = unixOnly("a rename cannot replace an open file");
    const syncsDirectory = unixOnly("a directory cannot be synced");
    let disk: Disk;
    let directory: string;
    const path = (file: string): string => join(directory, file);

    beforeEach(() => {
      disk = make();
      directory = root();
      disk.makeDirectorySync(directory);
    });

    function write(file: string, content: string): void {
      const handle = disk.openSync(path(file), "create");
      writeFullySync(handle, bytes(content), 0, content.length, 0);
      handle.closeSync();
    }

    function read(file: string): string {
      const handle = disk.openSync(path(file), "read");
      const content = textOf(handle);
      handle.closeSync();
      return content;
    }

    test("a write is visible to every handle at once", () => {
      const writer = disk.openSync(path("a"), "create");
      const reader = disk.openSync(path("a"), "read");
      expect(writer.writeSync(bytes("-hello-"), 1, 5, 0)).toBe(5);
      expect(textOf(reader)).toBe("hello");
      writer.writeSync(bytes("J"), 0, 1, 0);
      expect(textOf(reader)).toBe("Jello");
      expect(reader.bytesSync()).toBe(5);
      writer.closeSync();
      reader.closeSync();
    });

    test("a read fills the requested range and is short only at end of file", async () => {
      write("a", "0123456789");
      const file = disk.openSync(path("a"), "read");
      for (const isAsync of [false, true]) {
        const target = bytes("..........");
        const run = (at: number, length: number, position: number) =>
          isAsync
            ? file.read(target, at, length, position)
            : file.readSync(target, at, length, position);
        expect(await run(2, 3, 4)).toBe(3);
        expect(bytesToText(target)).toBe("..456.....");
        expect(await run(0, 5, 8)).toBe(2);
        expect(bytesToText(target)).toBe("89456.....");
        expect(await run(0, 5, 10)).toBe(0);
        expect(await run(0, 5, 99)).toBe(0);
      }
      file.closeSync();
    });

    test("asynchronous writes and syncs behave like synchronous ones", async () => {
      const file = disk.openSync(path("a"), "create");
      expect(await file.write(bytes("xxabcxx"), 2, 3, 0)).toBe(3);
      await file.sync();
      file.writeSync(bytes("d"), 0, 1, 3);
      file.syncSync();
      expect(textOf(file)).toBe("abcd");
      file.closeSync();
    });

    test("a write past end of file fills the gap with zeros", () => {
      const file = disk.openSync(path("a"), "create");
      file.writeSync(bytes("z"), 0, 1, 1000);
      expect(file.bytesSync()).toBe(1001);
      const target = new Uint8Array(1001).fill(7);
      expect(readFullySync(file, target, 0, 1001, 0)).toBe(1001);
      expect(target.subarray(0, 1000).every((byte) => byte === 0)).toBe(true);
      file.closeSync();
    });

    test("reads and writes accept shared memory", async () => {
      const shared = new Uint8Array(new SharedArrayBuffer(16)).fill(65);
      const back = new Uint8Array(new SharedArrayBuffer(16));
      const file = disk.openSync(path("a"), "create");
      file.writeSync(shared, 4, 4, 0);
      await file.write(shared, 4, 4, 4);
      expect(file.readSync(back, 0, 6, 0)).toBe(6);
      expect(await file.read(back, 6, 2, 6)).toBe(2);
      expect(bytesToText(back.slice(0, 8))).toBe("AAAAAAAA");
      expect(back[8]).toBe(0);
      file.closeSync();
    });

    test("create mode requires a new file; reuse and read modes require an existing one", () => {
      write("a", "old");
      expect(() => disk.openSync(path("a"), "create")).toThrow(errorWithCode("EEXIST"));
      expect(() => disk.openSync(path("b"), "reuse")).toThrow(errorWithCode("ENOENT"));
      expect(() => disk.openSync(path("b"), "read")).toThrow(errorWithCode("ENOENT"));
      expect(() => disk.openSync(path("no/b"), "create")).toThrow(errorWithCode("ENOENT"));
      const file = disk.openSync(path("a"), "reuse");
      file.writeSync(bytes("b"), 0, 1, 1);
      file.closeSync();
      expect(read("a")).toBe("obd");
    });

    test("a file opened to read cannot be written", () => {
      write("a", "old");
      const file = disk.openSync(path("a"), "read");
      expect(() => file.writeSync(bytes("x"), 0, 1, 0)).toThrow(errorWithCode("EBADF"));
      file.closeSync();
    });

    test("a closed file fails every call with EBADF, and close is idempotent", async () => {
      const file = disk.openSync(path("a"), "create");
      file.closeSync();
      file.closeSync();
      const target = new Uint8Array(4);
      expect(() => file.readSync(target, 0, 4, 0)).toThrow(errorWithCode("EBADF"));
      expect(() => file.writeSync(target, 0, 4, 0)).toThrow(errorWithCode("EBADF"));
      expect(() => file.syncSync()).toThrow(errorWithCode("EBADF"));
      expect(() => file.bytesSync()).toThrow(errorWithCode("EBADF"));
      await expect(file.read(target, 0, 4, 0)).rejects.toThrow(errorWithCode("EBADF"));
      await expect(file.write(target, 0, 4, 0)).rejects.toThrow(errorWithCode("EBADF"));
      await expect(file.sync()).rejects.toThrow(errorWithCode("EBADF"));
    });

    test("pending calls complete on the original file after it is closed", async () => {
      write("other", "....");
      const file = disk.openSync(path("a"), "create");
      const writing = file.write(bytes("mine"), 0, 4, 0);
      const syncing = file.sync();
      file.closeSync();
      // The next open may reuse the descriptor number and must not receive the pending write.
      const other = disk.openSync(path("other"), "reuse");
      expect(await writing).toBe(4);
      await syncing;
      expect(textOf(other)).toBe("....");
      expect(read("a")).toBe("mine");
      other.closeSync();
    });

    test("an out-of-bounds buffer range is rejected without changing the file", async () => {
      const file = disk.openSync(path("a"), "create");
      const small = new Uint8Array(4);
      expect(() => file.writeSync(small, 2, 3, 0)).toThrow(RangeError);
      expect(() => file.readSync(small, 2, 3, 0)).toThrow(RangeError);
      await expect(file.write(small, 2, 3, 0)).rejects.toThrow(RangeError);
      await expect(file.read(small, 2, 3, 0)).rejects.toThrow(RangeError);
      expect(file.bytesSync()).toBe(0);
      file.closeSync();
    });

    test("a listing is sorted and omits directories", () => {
      for (const file of ["b", "000010.log", "a", "000009.log"]) write(file, "");
      disk.makeDirectorySync(path("sub"));
      expect(disk.listSync(directory)).toEqual(["000009.log", "000010.log", "a", "b"]);
      expect(() => disk.listSync(path("none"))).toThrow(errorWithCode("ENOENT"));
    });

    test("a directory that contains only a subdirectory is not empty", () => {
      disk.makeDirectorySync(path("sub/deeper"));
      expect(disk.isEmptySync(path("sub"))).toBe(false);
      expect(disk.isEmptySync(path("sub/deeper"))).toBe(true);
      expect(() => disk.isEmptySync(path("none"))).toThrow(errorWithCode("ENOENT"));
    });

    test("directory creation is recursive and idempotent", () => {
      disk.makeDirectorySync(path("x/y/z"));
      disk.makeDirectorySync(path("x/y/z"));
      expect(disk.existsSync(path("x/y/z"))).toBe(true);
      write("x/y/z/file", "deep");
      expect(read("x/y/z/file")).toBe("deep");
      expect(() => disk.makeDirectorySync(path("x/y/z/file/more"))).toThrow(
        errorWithCode("ENOTDIR"),
      );
    });

    test("a rename replaces its target without affecting open handles", replacesOpenFile, () => {
      write("a", "new");
      write("b", "old");
      const old = disk.openSync(path("b"), "read");
      disk.renameSync(path("a"), path("b"));
      expect(read("b")).toBe("new");
      expect(disk.existsSync(path("a"))).toBe(false);
      expect(textOf(old)).toBe("old");
      old.closeSync();
      expect(() => disk.renameSync(path("a"), path("c"))).toThrow(errorWithCode("ENOENT"));
    });

    test("a hard link shares the file's contents and survives removal of the original", async () => {
      write("a", "same");
      await disk.link(path("a"), path("b"));
      const file = disk.openSync(path("a"), "reuse");
      file.writeSync(bytes("S"), 0, 1, 0);
      file.closeSync();
      expect(read("b")).toBe("Same");
      disk.removeSync(path("a"));
      expect(read("b")).toBe("Same");
      await expect(disk.link(path("a"), path("c"))).rejects.toThrow(errorWithCode("ENOENT"));
      write("c", "");
      await expect(disk.link(path("b"), path("c"))).rejects.toThrow(errorWithCode("EEXIST"));
    });

    test("a removed file stays readable through open handles", async () => {
      write("a", "kept");
      write("b", "gone");
      const file = disk.openSync(path("a"), "read");
      disk.removeSync(path("a"));
      await disk.remove(path("b"));
      expect(textOf(file)).toBe("kept");
      // Windows can list a removed file until it is closed.
      if (process.platform === "win32") file.closeSync();
      expect(disk.listSync(directory)).toEqual([]);
      file.closeSync();
      expect(() => disk.removeSync(path("a"))).toThrow(errorWithCode("ENOENT"));
      await expect(disk.remove(path("b"))).rejects.toThrow(errorWithCode("ENOENT"));
    });

    test("only an empty directory can be removed", () => {
      disk.makeDirectorySync(path("sub"));
      write("sub/a", "");
      expect(() => disk.removeDirectorySync(path("sub"))).toThrow(errorWithCode("ENOTEMPTY"));
      disk.removeSync(path("sub/a"));
      disk.removeDirectorySync(path("sub"));
      expect(disk.existsSync(path("sub"))).toBe(false);
      expect(() => disk.removeDirectorySync(path("sub"))).toThrow(errorWithCode("ENOENT"));
    });

    test("directories can be synced, and missing ones cannot", syncsDirectory, async () => {
      write("a", "x");
      disk.syncDirectorySync(directory);
      await disk.syncDirectory(directory);
      expect(() => disk.syncDirectorySync(path("none"))).toThrow(errorWithCode("ENOENT"));
      await expect(disk.syncDirectory(path("none"))).rejects.toThrow(errorWithCode("ENOENT"));
    });

    test("free space is a positive number of bytes", async () => {
      const free = await disk.freeBytes(directory);
      expect(free).toBeGreaterThan(1 << 20);
      expect(Number.isFinite(free)).toBe(true);
      await expect(disk.freeBytes(path("none"))).rejects.toThrow(errorWithCode("ENOENT"));
    });
  });
}

test("creating a directory under /proc fails instead of retrying forever", needsProc, () => {
  // procfs returns ENOENT for the new directory even though its parent exists.
  expect(() => nodeDisk().makeDirectorySync("/proc/everwrite/data")).toThrow("ENOENT");
});

test("the system clock advances and sleeps for at least the requested time", async () => {
  const order: string[] = [];
  const from = systemClock.elapsed();
  const slept = systemClock.sleep(5);
  const turned = systemClock.sleep(0).then(() => order.push("turn"));
  await Promise.resolve().then(() => order.push("microtask"));
  await turned;
  await slept;
  expect(systemClock.elapsed() - from).toBeGreaterThanOrEqual(5);
  expect(order).toEqual(["microtask", "turn"]);
  expect(systemClock.now()).toBeGreaterThan(Date.UTC(2020));
});

function textOf(file: DiskFile): string {
  const content = new Uint8Array(file.bytesSync());
  expect(readFullySync(file, content, 0, content.length, 0)).toBe(content.length);
  return bytesToText(content);
}
