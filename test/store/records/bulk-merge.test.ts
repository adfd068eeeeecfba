/** Tests the merge of a transferred key range, which skips the reads of absent keys. */
import { afterEach, expect, test, vi } from "vitest";
import { borrowedGet } from "../../../native-free-engine/read/direct-get.ts";
import { createDeferred } from "../../../native-free-engine/write/wal-syncer.ts";
import { MerkleTree } from "../../../src/core/anti-entropy/merkle.ts";
import { rootOf, rootQuery } from "../../../src/core/events.ts";
import { partitionOf } from "../../../src/model/base/key.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import type { Entry } from "../../../src/model/versions/versions.ts";
import { metaKey } from "../../../src/store/encoding/keyspace.ts";
import type { Store } from "../../../src/store/store.ts";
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

const entries: readonly Entry[] = Array.from({ length: 400 }, (_, i) => keyFrom(`key ${i}`))
  .filter((key) => partitionOf(key, partitions) === 0)
  .sort((a, b) => a.high - b.high)
  .map((key) => ({ key, versions: remoteWrite("transferred") }));
const { key } = entries[3]!;

let opened: OpenStore;
afterEach(() => closeStore(opened));

async function open(): Promise<OpenStore> {
  opened = await openStore();
  await opened.store.ready();
  return opened;
}

function mergeRange(store: Store, page = entries) {
  return runWork(store, { kind: "merge", entries: page, round: 0, isRange: true });
}

/** Checks that the local write survived, and that the Merkle root matches the stored records. */
async function expectBothValues(): Promise<void> {
  const { store } = opened;
  expect(valuesIn(await readVersions(store, key)).sort()).toEqual(["local", "transferred"]);
  const root = rootOf(await runWork(store, rootQuery(0)));
  const { entries: stored } = (await runWork(store, listAll)) as { entries: readonly Entry[] };
  const tree = new MerkleTree({ partition: 0, partitions });
  for (const one of stored) tree.replace(one.key, undefined, digestOf(one.versions));
  expect(root).toEqual(tree.root());
}

const listAll = { kind: "list", partition: 0, after: undefined, limit: 400, bytes: 1e6 } as const;

test("only the keys that the store has are read", async () => {
  const { store, engine } = await open();
  await writeDurably(store, key, change("local"));
  const get = vi.spyOn(engine, borrowedGet);
  expect(await mergeRange(store)).toEqual({ kind: "merged", changed: entries.length, stale: 0 });
  expect(get).toHaveBeenCalledTimes(1);
  await expectBothValues();
});

test("a write that is in flight survives", async () => {
  const { store } = await open();
  await Promise.all([writeDurably(store, key, change("local")), mergeRange(store)]);
  await expectBothValues();
});

test("a stored key survives while the Merkle tree is being built", async () => {
  const { store, disk, engine } = await open();
  await writeDurably(store, key, change("local"));
  // The scan reads hints first, and its rate limit pauses it after a large one.
  const entry = { key, versions: remoteWrite("x".repeat(3 << 20)) };
  await runWork(store, { kind: "store-hints", targets: [2], entry });
  await store.close();
  // A write after the store has closed invalidates its saved trees.
  await engine.put(metaKey("test"), "changed");
  await engine.close();
  const pause = createDeferred();
  opened = await openStore(disk, { sleep: () => pause.promise });
  await mergeRange(opened.store);
  pause.resolve();
  await opened.store.ready();
  await expectBothValues();
});

test("a key that a page repeats keeps both versions", async () => {
  const { store } = await open();
  await mergeRange(store, [{ key, versions: remoteWrite("local") }, ...entries]);
  await expectBothValues();
});
