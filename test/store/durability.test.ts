/**
 * Tests that the store acknowledges an operation only when the affected data is durable, even if
 * the operation changed nothing.
 */
import { describe, expect, test, vi } from "vitest";
import type { Engine } from "../../native-free-engine/index.ts";
import { ClusterError } from "../../src/errors.ts";
import type { Failed } from "../../src/model/base/failure.ts";
import type { Entry } from "../../src/model/versions/versions.ts";
import { encodeRing } from "../../src/protocol/codec/ring.ts";
import { Store } from "../../src/store/store.ts";
import { membersOf, ringOf } from "../core/harness/rings.ts";
import {
  closeStore,
  keyFrom,
  newActor,
  openStore,
  partitions,
  readVersions,
  remoteWrite,
  runWork,
  valuesIn,
} from "./store-fixture.ts";

test("a duplicate merge is not acknowledged before the first merge is durable", async () => {
  const { engine, store: idle } = await openStore();
  await idle.close();
  const gate = { open: (): void => {}, isShut: true };
  const store = await Store.open({ engine: withBlockedWrites(engine, gate), partitions, newActor });
  const entries = [{ key: keyFrom("cart"), versions: remoteWrite("theirs") }];
  const acknowledged: string[] = [];
  const merges = ["first", "again"].map(async (name) => {
    await runWork(store, { kind: "merge", entries, round: 0 });
    acknowledged.push(name);
  });
  await new Promise((resolve) => setTimeout(resolve, 20));
  expect(acknowledged).toEqual([]);
  gate.isShut = false;
  gate.open();
  await Promise.all(merges);
  expect([...acknowledged].sort()).toEqual(["again", "first"]);
  await store.close();
  await engine.close();
});

test("a write that is being committed at a watch's first poll is reported", async () => {
  const { engine, store: idle } = await openStore();
  await idle.close();
  const gate = { open: (): void => {}, isShut: true };
  const store = await Store.open({ engine: withBlockedWrites(engine, gate), partitions, newActor });
  const key = keyFrom("cart");
  const ring = { self: 1, state: { epoch: 1, owners: Array(partitions).fill([1]) } };
  const poll = (position) =>
    runWork(store, {
      kind: "changes",
      poll: { watch: "w", mode: "now", bucket: "", keys: [key.bytes], position, epoch: 1 },
      ring,
    });
  const entries = [{ key, versions: remoteWrite("theirs") }];
  const merged = runWork(store, { kind: "merge", entries, round: 0 });
  await gate.reached;
  const { position } = await poll(undefined);
  expect(await poll(position)).toMatchObject({ keys: [] });
  gate.open();
  await merged;
  expect(await poll(position)).toMatchObject({ keys: [Uint8Array.from(key.bytes)] });
  await store.close();
  await engine.close();
});

describe("an atomic write", () => {
  const keys = ["a", "b", "c"].map((name) => keyFrom(name));
  const entriesOf = (value: string): Entry[] =>
    keys.map((key) => ({ key, versions: remoteWrite(value) }));
  const readAll = async (store: Store) =>
    (await Promise.all(keys.map((key) => readVersions(store, key)))).flatMap(valuesIn);

  /** Writes the entries as the executor does. Resolves with the commit's failure, if it has one. */
  function writeAtomically(
    { newestRecords }: Store,
    entries: readonly Entry[],
  ): Promise<Failed | undefined> {
    const pinned = entries.map(({ key }) => newestRecords.pin(key));
    try {
      const commit = newestRecords.writeAtomically(entries);
      return new Promise((resolve) => commit.onEnd(resolve));
    } finally {
      for (const record of pinned) newestRecords.unpin(record);
    }
  }

  const writeLater = (store: Store) =>
    runWork(store, { kind: "replicate", writes: [{ ...entriesOf("later")[0]!, round: 0 }] });

  test("stores no record if one of them fails", async () => {
    const opened = await openStore();
    const { store } = opened;
    const entries = entriesOf("small").with(1, entriesOf("x".repeat(17 << 20))[1]!);
    expect(() => writeAtomically(store, entries)).toThrow(
      expect.objectContaining({ code: "VALUE_TOO_LARGE", applied: "no" }),
    );
    await writeLater(store);
    expect(await readAll(store)).toEqual(["later"]);
    await closeStore(opened);
  });

  test("that fails leaves no part in a later write of one of its keys", async () => {
    const opened = await openStore();
    const { engine, store } = opened;
    vi.spyOn(engine, "batch").mockRejectedValueOnce(new ClusterError("DISK_FULL", "no space"));
    const [failure] = await Promise.all([
      writeAtomically(store, entriesOf("atomic")),
      writeLater(store),
    ]);
    expect(failure).toMatchObject({ code: "DISK_FULL" });
    expect(await readAll(store)).toEqual(["later"]);
    await closeStore(opened);
  });

  test("reaches the engine before a later ring, even if it follows a pending write", async () => {
    const opened = await openStore();
    const { disk, store } = opened;
    const bytes = encodeRing(ringOf(membersOf(2), partitions));
    const writes = ["first", "second"].map((value) => writeAtomically(store, entriesOf(value)));
    await runWork(store, { kind: "save-meta", name: "ring", bytes });
    const recovered = await openStore(disk.crash({ survival: 0 }));
    expect(await readAll(recovered.store)).toEqual(["second", "second", "second"]);
    await Promise.all(writes);
    for (const one of [opened, recovered]) await closeStore(one);
  });
});

/** Wraps an engine so that writes wait for `gate.open()`. */
function withBlockedWrites(
  engine: Engine,
  gate: { open: () => void; readonly isShut: boolean; reached?: Promise<void> },
): Engine {
  let onReached = (): void => {};
  gate.reached = new Promise((resolve) => {
    onReached = resolve;
  });
  const opened = new Promise<void>((resolve) => {
    gate.open = resolve;
  });
  return new Proxy(engine, {
    get: (target, name) => {
      const value: unknown = Reflect.get(target, name, target);
      if (typeof value !== "function") return value;
      const isWrite = gate.isShut && (name === "put" || name === "batch");
      if (!isWrite) return value.bind(target);
      return (...args: unknown[]) => {
        onReached();
        return opened.then(() => value.apply(target, args));
      };
    },
  });
}
