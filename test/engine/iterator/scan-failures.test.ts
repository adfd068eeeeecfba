/**
 * Tests that after a read error, a scan keeps failing until a seek, then resumes without missing
 * entries.
 */
import { expect, test } from "vitest";
import type { Engine, Scan } from "../../../native-free-engine/api.ts";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";

const entries = 200;
const keyOf = (i: number) => String(i).padStart(3, "0");

function open(disk: MemoryDisk): Promise<Engine> {
  const clock = new ModelClock();
  const context = {
    memoryBytes: 1 << 26,
    newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
    tuning: { blockBytes: 256 },
  };
  const env = { disk, clock, workers: inlineWorkers(disk, clock) };
  return openWithEnv(env, "/db", { cacheBytes: 0 }, context);
}

/** Returns a disk with a database of four SSTables, each with a few entries per block. */
async function filledDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const engine = await open(disk);
  for (let i = 0; i < entries; i++) {
    await engine.put(keyOf(i), new Uint8Array(50));
    if (i % 50 === 49) await engine.flush();
  }
  await engine.close();
  return disk;
}

/** Drains the scan and returns its error, if any. */
async function drainAndCatch(scan: Scan): Promise<unknown> {
  try {
    while ((await scan.nextMany(30)).length > 0);
    return undefined;
  } catch (error) {
    return error;
  }
}

test.each([
  ["forwards", false],
  ["backwards", true],
])("scanning %s resumes with a seek after an error at any read", async (_, reverse) => {
  const filled = await filledDisk();
  let failures = 0;
  for (let read = 1; read === failures + 1; read++) {
    const disk = filled.clone();
    const engine = await open(disk);
    // Read once so that the engine measures the disk as fast. It then reads blocks and opens tables
    // synchronously.
    await engine.scan({ lt: keyOf(9) }).nextMany(9);
    const scan = engine.scan({ reverse });
    disk.failReadAt(disk.reads + read, "EIO");
    const error = await drainAndCatch(scan);
    if (error !== undefined) {
      failures += 1;
      await expect(scan.nextMany(30), `read ${read}`).rejects.toBe(error);
      scan.seek(keyOf(100));
      const rest = await scan.nextMany(entries);
      expect(rest, `read ${read}`).toHaveLength(reverse ? 101 : 100);
    }
    await engine.close();
  }
  expect(failures).toBeGreaterThan(20);
});

test("after a failed seek, reads fail until a seek succeeds", async () => {
  const disk = await filledDisk();
  const engine = await open(disk);
  const scan = engine.scan();
  await scan.nextMany(1);
  disk.failReadAt(disk.reads + 1, "EIO");
  expect(() => scan.seek(keyOf(180))).toThrow("EIO");
  await expect(scan.nextMany(1)).rejects.toThrow("EIO");
  scan.seek(keyOf(180));
  expect(await scan.nextMany(entries)).toHaveLength(20);
  await engine.close();
});
