/** Quarantines damaged tables and blob files on an in-memory disk, and checks which keys remain. */
import { expect, test, vi } from "vitest";
import { blobName, tableName } from "../../../native-free-engine/base/file-names.ts";
import { recordHeaderBytes } from "../../../native-free-engine/blob/record.ts";
import { checkEntryCount } from "../../../native-free-engine/compaction/compact.ts";
import * as threads from "../../../native-free-engine/compaction/thread-failure.ts";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { EngineError } from "../../../native-free-engine/errors.ts";
import type { Engine, EngineOptions } from "../../../native-free-engine/index.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { borrowedGet } from "../../../native-free-engine/read/direct-get.ts";
import { decodeMetadataFromFile } from "../../../native-free-engine/sstable/metadata.ts";
import { TableWriter } from "../../../native-free-engine/sstable/writer.ts";
import { type Key, partitionOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { protocolVersionMax } from "../../../src/model/base/protocol-version.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import { encodeRecordKey, metaKey, selfTarget } from "../../../src/store/encoding/keyspace.ts";
import {
  affectedPartitions,
  loadDamageLog,
  toDamageEntries,
} from "../../../src/store/healing/damage-log.ts";
import { Healer } from "../../../src/store/healing/healer.ts";
import { Store } from "../../../src/store/store.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";
import { sized } from "../../support/test-size.ts";
import { change, keyFrom, newActor, partitions, runWork, writeDurably } from "../store-fixture.ts";

const keys = Array.from({ length: 300 }, (_, i) => keyFrom(`key ${i}`));
const engineKeys = keys.map((key) => encodeRecordKey(key, selfTarget).slice());
const overwritten = "overwritten".repeat(30);
/** Each key ends up deleted or overwritten in the middle table, or rewritten in the newest one. */
const expectedValue = (i: number) => [undefined, overwritten, "newest"][i % 3];

type OpenOptions = EngineOptions & { hasRepair?: boolean };

async function open(
  disk: MemoryDisk,
  { hasRepair = true, ...options }: OpenOptions = {},
  tuning = {},
) {
  const clock = new ModelClock();
  const errorEvents: string[] = [];
  const healer = new Healer({ warn() {}, error: (event) => void errorEvents.push(event) });
  const repair = hasRepair ? healer.repair : undefined;
  const newIdentity = () => ({ databaseId: "00".repeat(16), hashSeed: 7 });
  const engine = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    {
      durability: "sync",
      memtableBytes: 256 << 10,
      cacheBytes: 0,
      compression: "none",
      ...options,
    },
    { memoryBytes: 1 << 26, newIdentity, repair, tuning: { idleMs: 1e12, ...tuning } },
  );
  const scrub = async (): Promise<void> => {
    for (const file of healer.repair.files) await file.scrub(async () => {});
  };
  const heal = async (): Promise<void> => {
    await scrub();
    await healer.recover(engine);
  };
  return { engine, healer, scrub, heal, clock, errorEvents };
}

type Damage = (bytes: Uint8Array, indexAt: number) => Uint8Array | undefined;
const flip = (bytes: Uint8Array, at: number) => bytes.map((byte, i) => byte ^ Number(i === at));
const flipDataBit: Damage = (bytes) => flip(bytes, bytes.length >> 1);

/** Makes `overwritten` a blob. */
const withBlobs = { blobValueBytesMin: 200 };
const filesIn = (disk: MemoryDisk, pattern: RegExp) => disk.files().filter((f) => pattern.test(f));

/** Writes three tables and damages the middle one, or its blob file. */
async function damagedDisk(
  damage: Damage,
  kind = "sst",
  options = kind === "blob" ? withBlobs : {},
) {
  const disk = new MemoryDisk();
  const { engine, healer } = await open(disk, options);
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
  const path = `/db/${String(number).padStart(6, "0")}.${kind}`;
  const bytes = disk.bytesOf(path);
  const indexAt = kind === "sst" ? decodeMetadataFromFile(bytes, number).offsets.at(-1)! : 0;
  const damaged = damage(bytes, indexAt);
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
  vi.spyOn(engine, borrowedGet).mockRejectedValueOnce(error);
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

test.each(["sst", "blob"])("the quarantine of a .%s file survives any power cut", async (kind) => {
  const images: MemoryDisk[] = [];
  const damaged = await damagedDisk((bytes) => flip(bytes, 20), kind);
  const disk: MemoryDisk = damaged.clone(() => {
    images.push(disk.crash({ survival: 0 }), disk.crash({ survival: 1 }));
  });
  const first = await open(disk);
  await first.heal();
  await first.engine.close();
  expect(images.length).toBeGreaterThan(20);
  for (const image of images.filter((_, i) => i % sized({ short: 3, long: 1 }) === 0)) {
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

test.each(
  [
    { fault: "a sector fails for 5 s", failsAt: 9_000, forMs: 5_000, losesKeys: false },
    { fault: "all reads fail for 20 s", failsAt: undefined, forMs: 20_000, losesKeys: false },
    { fault: "a sector always fails", failsAt: 9_000, forMs: 1e9, losesKeys: true },
  ].flatMap((fault) => ["sst", "blob"].map((kind) => ({ kind, ...fault }))),
)("only a bad sector loses keys: $fault, $kind", async ({ kind, failsAt, forMs, losesKeys }) => {
  const disk = await damagedDisk((bytes) => bytes, kind);
  const { engine, healer, heal, clock } = await open(disk);
  const name = `0${healer.repair.tables[1]!.number}.${kind}`;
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

const recordBytes = recordHeaderBytes + overwritten.length;
/** The blob file holds the ring, then 200 values in key order. Half of those are overwritten. */
const blobOwners = keys
  .map((_, i) => i)
  .filter((i) => i % 3 !== 0)
  .sort((a, b) => Buffer.compare(engineKeys[a]!, engineKeys[b]!));
const recordAt = (remainder: number) =>
  recordBytes * (1 + blobOwners.findIndex((i) => i % 3 === remainder));
const liveInSecondHalf = blobOwners.slice(100).filter((i) => i % 3 === 1).length;

test.each<[string, Damage, number]>([
  ["a bad value", (bytes) => flip(bytes, recordAt(1) + 50), 1],
  ["a bad record length", (bytes) => flip(bytes, recordAt(1) + 7), 1],
  ["a bad overwritten value", (bytes) => flip(bytes, recordAt(2) + 50), 0],
  ["a bad value of node metadata", (bytes) => flip(bytes, 20), 0],
  ["extra bytes", (bytes) => Uint8Array.of(...bytes, 0), 0],
  ["a truncation", (bytes) => bytes.slice(0, 101 * recordBytes), liveInSecondHalf],
  ["a deletion", () => undefined, 100],
])("a blob file loses only its unreadable values after %s", async (_, damage, lost) => {
  const disk = await damagedDisk(damage, "blob");
  const damaged = filesIn(disk, /blob$/).map((path) => disk.bytesOf(path));
  const { engine, healer, heal } = await open(disk, withBlobs);
  const file = blobName(healer.repair.blobFiles[0]!.number);
  await heal();
  await heal();
  const [entry, ...others] = loadDamageLog(healer.repair);
  expect([entry!.file, others, healer.repair.pending]).toEqual([file, [], []]);
  expect(entry!.tokens.length).toBeLessThanOrEqual(lost);
  expect(await countLostKeys(engine, healer)).toBe(lost);
  await engine.compact();
  expect(await countLostKeys(engine, healer)).toBe(lost);
  await engine.close();
  expect(disk.files()).not.toContain(`/db/${file}`);
  expect(filesIn(disk, /lost/).map((path) => disk.bytesOf(path))).toEqual(damaged);
});

/** Unlike `compact`, copies the references to a blob file instead of relocating its values. */
async function compactLevel0(engine: Engine): Promise<void> {
  for (let i = 0; i < 12; i++) {
    await engine.put(metaKey("vote"), "newer");
    await engine.put(engineKeys[2]!, "newest");
    await engine.flush();
  }
  await expect.poll(() => engine.stats().backgroundJobs).toBe(0);
  expect(engine.stats().compactions).toBeGreaterThan(0);
}

test("damage in a record that no table refers to is reported once", async () => {
  const disk = await damagedDisk((bytes) => flip(bytes, recordAt(2) + 50), "blob");
  const { engine, healer, scrub, heal } = await open(disk, withBlobs);
  const [{ number }] = healer.repair.blobFiles;
  await compactLevel0(engine);
  expect(healer.repair.blobFiles).toMatchObject([{ referencedBytes: 101 * recordBytes }]);
  await heal();
  await scrub();
  expect(healer.repair.pending).toEqual([]);
  expect(loadDamageLog(healer.repair)).toMatchObject([{ file: blobName(number), tokens: [] }]);
  expect(await countLostKeys(engine, healer)).toBe(0);
  await engine.close();
});

test("writes continue after a relocation finds a damaged blob file", async () => {
  const disk = await damagedDisk((bytes) => flip(bytes, recordAt(1) + 50), "blob");
  const { engine, healer } = await open(disk, withBlobs);
  await expect(engine.compact()).rejects.toMatchObject({ code: "CORRUPTION" });
  expect(healer.repair.pending).toMatchObject([{ file: expect.stringMatching(/blob$/) }]);
  await engine.put(engineKeys[2]!, "newest");
  await healer.recover(engine);
  await engine.compact();
  expect(await countLostKeys(engine, healer)).toBe(1);
  await engine.close();
});

test("metadata survives if compactions move its reference to a damaged blob file", async () => {
  const disk = await damagedDisk((bytes) => flip(bytes, 20), "blob");
  const { engine, healer } = await open(disk, withBlobs);
  await compactLevel0(engine);
  await healer.recover(engine);
  expect(await countLostKeys(engine, healer)).toBe(0);
  await engine.close();
});

test("the scrub reads records that cross or exceed its read size", async () => {
  const disk = new MemoryDisk();
  const { engine, healer } = await open(disk, { memtableBytes: 4 << 20 });
  const sizes = [(256 << 10) - 20, 100_000, 600_000, 200_000, 2_000];
  await engine.putMany(sizes.map((size, i) => [Uint8Array.of(9, i), new Uint8Array(size)]));
  await engine.flush();
  const file = healer.repair.files.find(({ kind }) => kind === "blob")!;
  const onRead = vi.fn(async (_bytes: number) => {});
  const scrub = () => file.scrub(onRead);
  expect(await scrub()).toBeUndefined();
  expect(onRead.mock.calls.reduce((sum, [bytes]) => sum + bytes, 0)).toBe(file.bytes);
  const path = `/db/${blobName(file.number)}`;
  disk.replace(path, flip(disk.bytesOf(path), file.bytes - 1));
  expect((await scrub())?.problem).toContain(`at byte ${file.bytes - 2_000 - recordHeaderBytes}`);
  await engine.close();
});

test("a quarantine in format 1 keeps the relocated values in tables", async () => {
  const disk = await damagedDisk((bytes) => flip(bytes, recordAt(1) + 50), "blob");
  const { engine, healer, heal } = await open(disk, { ...withBlobs, formatVersion: 1 });
  await heal();
  expect(healer.repair.blobFiles).toEqual([]);
  expect(await countLostKeys(engine, healer)).toBe(1);
  await engine.close();
});

test.each<[string, Damage, number]>([
  ["a bad data block", flipDataBit, 60],
  ["a bad index", flip, 0],
  ["a missing table", () => undefined, 100],
])("a table's blobs stay readable or in lost/ after %s", async (_, damage, lostMax) => {
  const disk = await damagedDisk(damage, "sst", withBlobs);
  const [blobFile] = filesIn(disk, /blob$/);
  const { engine, healer, heal } = await open(disk, withBlobs);
  await heal();
  expect(await countLostKeys(engine, healer)).toBeLessThanOrEqual(lostMax);
  expect(disk.files()).toContain(`${blobFile!.replace("/db", "/db/lost")}.trimmed`);
  healer.repair.removeTrimmedFiles();
  expect(filesIn(disk, /lost.*blob/)).toEqual([]);
  await engine.close();
});

test("unlisted tables and blob files are kept if a listed file is missing", async () => {
  const disk = await damagedDisk(() => undefined, "blob");
  const format = { hashSeed: 7, blockBytes: 4096, compression: "none", level: 1 } as const;
  const path = "/db/000900.sst";
  const blobs = { valueBytesMin: withBlobs.blobValueBytesMin, compression: "none" } as const;
  const writer = new TableWriter({ disk, path, number: 900, format: { ...format, blobs } });
  const value = Buffer.from(overwritten);
  writer.add(engineKeys[0]!, 0, engineKeys[0]!.length, value, 0, value.length, 1, 0, 0);
  writer.finish({ min: 1, max: 1 });
  await (await open(disk)).engine.close();
  expect(filesIn(disk, /000900/).sort()).toEqual(["/db/lost/000900.blob", "/db/lost/000900.sst"]);
});

const smallLevels = {
  limits: {
    l0Trigger: 50,
    l0SlowAt: 100,
    l0StopAt: 200,
    baseBytes: 1 << 20,
    growth: 10,
    tableBytes: 2048,
  },
};

test.each([1, 2])("a quarantine during split flushes keeps their order (seed %i)", async (seed) => {
  const random = seededRandom(seed);
  const disk = new MemoryDisk();
  const { engine, healer, scrub } = await open(
    disk,
    { ...withBlobs, memtableBytes: 64 << 10 },
    smallLevels,
  );
  const model = new Map<number, string>();
  let writes = 0;
  const write = async (count: number): Promise<void> => {
    for (let left = count; left > 0; left--) {
      const i = random.below(keys.length);
      model.set(i, `${writes++} `.padEnd(random.below(2) === 0 ? 150 : 400, "."));
      await engine.put(engineKeys[i]!, model.get(i)!);
    }
  };
  await write(1_500);
  await engine.compact();
  for (let i = 0; i < 3; i++) await write(80).then(() => engine.flush());
  const level0 = healer.repair.tables.slice(0, engine.stats().levels[0]!.tables);
  expect(level0.length).toBeGreaterThan(3);
  const { number } = level0[random.below(level0.length)]!;
  for (const name of seed % 2 === 0
    ? [blobName(number)]
    : [tableName(number), blobName(healer.repair.blobFiles.at(-1)!.number)])
    disk.removeSync(`/db/${name}`);
  await scrub();
  await Promise.all([write(30).then(() => engine.flush()), engine.flush(), healer.recover(engine)]);
  expect(healer.repair.pending).toEqual([]);
  const marked = affectedPartitions(loadDamageLog(healer.repair), partitions);
  const values = await engine.getMany(engineKeys, { valueEncoding: "utf8" });
  const isRight = (key: Key, i: number) =>
    values[i] === model.get(i) ||
    (values[i] === undefined && marked.includes(partitionOf(key, partitions)));
  expect(keys.filter((key, i) => !isRight(key, i))).toEqual([]);
  await engine.close();
});

test("the damage log stays small, and covers every key that many blob files lost", () => {
  const ranges = engineKeys.map((gte) => ({
    gte,
    lt: Uint8Array.of(...gte, 0),
    filter: undefined,
  }));
  const losses = Array.from({ length: 20 }, (_, i) => ({ file: blobName(i), problem: "", ranges }));
  const entries = toDamageEntries(losses);
  expect(entries.flatMap(({ tokens }) => tokens).length).toBeLessThanOrEqual(1024);
  const marked = new Set(affectedPartitions(entries.slice(0, 1), 4096));
  expect(keys.filter((key) => !marked.has(partitionOf(key, 4096)))).toEqual([]);
  expect(marked.size).toBeLessThan(4096);
});

test.each([
  { value: "an overwritten value", listed: 2, reopens: 0 },
  { value: "a current value", listed: 1, reopens: 1 },
])(
  "damage to $value in a blob file rebuilds the key index $reopens times",
  async ({ listed, reopens }) => {
    const disk = new MemoryDisk();
    const { engine, healer, scrub, clock } = await open(disk);
    const openStore = vi.spyOn(Store, "open");
    await healer.open({
      ...{ engine, partitions, newActor, onDataRemoved() {} },
      scrub: { scrubBytesPerSecond: 0, scrubIntervalMs: 0 },
      refillState: () => "done",
    });
    const store = healer as unknown as Store;
    await runWork(store, {
      kind: "save-meta",
      name: "ring",
      bytes: Uint8Array.of(protocolVersionMax),
    });
    await (await openStore.mock.results[0]!.value).ready();
    const { context } = await writeDurably(store, keys[0]!, change("old".repeat(1_000)));
    await writeDurably(store, keys[1]!, change("small"));
    await engine.flush();
    await runWork(store, { kind: "open-snapshot", handle: 1 });
    if (reopens === 0) await writeDurably(store, keys[0]!, change("new"), { context });
    const [path] = filesIn(disk, /\.blob$/);
    disk.replace(path!, flip(disk.bytesOf(path!), 100));
    await scrub();
    expect(healer.repair.pending).toHaveLength(1);
    const batch = vi.spyOn(engine, "batch");
    await clock.runFor(1);
    expect(healer.repair.pending).toEqual([]);
    expect(openStore).toHaveBeenCalledTimes(1 + reopens);
    const written = batch.mock.calls.flatMap(([writes]) => [...writes].map(({ key }) => key));
    expect(written.some((key) => Buffer.from(key).includes("key-index"))).toBe(reopens > 0);
    await (await openStore.mock.results.at(-1)!.value).ready();
    const query = { bucket: "", range: keyRangeOf({}), reverse: false, keysOnly: true, limit: 10 };
    const all = Array.from({ length: partitions }, (_, i) => i);
    const work = { kind: "range", query, partitions: all, bytes: 1 << 20 } as const;
    expect(await runWork(store, work)).toMatchObject({ entries: { length: listed } });
    // The snapshot needed the damaged value.
    const past = await runWork(store, { ...work, snapshot: 1 });
    expect(past).toMatchObject({ code: "SNAPSHOT_UNAVAILABLE" });
    openStore.mockRestore();
    await healer.close();
    await engine.close();
  },
);

test("a full disk is not logged as a failed repair while no file is damaged", async () => {
  const disk = new MemoryDisk();
  const { engine, healer, errorEvents } = await open(disk);
  await engine.put(metaKey("ring"), "new");
  disk.capacityBytes = 0;
  await healer.repair.saveMetadata();
  expect(errorEvents).toEqual([]);
  disk.capacityBytes = Number.POSITIVE_INFINITY;
  await engine.close();
});

test("a full disk is logged as a failed repair if it prevents a quarantine", async () => {
  const disk = await damagedDisk(flipDataBit);
  const { engine, heal, errorEvents } = await open(disk);
  disk.capacityBytes = 0;
  await heal();
  expect(errorEvents).toEqual(["node.damage", "table.repair-failed"]);
  disk.capacityBytes = Number.POSITIVE_INFINITY;
  await engine.close();
});
