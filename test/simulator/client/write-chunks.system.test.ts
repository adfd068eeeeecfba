/** The failures of a chunk of `setMany`. The scenario's first client stands for the opener that runs the node. */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/model/base/key.ts";
import { fill } from "../consistent/scenario.ts";
import { runInBucket } from "./scenario.ts";

const keys = ["a", "b", "c", "d"];

test("on a full disk, each write of a chunk has its own result", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via<string>([1]);
    await s.settle(bucket.set("a", "x".repeat(1_000)));
    await fill(s, 1);
    expect(await s.settle(bucket.setMany(keys.map((key) => [key, "short"])))).toMatchObject([
      { ok: true },
      ...keys.slice(1).map(() => ({ ok: false, error: { code: "DISK_FULL", applied: "no" } })),
    ]);
    expect(await s.settle(bucket.deleteMany(keys))).toMatchObject(
      keys.map((key) => ({ ok: true, existed: key === "a" })),
    );
  }));

test("a chunk whose sync outlasts its timeout reports that each write may be applied", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.setMany(keys.map((key) => [key, 1])));
    s.cluster.setSyncDelay(1, 2_000);
    const entries = keys.map((key) => [key, 2] as const);
    expect(await s.settle(bucket.setMany(entries, { timeoutMs: 300 }))).toMatchObject(
      keys.map(() => ({ ok: false, error: { applied: "maybe" } })),
    );
    s.cluster.setSyncDelay(1, 0);
    await s.cluster.run(3_000);
    expect(await s.settle(bucket.increment("d"))).toBe(3);
  }));

test("a batch that takes longer than its timeout succeeds while its chunks make progress", () =>
  runInBucket("consistent", { nodes: 1, memtableBytes: 8 << 20 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.setMany(keys.map((key) => [key, 1])));
    s.cluster.setSyncDelay(1, 300);
    const entries = Array.from({ length: 4_500 }, (_, i) => [`k${i}`, i] as const);
    const startedAt = s.cluster.timeline.now;
    const batch = bucket.setMany(entries, { timeoutMs: 1_000 });
    expect((await s.settle(batch)).filter(({ ok }) => !ok)).toEqual([]);
    expect(s.cluster.timeline.now - startedAt).toBeGreaterThan(1_000);
  }));

test("small batches that start together share their sync", () =>
  runInBucket("consistent", { nodes: 1, memtableBytes: 8 << 20 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.setMany(keys.map((key) => [key, 1])));
    s.cluster.setSyncDelay(1, 100);
    const startedAt = s.cluster.timeline.now;
    const entriesOf = (i: number) => keys.map((key) => [`${key}${i}`, i] as const);
    await s.settle(Promise.all(Array.from({ length: 50 }, (_, i) => bucket.setMany(entriesOf(i)))));
    expect(s.cluster.timeline.now - startedAt).toBeLessThan(500);
  }));

test("a watch reports no write of a chunk before its sync", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const [bucket, other] = [await s.via([1]), await s.via([1])];
    await s.settle(bucket.setMany(keys.map((key) => [key, 1])));
    s.cluster.setSyncDelay(1, Infinity);
    await s.settle(
      bucket.setMany(
        keys.map((key) => [key, 2]),
        { timeoutMs: 300 },
      ),
    );
    const values: unknown[] = [];
    const watch = other.watch({ key: "a" });
    const reading = (async () => {
      for await (const event of watch) if ("value" in event) values.push(event.value);
    })();
    await s.cluster.run(1_000);
    expect(values).not.toContain(2);
    s.cluster.setSyncDelay(1, 0);
    await s.cluster.run(3_000);
    expect(values.at(-1)).toBe(2);
    await s.settle(Promise.all([watch.return(), reading]));
  }));

test("a chunk reports an expired value as absent, and the value does not return", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(
      bucket.setMany(
        keys.map((key) => [key, 1]),
        { ttlMs: 500 },
      ),
    );
    await s.cluster.run(600);
    expect(await s.settle(bucket.deleteMany(keys))).toMatchObject(
      keys.map(() => ({ ok: true, existed: false })),
    );
    const stored = s.cluster.storeOf(1).newestRecords.readStored(keyOf(s.kind, Buffer.from("a")));
    expect(stored?.siblings).toEqual([]);
  }));

test.each([0, 20, 60, 150])("a join that begins %i ms before a chunk keeps its writes", (delayMs) =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const { cluster } = s;
    const bucket = await s.via([1]);
    await s.settle(bucket.setMany(keys.map((key) => [key, 1])));
    cluster.setSyncDelay(1, 20);
    const written = new Promise((resolve) =>
      cluster.timeline.after(delayMs, () => resolve(bucket.setMany(keys.map((key) => [key, 2])))),
    );
    await cluster.join(1);
    expect(await s.settle(written)).toMatchObject(keys.map(() => ({ ok: true })));
    expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    await cluster.admin(1, "leave", { node: 1 });
    expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    const found = await s.settle((await s.via([2])).getMany(keys));
    expect(found.map(({ value }) => value)).toEqual(keys.map(() => 2));
  }),
);
