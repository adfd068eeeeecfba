/** Tombstone GC in the store: sweeps, filtering of stale data, and crash recovery. */
import { describe, expect, test } from "vitest";
import { type Key, partitionOf } from "../../src/core/base/key.ts";
import type { PartitionGcState, StoreOutcome, StoreWork } from "../../src/core/events.ts";
import { digestOf } from "../../src/core/versions/digest.ts";
import { contextOf } from "../../src/core/versions/versions.ts";
import { encodeRecordKey, selfTarget } from "../../src/store/keyspace.ts";
import type { Store } from "../../src/store/store.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import {
  ask,
  change,
  closeStore,
  coordinate,
  foreign,
  heldOf,
  keyFrom,
  openStore,
  partitions,
  valuesIn,
} from "./store-fixture.ts";

const cart = keyFrom("cart");
const partition = partitionOf(cart, partitions);

type Cut = Extract<StoreOutcome, { kind: "cut" }>;
type Floor = Extract<StoreWork, { kind: "raise-floor" }>["floor"];

async function cutOf(store: Store, of = partition): Promise<Cut> {
  const outcome = await ask(store, { kind: "cut", partition: of });
  if (outcome.kind !== "cut") throw new Error(JSON.stringify(outcome));
  return outcome;
}

/** Runs a single-node GC round with a watermark that covers every write so far. */
async function cleanUp(store: Store, round: number, expiredBefore = 0, of = partition) {
  await store.ready();
  const { events } = await cutOf(store, of);
  await raise(store, { round, events, expiredBefore }, of);
  await swept(store, of);
}

async function raise(store: Store, floor: Floor, of = partition): Promise<void> {
  await ask(store, { kind: "promise", partition: of, round: floor.round });
  await ask(store, { kind: "raise-floor", partition: of, floor });
}

async function stateOf(store: Store, of = partition): Promise<PartitionGcState | undefined> {
  const outcome = await ask(store, { kind: "survey-rounds" });
  if (outcome.kind !== "rounds") throw new Error(JSON.stringify(outcome));
  return outcome.rounds.find((state) => state.partition === of);
}

async function swept(store: Store, of = partition): Promise<void> {
  while ((await stateOf(store, of))?.isSweeping) await new Promise((go) => setTimeout(go, 1));
}

describe("GC sweep", () => {
  test("removes tombstones and strips the causal metadata of values", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    await coordinate(store, cart, change("milk"));
    const seen = await heldOf(store, cart);
    await coordinate(store, cart, change(undefined), { context: contextOf(seen) });
    expect(await engine.get(encodeRecordKey(cart, selfTarget))).toBeDefined();
    await cleanUp(store, 1);
    expect(await engine.get(encodeRecordKey(cart, selfTarget))).toBeUndefined();
    await coordinate(store, cart, change("eggs"));
    await cleanUp(store, 2);
    const { vector, dots, operations, siblings } = await heldOf(store, cart);
    expect([vector, dots, operations]).toEqual([[], [], []]);
    expect(siblings.map(({ operation }) => operation)).toEqual([undefined]);
    expect(await stateOf(store)).toMatchObject({ round: 2, reapable: 0, tombstones: 0 });
    await closeStore(opened);
  });

  test("keeps the causal metadata of a key written after the cut", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await coordinate(store, cart, change("milk"));
    const { events } = await cutOf(store);
    const seen = await heldOf(store, cart);
    await coordinate(store, cart, change("eggs"), { context: contextOf(seen) });
    const before = await heldOf(store, cart);
    await raise(store, { round: 1, events, expiredBefore: 0 });
    await swept(store);
    expect(await heldOf(store, cart)).toEqual(before);
    await closeStore(opened);
  });

  test("removes an expired value only once expiredBefore reaches its expiry", async () => {
    const opened = await openStore();
    const { store } = opened;
    await coordinate(store, cart, change("milk", { expiresAt: 5_000 }));
    await cleanUp(store, 1, 4_999);
    expect(valuesIn(await heldOf(store, cart))).toEqual(["milk"]);
    expect(await stateOf(store)).toMatchObject({ expiresFrom: 5_000 });
    await cleanUp(store, 2, 5_000);
    expect(valuesIn(await heldOf(store, cart))).toEqual([]);
    expect(await stateOf(store)).toMatchObject({ expiresFrom: 0 });
    await closeStore(opened);
  });

  test("leaves at most 12 bytes of overhead per record across 10,000 keys", async () => {
    const opened = await openStore();
    const { store, engine } = opened;
    await store.ready();
    const keys = Array.from({ length: 10_000 }, (_, i) => keyFrom(`key ${i}`));
    for (let i = 0; i < keys.length; i += 500) {
      await Promise.all(keys.slice(i, i + 500).map((key) => coordinate(store, key, change("v"))));
    }
    const before = await bytesOf(engine, keys);
    for (let p = 0; p < partitions; p++) await cleanUp(store, 1, 0, p);
    const after = await bytesOf(engine, keys);
    expect(before).toBeGreaterThan(12);
    expect(after).toBeLessThanOrEqual(12);
    await closeStore(opened);
  });
});

/** The mean record size, excluding the 1-byte value. */
async function bytesOf(
  engine: { get(key: Uint8Array): Promise<Uint8Array | undefined> },
  keys: readonly Key[],
): Promise<number> {
  let bytes = 0;
  for (const key of keys)
    bytes += ((await engine.get(encodeRecordKey(key, selfTarget)))?.length ?? 0) - 1;
  return bytes / keys.length;
}

describe("a merge from an older GC round", () => {
  const milk = foreign("milk");

  /** Opens a store in which "milk" was written, deleted and garbage-collected. */
  async function openWithoutMilk() {
    const opened = await openStore();
    const { store } = opened;
    await ask(store, { kind: "merge", entries: [{ key: cart, versions: milk }], round: 0 });
    await coordinate(store, cart, change(undefined), { context: contextOf(milk) });
    await cleanUp(store, 1);
    return opened;
  }

  test("does not restore a deleted and collected value", async () => {
    const opened = await openWithoutMilk();
    const { store } = opened;
    const late = { kind: "merge", entries: [{ key: cart, versions: milk }] } as const;
    expect(await ask(store, { ...late, round: 0 })).toMatchObject({ changed: 0, stale: 1 });
    expect(valuesIn(await heldOf(store, cart))).toEqual([]);
    // A sender in the same round is trusted: the store assumes that it lost the value.
    expect(await ask(store, { ...late, round: 1 })).toMatchObject({ changed: 1, stale: 0 });
    expect(valuesIn(await heldOf(store, cart))).toEqual(["milk"]);
    await closeStore(opened);
  });

  test("accepts new siblings and drops stale ones", async () => {
    const opened = await openWithoutMilk();
    const { store } = opened;
    const both = foreign("eggs");
    const siblings = [...milk.siblings, ...both.siblings];
    const versions = { ...both, siblings };
    await ask(store, { kind: "merge", entries: [{ key: cart, versions }], round: 0 });
    expect(valuesIn(await heldOf(store, cart))).toEqual(["eggs"]);
    await closeStore(opened);
  });
});

describe("GC watermark", () => {
  test("survives a crash, and the interrupted sweep resumes", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await coordinate(store, cart, change("milk"));
    const { events } = await cutOf(store);
    const floor = { round: 1, events, expiredBefore: 0 };
    await raise(store, floor);
    // The crash keeps the synced watermark and loses all later writes.
    const again = await openStore(opened.disk.crash({ survival: 0 }));
    await again.store.ready();
    await swept(again.store);
    expect(await ask(again.store, { kind: "read-floor", partition })).toMatchObject({
      floor,
      promised: 1,
    });
    expect((await heldOf(again.store, cart)).vector).toEqual([]);
    expect(await stateOf(again.store)).toMatchObject({ reapable: 0 });
    await closeStore(again);
  });

  test("is applied completely or not at all after a power cut at any point", async () => {
    const left: MemoryDisk[] = [];
    let isWatched = false;
    const watch = (): void => {
      if (isWatched) left.push(disk.crash({ survival: 0 }));
    };
    const disk: MemoryDisk = new MemoryDisk({ watch });
    const opened = await openStore(disk);
    await coordinate(opened.store, cart, change("milk", { expiresAt: 5_000 }));
    // Round 1 strips the causal metadata, so only the expiry can trigger another sweep.
    await cleanUp(opened.store, 1, 4_999);
    isWatched = true;
    await cleanUp(opened.store, 2, 5_000);
    isWatched = false;
    await closeStore(opened);
    const found = new Set<string>();
    for (const one of left) {
      const again = await openStore(one);
      await again.store.ready();
      await swept(again.store);
      const isThere = (await again.engine.get(encodeRecordKey(cart, selfTarget))) !== undefined;
      found.add(`round ${(await stateOf(again.store))?.round}: ${isThere ? "there" : "gone"}`);
      await closeStore(again);
    }
    expect([...found]).toEqual(["round 1: there", "round 2: gone"]);
  });

  test("of an unpromised round drops all local values below it", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    await coordinate(store, cart, change("milk"));
    const { events } = await cutOf(store);
    const eggs = keyFrom("eggs of the same partition", "");
    await coordinate(store, cart, change("later"));
    const floor = { round: 3, events, expiredBefore: 0 };
    await ask(store, { kind: "raise-floor", partition, floor });
    await swept(store);
    expect(valuesIn(await heldOf(store, cart))).toEqual(["later"]);
    expect(valuesIn(await heldOf(store, eggs))).toEqual([]);
    expect(await stateOf(store)).toMatchObject({ round: 3, promised: 0 });
    await closeStore(opened);
  });

  test("of an unpromised round drops values even during the startup scan", async () => {
    const first = await openStore();
    await coordinate(first.store, cart, change("deleted since by others"));
    const { events } = await cutOf(first.store);
    await closeStore(first);
    const opened = await openStore(first.disk);
    const floor = { round: 1, events, expiredBefore: 0 };
    // A peer can send the watermark immediately after this node restarts.
    await ask(opened.store, { kind: "raise-floor", partition, floor });
    await opened.store.ready();
    expect(valuesIn(await heldOf(opened.store, cart))).toEqual([]);
    await closeStore(opened);
  });

  test("each round can be promised only once", async () => {
    const opened = await openStore();
    const { store } = opened;
    await store.ready();
    expect(await ask(store, { kind: "promise", partition, round: 7 })).toEqual({ kind: "durable" });
    const again = await ask(store, { kind: "promise", partition, round: 7 });
    expect(again).toMatchObject({ kind: "failed", code: "CONFLICT" });
    expect(await cutOf(store)).toMatchObject({ promised: 7, round: 0 });
    await closeStore(opened);
  });

  test("is blocked by hints for the partition or by data on a former owner", async () => {
    const opened = await openStore();
    const { store } = opened;
    const loose = { kind: "loose", partition, isHolder: true } as const;
    expect(await ask(store, loose)).toEqual({ kind: "loose", isFree: true });
    const entry = { key: cart, versions: foreign("milk") };
    await ask(store, { kind: "keep-hints", targets: [9], entry });
    expect(await ask(store, loose)).toEqual({ kind: "loose", isFree: false });
    const entries = [{ key: cart, digest: digestOf(entry.versions) }];
    await ask(store, { kind: "drop-hints", target: 9, entries });
    await ask(store, { kind: "merge", entries: [entry], round: 0 });
    expect(await ask(store, loose)).toEqual({ kind: "loose", isFree: true });
    expect(await ask(store, { ...loose, isHolder: false })).toEqual({
      kind: "loose",
      isFree: false,
    });
    await closeStore(opened);
  });
});
