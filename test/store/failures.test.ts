/** Tests the store's handling of corruption, engine failures, closing and unsupported versions. */
import { describe, expect, test, vi } from "vitest";
import { partitionOf } from "../../src/model/base/key.ts";
import { encodeIndexKey, encodeRecordKey, selfTarget } from "../../src/store/encoding/keyspace.ts";
import { headerMarker, recordMarker } from "../../src/store/encoding/record.ts";
import { Store } from "../../src/store/store.ts";
import {
  change,
  closeStore,
  keyFrom,
  newActor,
  openEngineOn,
  openStore,
  partitions,
  readVersions,
  remoteWrite,
  runWork,
  valuesIn,
  writeDurably,
} from "./store-fixture.ts";

const cart = keyFrom("cart");
const partition = partitionOf(cart, partitions);

describe("a corrupt record", () => {
  test("fails only its own key with CORRUPTION and disables its partition's Merkle tree", async () => {
    const opened = await openStore();
    await writeDurably(opened.store, cart, change("milk"));
    const other = keyNotIn(partition);
    await writeDurably(opened.store, other, change("bread"));
    await opened.store.close();
    await opened.engine.put(encodeIndexKey(cart), Uint8Array.of(recordMarker, 0x47, 1));
    await opened.engine.put(
      encodeRecordKey(cart, selfTarget),
      Uint8Array.of(headerMarker, 0x47, 1),
    );
    const onDamage = vi.fn();
    const { engine } = opened;
    const store = await Store.open({ engine, partitions, newActor, onDamage });
    await store.ready();
    expect(onDamage).toHaveBeenCalledWith(partition, expect.anything());
    const entries = [{ key: cart, versions: remoteWrite("x") }];
    const merged = await runWork(store, { kind: "merge", entries, round: 0 });
    expect(merged).toMatchObject({
      kind: "partly-merged",
      unmerged: [{ index: 0, isTooLarge: false }],
    });
    const reads = [cart, other].map((key) => ({ key, targets: [] }));
    expect(await runWork(store, { kind: "read-batch", reads })).toMatchObject({
      results: [{ code: "CORRUPTION" }, { kind: "versions" }],
    });
    const writes = [other, cart].map((key) => ({ key, versions: remoteWrite("jam"), round: 0 }));
    expect(await runWork(store, { kind: "replicate", writes })).toMatchObject({
      rejected: [{ index: 1, reason: { code: "CORRUPTION" } }],
    });
    expect(valuesIn(await readVersions(store, other))).toEqual(["bread", "jam"]);
    const root = { kind: "tree", level: "root", parents: [] } as const;
    expect(await runWork(store, { ...root, partition })).toMatchObject({ ready: false });
    const intactPartition = partitionOf(other, partitions);
    expect(await runWork(store, { ...root, partition: intactPartition })).toMatchObject({
      ready: true,
    });
    await store.close();
    await engine.close();
  });
});

test("a descriptor shortage in the startup scan is not reported as damage", async () => {
  const { engine, store: first } = await openStore();
  await writeDurably(first, cart, change("milk"));
  const root = { kind: "tree", level: "root", parents: [], partition } as const;
  await first.ready();
  const expected = await runWork(first, root);
  await first.close();
  const openScan = engine.scan.bind(engine);
  let failures = 3;
  vi.spyOn(engine, "scan").mockImplementation((options) => {
    const scan = openScan(options);
    if (options?.snapshot !== undefined && failures-- > 0) {
      vi.spyOn(scan, "nextMany").mockRejectedValue({ code: "IO", cause: { code: "EMFILE" } });
    }
    return scan;
  });
  const onDamage = vi.fn();
  const store = await Store.open({ engine, partitions, newActor, onDamage });
  await store.ready();
  expect(onDamage).not.toHaveBeenCalled();
  expect(await runWork(store, root)).toEqual(expected);
  await store.close();
  await engine.close();
});

describe("a fatal engine error", () => {
  test("calls onFatal once and fails pending and later writes", async () => {
    const onFatal = vi.fn();
    const opened = await openStore(undefined, { onFatal });
    const { disk, store } = opened;
    await writeDurably(store, cart, change("milk"));
    disk.failAt(disk.operations + 1, "EIO-sticky");
    const writes = ["a", "b"].map((text) => writeDurably(store, cart, change(text)));
    for (const result of await Promise.allSettled(writes)) {
      expect(result.status).toBe("rejected");
    }
    await expect(writeDurably(store, cart, change("c"))).rejects.toThrow(/failed/);
    expect(onFatal).toHaveBeenCalledTimes(1);
    expect(valuesIn(await readVersions(store, cart))).toContain("milk");
    await store.close();
    await opened.engine.close().catch(() => {});
  });
});

describe("closing", () => {
  test("completes pending writes and rejects new work", async () => {
    const opened = await openStore();
    const pending = writeDurably(opened.store, cart, change("milk"));
    const closing = opened.store.close();
    const reads = [{ key: cart, targets: [] }];
    const late = await runWork(opened.store, { kind: "read-batch", reads });
    expect(late).toMatchObject({ kind: "failed", code: "CLOSED", applied: "no" });
    await closing;
    expect(valuesIn((await pending).versions)).toEqual(["milk"]);
    await opened.engine.close();
  });
});

describe("opening", () => {
  test.each([
    [1, "DATA_DIR_INVALID"],
    [99, "FORMAT_TOO_NEW"],
  ])("rejects store version %d with %s", async (version, code) => {
    const opened = await openStore();
    await closeStore(opened);
    const engine = await openEngineOn(opened.disk);
    const formatKey = Uint8Array.of(1, ...Buffer.from("store"));
    await engine.put(formatKey, `everwrite-store ${version}`);
    await expect(Store.open({ engine, partitions, newActor })).rejects.toMatchObject({ code });
    await engine.close();
  });
});

function keyNotIn(excluded: number) {
  for (let i = 0; ; i++) {
    const key = keyFrom(`other ${i}`);
    if (partitionOf(key, partitions) !== excluded) return key;
  }
}
