/** Tests fault injection in `MemoryDisk`: I/O errors, a full disk and slow reads. */
import { beforeEach, describe, expect, test } from "vitest";
import { writeFullySync } from "../../../native-free-engine/env/disk.ts";
import { type AdvanceableClock, DiskCrashed, MemoryDisk } from "../../support/memory-disk/disk.ts";
import { append, bytes, createDurableFile, errorWithCode, readFileText } from "../disk-fixture.ts";

const loseUnsynced = { survival: 0 };
const keepUnsynced = { survival: 1 };

let disk: MemoryDisk;

beforeEach(() => {
  disk = new MemoryDisk({ journal: true });
  disk.makeDirectorySync("/db");
});

describe("faults", () => {
  test("operations are counted and journalled, and reads are counted separately", () => {
    const file = createDurableFile(disk, "/db/000003.log");
    append(file, "x");
    file.syncSync();
    file.readSync(new Uint8Array(1), 0, 1, 0);
    disk.renameSync("/db/000003.log", "/db/b");
    disk.linkSync("/db/b", "/db/c");
    disk.removeSync("/db/b");
    expect(disk.journal).toEqual([
      "makeDirectory /db",
      "create 000003.log",
      "syncDirectory db",
      "write 000003.log 0+1",
      "sync 000003.log",
      "rename 000003.log -> b",
      "link b -> c",
      "remove b",
    ]);
    expect(disk.operations).toBe(8);
    expect(disk.reads).toBe(1);
  });

  test("a crash keeps the state before the operation and fails all later calls", async () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "data");
    disk.failAt(disk.operations + 1, "crash");
    const message = `crash at operation ${disk.operations + 1}: sync a`;
    expect(() => file.syncSync()).toThrow(new DiskCrashed(message));
    expect(() => file.readSync(new Uint8Array(1), 0, 1, 0)).toThrow(DiskCrashed);
    expect(() => disk.listSync("/db")).toThrow(DiskCrashed);
    expect(() => disk.openSync("/db/a", "read")).toThrow(DiskCrashed);
    await expect(file.sync()).rejects.toThrow(DiskCrashed);
    await expect(disk.remove("/db/a")).rejects.toThrow(DiskCrashed);
    await expect(disk.lock("/db")).rejects.toThrow(DiskCrashed);
    file.closeSync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("");
    expect(readFileText(disk.crash(keepUnsynced), "/db/a")).toBe("data");
  });

  test("a crash during a write keeps the configured fraction of the data", () => {
    for (const [torn, expected] of [
      [0, ""],
      [0.5, "wri"],
      [1, "write!"],
    ] as const) {
      const tornDisk = new MemoryDisk();
      tornDisk.failAt(2, "crash", { torn });
      const file = tornDisk.openSync("/a", "create");
      expect(() => append(file, "write!")).toThrow(DiskCrashed);
      expect(readFileText(tornDisk.crash(keepUnsynced), "/a")).toBe(expected);
    }
  });

  test("a crash can be injected at every kind of operation", () => {
    const script = (target: MemoryDisk): void => {
      target.makeDirectorySync("/db/x");
      const file = target.openSync("/db/a", "create");
      append(file, "a");
      file.syncSync();
      target.linkSync("/db/a", "/db/b");
      target.renameSync("/db/b", "/db/c");
      target.removeSync("/db/a");
      target.removeDirectorySync("/db/x");
      target.syncDirectorySync("/db");
    };
    const healthy = disk.clone();
    script(healthy);
    expect(healthy.operations).toBe(9);
    for (let n = 1; n <= healthy.operations; n++) {
      const broken = disk.clone();
      broken.failAt(n, "crash");
      expect(() => script(broken)).toThrow(healthy.journal[n - 1]);
      expect(broken.operations).toBe(n);
    }
  });

  test("data covered by a failed sync is lost in a crash, even after a later sync", () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "kept,");
    file.syncSync();
    append(file, "doomed,");
    disk.failAt(disk.operations + 1, "EIO");
    expect(() => file.syncSync()).toThrow(errorWithCode("EIO"));
    file.syncSync();
    expect(readFileText(disk, "/db/a")).toBe("kept,doomed,");
    expect(readFileText(disk.crash(keepUnsynced), "/db/a")).toBe("kept,");
    append(file, "later");
    file.syncSync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe(`kept,${"\0".repeat(7)}later`);
  });

  test("entries covered by a failed directory sync are lost in a crash", () => {
    disk.openSync("/db/a", "create").closeSync();
    disk.failAt(disk.operations + 1, "EIO");
    expect(() => disk.syncDirectorySync("/db")).toThrow(errorWithCode("EIO"));
    disk.syncDirectorySync("/db");
    expect(disk.files()).toEqual(["/db/a"]);
    expect(disk.crash(keepUnsynced).files()).toEqual([]);
  });

  test("EIO fails one operation, and EIO-sticky persists until heal()", () => {
    const file = createDurableFile(disk, "/db/a");
    disk.failAt(disk.operations + 1, "EIO");
    expect(() => append(file, "x")).toThrow(errorWithCode("EIO"));
    append(file, "y");
    disk.failAt(disk.operations + 1, "EIO-sticky");
    expect(() => append(file, "z")).toThrow(errorWithCode("EIO"));
    expect(() => append(file, "z")).toThrow(errorWithCode("EIO"));
    expect(() => disk.removeSync("/db/a")).toThrow(errorWithCode("EIO"));
    expect(readFileText(disk, "/db/a")).toBe("y");
    disk.heal();
    append(file, "z");
    expect(readFileText(disk, "/db/a")).toBe("yz");
  });

  test("ENOSPC is a short write first, then an error", () => {
    const file = createDurableFile(disk, "/db/a");
    disk.failAt(disk.operations + 1, "ENOSPC");
    expect(file.writeSync(bytes("123456"), 0, 6, 0)).toBe(3);
    expect(() => file.writeSync(bytes("456"), 0, 3, 3)).toThrow(errorWithCode("ENOSPC"));
    expect(file.writeSync(bytes("456"), 0, 3, 3)).toBe(3);
    disk.failAt(disk.operations + 1, "ENOSPC");
    expect(() => file.writeSync(bytes("7"), 0, 1, 6)).toThrow(errorWithCode("ENOSPC"));
  });

  test("ENOSPC-sticky fails writes and creates but allows syncs and removals", () => {
    const file = createDurableFile(disk, "/db/a");
    disk.failAt(disk.operations + 1, "ENOSPC-sticky");
    expect(() => writeFullySync(file, bytes("1234"), 0, 4, 0)).toThrow(errorWithCode("ENOSPC"));
    expect(() => append(file, "5")).toThrow(errorWithCode("ENOSPC"));
    expect(() => disk.openSync("/db/b", "create")).toThrow(errorWithCode("ENOSPC"));
    file.syncSync();
    expect(readFileText(disk.crash(loseUnsynced), "/db/a")).toBe("12");
    disk.removeSync("/db/a");
    disk.heal();
    disk.openSync("/db/b", "create").closeSync();
  });

  test("a short write stores half the data, and writeFullySync completes it", async () => {
    const file = createDurableFile(disk, "/db/a");
    disk.failAt(disk.operations + 1, "short");
    expect(await file.write(bytes("123456"), 0, 6, 0)).toBe(3);
    disk.failAt(disk.operations + 1, "short");
    writeFullySync(file, bytes("123456"), 0, 6, 0);
    expect(readFileText(disk, "/db/a")).toBe("123456");
  });

  test("failReadAt injects read faults", async () => {
    const file = createDurableFile(disk, "/db/a");
    append(file, "x");
    const target = new Uint8Array(1);
    disk.failReadAt(1, "EIO");
    expect(() => file.readSync(target, 0, 1, 0)).toThrow(errorWithCode("EIO"));
    expect(file.readSync(target, 0, 1, 0)).toBe(1);
    disk.failReadAt(3, "EIO-sticky");
    await expect(file.read(target, 0, 1, 0)).rejects.toThrow(errorWithCode("EIO"));
    await expect(file.read(target, 0, 1, 0)).rejects.toThrow(errorWithCode("EIO"));
    disk.heal();
    disk.failReadAt(5, "crash");
    expect(() => file.readSync(target, 0, 1, 0)).toThrow(DiskCrashed);
  });

  test("the quota truncates writes, counts hard links once and is freed by removal", async () => {
    disk.capacityBytes = 10;
    const file = createDurableFile(disk, "/db/a");
    expect(file.writeSync(bytes("12345678"), 0, 8, 0)).toBe(8);
    expect(await disk.freeBytes("/db")).toBe(2);
    disk.linkSync("/db/a", "/db/b");
    expect(await disk.freeBytes("/db")).toBe(2);
    expect(file.writeSync(bytes("9abc"), 0, 4, 8)).toBe(2);
    expect(() => file.writeSync(bytes("bc"), 0, 2, 10)).toThrow(errorWithCode("ENOSPC"));
    expect(file.writeSync(bytes("87654321"), 0, 8, 0)).toBe(8);
    disk.removeSync("/db/a");
    disk.removeSync("/db/b");
    expect(await disk.freeBytes("/db")).toBe(10);
  });
});

describe("scheduling and locking", () => {
  test("asynchronous calls wait for the schedule", async () => {
    const waiting: (() => void)[] = [];
    const held = new MemoryDisk({
      schedule: (run) =>
        new Promise((resolve, reject) => {
          waiting.push(() => {
            try {
              resolve(run());
            } catch (error) {
              reject(error);
            }
          });
        }),
    });
    const file = held.openSync("/a", "create");
    const writing = file.write(bytes("late"), 0, 4, 0);
    expect(readFileText(held, "/a")).toBe("");
    waiting.shift()?.();
    expect(await writing).toBe(4);
    expect(readFileText(held, "/a")).toBe("late");
  });

  test("slow synchronous reads advance the clock, and asynchronous reads sleep", async () => {
    let time = 0;
    const slept: number[] = [];
    const clock: AdvanceableClock = {
      now: () => time,
      elapsed: () => time,
      advance: (ms) => {
        time += ms;
      },
      sleep: async (ms) => {
        slept.push(ms);
      },
    };
    const file = createDurableFile(disk, "/db/a");
    append(file, "x");
    disk.slowReads(7, clock);
    file.readSync(new Uint8Array(1), 0, 1, 0);
    expect(time).toBe(7);
    expect(await file.read(new Uint8Array(1), 0, 1, 0)).toBe(1);
    expect([time, slept]).toEqual([7, [7]]);
    disk.slowReads(0, clock);
    file.readSync(new Uint8Array(1), 0, 1, 0);
    expect(time).toBe(7);
  });

  test("the lock is exclusive and is freed by release or a crash", async () => {
    const lock = await disk.lock("/db");
    await expect(disk.lock("/db/")).rejects.toThrow(errorWithCode("LOCKED"));
    await expect(disk.lock("/db")).rejects.toThrow(`this process (${process.pid})`);
    await (await disk.crash(loseUnsynced).lock("/db")).release();
    await lock.release();
    const next = await disk.lock("/db");
    await lock.release();
    await expect(disk.lock("/db")).rejects.toThrow(errorWithCode("LOCKED"));
    await next.release();
    await expect(disk.lock("/none")).rejects.toThrow(errorWithCode("DIRECTORY_INVALID"));
  });
});
