/** Which entries hold a record, and what reads them. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { borrowedGet, directGet } from "../../../native-free-engine/read/direct-get.ts";
import { rootQuery } from "../../../src/core/events.ts";
import { type Key, partitionOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { ballotOf } from "../../../src/model/versions/ballots.ts";
import type { Versions } from "../../../src/model/versions/versions.ts";
import { ActorTable } from "../../../src/store/encoding/actor-table.ts";
import { encodeIndexKey, encodeRecordKey } from "../../../src/store/encoding/keyspace.ts";
import {
  decodeMetadata,
  decodeRecord,
  encodeHeader,
  encodeRecord,
  withoutValues,
} from "../../../src/store/encoding/record.ts";
import { findRecord } from "../../../src/store/engine/read-record.ts";
import { markIncomplete } from "../../../src/store/offline/mark-incomplete.ts";
import { countReads } from "../count-reads.ts";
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
const key = keyFrom("k");
const large = "x".repeat(50_000);
const tokenKeyOf = (one: Key): Uint8Array => encodeRecordKey(one, 0).slice();

let opened: OpenStore;
afterEach(() => closeStore(opened));

async function open(disk?: OpenStore["disk"], protocol?: number): Promise<OpenStore> {
  opened = await openStore(disk, { protocol });
  await opened.store.ready();
  await opened.store.converted();
  return opened;
}

function merge(keys: readonly Key[], versions = remoteWrite("v")) {
  const entries = keys.map((one) => ({ key: one, versions }));
  return runWork(opened.store, { kind: "merge", entries, round: 0 });
}

/** Returns each listed key with its values, such as `k=1`. */
async function list(keysOnly = false): Promise<string[]> {
  const query = { bucket: "", range: keyRangeOf({}), reverse: false, keysOnly, limit: 1000 };
  const work = { kind: "range", query, partitions: all, bytes: 1 << 20 } as const;
  const page = await runWork(opened.store, work);
  if (page.kind !== "entries") throw new Error(JSON.stringify(page));
  return page.entries.map((one) => `${Buffer.from(one.key.bytes)}=${valuesIn(one.versions)}`);
}

const roots = () => Promise.all(all.map((one) => runWork(opened.store, rootQuery(one))));

test.each([
  [8, "record, header"],
  [7, "empty, record"],
])("at protocol %i, the entries of a value are: %s", async (protocol, entries) => {
  const { store, engine } = await open(undefined, protocol);
  let context: Awaited<ReturnType<typeof writeDurably>>["context"] | undefined;
  for (const value of ["1", large, "", undefined, "2"]) {
    ({ context } = await writeDurably(store, key, change(value), context && { context }));
    expect(await entriesOf(engine, key)).toBe(value === undefined ? "none, record" : entries);
    expect(await list()).toEqual(value === undefined ? [] : [`k=${value}`]);
    expect(await list(true)).toEqual(value === undefined ? [] : ["k="]);
  }
  await runWork(store, { kind: "drop-partition", partition: partitionOf(key, partitions) });
  expect(await entriesOf(engine, key)).toBe("none, none");
});

test("a record whose values the statistics read stays in its token entry", async () => {
  const { engine } = await open();
  const [sibling] = remoteWrite("1").siblings;
  const dot = { actor: ballotOf(1, 1), counter: 1 };
  const [locked, degraded] = [keyFrom("locked"), keyFrom("degraded")];
  await merge([locked], { ...remoteWrite("1"), vector: [], siblings: [{ ...sibling!, dot }] });
  await writeDurably(opened.store, degraded, change("1", { role: "degraded-set" }));
  for (const one of [locked, degraded]) expect(await entriesOf(engine, one)).toBe("empty, record");
});

test("a header has every field of its record, and the lengths of the values", async () => {
  const actors = await ActorTable.load((await open()).engine);
  const [a, b] = [remoteWrite("milk"), remoteWrite(large)];
  const both = { ...a, siblings: [{ ...a.siblings[0]!, field: "f" }, ...b.siblings] };
  const options = { keepTimes: true };
  for (const versions of [a, b, both, { ...b, receipts: Uint8Array.of(0, 1, 2) }]) {
    const record = decodeRecord(encodeRecord(versions, actors, options).slice(), actors);
    const stored = (record as { versions: Versions }).versions;
    const siblings = stored.siblings.map((one) => ({ ...one, value: one.value.map(() => 0) }));
    const header = encodeHeader(versions, actors, options);
    expect(header.length).toBeLessThan(100);
    expect(decodeMetadata(header, actors)).toEqual({
      ...record,
      versions: { ...stored, siblings },
    });
    expect(decodeRecord(header, actors).kind).toBe("invalid");
  }
});

test("a listing of small records takes one scan and no point read", async () => {
  const { engine } = await open();
  await merge(Array.from({ length: 50 }, (_, i) => keyFrom(`${i}`)));
  const methods = ["scan", borrowedGet, directGet, "get", "has"] as const;
  const spies = methods.map((method) => vi.spyOn(engine, method));
  expect([(await list()).length, (await list(true)).length]).toEqual([50, 50]);
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([2, 0, 0, 0, 0]);
});

test("listings of keys, Merkle leaves and the startup scan read no large value", async () => {
  await open();
  await merge([key, keyFrom("other")], remoteWrite(large));
  await opened.engine.flush();
  const rootsBefore = await roots();
  await closeStore(opened);
  const reads = countReads(opened.disk);
  const { store } = await open(opened.disk);
  const partition = partitionOf(key, partitions);
  const filter = { bucket: "", prefix: new Uint8Array(0), keysOnly: true };
  const leaves = Array.from({ length: 1024 }, (_, leaf) => leaf);
  expect(await roots()).toEqual(rootsBefore);
  expect(await list(true)).toEqual(["k=", "other="]);
  const page = await runWork(store, { kind: "list", partition, limit: 9, bytes: 999, filter });
  expect(page.entries.length).toBeGreaterThan(0);
  expect((await runWork(store, { kind: "leaf", partition, leaves })).digests).not.toEqual([]);
  expect(reads.bytes).toBeLessThan(large.length);
});

test("a listing of keys uses the header that release 0.7.0 wrote for a large record", async () => {
  const { engine } = await open(undefined, 7);
  const versions = remoteWrite(large);
  await merge([key], versions);
  const actors = await ActorTable.load(engine);
  const header = encodeRecord(withoutValues(versions), actors, { keepTimes: false });
  await engine.put(encodeIndexKey(key), header);
  await engine.flush();
  const reads = countReads(opened.disk);
  expect(await list(true)).toEqual(["k="]);
  expect(reads.bytes).toBeLessThan(large.length);
  expect(await list()).toEqual([`k=${large}`]);
});

test("a read that waits for the disk sees both entries at one instant", async () => {
  const { store, engine } = await open(undefined, 7);
  await merge([key]);
  const record = await engine.get(tokenKeyOf(key));
  const slowRead = Promise.withResolvers<object>();
  vi.spyOn(engine, borrowedGet).mockReturnValueOnce(slowRead.promise);
  const read = findRecord(engine, key);
  await runWork(store, { kind: "drop-partition", partition: partitionOf(key, partitions) });
  slowRead.resolve({ bytes: new Uint8Array(0), at: 0, length: 0 });
  expect(await read).toEqual(record);
});

test("a copy under a wrong token neither reads nor changes the entries of the real record", async () => {
  const { store, engine } = await open();
  const copy = { ...key, high: (key.high ^ 0x80000000) >>> 0 };
  const partition = partitionOf(copy, partitions);
  await merge([key], remoteWrite("real"));
  await merge([copy], remoteWrite("copy"));
  const page = await runWork(store, { kind: "list", partition, limit: 9, bytes: 999 });
  expect(page.entries.map(({ versions }) => valuesIn(versions))).toEqual([["copy"]]);
  await runWork(store, { kind: "drop-partition", partition });
  expect([await entriesOf(engine, key), await list()]).toEqual(["record, header", ["k=real"]]);
});

describe("a rebuild of the key index", () => {
  const names = ["no header", "no record", "old header", "old record", "stale copy"];
  const keys = names.map((name) => keyFrom(name));
  const [noHeader, noRecord, oldHeader, oldRecord, staleCopy] = keys;

  /** Changes single entries, as a salvage does. More than one batch of other keys precedes them. */
  async function salvage(): Promise<void> {
    const { engine } = await open();
    await merge(Array.from({ length: 300 }, (_, i) => keyFrom(`${i}`)));
    const old = remoteWrite("old");
    await merge(keys.slice(0, 4), old);
    const header = await engine.get(tokenKeyOf(oldHeader));
    const record = await engine.get(encodeIndexKey(oldRecord));
    await merge([oldHeader], remoteWrite("newer", old));
    await merge([oldRecord], remoteWrite(undefined, old));
    await opened.store.close();
    await engine.delete(tokenKeyOf(noHeader));
    await engine.delete(encodeIndexKey(noRecord));
    await engine.put(tokenKeyOf(oldHeader), header);
    await engine.put(encodeIndexKey(oldRecord), record);
    await engine.put(encodeIndexKey(staleCopy), Uint8Array.of(0, ...record.subarray(1)));
    await markIncomplete(engine);
    await engine.close();
  }

  /** A restart builds the trees from the headers alone. */
  async function expectExactTrees(): Promise<void> {
    expect(await findEntryMismatches(opened.engine)).toEqual([]);
    const before = await roots();
    expect(before.every((root) => root.ready)).toBe(true);
    await closeStore(opened);
    await open(opened.disk);
    expect(await roots()).toEqual(before);
  }

  test("keeps each record that a read finds, and an empty key entry for a lost one", async () => {
    await salvage();
    const { engine } = await open(opened.disk);
    expect((await list()).slice(300)).toEqual([
      "no header=old",
      "old header=newer",
      "old record=old",
    ]);
    expect(await entriesOf(engine, noRecord)).toBe("empty, none");
    expect(await entriesOf(engine, staleCopy)).toBe("empty, none");
    await expectExactTrees();
  });

  test("takes writes, and refuses reads in token order", async () => {
    await salvage();
    opened = await openStore(opened.disk);
    const { store } = opened;
    const work = { kind: "list", partition: 0, after: undefined, limit: 9, bytes: 999 } as const;
    const [page] = await Promise.all([runWork(store, work), merge(keys, remoteWrite("added"))]);
    expect(page).toMatchObject({ code: "NOT_READY" });
    await store.ready();
    expect(valuesIn(await readVersions(store, noHeader)).sort()).toEqual(["added", "old"]);
    await expectExactTrees();
  });
});
