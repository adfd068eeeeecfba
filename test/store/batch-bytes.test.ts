/** Every batch of records that the store holds in memory is limited in bytes. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { EngineScan } from "../../native-free-engine/iterator/scan.ts";
import { leavesPerTree } from "../../src/core/anti-entropy/merkle.ts";
import type { StoreWork } from "../../src/core/events.ts";
import { kindData } from "../../src/store/encoding/keyspace.ts";
import { repairLostActors } from "../../src/store/offline/lost-actors.ts";
import { NodeDirectory } from "../../src/store/offline/node-directory.ts";
import { Store } from "../../src/store/store.ts";
import {
  change,
  closeStore,
  keyFrom,
  newActor,
  type OpenStore,
  openStore,
  runWork,
  writeDurably,
} from "./store-fixture.ts";

const keys = Array.from({ length: 8 }, (_, i) => keyFrom(`key ${i}`));
/** Two of these values reach the limit of 1 MiB. */
const value = new Uint8Array(600_000);
let opened: OpenStore;

// At protocol 7, the token entries hold the values.
beforeEach(async () => {
  opened = await openStore(undefined, { partitions: 1, protocol: 7 });
  for (const key of keys) await writeDurably(opened.store, key, change("", { value }));
  await opened.engine.flush();
});

afterEach(async () => {
  vi.restoreAllMocks();
  await closeStore(opened);
});

const run = (work: StoreWork) => runWork(opened.store, work);
const leaves = Array.from({ length: leavesPerTree }, (_, i) => i);
const watermark = { round: 1, events: [], expiredBefore: 0 };

test.each<[string, () => Promise<unknown>]>([
  [
    "the startup scan",
    async () => (await Store.open({ engine: opened.engine, partitions: 1, newActor })).ready(),
  ],
  ["a missed GC round", () => run({ kind: "install-watermark", partition: 0, watermark })],
  ["anti-entropy", () => run({ kind: "leaf", partition: 0, leaves })],
  ["the drop of a partition", () => run({ kind: "drop-partition", partition: 0 })],
  ["the repair of lost actors", () => repairLostActors(opened.engine, newActor)],
  [
    "an offline scan",
    async () => {
      const entries = (await NodeDirectory.open(opened.engine, 0)).entries();
      await entries.next();
      await entries.return();
    },
  ],
])("%s reads about 1 MiB at a time", async (_, read) => {
  const nextMany = vi.spyOn(EngineScan.prototype, "nextMany");
  await read();
  const batches = await Promise.all(nextMany.mock.results.map((result) => result.value));
  const withValues = batches.filter((pairs) => pairs.every(([key]) => key[0] === kindData));
  expect(Math.max(...withValues.map(({ length }) => length))).toBe(2);
});

test("a read by token reads no record of another token", async () => {
  const nextMany = vi.spyOn(EngineScan.prototype, "nextMany");
  await run({ kind: "by-token", partition: 0, tokens: keys.slice(0, 2), bytes: 8 << 20 });
  const batches = await Promise.all(nextMany.mock.results.map((result) => result.value));
  expect(batches.flat()).toHaveLength(2);
});
