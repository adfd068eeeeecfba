/** Quarantines damaged tables on an in-memory disk, and checks which keys remain. */
import { expect, test, vi } from "vitest";
import { tableName } from "../../native-free-engine/base/file-names.ts";
import { checkEntryCount } from "../../native-free-engine/compaction/compact.ts";
import * as threads from "../../native-free-engine/compaction/thread-failure.ts";
import { inlineWorkers } from "../../native-free-engine/compaction/workers.ts";
import { EngineError } from "../../native-free-engine/errors.ts";
import type { Engine } from "../../native-free-engine/index.ts";
import { openWithEnv } from "../../native-free-engine/open.ts";
import { decodeMetadataFromFile } from "../../native-free-engine/sstable/metadata.ts";
import { partitionOf } from "../../src/core/base/key.ts";
import { affectedPartitions, loadDamageLog } from "../../src/store/healing/damage-log.ts";
import { Healer } from "../../src/store/healing/healer.ts";
import { encodeRecordKey, metaKey, selfTarget } from "../../src/store/keyspace.ts";
import { Store } from "../../src/store/store.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { ModelClock } from "../support/model-clock.ts";
import { keyFrom, newActor, partitions, runWork } from "./store-fixture.ts";

const keys = Array.from({ length: 300 }, (_, i) => keyFrom(`key ${i}`));
const engineKeys = keys.map((key) => encodeRecordKey(key, selfTarget).slice());
const overwritten = "overwritten".repeat(30);
/** Each key ends up deleted or overwritten in the middle table, or rewritten in the newest one. */
const expectedValue = (i: number) => [undefined, overwritten, "newest"][i % 3];

async function open(disk: MemoryDisk, { hasRepair = true } = {}) {
  const clock = new ModelClock();
  const healer = new Healer({ warn() {}, error() {} });
  const repair = hasRepair ? healer.repair : undefined;
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  const engine = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    { durability: "sync", memtableBytes: 256 << 10, cacheBytes: 0, compression: "none" },
    { memoryBytes: 1 << 26, newIdentity, repair, tuning: { idleMs: 1e12 } },
  );
  const heal = async (): Promise<void> => {
    for (const table of healer.repair.tables) await healer.repair.scrub(table, async () => {});
    await healer.recover(engine);
  };
  return { engine, healer, heal, clock };
}

type Damage = (bytes: Uint8Array, indexAt: number) => Uint8Array | undefined;
const flip = (bytes: Uint8Array, at: number) => bytes.map((byte, i) => byte ^ Number(i === at));
const flipDataBit: Damage = (bytes) => flip(bytes, bytes.length >> 1);

/** Writes three tables and damages the middle one. */
async function damagedDisk(damage: Damage): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const { engine, healer } = await open(disk);
  await engine.putMany([...engineKeys, metaKey("ring")].map((key) => [key, "old"] as const));
  await engine.compact();
  await engine.putMany([...engineKeys, metaKey("ring")].map((key) => [key, overwritten] as const));
  await engine.deleteMany(engineKeys.filter((_, i) => i % 3 === 0));
  await engine.flush();
  const { number } = healer.repair.tables[0]!;
  await engine.putMany(
    engineKeys.filter((_, i) => i % 3 === 2).map((key) => [key, "newest"] as const),
  );
  await engine.flush();
  expect(healer.repair.tables).toHaveLength(3);
  await engine.close();
  const path = `/db/${String(number).padStart(6, "0")}.sst`;
  const bytes = disk.bytesOf(path);
  const damaged = damage(bytes, decodeMetadataFromFile(bytes, number).offsets.at(-1)!);
  if (damaged === undefined) disk.removeSync(path);
  else disk.replace(path, damaged);
  return disk;
}

/** Checks that no old value is back, and that every lost key's partition is marked for rebuild. */
async function countLostKeys(engine: Engine, healer: Healer): Promise<number> {
  const marked = affectedPartitions(loadDamageLog(healer.repair), partitions);
  expect(await engine.get(metaKey("ring"), { valueEncoding: "utf8" })).toBe(overwritten);
  const values = await engine.getMany(engineKeys, { valueEncoding: "utf8" });
  expect(values.filter((value, i) => value !== undefined && value !== expectedValue(i))).toEqual(
    [],
  );
  const lost = keys.filter((_, i) => values[i] !== expectedValue(i));
  expect(lost.filter((key) => !marked.includes(partitionOf(key, partitions)))).toEqual([]);
  return lost.length;
}

test.each<[string, Damage, number]>([
  ["a bad data block", flipDataBit, 15],
  ["a bad block of node metadata", (bytes) => flip(bytes, 20), 15],
  ["a bad index", flip, 0],
  ["a bad footer", (bytes) => flip(bytes, bytes.length - 20), 0],
  ["a truncated table", (bytes) => bytes.slice(0, bytes.length >> 1), 65],
  ["a missing table", () => undefined, 100],
])("no deleted or overwritten value returns after %s", async (_, damage, lostMax) => {
  const { engine, healer, heal } = await open(await damagedDisk(damage));
  await heal();
  expect(healer.repair.pending).toEqual([]);
  expect(loadDamageLog(healer.repair)).toHaveLength(1);
  expect(await countLostKeys(engine, healer)).toBeLessThanOrEqual(lostMax);
  await engine.close();
});

test("writes continue after a compaction finds damage", async () => {
  const { engine, healer } = await open(await damagedDisk(flipDataBit));
  for (let i = 0; i < 12; i++) {
    await engine.put(engineKeys[2]!, "newest");
    await engine.flush();
  }
  await expect.poll(() => healer.repair.pending).toHaveLength(1);
  await healer.recover(engine);
  await engine.compact();
  expect(await countLostKeys(engine, healer)).toBeLessThanOrEqual(15);
  await engine.close();
});

test("a reworded error from a read or a worker thread still starts a repair", async () => {
  const { engine, healer } = await open(new MemoryDisk());
  for (const name of ["a", "b", "c"])
    await engine.put(metaKey(name), "").then(() => engine.flush());
  const { repair } = healer;
  const files = repair.tables.map(({ number }) => tableName(number));
  const healing = { onCorruption: repair.report.bind(repair) } as never;
  const store = await Store.open({ engine, partitions, newActor, healing });
  const error = new EngineError("CORRUPTION", "reworded", { place: { file: files[0]! } });
  vi.spyOn(engine, "get").mockRejectedValueOnce(error);
  await runWork(store, { kind: "read-batch", reads: [{ key: keys[0]!, targets: [] }] });
  expect(repair.pending).toEqual([{ file: files[0], problem: "reworded" }]);

  // A compaction cannot tell which of its inputs has the wrong entry count.
  try {
    checkEntryCount({ directory: "/db", runs: [repair.tables] } as never, 0);
  } catch (thrown) {
    const sent = structuredClone({ ...threads.serializeError(thrown), message: "reworded" });
    repair.report(threads.deserializeError(sent) as EngineError);
  }
  expect(repair.pending.map(({ file }) => file)).toEqual(files);
  await store.close();
  await engine.close();
});

test("a quarantine survives a power cut at every disk operation", async () => {
  const images: MemoryDisk[] = [];
  const damaged = await damagedDisk((bytes) => flip(bytes, 20));
  const disk: MemoryDisk = damaged.clone(() => {
    images.push(disk.crash({ survival: 0 }), disk.crash({ survival: 1 }));
  });
  const first = await open(disk);
  await first.heal();
  await first.engine.close();
  expect(images.length).toBeGreaterThan(20);
  for (const image of images) {
    const { engine, healer, heal } = await open(image);
    await heal();
    expect(await countLostKeys(engine, healer)).toBeLessThanOrEqual(15);
    await engine.close();
  }
});

test.each([
  ["refuses a stale METADATA file", false],
  ["refreshes METADATA at startup", true],
])("after a release without online repair has run, the node %s", async (_, startsBeforeDamage) => {
  const disk = await damagedDisk((bytes) => bytes);
  const staleCopy = disk.bytesOf("/db/METADATA");
  const released = await open(disk, { hasRepair: false });
  await released.engine.put(metaKey("ring"), "newer");
  await released.engine.compact();
  await released.engine.close();
  // Release 0.1.0 does not update the file.
  disk.replace("/db/METADATA", staleCopy);
  if (startsBeforeDamage) await (await open(disk)).engine.close();
  for (const path of disk.files()) if (path.endsWith(".sst")) disk.removeSync(path);
  const { engine, heal } = await open(disk);
  if (startsBeforeDamage) {
    await heal();
    expect(await engine.get(metaKey("ring"), { valueEncoding: "utf8" })).toBe("newer");
  } else await expect(heal()).rejects.toThrow("no up-to-date copy");
  await engine.close();
});

test.each([
  { fault: "a sector fails for 5 s", failsAt: 9_000, forMs: 5_000, losesKeys: false },
  { fault: "all reads fail for 20 s", failsAt: undefined, forMs: 20_000, losesKeys: false },
  { fault: "a sector always fails", failsAt: 9_000, forMs: 1e9, losesKeys: true },
])("only a bad sector loses keys: $fault", async ({ failsAt, forMs, losesKeys }) => {
  const disk = await damagedDisk((bytes) => bytes);
  const { engine, healer, heal, clock } = await open(disk);
  const name = `0${healer.repair.tables[1]!.number}.sst`;
  const until = clock.elapsed() + forMs;
  const openFile = disk.openSync.bind(disk);
  vi.spyOn(disk, "openSync").mockImplementation((path, mode) => {
    const file = openFile(path, mode);
    const read = file.read.bind(file);
    file.read = (target, at, length, position) => {
      const isBad = failsAt === undefined || (position <= failsAt && failsAt < position + length);
      if (path.endsWith(name) && isBad && clock.elapsed() < until)
        return Promise.reject(Object.assign(new Error("bad sector"), { code: "EIO" }));
      return read(target, at, length, position);
    };
    return file;
  });
  await heal();
  // Repeat a failed quarantine, as the node's timer does.
  await healer.recover(engine);
  expect(loadDamageLog(healer.repair)).toHaveLength(1);
  expect((await countLostKeys(engine, healer)) > 0).toBe(losesKeys);
  await engine.close();
});
