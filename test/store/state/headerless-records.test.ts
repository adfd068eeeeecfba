/** The records and tombstones that a local database omits, and its growth into a cluster. */
import { expect, test, vi } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { rootQuery } from "../../../src/core/events.ts";
import type { Key } from "../../../src/model/base/key.ts";
import { seededRandom } from "../../../src/model/base/random.ts";
import type { LogPosition } from "../../../src/model/base/watch-poll.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import { stampOf } from "../../../src/model/versions/ballots.ts";
import { type Entry, noVersions, type Versions } from "../../../src/model/versions/versions.ts";
import { encodeRing } from "../../../src/protocol/codec/ring.ts";
import { markIncomplete } from "../../../src/store/offline/mark-incomplete.ts";
import type { StoreOptions } from "../../../src/store/store.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { sized } from "../../support/test-size.ts";
import { entriesOf, findEntryMismatches } from "../entry-checks.ts";
import {
  closeStore,
  consistentWrite,
  keyFrom,
  type OpenStore,
  openStore,
  partitions,
  remoteWrite,
  runWork,
} from "../store-fixture.ts";

const all = Array.from({ length: partitions }, (_, partition) => partition);
const key = keyFrom("k", "main");
const local = { mayOmitHeaders: true, sleep: async () => {} };

function saveRing({ store }: OpenStore, memberCount: number) {
  const bytes = encodeRing(ringOf(membersOf(memberCount), partitions));
  return runWork(store, { kind: "save-meta", name: "ring", bytes });
}

async function openLocal(count = 0, options: Partial<StoreOptions> = {}): Promise<OpenStore> {
  const opened = await openStore(undefined, { ...local, ...options, memberCount: 1 });
  await opened.store.converted();
  const keys = Array.from({ length: count }, (_, i) => keyFrom(`key ${i}`, "main"));
  await Promise.all(keys.map((one, i) => write(opened, one, consistentWrite(`${i}`, i + 1))));
  return opened;
}

function write({ store }: OpenStore, one: Key, versions: Versions) {
  return runWork(store, { kind: "replicate", writes: [{ key: one, versions, round: 0 }] });
}

async function rootsOf({ store }: OpenStore) {
  await store.ready();
  const trees = await Promise.all(all.map((partition) => runWork(store, rootQuery(partition))));
  return trees.map(({ ready, hashes }) => [ready, hashes]);
}

/** Lists every partition in token order, as a transfer or a client does. */
function listAll({ store }: OpenStore, isAwaited = false) {
  const bounds = { after: undefined, limit: 1_000, bytes: 1 << 20, isAwaited };
  return Promise.all(
    all.map((partition) => runWork(store, { kind: "list", partition, ...bounds })),
  );
}

const countOf = (pages: { entries: Entry[] }[]) => pages.flatMap(({ entries }) => entries).length;

test("only the records that GC must visit, and large ones, have a token entry", async () => {
  const opened = await openLocal();
  const receipts = Uint8Array.of(0, 1);
  const steps: [(counter: number) => Versions, string][] = [
    [(n) => consistentWrite("v", n), "record, none"],
    [(n) => consistentWrite("v", n, 2e12), "record, header"],
    [(n) => consistentWrite("v", n), "record, none"],
    [(n) => consistentWrite("v".repeat(1_000), n), "record, header"],
    [(n) => consistentWrite(undefined, n), "none, none"],
    [(n) => ({ ...consistentWrite("v", n), receipts }), "record, header"],
    [(n) => ({ ...consistentWrite(undefined, n), receipts }), "none, record"],
    [(n) => consistentWrite("v", n), "record, none"],
    [(n) => consistentWrite(undefined, n), "none, none"],
    [() => remoteWrite("ordinary"), "record, header"],
  ];
  for (const [i, [versionsOf, entries]] of steps.entries()) {
    await write(opened, key, versionsOf(i + 1));
    expect([i, await entriesOf(opened.engine, key)]).toEqual([i, entries]);
  }
  await closeStore(opened);
});

test("a delete removes the token entry that a failed write before it would have removed", async () => {
  const opened = await openLocal();
  await write(opened, key, consistentWrite("expiring", 1, 2e12));
  vi.spyOn(opened.engine, "batch").mockRejectedValueOnce(new EngineError("DISK_FULL", "full"));
  await Promise.all([
    write(opened, key, consistentWrite("lasting", 2)),
    write(opened, key, consistentWrite(undefined, 3)),
  ]);
  expect(await entriesOf(opened.engine, key)).toBe("none, none");
  await closeStore(opened);
});

test("the executor sees the stamp and the time of a tombstone that is not stored", async () => {
  const opened = await openLocal();
  const { newestRecords } = opened.store;
  for (const counter of [2, 4]) {
    await write(opened, key, consistentWrite("v", counter - 1));
    await write(opened, key, consistentWrite(undefined, counter));
    const record = newestRecords.pin(key);
    const seen = newestRecords.versionsOf(record, 0);
    newestRecords.unpin(record);
    expect([stampOf(record.state.versions), seen]).toEqual([
      undefined,
      consistentWrite(undefined, counter),
    ]);
  }
  await closeStore(opened);
});

test("a poll reports a tombstone that is not stored, unless its key has a pending write", async () => {
  const opened = await openLocal();
  const ring = new Ring(ringOf(membersOf(1), partitions), 1);
  const selection = { watch: "w", mode: "now", bucket: key.bucket, keys: [key.bytes] } as const;
  const poll = (position: LogPosition | undefined) =>
    runWork(opened.store, {
      kind: "changes",
      poll: { ...selection, position, epoch: 1, wantsStates: true },
      ring,
    });
  const { position } = await poll(undefined);
  await write(opened, key, consistentWrite("v", 1));
  await write(opened, key, consistentWrite(undefined, 2));
  const reported = async () => (await poll(position)).records?.[0]?.versions;
  expect(await reported()).toEqual(consistentWrite(undefined, 2));

  // The engine still lacks the key, but the table of recent deletes has stamp 4, above the value's.
  const { newestRecords } = opened.store;
  const record = newestRecords.pin(key);
  newestRecords.write(key, consistentWrite("v", 3));
  newestRecords.write(key, consistentWrite(undefined, 4));
  newestRecords.unpin(record);
  expect(await reported()).toEqual(noVersions);
  await newestRecords.idle();
  expect(await reported()).toEqual(consistentWrite(undefined, 4));
  await closeStore(opened);
});

test.each(["a restart", "a salvage"])(
  "the trees after %s count every record once",
  async (cause) => {
    const first = await openLocal(50);
    await write(first, key, consistentWrite("v", 99, 2e12));
    const roots = await rootsOf(first);
    await first.store.close();
    if (cause === "a salvage") await markIncomplete(first.engine);
    await first.engine.close();
    const second = await openStore(first.disk, local);
    expect(await rootsOf(second)).toEqual(roots);
    expect(await entriesOf(second.engine, keyFrom("key 1", "main"))).toBe("record, none");
    await closeStore(second);
  },
);

test("a client's listing in token order waits for the headers, which then stay complete", async () => {
  const opened = await openLocal(300);
  expect(countOf(await listAll(opened, true))).toBe(300);
  await write(opened, key, consistentWrite("v", 999));
  expect(countOf(await listAll(opened))).toBe(301);
  await closeStore(opened);
});

test("a read-only store lists its buckets, and refuses token order", async () => {
  const first = await openLocal(5);
  await closeStore(first);
  const opened = await openStore(first.disk, { ...local, isReadOnly: true });
  const buckets = await runWork(opened.store, { kind: "list-buckets", partitions: all, now: 0 });
  expect(buckets).toMatchObject({ names: ["main"], complete: true });
  expect((await listAll(opened, true))[0]).toMatchObject({ code: "NOT_READY" });
  await closeStore(opened);
});

test("a transfer is refused until the headers are complete", async () => {
  const pause = Promise.withResolvers<void>();
  const opened = await openLocal(300, { sleep: () => pause.promise });
  await saveRing(opened, 2);
  await write(opened, key, consistentWrite("v", 999));
  expect(await entriesOf(opened.engine, key)).toBe("record, header");
  expect((await listAll(opened))[0]).toMatchObject({ code: "NOT_READY" });
  pause.resolve();
  await opened.store.converted();
  expect(countOf(await listAll(opened))).toBe(301);
  await closeStore(opened);
});

test("after a crash at any disk operation of the growth, a peer gets every record", async () => {
  const first = await openLocal(270);
  const roots = await rootsOf(first);
  await closeStore(first);
  const images: MemoryDisk[] = [];
  const seeded = seededRandom(1);
  const random = () => seeded.below(1_000) / 1_000;
  let isGrowing = false;
  const disk: MemoryDisk = first.disk.clone(() => {
    if (isGrowing) images.push(...[0, 0.5, 1].map((survival) => disk.crash({ survival, random })));
  });
  const second = await openStore(disk, { ...local, conversionStepBytes: 1 });
  isGrowing = true;
  await saveRing(second, 2);
  await second.store.converted();
  isGrowing = false;
  const pages = await listAll(second);
  await closeStore(second);
  expect([countOf(pages), images.length > 60]).toEqual([270, true]);
  for (const image of images.filter((_, i) => i % sized({ short: 13, long: 1 }) === 0)) {
    const opened = await openStore(image, local);
    expect(await findEntryMismatches(opened.engine)).toEqual([]);
    expect(await rootsOf(opened)).toEqual(roots);
    await saveRing(opened, 2);
    await opened.store.converted();
    expect(await listAll(opened)).toEqual(pages);
    await closeStore(opened);
  }
});
