/** Tests that the CURRENT file is replaced atomically and parsed strictly. */
import { expect, test } from "vitest";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import {
  encodeCurrent,
  readCurrent,
  switchCurrent,
} from "../../../native-free-engine/manifest/manifest.ts";
import { DiskCrashed, MemoryDisk } from "../../support/memory-disk/disk.ts";
import { randomFrom, seed } from "../../support/random.ts";

const path = "/db/CURRENT";

function newDisk(): MemoryDisk {
  const disk = new MemoryDisk({ journal: true });
  disk.makeDirectorySync("/db");
  return disk;
}

function diskWithCurrent(content: string): MemoryDisk {
  const disk = newDisk();
  disk.replace(path, Buffer.from(content, "latin1"));
  return disk;
}

test("CURRENT names the new manifest after a switch", async () => {
  const disk = newDisk();
  expect(readCurrent(disk, "/db")).toEqual({ kind: "missing" });
  for (const number of [1, 12, 1_000_000, Number.MAX_SAFE_INTEGER]) {
    await switchCurrent(disk, "/db", number, systemClock);
    expect(readCurrent(disk, "/db")).toEqual({ kind: "ok", number });
  }
  expect(disk.files()).toEqual([path]);
});

test("a leftover CURRENT.tmp does not block a switch", async () => {
  const disk = newDisk();
  disk.replace(`${path}.tmp`, Buffer.from("MANIFEST-0"));
  await switchCurrent(disk, "/db", 12, systemClock);
  expect(readCurrent(disk, "/db")).toEqual({ kind: "ok", number: 12 });
});

test("a switch is atomic under crashes and durable once it returns", async () => {
  const random = randomFrom(seed);
  for (let operation = 1, done = false; !done; operation++) {
    const disk = newDisk();
    await switchCurrent(disk, "/db", 12, systemClock);
    disk.failAt(disk.operations + operation, "crash", { torn: random() });
    try {
      await switchCurrent(disk, "/db", 13, systemClock);
      done = true;
    } catch (error) {
      expect(error).toMatchObject({ code: "IO", place: { file: "CURRENT" } });
      expect((error as Error).cause).toBeInstanceOf(DiskCrashed);
    }
    for (const survival of [0, 1, ...Array.from({ length: 30 }, () => 0.5)]) {
      const crashedDisk = disk.crash({ survival, random });
      const context = `seed ${seed}, ${disk.journal.at(-1)}, survival ${survival}`;
      const found = readCurrent(crashedDisk, "/db");
      const allowed = done ? [13] : [12, 13];
      expect(found.kind === "ok" && allowed.includes(found.number), context).toBe(true);
      await switchCurrent(crashedDisk, "/db", 14, systemClock);
      expect(readCurrent(crashedDisk, "/db"), context).toEqual({ kind: "ok", number: 14 });
    }
  }
});

test("any changed byte or truncation is detected", () => {
  const content = encodeCurrent(12);
  for (let at = 0; at < content.length; at++) {
    for (let flip = 1; flip < 256; flip++) {
      const bytes = Buffer.from(content, "latin1");
      bytes[at]! ^= flip;
      const found = readCurrent(diskWithCurrent(bytes.toString("latin1")), "/db");
      expect(found.kind, `byte ${at} ^ ${flip}`).toBe("damaged");
    }
    expect(readCurrent(diskWithCurrent(content.slice(0, at)), "/db").kind).toBe("damaged");
  }
});

test("non-canonical contents are rejected", () => {
  const content = encodeCurrent(12);
  const others = [
    "",
    `${content}\n`,
    ` ${content}`,
    content.replace(" ", "  "),
    content.toUpperCase(),
    content.replace("\n", "\r"),
    content.replace("\n", ""),
    content.replace("MANIFEST-000012", "MANIFEST-12"),
    encodeCurrent(12).replace("MANIFEST-000012", "MANIFEST-000013"),
    content + "x".repeat(1000),
    "CURRENT 00000000\n",
  ];
  for (const other of others) {
    const found = readCurrent(diskWithCurrent(other), "/db");
    expect(found, JSON.stringify(other)).toMatchObject({ kind: "damaged" });
  }
});

test("a read error is reported as IO with its cause", async () => {
  const disk = newDisk();
  await switchCurrent(disk, "/db", 12, systemClock);
  disk.failReadAt(disk.reads + 1, "EIO");
  expect(() => readCurrent(disk, "/db")).toThrow(
    expect.objectContaining({ code: "IO", cause: expect.objectContaining({ code: "EIO" }) }),
  );
});
