/** Flips a bit in each kind of entry, and checks what the node then reads, reports and repairs. */
import { expect, test, vi } from "vitest";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { rootQuery } from "../../../src/core/events.ts";
import { replicaStateRecordName } from "../../../src/core/rebalance/replica-state.ts";
import { encodeReplicaState } from "../../../src/core/rebalance/replica-state-record.ts";
import type { RefillState } from "../../../src/model/base/damage.ts";
import { type Key, partitionOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { metaKey } from "../../../src/store/encoding/keyspace.ts";
import { Healer } from "../../../src/store/healing/healer.ts";
import { Store } from "../../../src/store/store.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";
import { findEntryMismatches } from "../entry-checks.ts";
import {
  consistentWrite,
  keyFrom,
  newActor,
  runWork,
  saveFirstRing,
  valuesIn,
} from "../store-fixture.ts";

const partitions = 256;
const all = Array.from({ length: partitions }, (_, partition) => partition);
const keys = Array.from({ length: 400 }, (_, i) => keyFrom(`key ${1000 + i}`));
/** The token entries are the first part of the table, and the key entries the rest. */
const places = {
  "a token entry": { file: /\.sst$/, at: 0.1, valueBytes: 100 },
  "a key entry": { file: /\.sst$/, at: 0.7, valueBytes: 100 },
  "a large record": { file: /\.blob$/, at: 0.5, valueBytes: 1_100 },
};

/** Returns a node that has quarantined the damage. */
async function damage(place: keyof typeof places, kind: "replica" | "server" | "local") {
  const { file, at, valueBytes } = places[place];
  const [disk, clock] = [new MemoryDisk(), new ModelClock()];
  const healer = new Healer({ warn() {}, error() {} });
  const engine = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    { cacheBytes: 0, compression: "none", memtableBytes: 2 << 20 },
    {
      memoryBytes: 1 << 26,
      newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
      repair: healer.repair,
      tuning: { idleMs: 1e12 },
    },
  );
  await saveFirstRing(engine, { memberCount: kind === "replica" ? 3 : 1 });
  await engine.put(
    metaKey(replicaStateRecordName),
    encodeReplicaState(1, new Uint8Array(partitions).fill(1)),
  );
  const opens = vi.spyOn(Store, "open");
  const node = { marked: new Set<number>(), refill: "awaiting-source" as RefillState };
  await healer.open({
    ...{ engine, partitions, newActor, mayOmitHeaders: kind === "local", sleep: async () => {} },
    scrub: { scrubBytesPerSecond: 0, scrubIntervalMs: 0 },
    onDataRemoved: (partition) => void node.marked.add(partition),
    refillState: () => (kind === "replica" ? node.refill : "no-other-replica"),
  });
  const store = healer as unknown as Store;
  const settle = async (): Promise<void> => {
    await clock.runFor(1);
    await (await opens.mock.results.at(-1)!.value).ready();
  };
  const entries = keys.map((key, i) => ({
    key,
    versions: consistentWrite(`${i}`.padEnd(valueBytes), i + 1),
  }));
  const fill = () => runWork(store, { kind: "merge", entries, round: 0, isRange: true });
  const roots = async () =>
    (await Promise.all(all.map((one) => runWork(store, rootQuery(one))))).map((one) => one.hashes);
  await settle();
  await fill();
  const rootsBefore = await roots();
  await engine.flush();
  const path = disk.files().find((one) => file.test(one))!;
  const bytes = disk.bytesOf(path);
  const position = Math.floor(bytes.length * at);
  disk.replace(
    path,
    bytes.map((byte, i) => byte ^ Number(i === position)),
  );
  for (const one of healer.repair.files) await one.scrub(async () => {});
  expect(healer.repair.pending).toHaveLength(1);
  while (healer.repair.pending.length > 0) await settle();
  await settle();

  /** Returns the keys whose reads fail. Every other key must have its value. */
  const findFailing = async (): Promise<Key[]> => {
    const reads = keys.map((key) => ({ key, targets: [] }));
    const { results } = await runWork(store, { kind: "read-batch", reads });
    return keys.filter((_, i) => {
      if (results[i].code === "CORRUPTION") return true;
      expect(valuesIn(results[i].versions)).toEqual(valuesIn(entries[i]!.versions));
      return false;
    });
  };
  const query = { bucket: "", range: keyRangeOf({}), reverse: false, keysOnly: true, limit: 999 };
  const list = () => runWork(store, { kind: "range", query, partitions: all, bytes: 1 << 20 });
  const close = async (): Promise<void> => {
    opens.mockRestore();
    await healer.close();
    await engine.close();
  };
  const checks = { findFailing, list, roots, rootsBefore };
  return { ...checks, node, healer, engine, store, fill, [Symbol.asyncDispose]: close };
}

test.each([
  ["a token entry", false],
  ["a key entry", true],
  ["a large record", true],
] as const)("a replica with damage in %s refills the right partitions", async (place, loses) => {
  await using one = await damage(place, "replica");
  const lost = await one.findFailing();
  expect(lost.length > 0).toBe(loses);
  expect(lost.filter((key) => !one.node.marked.has(partitionOf(key, partitions)))).toEqual([]);
  expect(one.node.marked.size).toBeLessThan(partitions / 3);
  // Anti-entropy finds the lost keys only if the trees omit them.
  const roots = await one.roots();
  const differing = all.filter(
    (at) => JSON.stringify(roots[at]) !== JSON.stringify(one.rootsBefore[at]),
  );
  expect(new Set(differing)).toEqual(new Set(lost.map((key) => partitionOf(key, partitions))));
  one.node.refill = "no-source";
  expect((await one.list()).kind).toBe(loses ? "failed" : "entries");
  expect(await one.fill()).toMatchObject({ changed: lost.length });
  expect(await one.findFailing()).toEqual([]);
  expect(await one.roots()).toEqual(one.rootsBefore);
  expect(await findEntryMismatches(one.engine)).toEqual([]);
});

test("a sole member writes its lost headers again, and loses nothing", async () => {
  await using one = await damage("a token entry", "server");
  expect([one.healer.repair.lostKeys, await one.findFailing()]).toEqual([[], []]);
  expect((await one.list()).entries).toHaveLength(keys.length);
  expect(await one.roots()).toEqual(one.rootsBefore);
  expect(await findEntryMismatches(one.engine)).toEqual([]);
});

test.each([
  ["a key entry", "server"],
  ["a key entry", "local"],
  ["a large record", "server"],
  ["a large record", "local"],
] as const)("after damage in %s of a %s database, only the lost keys fail", async (place, kind) => {
  await using one = await damage(place, kind);
  const lost = await one.findFailing();
  expect(lost.length).toBeGreaterThan(0);
  expect(lost.length).toBeLessThan(keys.length / 4);
  expect(await one.list()).toMatchObject({ code: "CORRUPTION" });
  const reads = [{ key: keyFrom("new"), targets: [] }];
  expect(await runWork(one.store, { kind: "read-batch", reads })).toMatchObject({
    results: [{ kind: "versions" }],
  });
});
