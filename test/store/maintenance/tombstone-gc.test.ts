/** Tests tombstone GC in the store: sweeps, filtering of stale data, and crash recovery. */
import { describe, expect, test, vi } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { syncTimesOf } from "../../../native-free-engine/online-repair.ts";
import { MerkleTree } from "../../../src/core/anti-entropy/merkle.ts";
import type { PartitionGcState, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { type Key, partitionOf } from "../../../src/model/base/key.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import { applyWrite, contextOf, noVersions } from "../../../src/model/versions/versions.ts";
import { encodeRing } from "../../../src/protocol/codec/ring.ts";
import {
  encodeRecordKey,
  kindData,
  metaKey,
  selfTarget,
} from "../../../src/store/encoding/keyspace.ts";
import { NodeDirectory } from "../../../src/store/offline/node-directory.ts";
import type { Store } from "../../../src/store/store.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { sized } from "../../support/test-size.ts";
import {
  change,
  closeStore,
  keyFrom,
  newActor,
  openStore,
  partitions,
  readVersions,
  remoteWrite,
  runWork,
  valuesIn,
  writeDurably,
} from "../store-fixture.ts";

const cart = keyFrom("cart");
const partition = partitionOf(cart, partitions);

type Cut = Extract<StoreOutcome, { kind: "actor-counters" }>;
type Watermark = Extract<StoreWork, { kind: "install-watermark" }>["watermark"];

async function readCut(store: Store, target = partition): Promise<Cut> {
  const outcome = await runWork(store, { kind: "actor-counters", partition: target });
  if (outcome.kind !== "actor-counters") throw new Error(JSON.stringify(outcome));
  return outcome;
}

/** Runs a single-node GC round with a watermark that covers every write so far. */
async function runGcRound(store: Store, round: number, expiredBefore = 0, target = partition) {
  await store.ready();
  const { events } = await readCut(store, target);
  await promiseAndInstall(store, { round, events, expiredBefore }, target);
  await waitForSweep(store, target);
}

async function promiseAndInstall(
  store: Store,
  watermark: Watermark,
  target = partition,
): Promise<void> {
  await runWork(store, { kind: "promise-round", partition: target, round: watermark.round });
  await runWork(store, { kind: "install-watermark", partition: target, watermark });
}

async function readGcState(
  store: Store,
  target = partition,
): Promise<PartitionGcState | undefined> {
  const outcome = await runWork(store, { kind: "read-gc-states" });
  if (outcome.kind !== "rounds") throw new Error(JSON.stringify(outcome));
  return outcome.rounds.find((state) => state.partition === target);
}

async function waitForSweep(store: Store, target = partition): Promise<void> {
  while ((await readGcState(store, target))?.isSweeping)
    await new Promise((resolve) => setTimeout(resolve, 1));
}

describe("GC sweep", () => {
  test("removes tombstones and strips the causal metadata of values", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    await writeDurably(store, cart, change("milk"));
    const seen = await readVersions(store, cart);
    await writeDurably(store, cart, change(undefined), { context: contextOf(seen) });
    expect(await engine.get(encodeRecordKey(cart, selfTarget))).toBeDefined();
    await runGcRound(store, 1);
    expect(await engine.get(encodeRecordKey(cart, selfTarget))).toBeUndefined();
    await writeDurably(store, cart, change("eggs"));
    await runGcRound(store, 2);
    const { vector, dots, operations, siblings } = await readVersions(store, cart);
    expect([vector, dots, operations]).toEqual([[], [], []]);
    expect(siblings.map(({ operation }) => operation)).toEqual([undefined]);
    expect(await readGcState(store)).toMatchObject({ round: 2, reapable: 0, tombstones: 0 });
    await closeStore(opened);
  });

  test("shares scans and fsyncs between the keys of distant Merkle leaves", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    const keys = Array.from({ length: 5000 }, (_, i) => keyFrom(`k${i}`))
      .filter((key) => partitionOf(key, partitions) === partition)
      .slice(0, 200);
    const scan = vi.spyOn(engine, "scan");
    const onSync = vi.fn();
    syncTimesOf(engine).onSync = onSync;
    const writeAndSweep = async (round, written) => {
      await store.ready();
      await Promise.all(written.map((key) => writeDurably(store, key, change("milk"))));
      const [scans, syncs] = [scan.mock.calls.length, onSync.mock.calls.length];
      await runGcRound(store, round);
      expect(await readGcState(store)).toMatchObject({ round, reapable: 0 });
      return { scans: scan.mock.calls.length - scans, syncs: onSync.mock.calls.length - syncs };
    };
    // The round itself syncs three times.
    expect(await writeAndSweep(1, keys.slice(0, 100))).toEqual({ scans: 1, syncs: 4 });
    expect((await writeAndSweep(2, keys.slice(100))).syncs).toBe(4);
    await closeStore(opened);
  });

  test("keeps the causal metadata of a key written after the cut", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await writeDurably(store, cart, change("milk"));
    const { events } = await readCut(store);
    const seen = await readVersions(store, cart);
    await writeDurably(store, cart, change("eggs"), { context: contextOf(seen) });
    const before = await readVersions(store, cart);
    await promiseAndInstall(store, { round: 1, events, expiredBefore: 0 });
    await waitForSweep(store);
    expect(await readVersions(store, cart)).toEqual(before);
    await closeStore(opened);
  });

  test("removes an expired value only once expiredBefore reaches its expiry", async () => {
    const opened = await openStore();
    const { store } = opened;
    await writeDurably(store, cart, change("milk", { expiresAt: 5_000 }));
    await runGcRound(store, 1, 4_999);
    expect(valuesIn(await readVersions(store, cart))).toEqual(["milk"]);
    expect(await readGcState(store)).toMatchObject({ expiresFrom: 5_000 });
    await runGcRound(store, 2, 5_000);
    expect(valuesIn(await readVersions(store, cart))).toEqual([]);
    expect(await readGcState(store)).toMatchObject({ expiresFrom: 0 });
    await closeStore(opened);
  });

  test("leaves at most 12 bytes of overhead per record", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    await store.ready();
    const count = sized({ short: 500, long: 10_000 });
    const keys = Array.from({ length: count }, (_, i) => keyFrom(`key ${i}`));
    for (let i = 0; i < keys.length; i += 500) {
      await Promise.all(keys.slice(i, i + 500).map((key) => writeDurably(store, key, change("v"))));
    }
    const before = await meanOverheadBytes(engine, keys);
    for (let p = 0; p < partitions; p++) await runGcRound(store, 1, 0, p);
    const after = await meanOverheadBytes(engine, keys);
    expect(before).toBeGreaterThan(12);
    expect(after).toBeLessThanOrEqual(12);
    await closeStore(opened);
  });
});

test("the estimate of a sweep counts all rows in the marked leaves", async () => {
  const opened = await openStore();
  const { store } = opened;
  const rows = Array.from({ length: 200 }, (_, i) => keyFrom(`device:7/${i}`, "readings@rows"));
  const target = partitionOf(rows[0]!, partitions);
  const write = (keys: readonly Key[]) =>
    Promise.all(keys.map((key) => writeDurably(store, key, change("value"))));
  await write(rows);
  const whole = await readGcState(store, target);
  await runGcRound(store, 1, 0, target);
  // With 16 partitions, the rows occupy 4 leaves. These writes mark all of them.
  await write(rows.slice(0, 20));
  const state = await readGcState(store, target);
  expect(state?.reapable).toBe(20);
  expect(state!.sweepBytes! / whole!.sweepBytes!).toBeGreaterThan(0.8);
  await closeStore(opened);
});

describe("a large record", () => {
  const large = "x".repeat(2_000);
  const recordKey = encodeRecordKey(cart, selfTarget).slice();

  /** Compares the tree with that of a replica that stores what reads return, as in release 0.3.0. */
  async function expectTreeOfReads(store: Store, keys: readonly Key[] = [cart]): Promise<void> {
    const tree = new MerkleTree({ partition, partitions });
    for (const key of keys) tree.replace(key, undefined, digestOf(await readVersions(store, key)));
    const root = await runWork(store, { kind: "tree", partition, level: "root", parents: [] });
    expect(root).toMatchObject({ ready: true, hashes: [tree.root()] });
  }

  test.each(["scan", "summary"])("is collected without a rewrite (start: %s)", async (start) => {
    const opened = await openStore(undefined, { summaryStoreBytesMin: 0 });
    const { versions } = await writeDurably(opened.store, cart, change(large));
    const stored = await opened.engine.get(recordKey);
    await runGcRound(opened.store, 1);
    const expectCollected = async ({ store, engine }: typeof opened): Promise<void> => {
      await store.ready();
      const idle = { reapable: 0, sweepBytes: 0, isSweeping: false };
      expect(await readGcState(store)).toMatchObject(idle);
      await expectTreeOfReads(store);
      for (const copy of [versions, await readVersions(store, cart)]) {
        const entries = [{ key: cart, versions: copy }];
        const merged = await runWork(store, { kind: "merge", entries, round: 1 });
        expect(merged).toMatchObject({ changed: 0 });
      }
      expect(await engine.get(recordKey)).toEqual(stored);
    };
    await expectCollected(opened);
    if (start === "summary") await opened.store.shutDown();
    await closeStore(opened);
    const again = await openStore(opened.disk);
    await expectCollected(again);
    await writeDurably(again.store, cart, change("sibling"));
    await expectTreeOfReads(again.store);
    expect(await readGcState(again.store)).toMatchObject({ reapable: 1 });
    await closeStore(again);
  });

  test("stays in the tree if it is written as a sweep starts or while it runs", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    const keys = Array.from({ length: 200 }, (_, i) => keyFrom(`key ${i}`)).filter(
      (key) => partitionOf(key, partitions) === partition,
    );
    await Promise.all(keys.map((key) => writeDurably(store, key, change(large))));
    await store.ready();
    const writes: Promise<unknown>[] = [];
    const [snapshot, scan] = [engine.snapshot.bind(engine), engine.scan.bind(engine)];
    vi.spyOn(engine, "snapshot").mockImplementationOnce(() => {
      writes.push(writeDurably(store, keys[0]!, change(large)));
      return snapshot();
    });
    vi.spyOn(engine, "scan").mockImplementationOnce((options) => {
      writes.push(writeDurably(store, keys[1]!, change(large)));
      return scan(options);
    });
    await runGcRound(store, 1);
    expect(await Promise.all(writes)).toHaveLength(2);
    expect(await readGcState(store)).toMatchObject({ reapable: 2 });
    await expectTreeOfReads(store, keys);
    await runGcRound(store, 2);
    await expectTreeOfReads(store, keys);
    expect(await readGcState(store)).toMatchObject({ reapable: 0 });
    await closeStore(opened);
  });

  test("has no collected metadata in an offline read", async () => {
    const opened = await openStore();
    await opened.engine.put(metaKey("ring"), encodeRing(ringOf(membersOf(1), partitions, 1)));
    const { context } = await writeDurably(opened.store, cart, change(large));
    await runGcRound(opened.store, 1);
    const directory = await NodeDirectory.open(opened.engine, 0);
    const { actor, counter } = context.dots[0]!;
    expect((await directory.get("", cart.bytes))?.versions).toBe(`;;${actor}:${counter}`);
    await closeStore(opened);
  });

  test("uses the reserved space only if its values shrink", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    await writeDurably(store, cart, change(large, { expiresAt: 2e12 }));
    const batch = vi.spyOn(engine, "batch");
    for (const text of [large, large.slice(100)]) {
      const context = { ...contextOf(await readVersions(store, cart)), operations: [] };
      await runGcRound(store, text.length === large.length ? 1 : 2);
      await writeDurably(store, cart, change(text), { context });
    }
    const records = batch.mock.calls.filter(([writes]) =>
      writes.some(({ key }) => key[0] === kindData),
    );
    expect(records.map(([, options]) => options?.useReservedSpace)).toEqual([undefined, true]);
    await closeStore(opened);
  });
});

test("a sweep on a full disk removes tombstones, and leaves the metadata of values", async () => {
  const opened = await openStore();
  const { store, engine } = opened;
  const [kept, ...deleted] = Array.from({ length: 200 }, (_, i) => keyFrom(`key ${i}`))
    .filter((key) => partitionOf(key, partitions) === partition)
    .sort((a, b) => a.high - b.high);
  await writeDurably(store, kept!, change("milk"));
  for (const key of deleted) await writeDurably(store, key, change(undefined));
  const batch = engine.batch.bind(engine);
  const refused: unknown[] = [];
  vi.spyOn(engine, "batch").mockImplementation((writes, options) => {
    if (!writes.some(({ type, key }) => type === "put" && key[0] === kindData))
      return batch(writes, options);
    refused.push(options);
    return Promise.reject(new EngineError("DISK_FULL", "full"));
  });
  await runGcRound(store, 1);
  expect(refused).toEqual([undefined]);
  expect(await readGcState(store)).toMatchObject({ reapable: 0, tombstones: 0 });
  await closeStore(opened);
});

/** Returns the mean stored size of the records of `keys`, excluding each record's 1-byte value. */
async function meanOverheadBytes(
  engine: { get(key: Uint8Array): Promise<Uint8Array | undefined> },
  keys: readonly Key[],
): Promise<number> {
  let bytes = 0;
  for (const key of keys)
    bytes += ((await engine.get(encodeRecordKey(key, selfTarget)))?.length ?? 0) - 1;
  return bytes / keys.length;
}

describe("a merge from an older GC round", () => {
  const milk = remoteWrite("milk");

  /** Opens a store in which "milk" was written, deleted and garbage-collected. */
  async function openWithCollectedValue() {
    const opened = await openStore();
    const { store } = opened;
    await runWork(store, { kind: "merge", entries: [{ key: cart, versions: milk }], round: 0 });
    await writeDurably(store, cart, change(undefined), { context: contextOf(milk) });
    await runGcRound(store, 1);
    return opened;
  }

  test("is rejected without affecting the other writes of its batch", async () => {
    const opened = await openWithCollectedValue();
    const writes = [
      { key: cart, versions: remoteWrite("eggs"), round: 1 },
      { key: cart, versions: milk, round: 0 },
    ];
    expect(await runWork(opened.store, { kind: "replicate", writes })).toEqual({
      kind: "replicated",
      rejected: [{ index: 1, reason: { kind: "stale-round" } }],
    });
    expect(valuesIn(await readVersions(opened.store, cart))).toEqual(["eggs"]);
    await closeStore(opened);
  });

  test("does not restore a deleted and collected value", async () => {
    const opened = await openWithCollectedValue();
    const { store } = opened;
    const late = { kind: "merge", entries: [{ key: cart, versions: milk }] } as const;
    expect(await runWork(store, { ...late, round: 0 })).toMatchObject({ changed: 0, stale: 1 });
    expect(valuesIn(await readVersions(store, cart))).toEqual([]);
    // The store accepts the same value from a sender in the current GC round. That sender would
    // have collected a deleted value too, so the store treats the value as live data that it has
    // lost.
    expect(await runWork(store, { ...late, round: 1 })).toMatchObject({ changed: 1, stale: 0 });
    expect(valuesIn(await readVersions(store, cart))).toEqual(["milk"]);
    await closeStore(opened);
  });

  test("accepts new siblings and drops stale ones", async () => {
    const opened = await openWithCollectedValue();
    const { store } = opened;
    const both = remoteWrite("eggs");
    const siblings = [...milk.siblings, ...both.siblings];
    const versions = { ...both, siblings };
    await runWork(store, { kind: "merge", entries: [{ key: cart, versions }], round: 0 });
    expect(valuesIn(await readVersions(store, cart))).toEqual(["eggs"]);
    await closeStore(opened);
  });
});

describe("GC watermark", () => {
  test("survives a crash, and the interrupted sweep resumes", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await writeDurably(store, cart, change("milk"));
    const { events } = await readCut(store);
    const watermark = { round: 1, events, expiredBefore: 0 };
    await promiseAndInstall(store, watermark);
    // The crash keeps the synced watermark and loses all later writes.
    const again = await openStore(opened.disk.crash({ survival: 0 }));
    await again.store.ready();
    await waitForSweep(again.store);
    expect(await runWork(again.store, { kind: "read-watermark", partition })).toMatchObject({
      watermark,
      promised: 1,
    });
    expect((await readVersions(again.store, cart)).vector).toEqual([]);
    expect(await readGcState(again.store)).toMatchObject({ reapable: 0 });
    await Promise.all([opened, again].map(closeStore));
  });

  test("is applied completely or not at all after a power cut at any point", async () => {
    const crashImages: MemoryDisk[] = [];
    let isWatched = false;
    const watch = (): void => {
      if (isWatched) crashImages.push(disk.crash({ survival: 0 }));
    };
    const disk: MemoryDisk = new MemoryDisk({ watch });
    const opened = await openStore(disk);
    await writeDurably(opened.store, cart, change("milk", { expiresAt: 5_000 }));
    // GC round 1 strips the causal metadata just before the value expires. Round 2 has no metadata
    // to strip, but must still scan the partition to remove the expired value.
    await runGcRound(opened.store, 1, 4_999);
    isWatched = true;
    await runGcRound(opened.store, 2, 5_000);
    isWatched = false;
    await closeStore(opened);
    const found = new Set<string>();
    for (const image of crashImages) {
      const again = await openStore(image);
      await again.store.ready();
      await waitForSweep(again.store);
      const isThere = (await again.engine.get(encodeRecordKey(cart, selfTarget))) !== undefined;
      found.add(`round ${(await readGcState(again.store))?.round}: ${isThere ? "there" : "gone"}`);
      await closeStore(again);
    }
    expect([...found]).toEqual(["round 1: there", "round 2: gone"]);
  });

  test("of an unpromised round drops all local values below it", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await writeDurably(store, cart, change("milk"));
    const { events } = await readCut(store);
    const eggs = keyFrom("eggs of the same partition", "");
    await writeDurably(store, cart, change("later"));
    const watermark = { round: 3, events, expiredBefore: 0 };
    await runWork(store, { kind: "install-watermark", partition, watermark });
    await waitForSweep(store);
    expect(valuesIn(await readVersions(store, cart))).toEqual(["later"]);
    expect(valuesIn(await readVersions(store, eggs))).toEqual([]);
    expect(await readGcState(store)).toMatchObject({ round: 3, promised: 0 });
    await closeStore(opened);
  });

  test("of an unpromised round drops values even during the startup scan", async () => {
    const first = await openStore();
    await writeDurably(first.store, cart, change("deleted since by others"));
    const { events } = await readCut(first.store);
    await closeStore(first);
    const opened = await openStore(first.disk);
    const watermark = { round: 1, events, expiredBefore: 0 };
    // Install the watermark before the store is ready, as happens when a peer sends it immediately
    // after this node restarts.
    await runWork(opened.store, { kind: "install-watermark", partition, watermark });
    await opened.store.ready();
    expect(valuesIn(await readVersions(opened.store, cart))).toEqual([]);
    await closeStore(opened);
  });

  test("each round can be promised only once", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    expect(await runWork(store, { kind: "promise-round", partition, round: 7 })).toEqual({
      kind: "durable",
    });
    const again = await runWork(store, { kind: "promise-round", partition, round: 7 });
    expect(again).toMatchObject({ kind: "failed", code: "CONFLICT" });
    expect(await readCut(store)).toMatchObject({ promised: 7, round: 0 });
    await closeStore(opened);
  });

  test("is blocked by hints for the partition or by data on a former owner", async () => {
    const opened = await openStore();
    const { store } = opened;
    const handoffCheck = { kind: "stray-data", partition, hintsOnly: true } as const;
    expect(await runWork(store, handoffCheck)).toEqual({ kind: "stray-data", hasNoStrays: true });
    const entry = { key: cart, versions: remoteWrite("milk") };
    await runWork(store, { kind: "store-hints", targets: [9], entry });
    expect(await runWork(store, handoffCheck)).toEqual({ kind: "stray-data", hasNoStrays: false });
    const entries = [{ key: cart, digest: digestOf(entry.versions) }];
    await runWork(store, { kind: "drop-hints", target: 9, entries });
    await runWork(store, { kind: "merge", entries: [entry], round: 0 });
    expect(await runWork(store, handoffCheck)).toEqual({ kind: "stray-data", hasNoStrays: true });
    expect(await runWork(store, { ...handoffCheck, hintsOnly: false })).toEqual({
      kind: "stray-data",
      hasNoStrays: false,
    });
    await closeStore(opened);
  });
});

describe("an expiry cutoff ahead of the clock", () => {
  /** Stores a cutoff of 9,000 that covers `remote`, and reopens the store at time 1,000. */
  async function reopenWithFutureCutoff() {
    const clock = { time: 10_000, now: () => clock.time, elapsed: () => 0 };
    const dot = { actor: newActor(), counter: 1 };
    const remote = applyWrite(noVersions, noVersions, dot, change("milk", { expiresAt: 5_000 }));
    const before = await openStore(undefined, { clock });
    await before.store.ready();
    await promiseAndInstall(before.store, { round: 1, events: [dot], expiredBefore: 9_000 });
    await closeStore(before);
    clock.time = 1_000;
    const opened = await openStore(before.disk, { clock });
    await opened.store.ready();
    const entries = [{ key: cart, versions: remote.versions }];
    await runWork(opened.store, { kind: "merge", entries, round: 1 });
    return { opened, clock };
  }

  test("removes nothing, so another replica can restore an unexpired value", async () => {
    const { opened } = await reopenWithFutureCutoff();
    expect(valuesIn(await readVersions(opened.store, cart))).toEqual(["milk"]);
    await closeStore(opened);
  });

  test("applies to the stored values once the clock reaches it", async () => {
    const { opened, clock } = await reopenWithFutureCutoff();
    clock.time = 9_000;
    await waitForSweep(opened.store);
    expect(await opened.engine.get(encodeRecordKey(cart, selfTarget))).toBeUndefined();
    await closeStore(opened);
  });
});
