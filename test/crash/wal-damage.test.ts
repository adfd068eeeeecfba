/** Tests handling of corrupt, truncated and unwritable WAL files. */
import { describe, expect, test } from "vitest";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { History } from "./history.ts";
import { openEngine, readContents, ScriptDriver, type Setup } from "./script-driver.ts";

const setup: Setup = { options: { memtableBytes: 4096 }, tuning: { reserveBytes: 0 } };

async function createClosedDatabase(): Promise<ScriptDriver> {
  const driver = new ScriptDriver(new MemoryDisk(), setup, 1, new History());
  await driver.open();
  driver.put("first", 100);
  await driver.awaitWrites();
  driver.put("last", 100);
  await driver.awaitWrites();
  await driver.close();
  expect([...driver.errors, ...driver.violations]).toEqual([]);
  return driver;
}

function findWalPath(disk: MemoryDisk): string {
  return disk.files().find((file) => file.endsWith(".log")) ?? "no log";
}

describe("a cleanly closed WAL", () => {
  test("fails with CORRUPTION after a bit flip, even if no write requested a sync", async () => {
    const { disk } = await createClosedDatabase();
    const path = findWalPath(disk);
    const bytes = disk.bytesOf(path);
    for (let at = 64; at < bytes.length; at += 7) {
      const damaged = disk.clone();
      const changed = bytes.slice();
      changed[at] = changed[at]! ^ 1;
      damaged.replace(path, changed);
      const opening = openEngine(damaged, setup);
      await expect(opening, `byte ${at}`).rejects.toMatchObject({ code: "CORRUPTION" });
    }
  });

  test("fails with CORRUPTION after truncation", async () => {
    const { disk } = await createClosedDatabase();
    const path = findWalPath(disk);
    const bytes = disk.bytesOf(path);
    for (const length of [0, 64, 100, bytes.length - 24, bytes.length - 1]) {
      const damaged = disk.clone();
      damaged.replace(path, bytes.slice(0, length));
      const opening = openEngine(damaged, setup);
      await expect(opening, `${length} bytes`).rejects.toMatchObject({ code: "CORRUPTION" });
    }
  });
});

describe("a WAL that was not closed", () => {
  test("is recovered without its corrupt, unsynced last record", async () => {
    const driver = new ScriptDriver(new MemoryDisk(), setup, 1, new History());
    await driver.open();
    driver.put("first", 100);
    await driver.awaitWrites();
    driver.put("last", 100);
    await driver.awaitWrites();
    const crashedDisk = driver.disk.crash({ survival: 1 });
    const path = findWalPath(crashedDisk);
    const bytes = crashedDisk.bytesOf(path);
    bytes[bytes.length - 20] = bytes[bytes.length - 20]! ^ 1;
    crashedDisk.replace(path, bytes);
    const engine = await openEngine(crashedDisk, setup);
    const contents = await readContents(engine, driver.history.keys);
    expect(driver.history.findPrefix(contents, { from: 0, to: 2 })).toBe(1);
    await engine.close();
    await driver.close();
  });
});

describe("a failure to write the WAL seal", () => {
  test.each([
    ["flush", (driver: ScriptDriver) => driver.flush()],
    ["checkpoint", (driver: ScriptDriver) => driver.checkpoint("/copy")],
    ["compact", (driver: ScriptDriver) => driver.compact()],
  ] as const)("makes %s reject", async (_name, call) => {
    const driver = new ScriptDriver(new MemoryDisk(), setup, 1, new History());
    await driver.open();
    driver.put("key", 100);
    await driver.awaitWrites();
    driver.disk.failAt(driver.disk.operations + 1, "EIO");
    await call(driver);
    expect(driver.errors).toMatchObject([{ code: "LOG_FAILED" }]);
    await driver.close();
  });
});
