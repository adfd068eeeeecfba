/** The key index, and the listings that read it. */
import { describe, expect, test, vi } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { partitionOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { ballotOf } from "../../../src/model/versions/ballots.ts";
import { noVersions } from "../../../src/model/versions/versions.ts";
import { encodeRing } from "../../../src/protocol/codec/ring.ts";
import { encodeIndexKey, metaKey } from "../../../src/store/encoding/keyspace.ts";
import { markIncomplete } from "../../../src/store/offline/mark-incomplete.ts";
import { membersOf, ringOf } from "../../core/harness/rings.ts";
import {
  change,
  closeStore,
  keyFrom,
  openStore,
  partitions,
  remoteWrite,
  runWork,
  writeDurably,
} from "../store-fixture.ts";

const all = Array.from({ length: partitions }, (_, i) => i);
const names = (count: number) => Array.from({ length: count }, (_, i) => `k${1000 + i}`);
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString();
const indexed = async (engine) =>
  (await engine.scan({ gte: Uint8Array.of(5) }).nextMany(10_000)).length;

/** Returns the disk of a store whose records have no index, as releases before 0.3.0 left it. */
async function writeWithoutIndex(keys: string[]) {
  const { store, engine, disk } = await openIndexed(7);
  await load(store, keys);
  await store.close();
  for (const key of keys) await engine.delete(encodeIndexKey(keyFrom(key)));
  await engine.delete(metaKey("key-index"));
  await engine.close();
  return disk;
}

async function openIndexed(protocol?: number) {
  const opened = await openStore(undefined, { protocol });
  await opened.store.ready();
  return opened;
}

function load(store, keys: string[], bucket = "", value = "v") {
  const entries = keys.map((key) => ({ key: keyFrom(key, bucket), versions: remoteWrite(value) }));
  return runWork(store, { kind: "merge", entries, round: 0 });
}

function list(store, query = {}, work = {}) {
  const defaults = {
    bucket: "",
    range: keyRangeOf({}),
    reverse: false,
    keysOnly: false,
    limit: 1000,
  };
  return runWork(store, {
    kind: "range",
    query: { ...defaults, ...query },
    partitions: all,
    bytes: 1 << 20,
    ...work,
  });
}

const keysOf = (page) => page.entries.map(({ key }) => text(key.bytes));

test("a store without an index builds one while it takes writes", async () => {
  const opened = await openStore(await writeWithoutIndex(names(900)));
  const { store } = opened;
  expect(await list(store)).toMatchObject({ code: "INDEX_BUILDING" });
  await Promise.all([load(store, ["a"]), store.ready(), load(store, ["z"])]);
  expect(keysOf(await list(store))).toEqual(["a", ...names(900), "z"]);
  await closeStore(opened);
});

test("an interrupted build resumes after a restart", async () => {
  const first = await openStore(await writeWithoutIndex(names(900)));
  await first.store.close();
  expect(await indexed(first.engine)).toBeLessThan(900);
  await first.engine.close();
  const second = await openStore(first.disk);
  await second.store.ready();
  expect(keysOf(await list(second.store))).toEqual(names(900));
  await closeStore(second);
});

test("a salvaged store indexes its records again, and lists nothing meanwhile", async () => {
  const first = await openIndexed(7);
  await load(first.store, names(5));
  await first.store.close();
  await first.engine.delete(encodeIndexKey(keyFrom("k1002")));
  await first.engine.put(encodeIndexKey(keyFrom("has no record")), "");
  await markIncomplete(first.engine);
  expect([...(await first.engine.get(metaKey("key-index")))]).toEqual([1]);
  await first.engine.close();
  const second = await openStore(first.disk);
  expect(await list(second.store)).toMatchObject({ code: "NOT_READY" });
  await second.store.ready();
  expect(keysOf(await list(second.store))).toEqual(names(5));
  await closeStore(second);
});

test("a record is indexed if the write that created it fails and the next one succeeds", async () => {
  const opened = await openIndexed();
  const { store, engine } = opened;
  const versions = remoteWrite("first");
  await runWork(store, { kind: "merge", entries: [{ key: keyFrom("a"), versions }], round: 0 });
  vi.spyOn(engine, "batch").mockRejectedValueOnce(new EngineError("DISK_FULL", "full"));
  const writes = [versions, remoteWrite("second")].map((one) => ({
    key: keyFrom("b"),
    versions: one,
    round: 0,
  }));
  await runWork(store, { kind: "replicate", writes });
  expect(keysOf(await list(store))).toEqual(["a", "b"]);
  await closeStore(opened);
});

test("a page has the requested bucket and partitions, and no deleted key", async () => {
  const opened = await openIndexed();
  const { store } = opened;
  for (const bucket of ["", "b", "bb", "c"]) await load(store, names(40), bucket, bucket);
  for (const key of names(30)) await writeDurably(store, keyFrom(key, "d"), change(undefined));
  await load(store, ["x", "y"], "d");
  const page = await list(store, { bucket: "b", reverse: true, limit: 3 });
  expect([keysOf(page), text(page.scannedTo.bytes)]).toEqual([
    ["k1039", "k1038", "k1037"],
    "k1037",
  ]);
  expect(keysOf(await list(store, { bucket: "d", limit: 1 }))).toEqual(["x"]);
  const inFirst = names(40).filter((key) => partitionOf(keyFrom(key, "c"), partitions) < 4);
  expect(keysOf(await list(store, { bucket: "c" }, { partitions: [0, 1, 2, 3] }))).toEqual(inFirst);
  expect((await list(store, { bucket: "c" }, { bytes: 1 })).entries).toHaveLength(1);
  await closeStore(opened);
});

test("a filtered page in token order has no other keys and no unwanted values", async () => {
  const opened = await openStore();
  for (const bucket of ["a", "b"]) await load(opened.store, names(200), bucket);
  const filter = { bucket: "b", prefix: Buffer.from("k10"), keysOnly: true };
  const entries = [];
  for (const partition of all) {
    const work = { kind: "list", partition, limit: 2, bytes: 1 << 20, filter };
    let page = { scannedTo: undefined };
    do {
      page = await runWork(opened.store, { ...work, after: page.scannedTo });
      entries.push(...page.entries);
    } while (!page.isEnd);
  }
  expect(keysOf({ entries }).sort()).toEqual(names(100));
  for (const { key, versions } of entries)
    expect([key.bucket, versions.siblings[0].value.length]).toEqual(["b", 0]);
  await closeStore(opened);
});

describe("a deleted key", () => {
  const key = keyFrom("k");
  const ballot = ballotOf(1, 1);
  const tombstone = (counter: number) => ({
    ...noVersions,
    vector: [{ actor: ballot, counter, time: 1 }],
  });
  const value = (counter: number) => {
    const [sibling] = remoteWrite("v").siblings;
    return {
      ...noVersions,
      siblings: [{ ...sibling, dot: { actor: ballot, counter }, operation: undefined }],
    };
  };
  const replicate = (store, versions) =>
    runWork(store, { kind: "replicate", writes: [{ key, versions, round: 0 }] });
  const unindex = (store, versions) =>
    runWork(store, { kind: "unindex", tombstones: [{ key, versions }] });
  const saveRing = (store, ring) =>
    runWork(store, { kind: "save-meta", name: "ring", bytes: encodeRing(ring) });

  test("leaves the index, can be looked up, and returns to the index with its next value", async () => {
    const opened = await openIndexed();
    const { store, engine } = opened;
    const { context } = await writeDurably(store, key, change("1"));
    const { versions } = await writeDurably(store, key, change(undefined), { context });
    expect(await indexed(engine)).toBe(0);
    const { entries } = await list(store, {}, { keys: [keyFrom("absent"), key] });
    expect(entries.map((entry) => entry.versions)).toMatchObject([
      noVersions,
      { vector: versions.vector, siblings: [] },
    ]);
    await writeDurably(store, key, change("2"));
    expect(keysOf(await list(store))).toEqual(["k"]);
    await closeStore(opened);
  });

  test("of a consistent bucket leaves the index only when its own stamp is committed", async () => {
    const opened = await openIndexed();
    const { store, engine } = opened;
    for (const stored of [value(2), tombstone(3)]) {
      await replicate(store, stored);
      await unindex(store, tombstone(2));
      await engine.flush();
      expect(await indexed(engine)).toBe(1);
    }
    await unindex(store, tombstone(3));
    await engine.flush();
    expect(await indexed(engine)).toBe(0);
    await replicate(store, tombstone(4));
    expect(await indexed(engine)).toBe(1);
    await closeStore(opened);
  });

  test("keeps its index entry if the write of its committed tombstone fails", async () => {
    const opened = await openIndexed();
    const { store, engine } = opened;
    await store.converted();
    await replicate(store, value(1));
    vi.spyOn(engine, "batch").mockRejectedValueOnce(new EngineError("DISK_FULL", "full"));
    await Promise.all([replicate(store, tombstone(2)), unindex(store, tombstone(2))]);
    await engine.flush();
    expect((await list(store)).entries[0].versions.siblings).toHaveLength(1);
    await closeStore(opened);
  });

  test("of a sole member's consistent bucket leaves the index at once", async () => {
    const opened = await openIndexed();
    const { store, engine } = opened;
    await saveRing(store, ringOf(membersOf(1), partitions));
    await replicate(store, value(1));
    await replicate(store, tombstone(2));
    expect(await indexed(engine)).toBe(0);
    await closeStore(opened);
  });
});

test("a lookup ends at its size limit", async () => {
  const opened = await openIndexed();
  await load(opened.store, names(3));
  const page = await list(
    opened.store,
    {},
    { keys: names(3).map((name) => keyFrom(name)), bytes: 1 },
  );
  expect([keysOf(page), text(page.scannedTo.bytes)]).toEqual([["k1000"], "k1000"]);
  await closeStore(opened);
});
