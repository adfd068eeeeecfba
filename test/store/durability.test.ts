/**
 * Tests that the store acknowledges an operation only when the affected data is durable, even if
 * the operation changed nothing.
 */
import { expect, test } from "vitest";
import type { Engine } from "../../native-free-engine/index.ts";
import { encodeRing } from "../../src/core/protocol/ring.ts";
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

test.each([
  { members: 1, reopens: false, survivors: [] },
  { members: 1, reopens: true, survivors: [] },
  { members: 2, reopens: false, survivors: ["lock"] },
  { members: 2, reopens: true, survivors: ["lock"] },
])(
  "a write skips its sync only in a ring of one member (members: $members, store reopened: $reopens)",
  async ({ members, reopens, survivors }) => {
    let { disk, engine, store } = await openStore();
    const key = keyFrom("cart");
    const bytes = encodeRing(ringOf(membersOf(members), partitions));
    const writes = [{ key, versions: remoteWrite("lock"), round: 0, skipsSync: true }];
    await runWork(store, { kind: "save-meta", name: "ring", bytes });
    if (reopens) {
      await store.close();
      store = await Store.open({ engine, partitions, newActor });
    }
    await runWork(store, { kind: "replicate", writes });
    const recovered = await openStore(disk.crash({ survival: 0 }));
    expect(valuesIn(await readVersions(recovered.store, key))).toEqual(survivors);
    for (const one of [{ disk, engine, store }, recovered]) await closeStore(one);
  },
);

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
