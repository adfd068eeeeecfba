/**
 * Tests that once a directory sync fails, all later syncs of that directory fail too. Also tests
 * that flushes and compactions sync the directory entries of their output files.
 */
import { beforeAll, describe, expect, test } from "vitest";
import { loadHash } from "../../../native-free-engine/base/hash.ts";
import {
  inlineWorkers,
  withDirectorySyncs,
} from "../../../native-free-engine/compaction/workers.ts";
import { withDirectorySyncGuard } from "../../../native-free-engine/env/directory-sync-guard.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ScriptClock } from "../../support/script-clock.ts";
import { flushJob, newCountingDisk, put } from "../job-fixture.ts";

beforeAll(loadHash);

describe("a failed directory sync", () => {
  test("fails all later synchronous and asynchronous syncs of that directory", async () => {
    const inner = new MemoryDisk();
    const disk = withDirectorySyncGuard(inner);
    disk.makeDirectorySync("/db");
    disk.syncDirectorySync("/db");
    inner.failAt(inner.operations + 1, "ENOSPC");
    await expect(disk.syncDirectory("/db")).rejects.toMatchObject({ code: "ENOSPC" });
    await expect(disk.syncDirectory("/db")).rejects.toMatchObject({ code: "EIO" });
    expect(() => disk.syncDirectorySync("/db")).toThrow("an earlier sync of /db failed");
  });

  test("does not affect other directories", async () => {
    const inner = new MemoryDisk();
    const disk = withDirectorySyncGuard(inner);
    disk.makeDirectorySync("/db");
    disk.makeDirectorySync("/copy");
    inner.failAt(inner.operations + 1, "EIO");
    expect(() => disk.syncDirectorySync("/copy")).toThrow("EIO");
    disk.syncDirectorySync("/db");
  });
});

describe("a flush", () => {
  test("syncs the directory both before and after creating the table", async () => {
    const disk = newCountingDisk();
    disk.openSync("/db/000009.log", "create").closeSync();
    const workers = withDirectorySyncs(disk, inlineWorkers(disk, new ScriptClock()));
    disk.failAt(disk.operations + 2, "EIO");
    await expect(workers.run(flushJob([put("a", "1")]))).rejects.toMatchObject({ code: "EIO" });
    expect(disk.crash({ survival: 0 }).files()).toEqual(["/db/000009.log"]);
    await workers.run(flushJob([put("a", "1")], { number: 2 }));
    expect(disk.crash({ survival: 0 }).files()).toContain("/db/000002.sst");
  });
});
