/** The power-cut model of `MemoryDisk`, on which all simulated crash tests depend. */
import { beforeEach, describe, expect, test } from "vitest";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { append, bytes, durableFile, seeded, textAt } from "../disk-texts.ts";

const nothing = { survival: 0 };
const everything = { survival: 1 };

let disk: MemoryDisk;

beforeEach(() => {
  disk = new MemoryDisk();
  disk.makeDirectorySync("/db");
});

describe("file contents after a crash", () => {
  test("synced data survives, and unsynced data may be lost", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "kept");
    file.syncSync();
    append(file, "lost");
    file.closeSync();
    expect(textAt(disk, "/db/a")).toBe("keptlost");
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("kept");
    expect(textAt(disk.crash(everything), "/db/a")).toBe("keptlost");
  });

  test("an unsynced overwrite reverts to the synced data", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "old");
    file.syncSync();
    file.writeSync(bytes("NEW"), 0, 3, 0);
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("old");
    file.syncSync();
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("NEW");
  });

  test("closing makes nothing durable, and neither does syncing another file", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "lost");
    file.closeSync();
    durableFile(disk, "/db/b").syncSync();
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("");
  });

  test("sectors survive independently, and lost sectors read as zeros", () => {
    const file = durableFile(disk, "/db/a");
    file.writeSync(new Uint8Array(8 * 512).fill(1), 0, 8 * 512, 0);
    const seen = new Set<string>();
    const random = seeded(1);
    for (let i = 0; i < 2000; i++) {
      const left = disk.crash({ survival: 0.5, random }).bytesOf("/db/a");
      expect(left.length % 512).toBe(0);
      const sectors: number[] = [];
      for (let at = 0; at < left.length; at += 512) {
        const sector = left.subarray(at, at + 512);
        expect(sector.every((byte) => byte === sector[0])).toBe(true);
        sectors.push(sector[0] ?? 9);
      }
      while (sectors.length < 8) sectors.push(0);
      seen.add(sectors.join(""));
    }
    // All 256 patterns are equally likely. About 10% of seeds miss one in 2,000 trials.
    expect(seen.size).toBeGreaterThan(250);
  });

  test("a prefix of the writes to each sector survives", () => {
    const file = durableFile(disk, "/db/a");
    for (const part of ["one,", "two,", "three,"]) append(file, part);
    const seen = outcomes((left) => textAt(left, "/db/a").replace(/\0+$/, ""));
    expect([...seen].sort()).toEqual(["", "one,", "one,two,", "one,two,three,"]);
  });

  test("the size may have grown although the data was lost", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "data");
    expect(outcomes((left) => textAt(left, "/db/a"))).toContain("\0\0\0\0");
  });

  test("an asynchronous sync does not cover writes issued after the call", async () => {
    const file = durableFile(disk, "/db/a");
    append(file, "before");
    const syncing = file.sync();
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("");
    append(file, "after");
    await syncing;
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("before");
  });
});

describe("directory entries after a crash", () => {
  test("a new, synced file is lost unless its directory is synced", () => {
    const file = disk.openSync("/db/a", "create");
    append(file, "synced");
    file.syncSync();
    expect(disk.crash(nothing).files()).toEqual([]);
    disk.syncDirectorySync("/db");
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("synced");
  });

  test("a rename is lost without a sync of the directory and kept with it", async () => {
    const file = durableFile(disk, "/db/a");
    disk.renameSync("/db/a", "/db/b");
    expect(disk.files()).toEqual(["/db/b"]);
    expect(disk.crash(nothing).files()).toEqual(["/db/a"]);
    await disk.syncDirectory("/db");
    expect(disk.crash(nothing).files()).toEqual(["/db/b"]);
    file.closeSync();
  });

  test("a rename may survive while the file's contents are lost", () => {
    const file = disk.openSync("/db/new", "create");
    append(file, "data");
    disk.renameSync("/db/new", "/db/current");
    disk.syncDirectorySync("/db");
    expect(textAt(disk.crash(nothing), "/db/current")).toBe("");
  });

  test("a removed file reappears unless its directory is synced", () => {
    durableFile(disk, "/db/a").closeSync();
    disk.removeSync("/db/a");
    expect(disk.crash(nothing).files()).toEqual(["/db/a"]);
    disk.syncDirectorySync("/db");
    expect(disk.crash(nothing).files()).toEqual([]);
  });

  test("changes survive independently, but in order for each file name", () => {
    durableFile(disk, "/db/a").closeSync();
    disk.renameSync("/db/a", "/db/b");
    disk.removeSync("/db/b");
    disk.openSync("/db/c", "create").closeSync();
    const seen = outcomes((left) => left.files().join(" "));
    // c is independent. a exists if the rename is lost; b exists if only the removal is lost.
    const names = ["", "/db/a", "/db/a /db/c", "/db/b", "/db/b /db/c", "/db/c"];
    expect([...seen].sort()).toEqual(names);
  });

  test("directory creation is durable immediately, and removal after a sync of the parent", () => {
    disk.makeDirectorySync("/db/x/y");
    const left = disk.crash(nothing);
    expect(left.existsSync("/db/x/y")).toBe(true);
    left.removeDirectorySync("/db/x/y");
    expect(left.crash(nothing).existsSync("/db/x/y")).toBe(true);
    left.syncDirectorySync("/db/x");
    expect(left.crash(nothing).existsSync("/db/x/y")).toBe(false);
  });

  test("hard links still share their contents", () => {
    durableFile(disk, "/db/a").closeSync();
    disk.linkSync("/db/a", "/db/b");
    disk.syncDirectorySync("/db");
    for (const copy of [disk.crash(nothing), disk.clone()]) {
      append(copy.openSync("/db/a", "reuse"), "both");
      expect(textAt(copy, "/db/b")).toBe("both");
    }
    expect(textAt(disk, "/db/b")).toBe("");
  });
});

describe("copies", () => {
  test("crash() returns an independent copy and leaves the original unchanged", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "one");
    file.syncSync();
    const left = disk.crash(nothing);
    append(file, "two");
    append(left.openSync("/db/a", "reuse"), "2");
    expect(textAt(disk, "/db/a")).toBe("onetwo");
    expect(textAt(left, "/db/a")).toBe("one2");
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("one");
  });

  test("clone() preserves unsynced state", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "unsynced");
    disk.openSync("/db/b", "create").closeSync();
    const twin = disk.clone();
    expect(textAt(twin, "/db/a")).toBe("unsynced");
    expect(twin.crash(nothing).files()).toEqual(["/db/a"]);
    expect(textAt(twin.crash(nothing), "/db/a")).toBe("");
    twin.openSync("/db/a", "reuse").syncSync();
    expect(textAt(twin.crash(nothing), "/db/a")).toBe("unsynced");
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("");
  });

  test("file contents can be inspected and replaced while the file is open", () => {
    const file = durableFile(disk, "/db/a");
    append(file, "sound");
    const rotten = disk.bytesOf("/db/a");
    rotten[0] = 0x42;
    expect(textAt(disk, "/db/a")).toBe("sound");
    disk.replace("/db/a", rotten);
    const seen = new Uint8Array(5);
    file.readSync(seen, 0, 5, 0);
    expect(new TextDecoder().decode(seen)).toBe("Bound");
    disk.replace("/db/b", bytes("new"));
    expect(textAt(disk.crash(nothing), "/db/a")).toBe("Bound");
    expect(textAt(disk.crash(nothing), "/db/b")).toBe("new");
  });

  test("generating a crash state takes under 5 ms of CPU time", () => {
    const file = durableFile(disk, "/db/log");
    append(file, "x".repeat(200_000));
    file.syncSync();
    for (let i = 0; i < 400; i++) append(file, "y".repeat(250));
    const random = seeded(2);
    // Measure CPU time, because wall time depends on other processes.
    const from = process.cpuUsage();
    for (let i = 0; i < 300; i++) disk.crash({ survival: 0.5, random });
    const { user, system } = process.cpuUsage(from);
    // Measured at about 0.1 ms each. The limit only catches quadratic behaviour.
    expect((user + system) / 1000 / 300).toBeLessThan(5);
  });
});

/** Returns the distinct results of `observe` over 300 random crashes of the current disk. */
function outcomes<T>(look: (left: MemoryDisk) => T): Set<T> {
  const random = seeded(3);
  const seen = new Set<T>();
  for (let i = 0; i < 300; i++) seen.add(look(disk.crash({ survival: 0.5, random })));
  return seen;
}
