/** The pace of the background scrub, and its position across restarts. */
import { expect, test } from "vitest";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { TableRepair } from "../../../native-free-engine/online-repair.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { kindData } from "../../../src/store/encoding/keyspace.ts";
import { Scrubber, type ScrubSettings } from "../../../src/store/healing/scrubber.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";

const chunkBytes = 256 << 10;

async function open(disk: MemoryDisk, settings: Partial<ScrubSettings> = {}) {
  const clock = new ModelClock();
  clock.stepMs = 0;
  const errors: unknown[] = [];
  const onError = (error: unknown) => void errors.push(error);
  const repair = new TableRepair({ metadataEnd: Uint8Array.of(kindData), onDamage() {}, onError });
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  const engine = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    { compression: "none" },
    {
      memoryBytes: 1 << 26,
      newIdentity,
      repair,
      tuning: { opensLazily: true, idlePeriods: 1e9, idleMs: 1e9 },
    },
  );
  const scrubber = new Scrubber({
    engine,
    repair,
    settings: { scrubIntervalMs: 0, ...settings },
    onError,
  });
  /** Ticks once a second, until the time is up or a pass ends. */
  const run = async (seconds: number): Promise<void> => {
    for (let i = 0; i < seconds && scrubber.totals.passes === 0; i++) {
      await scrubber.tick();
      for (let turn = 0; turn < 30; turn++) await clock.sleep(0);
      clock.advance(1_000);
    }
  };
  const close = async (): Promise<void> => {
    repair.stop();
    await scrubber.close();
    await engine.close();
  };
  return { engine, repair, scrubber, errors, run, close };
}

/** Writes 2 MB of values: a table, or a blob file if they are large. */
async function filledDisk(valueBytes: number) {
  const disk = new MemoryDisk();
  const { engine, repair, close } = await open(disk);
  const count = 2_000_000 / valueBytes;
  await engine.putMany(
    Array.from({ length: count }, (_, i) => [`key ${i}`, new Uint8Array(valueBytes)]),
  );
  await engine.flush();
  const [file] = repair.files.toSorted((a, b) => b.bytes - a.bytes);
  await close();
  return { disk, file: file! };
}

test.each([
  [undefined, 128 << 10],
  [64 << 10, 64 << 10],
  [0, 0],
])("scrubBytesPerSecond of %s reads %i bytes a second", async (scrubBytesPerSecond, rate) => {
  const { scrubber, run, close } = await open((await filledDisk(500)).disk, {
    scrubBytesPerSecond,
  });
  await run(11);
  expect(scrubber.totals.bytes).toBeGreaterThanOrEqual(10 * rate);
  expect(scrubber.totals.bytes).toBeLessThanOrEqual(rate && 10 * rate + chunkBytes);
  await close();
});

test.each([
  ["table", 500],
  ["blob file", 5_000],
])("a node that restarts every 6 s finds damage at the end of a %s", async (_, valueBytes) => {
  const { disk, file } = await filledDisk(valueBytes);
  const bytes = disk.bytesOf(`/db/${file.name}`).slice();
  bytes[1_950_000]! ^= 1;
  disk.replace(`/db/${file.name}`, bytes);
  const found: string[][] = [];
  for (let start = 0; start < 4 && found.flat().length === 0; start++) {
    const { repair, run, close } = await open(disk);
    await run(6);
    found.push(repair.pending.map((damage) => damage.file));
    await close();
  }
  expect(found).toEqual([[], [], [file.name]]);
});

test("a pass skips the rest of a file that a compaction deletes", async () => {
  const { engine, scrubber, run, close } = await open((await filledDisk(500)).disk);
  await run(2);
  await engine.put("key 1", "new");
  await engine.compact();
  await run(4);
  expect(scrubber.totals.passes).toBe(1);
  expect(scrubber.totals.bytes).toBeLessThan(3 * chunkBytes);
  await close();
});

test.each([
  ["EACCES", 1],
  ["EBUSY", 0],
] as const)("a blob file with %s causes %i error reports at the open", async (code, count) => {
  const { disk } = await filledDisk(50_000);
  disk.busyFiles.hold(/blob$/, code);
  const { errors, close } = await open(disk);
  expect(errors).toHaveLength(count);
  await close();
});
