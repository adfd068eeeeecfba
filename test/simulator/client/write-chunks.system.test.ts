/** The failures of a chunk of `setMany`. The scenario's first client stands for the opener that runs the node. */
import { expect, test } from "vitest";
import { fill } from "../consistent/scenario.ts";
import { disableLatches } from "../consistent/without-latches.ts";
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

test("a chunk that must take locks, as during a join, has the same results", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via([1]);
    disableLatches();
    const written = await s.settle(bucket.setMany(keys.slice(1).map((key) => [key, 1])));
    const found = await s.settle(bucket.getMany(keys.slice(1)));
    expect(written).toMatchObject(found.map(({ version }) => ({ ok: true, version })));
    expect(await s.settle(bucket.deleteMany(keys))).toMatchObject(
      keys.map((key) => ({ ok: true, existed: key !== "a" })),
    );
  }));
