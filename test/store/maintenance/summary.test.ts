/** A clean stop saves the trees and counts, and a start uses them only if the data is unchanged. */
import { expect, test, vi } from "vitest";
import { readU32, writeU32 } from "../../../native-free-engine/base/bytes.ts";
import { checksum } from "../../../native-free-engine/base/hash.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { type Key, partitionOf } from "../../../src/model/base/key.ts";
import {
  encodeRecordKey,
  kindData,
  metaKey,
  selfTarget,
} from "../../../src/store/encoding/keyspace.ts";
import { Store, type StoreOptions } from "../../../src/store/store.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { longOnly } from "../../support/test-size.ts";
import { timeouts } from "../../support/timeouts.mjs";
import {
  change,
  closeStore,
  keyFrom,
  newActor,
  type OpenStore,
  openEngineOn,
  partitions,
  readVersions,
  runWork,
  saveFirstRing,
  writeDurably,
} from "../store-fixture.ts";

const path = "/db/SUMMARY";
/** The checksum, the hash and the length precede the JSON object. */
const jsonOffset = 40;
const all = Array.from({ length: partitions }, (_, partition) => partition);
const keys = Array.from({ length: 60 }, (_, i) => keyFrom(`key ${i}`, ["", "shop", "é"][i % 3]));
const now = 1_700_000_000_000;
const clock = { now: () => now, elapsed: () => 0 };

/** Opens a store as a node does, which writes its identity first. */
async function open(disk: MemoryDisk, options: Partial<StoreOptions> = {}, protocol?: number) {
  const engine = await openEngineOn(disk);
  await engine.put(metaKey("node"), "identity");
  await saveFirstRing(engine, { protocol });
  const scan = vi.spyOn(engine, "scan");
  const defaults = { engine, partitions, newActor, clock, summaryStoreBytesMin: 0 };
  const store = await Store.open({ ...defaults, ...options });
  const dataScans = () =>
    scan.mock.calls.filter(([range]) => (range?.gte as Uint8Array)?.[0] === kindData).length;
  return { disk, engine, store, dataScans };
}

async function stop({ store, engine }: OpenStore): Promise<void> {
  await store.shutDown();
  await engine.close();
}

/** Writes values, expiring values, tombstones and hints. */
async function openFilled(valueBytes = 10, protocol?: number) {
  const opened = await open(new MemoryDisk(), {}, protocol);
  await opened.store.converted();
  const value = "v".repeat(valueBytes);
  const write = (key: Key, i: number) =>
    writeDurably(
      opened.store,
      key,
      change(i % 5 === 0 ? undefined : value, { expiresAt: i % 4 === 0 ? now + 1_000 + i : 0 }),
      { targets: i % 7 === 0 ? [2 + (i % 2)] : [] },
    );
  await Promise.all(keys.map(write));
  await opened.store.ready();
  return opened;
}

/** Returns everything that the store answers from its trees and counts. */
async function derivedState(store: Store): Promise<StoreOutcome[]> {
  await store.ready();
  const parents = Array.from({ length: 32 }, (_, i) => i);
  const works: StoreWork[] = [
    { kind: "count-hints" },
    { kind: "list-buckets", partitions: all, now },
    { kind: "read-gc-states" },
    ...all.flatMap((partition): StoreWork[] => [
      { kind: "tree", partition, level: "root", parents: [] },
      { kind: "tree", partition, level: "children", parents: [] },
      { kind: "tree", partition, level: "leaves", parents },
      { kind: "stray-data", partition, hintsOnly: true },
      { kind: "actor-counters", partition },
    ]),
  ];
  const outcomes = await Promise.all(works.map((work) => runWork(store, work)));
  // The estimate depends on the size of the WAL, and the order of buckets on that of the writes.
  const normalize = (name: string, value: unknown) => {
    if (name === "sweepBytes") return undefined;
    const isUnordered = Array.isArray(value) && ["names", "totals", "buckets"].includes(name);
    return isUnordered ? value.map((each) => JSON.stringify(each)).sort() : value;
  };
  return JSON.parse(JSON.stringify(outcomes, normalize));
}

async function scannedState(disk: MemoryDisk): Promise<StoreOutcome[]> {
  const copy = disk.crash({ survival: 1 });
  if (copy.existsSync(path)) copy.removeSync(path);
  const opened = await open(copy);
  const state = await derivedState(opened.store);
  await closeStore(opened);
  return state;
}

test.each([
  ["in the WAL", async () => {}],
  ["in tables", (engine: Engine) => engine.flush()],
])("a clean restart scans none of the data %s", async (_, prepare) => {
  const first = await openFilled();
  await prepare(first.engine);
  await stop(first);
  for (let restart = 0; restart < 2; restart++) {
    const expected = await scannedState(first.disk.crash({ survival: 1 }));
    const opened = await open(first.disk);
    expect(await derivedState(opened.store)).toEqual(expected);
    expect(opened.dataScans()).toBe(0);
    await writeDurably(opened.store, keyFrom(`new ${restart}`), change("value"));
    await stop(opened);
  }
});

async function editOffline(disk: MemoryDisk, edit: (engine: Engine) => Promise<void>) {
  const engine = await openEngineOn(disk);
  await edit(engine);
  await engine.close();
}

/** Returns the JSON object of the summary file, and the bytes that follow it. */
function readSummary(disk: MemoryDisk) {
  const file = Buffer.from(disk.bytesOf(path));
  const end = jsonOffset + readU32(file, jsonOffset - 4);
  return { header: JSON.parse(file.toString("utf8", jsonOffset, end)), trees: file.subarray(end) };
}

/** Replaces the summary by one of release 0.7.0, which has no locks and no expiry times. */
async function useEarlierLayout(disk: MemoryDisk): Promise<void> {
  const { header, trees } = readSummary(disk);
  header.version = 5;
  header.scanned.locks = undefined;
  header.scanned.gcStats.expiries = undefined;
  const json = Buffer.from(JSON.stringify(header));
  const file = Buffer.concat([disk.bytesOf(path).subarray(0, jsonOffset), json, trees]);
  writeU32(file, jsonOffset - 4, json.length);
  writeU32(file, 0, checksum(file, 4, file.length - 4, 0));
  disk.replace(path, file);
}

// If the fields change, raise `summaryVersion`. Otherwise a new build would load an earlier build's summary.
test("version 6 of the summary has a fixed set of fields", async () => {
  const opened = await openFilled();
  await stop(opened);
  const { version, scanned } = readSummary(opened.disk).header;
  const { gcStats } = scanned;
  expect({
    version,
    scanned: Object.keys(scanned),
    gcStats: Object.keys(gcStats),
    partition: Object.keys(gcStats.byPartition[0]),
    bucketLength: gcStats.buckets[0].length,
    digestWordCount: gcStats.bucketDigests.length,
  }).toMatchInlineSnapshot(`
    {
      "bucketLength": 9,
      "digestWordCount": 512,
      "gcStats": [
        "byPartition",
        "markedLeaves",
        "buckets",
        "expiries",
        "bucketDigests",
      ],
      "partition": [
        "keyCount",
        "collectableKeyCount",
        "tombstoneCount",
        "longVectorCount",
        "markedLeafCount",
        "needsSweep",
        "earliestExpiryAt",
        "latestExpiryAt",
        "newestCounters",
      ],
      "scanned": [
        "gcStats",
        "hints",
        "locks",
        "swept",
        "trees",
      ],
      "version": 6,
    }
  `);
});

const deleteRecord = (engine: Engine) => engine.delete(encodeRecordKey(keys[1]!, selfTarget));

test.each<[string, (disk: MemoryDisk) => Promise<unknown>]>([
  ["a write by a program that ignores it", (disk) => editOffline(disk, deleteRecord)],
  ...longOnly([
    "a write and a compaction",
    (disk) => editOffline(disk, (engine) => deleteRecord(engine).then(() => engine.compact())),
  ]),
  [
    "a restart, a write and a crash that undoes its deletion",
    async (disk) => {
      const saved = disk.bytesOf(path);
      const opened = await open(disk);
      await writeDurably(opened.store, keyFrom("new"), change("value"));
      const crashed = disk.crash({ survival: 0 });
      await closeStore(opened);
      crashed.replace(path, saved);
      return crashed;
    },
  ],
  [
    "the data is replaced by an older copy",
    async (disk) => {
      const older = disk.crash({ survival: 1 });
      const opened = await open(disk);
      await writeDurably(opened.store, keyFrom("new"), change("value"));
      await stop(opened);
      older.replace(path, disk.bytesOf(path));
      return older;
    },
  ],
  [
    "a bit of it is flipped",
    async (disk) => {
      const bytes = disk.bytesOf(path).slice();
      bytes[bytes.length - 100]! ^= 1;
      disk.replace(path, bytes);
    },
  ],
  ["a build with another layout has written it", useEarlierLayout],
  ...longOnly([
    "it is truncated",
    async (disk) => disk.replace(path, disk.bytesOf(path).slice(0, 3)),
  ]),
])("the summary is ignored after %s", async (_, tamper) => {
  const first = await openFilled();
  await stop(first);
  const replaced = await tamper(first.disk);
  const disk = replaced instanceof MemoryDisk ? replaced : first.disk;
  expect(disk.existsSync(path)).toBe(true);
  const expected = await scannedState(disk);
  const opened = await open(disk);
  expect(await derivedState(opened.store)).toEqual(expected);
  expect(opened.dataScans()).toBe(partitions);
  await closeStore(opened);
});

test("a write between the store's stop and the engine's close prevents the summary", async () => {
  const { store, engine, disk } = await openFilled();
  await store.shutDown();
  await deleteRecord(engine);
  await engine.close();
  expect(disk.existsSync(path)).toBe(false);
});

test("a stop during the startup scan saves no summary", async () => {
  const first = await openFilled();
  await closeStore(first);
  await stop(await open(first.disk));
  expect(first.disk.existsSync(path)).toBe(false);
});

test("a clean stop on a full disk succeeds, and leaves no partial summary", async () => {
  const opened = await openFilled();
  await opened.store.shutDown();
  const { disk } = opened;
  disk.capacityBytes = disk.files().reduce((sum, file) => sum + disk.bytesOf(file).length, 4_096);
  await opened.engine.close();
  expect(disk.files().filter((file) => file.includes("SUMMARY"))).toEqual([]);
});

test("a clean stop flushes a large memtable", async () => {
  const opened = await openFilled();
  await writeDurably(opened.store, keyFrom("large"), change("v".repeat(1 << 20)));
  await stop(opened);
  const reopened = await open(opened.disk);
  expect(reopened.engine.stats().recovery.entries).toBe(0);
  expect(reopened.dataScans()).toBe(0);
  await closeStore(reopened);
});

/** Starts to install a watermark that covers the key, and does not wait for it. */
async function startInstall(store: Store, key: Key): Promise<void> {
  const partition = partitionOf(key, partitions);
  const counters = await runWork(store, { kind: "actor-counters", partition });
  const events = counters.kind === "actor-counters" ? counters.events : [];
  await runWork(store, { kind: "promise-round", partition, round: 1 });
  const watermark = { round: 1, events, expiredBefore: 0 };
  void runWork(store, { kind: "install-watermark", partition, watermark });
}

async function waitForSweep(store: Store, key: Key): Promise<void> {
  const partition = partitionOf(key, partitions);
  await store.ready();
  await vi.waitFor(
    async () =>
      expect(await runWork(store, { kind: "occupied", partition })).toMatchObject({ ready: true }),
    { interval: 1, timeout: timeouts.waitMs },
  );
}

test.each([
  ["a clean stop", stop],
  ["a stop without a summary", closeStore],
])("a sweep resumes after %s only if it was interrupted", async (_, close) => {
  const first = await open(new MemoryDisk());
  const key = keyFrom("deleted");
  const engineKey = encodeRecordKey(key, selfTarget).slice();
  await writeDurably(first.store, key, change(undefined));
  await first.store.ready();
  await startInstall(first.store, key);
  await close(first);
  await editOffline(first.disk.crash({ survival: 1 }), async (engine) =>
    expect(await engine.has(engineKey)).toBe(true),
  );

  const second = await open(first.disk);
  await waitForSweep(second.store, key);
  expect(await second.engine.has(engineKey)).toBe(false);
  await writeDurably(second.store, key, change("above the watermark"));
  await close(second);

  const third = await open(first.disk);
  await waitForSweep(third.store, key);
  expect(third.dataScans()).toBe(close === stop ? 0 : partitions);
  expect((await readVersions(third.store, key)).siblings).toHaveLength(1);
  await closeStore(third);
});

test("the startup scan limits its rate, and serves requests and urgent partitions meanwhile", async () => {
  // At protocol 7, the scan reads the values.
  const first = await openFilled(200_000, 7);
  await closeStore(first);
  let elapsedMs = 0;
  let resume: (() => void) | undefined;
  let isHeld = true;
  const sleep = async (ms: number): Promise<void> => {
    elapsedMs += ms;
    if (!isHeld) return;
    await new Promise<void>((resolve) => {
      resume = resolve;
    });
  };
  const waitForPause = () =>
    vi.waitFor(() => expect(resume).toBeDefined(), { interval: 1, timeout: timeouts.waitMs });
  const opened = await open(first.disk, { sleep, clock: { ...clock, elapsed: () => elapsedMs } });
  const isReady = async (partition: number) => {
    const outcome = await runWork(opened.store, {
      kind: "tree",
      partition,
      level: "root",
      parents: [],
    });
    return outcome.kind === "tree" && outcome.ready;
  };
  await waitForPause();
  expect((await readVersions(opened.store, keys[1]!)).siblings).toHaveLength(1);
  await runWork(opened.store, { kind: "occupied", partition: partitions - 1 });
  while (!(await isReady(partitions - 1))) {
    const wake = resume!;
    resume = undefined;
    wake();
    await waitForPause();
  }
  expect(await isReady(partitions - 2)).toBe(false);
  isHeld = false;
  resume!();
  await opened.store.ready();
  // 48 values of 200 KB take 143 ms at 64 MiB/s. The last 20 ms need no pause.
  expect(elapsedMs).toBeGreaterThan(120);
  expect(elapsedMs).toBeLessThan(150);
  await closeStore(opened);
});

test("an unrelated SUMMARY file is kept, and the summary gets another name", async () => {
  const opened = await openFilled();
  const names = [path, `${path}.1.tmp`];
  for (const name of names) opened.disk.replace(name, Buffer.from("mine"));
  await stop(opened);
  const reopened = await open(opened.disk);
  expect(reopened.dataScans()).toBe(0);
  await stop(reopened);
  for (const name of names) expect(Buffer.from(opened.disk.bytesOf(name)).toString()).toBe("mine");
});
