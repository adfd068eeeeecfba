/** The background task that moves the records of protocol 7 to their key entries. */
import { expect, test, vi } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { lastSpace } from "../../../native-free-engine/write/space-check.ts";
import { rootQuery } from "../../../src/core/events.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import { encodeRing } from "../../../src/protocol/codec/ring.ts";
import { storeBytesOf } from "../../../src/store/engine/store-bytes.ts";
import type { StoreOptions } from "../../../src/store/store.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { sized } from "../../support/test-size.ts";
import { entriesOf, findEntryMismatches } from "../entry-checks.ts";
import {
  change,
  closeStore,
  keyFrom,
  type OpenStore,
  openStore,
  partitions,
  readVersions,
  remoteWrite,
  runWork,
  valuesIn,
  writeDurably,
} from "../store-fixture.ts";

const all = Array.from({ length: partitions }, (_, partition) => partition);
const keysOf = (count: number) => Array.from({ length: count }, (_, i) => keyFrom(`key ${i}`));
const [large, deleted] = [keyFrom("large"), keyFrom("deleted")];
const seeded = seededRandom(1);
const noPause = { sleep: async () => {} };

/** Returns a store at protocol 7. */
async function openOld(count: number, options: Partial<StoreOptions> = noPause, valueBytes = 10) {
  const opened = await openStore(undefined, { protocol: 7, ...options });
  const entries = [
    ...keysOf(count).map((key, i) => ({ key, versions: remoteWrite(`${i}`.padEnd(valueBytes)) })),
    { key: large, versions: remoteWrite("x".repeat(2_000)) },
    { key: deleted, versions: remoteWrite(undefined) },
  ];
  await runWork(opened.store, { kind: "merge", entries, round: 0 });
  await opened.store.ready();
  return opened;
}

function switchProtocol({ store }: OpenStore) {
  const bytes = encodeRing(ringOf(membersOf(3), partitions));
  return runWork(store, { kind: "save-meta", name: "ring", bytes });
}

/** Returns every record in key order and in token order, and the Merkle roots. */
async function contentOf({ store }: OpenStore): Promise<string> {
  await store.ready();
  const query = { bucket: "", range: keyRangeOf({}), reverse: false, keysOnly: false, limit: 1000 };
  const bytes = 1 << 20;
  const outcomes = await Promise.all([
    runWork(store, { kind: "range", query, partitions: all, bytes }),
    ...all.map((partition) => runWork(store, { kind: "list", partition, limit: 1000, bytes })),
    ...all.map((partition) => runWork(store, rootQuery(partition))),
  ]);
  expect(outcomes.filter(({ kind }) => kind === "failed")).toEqual([]);
  return JSON.stringify(outcomes, (_, value) =>
    value instanceof Uint8Array ? value.toHex() : value,
  );
}

async function countMoved({ engine }: OpenStore, count: number): Promise<number> {
  const entries = await Promise.all(keysOf(count).map((key) => entriesOf(engine, key)));
  return entries.filter((one) => one === "record, header").length;
}

test("small records move after the protocol switch, and a large one at its next write", async () => {
  const opened = await openOld(300);
  const { store, engine } = opened;
  const before = await contentOf(opened);
  await store.converted();
  expect(await countMoved(opened, 300)).toBe(0);
  await switchProtocol(opened);
  await store.converted();
  expect(await countMoved(opened, 300)).toBe(300);
  expect(await contentOf(opened)).toBe(before);
  expect(await entriesOf(engine, deleted)).toBe("none, record");
  expect(await entriesOf(engine, large)).toBe("empty, record");
  await writeDurably(store, large, change("sibling"));
  expect(await entriesOf(engine, large)).toBe("record, header");
  await closeStore(opened);
});

test("a read-only store converts nothing", async () => {
  const opened = await openOld(20, { isReadOnly: true });
  await switchProtocol(opened);
  await opened.store.converted();
  expect(await countMoved(opened, 20)).toBe(0);
  await closeStore(opened);
});

test("a write between the search for a record and its move is kept", async () => {
  const opened = await openOld(20);
  const { store, engine } = opened;
  const [overwritten, removed] = keysOf(2);
  const stored = [await readVersions(store, overwritten), await readVersions(store, removed)];
  const entries = [
    { key: overwritten, versions: remoteWrite("new", stored[0]) },
    { key: removed, versions: remoteWrite(undefined, stored[1]) },
  ];
  // The conversion checks the free space after its search.
  const check = vi.spyOn(engine, lastSpace).mockImplementationOnce(() => {
    store.run({ kind: "merge", entries, round: 0 }, () => {});
    return undefined;
  });
  await switchProtocol(opened);
  await store.converted();
  expect(check).toHaveBeenCalled();
  expect(valuesIn(await readVersions(store, overwritten))).toEqual(["new"]);
  expect(await entriesOf(engine, removed)).toBe("none, record");
  expect(await findEntryMismatches(engine)).toEqual([]);
  await closeStore(opened);
});

test("a crash at any disk operation loses nothing, and the conversion then finishes", async () => {
  const count = 270;
  const first = await openOld(count);
  const before = await contentOf(first);
  await closeStore(first);
  const options = { ...noPause, conversionStepBytes: 1 };
  const images: MemoryDisk[] = [];
  const random = () => seeded.below(1_000) / 1_000;
  let isConverting = false;
  const disk: MemoryDisk = first.disk.clone(() => {
    if (isConverting)
      images.push(...[0, 0.5, 1].map((survival) => disk.crash({ survival, random })));
  });
  const second = await openStore(disk, options);
  isConverting = true;
  await switchProtocol(second);
  await second.store.converted();
  isConverting = false;
  await closeStore(second);
  expect(images.length).toBeGreaterThan(60);
  const movedCounts = new Set<number>();
  for (const image of images.filter((_, i) => i % sized({ short: 13, long: 1 }) === 0)) {
    const pause = Promise.withResolvers<void>();
    const opened = await openStore(image, { sleep: () => pause.promise });
    expect(await findEntryMismatches(opened.engine)).toEqual([]);
    movedCounts.add(await countMoved(opened, count));
    pause.resolve();
    expect(await contentOf(opened)).toBe(before);
    await switchProtocol(opened);
    await opened.store.converted();
    expect(await countMoved(opened, count)).toBe(count);
    expect(await contentOf(opened)).toBe(before);
    await closeStore(opened);
  }
  expect(movedCounts.size).toBeGreaterThan(1);
});

test.each(["low", "full"])("the conversion waits while the disk is %s", async (state) => {
  const [paused, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const sleep = (ms: number) => {
    if (ms < 1_000) return Promise.resolve();
    paused.resolve();
    return resumed.promise;
  };
  const opened = await openOld(300, { sleep });
  const { store, engine } = opened;
  const before = await contentOf(opened);
  const batch = vi.spyOn(engine, "batch");
  const space = vi.spyOn(engine, lastSpace).mockImplementation(() => {
    if (state === "full")
      batch.mockReturnValue(Promise.reject(new EngineError("DISK_FULL", "full")));
    return { freeBytes: 1, spareBytes: 1, isLow: state === "low" };
  });
  await switchProtocol(opened);
  await paused.promise;
  expect(await countMoved(opened, 300)).toBe(0);
  expect(await contentOf(opened)).toBe(before);
  space.mockRestore();
  batch.mockRestore();
  resumed.resolve();
  await store.converted();
  expect(await countMoved(opened, 300)).toBe(300);
  expect(await contentOf(opened)).toBe(before);
  await closeStore(opened);
});

test("a close does not wait for the end of a pause", async () => {
  const paused = Promise.withResolvers<void>();
  const opened = await openOld(600, { sleep: () => new Promise(() => paused.resolve()) });
  await switchProtocol(opened);
  await paused.promise;
  await opened.store.close();
  expect(await countMoved(opened, 600)).toBeLessThan(600);
  await opened.engine.close();
});

test("the conversion frees the space of the old records as it goes", async () => {
  const opened = await openOld(2_000, { ...noPause, conversionStepBytes: 100_000 }, 900);
  const { store, engine } = opened;
  await engine.compact();
  const before = storeBytesOf(engine.stats());
  let peak = 0;
  vi.spyOn(engine, lastSpace).mockImplementation(() => {
    peak = Math.max(peak, storeBytesOf(engine.stats()));
    return undefined;
  });
  await switchProtocol(opened);
  await store.converted();
  expect(peak).toBeGreaterThan(0);
  expect(peak).toBeLessThan(1.2 * before);
  await closeStore(opened);
});
