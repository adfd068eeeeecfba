/** Tests the power-cut model of `MemoryDisk`, on which all simulated crash tests depend. */
import { beforeEach, describe, expect, test } from "vitest";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { append, bytes, createDurableFile, readFileText, seededFloats } from "../disk-fixture.ts";

const loseUnsynced = { survival: 0 };
const keepUnsynced = { survival: 1 };

let disk: MemoryDisk;

beforeEach(() => {
  disk = new MemoryDisk();
  disk.makeDirectorySync("/db");
});

describe("file contents after a crash", () => {
  test("synced data survives, and unsynced data may be lost", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "kept");
    file.syncSync();
    append(file, "lost");
    file.closeSync();
    expect(readFileText(disk, "/db/a")).toBe("keptlost");
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("kept");
    expect(readFileText(disk.crash(keepUnsynced), "/db/a")).toBe("keptlost");
  });

  test("an unsynced overwrite reverts to the synced data", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "old");
    file.syncSync();
    file.writeSync(bytes("NEW"), 0, 3, 0);
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("old");
    file.syncSync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("NEW");
  });

  test("closing makes nothing durable, and neither does syncing another file", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "lost");
    file.closeSync();
    createDurableFile(disk, "/db/b").syncSync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("");
  });

  test("sectors survive independently, and lost sectors read as zeros", () => {
    const file = createDurableFile(disk, "/db/a");
    file.writeSync(new Uint8Array(8 * 512).fill(1), 0, 8 * 512, 0);
    const seen = new Set<string>();
    const random = seededFloats(1);
    for (let i = 0; i < 2000; i++) {
      const crashedDisk = disk.crash({ survival: 0.5, random }).bytesOf("/db/a");
      expect(crashedDisk.length % 512).toBe(0);
      const sectors: number[] = [];
      for (let at = 0; at < crashedDisk.length; at += 512) {
        const sector = crashedDisk.subarray(at, at + 512);
        expect(sector.every((byte) => byte === sector[0])).toBe(true);
        sectors.push(sector[0] ?? 9);
      }
      while (sectors.length < 8) sectors.push(0);
      seen.add(sectors.join(""));
    }
    // Each of the 8 sectors may survive or be lost, which gives 256 equally likely outcomes. Do not
    // require all of them, because about 10% of seeds miss an outcome in 2,000 trials.
    expect(seen.size).toBeGreaterThan(250);
  });

  test("a prefix of the writes to each sector survives", () => {
    const file = createDurableFile(disk, "/db/a");
    for (const part of ["one,", "two,", "three,"]) append(file, part);
    const seen = crashOutcomes((crashedDisk) =>
      readFileText(crashedDisk, "/db/a").replace(/\0+$/, ""),
    );
    expect([...seen].sort()).toEqual(["", "one,", "one,two,", "one,two,three,"]);
  });

  test("the size may have grown although the data was lost", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "data");
    expect(crashOutcomes((crashedDisk) => readFileText(crashedDisk, "/db/a"))).toContain(
      "\0\0\0\0",
    );
  });

  test("an asynchronous sync does not cover writes issued after the call", async () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "before");
    const syncing = file.sync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("");
    append(file, "after");
    await syncing;
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("before");
  });
});

describe("directory entries after a crash", () => {
  test("a new, synced file is lost unless its directory is synced", () => {
    const file = disk.openSync("/db/a", "create");
    append(file, "synced");
    file.syncSync();
    expect(disk.crash(loseUnsynced).files()).toEqual([]);
    disk.syncDirectorySync("/db");
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("synced");
  });

  test("a rename is lost without a sync of the directory and kept with it", async () => {
    const file = createDurableFile(disk, "/db/a");
    disk.renameSync("/db/a", "/db/b");
    expect(disk.files()).toEqual(["/db/b"]);
    expect(disk.crash(loseUnsynced).files()).toEqual(["/db/a"]);
    await disk.syncDirectory("/db");
    expect(disk.crash(loseUnsynced).files()).toEqual(["/db/b"]);
    file.closeSync();
  });

  test("a rename may survive while the file's contents are lost", () => {
    const file = disk.openSync("/db/new", "create");
    append(file, "data");
    disk.renameSync("/db/new", "/db/current");
    disk.syncDirectorySync("/db");
    expect(readFileText(disk.crash(loseUnsynced), "/db/current")).toBe("");
  });

  test("a removed file reappears unless its directory is synced", () => {
    createDurableFile(disk, "/db/a").closeSync();
    disk.removeSync("/db/a");
    expect(disk.crash(loseUnsynced).files()).toEqual(["/db/a"]);
    disk.syncDirectorySync("/db");
    expect(disk.crash(loseUnsynced).files()).toEqual([]);
  });

  test("changes survive independently, but in order for each file name", () => {
    createDurableFile(disk, "/db/a").closeSync();
    disk.renameSync("/db/a", "/db/b");
    disk.removeSync("/db/b");
    disk.openSync("/db/c", "create").closeSync();
    const seen = crashOutcomes((crashedDisk) => crashedDisk.files().join(" "));
    // /db/a exists if the crash loses the rename, and /db/b exists if it loses only the removal.
    // /db/c may or may not exist in each case.
    const names = ["", "/db/a", "/db/a /db/c", "/db/b", "/db/b /db/c", "/db/c"];
    expect([...seen].sort()).toEqual(names);
  });

  test("directory creation is durable immediately, and removal after a sync of the parent", () => {
    disk.makeDirectorySync("/db/x/y");
    const crashedDisk = disk.crash(loseUnsynced);
    expect(crashedDisk.existsSync("/db/x/y")).toBe(true);
    crashedDisk.removeDirectorySync("/db/x/y");
    expect(crashedDisk.crash(loseUnsynced).existsSync("/db/x/y")).toBe(true);
    crashedDisk.syncDirectorySync("/db/x");
    expect(crashedDisk.crash(loseUnsynced).existsSync("/db/x/y")).toBe(false);
  });

  test("hard links still share their contents", () => {
    createDurableFile(disk, "/db/a").closeSync();
    disk.linkSync("/db/a", "/db/b");
    disk.syncDirectorySync("/db");
    for (const copy of [disk.crash(loseUnsynced), disk.clone()]) {
      append(copy.openSync("/db/a", "reuse"), "both");
      expect(readFileText(copy, "/db/b")).toBe("both");
    }
    expect(readFileText(disk, "/db/b")).toBe("");
  });
});

describe("copies", () => {
  test("crash() returns an independent copy and leaves the original unchanged", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "one");
    file.syncSync();
    const crashedDisk = disk.crash(loseUnsynced);
    append(file, "two");
    append(crashedDisk.openSync("/db/a", "reuse"), "2");
    expect(readFileText(disk, "/db/a")).toBe("onetwo");
    expect(readFileText(crashedDisk, "/db/a")).toBe("one2");
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("one");
  });

  test("clone() preserves unsynced state", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "unsynced");
    disk.openSync("/db/b", "create").closeSync();
    const clone = disk.clone();
    expect(readFileText(clone, "/db/a")).toBe("unsynced");
    expect(clone.crash(loseUnsynced).files()).toEqual(["/db/a"]);
    expect(readFileText(clone.crash(loseUnsynced), "/db/a")).toBe("");
    clone.openSync("/db/a", "reuse").syncSync();
    expect(readFileText(clone.crash(loseUnsynced), "/db/a")).toBe("unsynced");
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("");
  });

  test("file contents can be inspected and replaced while the file is open", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "sound");
    const corrupted = disk.bytesOf("/db/a");
    corrupted[0] = 0x42;
    expect(readFileText(disk, "/db/a")).toBe("sound");
    disk.replace("/db/a", corrupted);
    const seen = new Uint8Array(5);
    file.readSync(seen, 0, 5, 0);
    expect(new TextDecoder().decode(seen)).toBe("Bound");
    disk.replace("/db/b", bytes("new"));
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("Bound");
    expect(readFileText(disk.crash(loseUnsynced), "/db/b")).toBe("new");
  });

  test("generating a crash state takes under 5 ms of CPU time", () => {
    const file = createDurableFile(disk, "/db/log");
    append(file, "x".repeat(200_000));
    file.syncSync();
    for (let i = 0; i < 400; i++) append(file, "y".repeat(250));
    const random = seededFloats(2);
    // Measure CPU time, because wall time depends on other processes.
    const from = process.cpuUsage();
    for (let i = 0; i < 300; i++) disk.crash({ survival: 0.5, random });
    const { user, system } = process.cpuUsage(from);
    // A simulated crash was measured at about 0.1 ms. The loose 5 ms limit is meant to catch only
    // quadratic behaviour.
    expect((user + system) / 1000 / 300).toBeLessThan(5);
  });
});

/** Returns the distinct results of `observe` over 300 random crashes of the current disk. */
function crashOutcomes<T>(observe: (crashedDisk: MemoryDisk) => T): Set<T> {
  const random = seededFloats(3);
  const seen = new Set<T>();
  for (let i = 0; i < 300; i++) seen.add(observe(disk.crash({ survival: 0.5, random })));
  return seen;
}
