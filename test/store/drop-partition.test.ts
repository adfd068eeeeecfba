/** Dropping a partition, and regaining it during the drop. */
import { expect, test } from "vitest";
import { partitionOf } from "../../src/core/base/key.ts";
import {
  ask,
  change,
  closeStore,
  coordinate,
  heldOf,
  keyFrom,
  openStore,
  partitions,
  valuesIn,
} from "./store-fixture.ts";

/** Enough keys in partition 1 to need several delete batches. */
const keys = Array.from({ length: 1_000 * partitions }, (_, i) => keyFrom(`key ${i}`)).filter(
  (key) => partitionOf(key, partitions) === 1,
);

test("dropping a partition deletes all its keys", async () => {
  const opened = await openStore();
  await Promise.all(keys.map((key) => coordinate(opened.store, key, change("x"))));
  const outcome = await ask(opened.store, { kind: "drop-partition", partition: 1 });
  expect(outcome).toEqual({ kind: "durable" });
  for (const key of keys) expect(valuesIn(await heldOf(opened.store, key))).toEqual([]);
  await closeStore(opened);
});

test("a partition regained during a drop keeps new writes", async () => {
  const opened = await openStore();
  const { store } = opened;
  await Promise.all(keys.map((key) => coordinate(store, key, change("old"))));
  const dropped = ask(store, { kind: "drop-partition", partition: 1 });
  await ask(store, { kind: "renew-actor", partition: 1 });
  await Promise.all(keys.map((key) => coordinate(store, key, change("new"))));
  await dropped;
  for (const key of keys) expect(valuesIn(await heldOf(store, key))).toContain("new");
  await closeStore(opened);
});
