/** The conditions under which a sole member's executor answers a get at once. */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/model/base/key.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

/** Returns undefined if the read needs a request, or its result must wait for a commit. */
function readAtOnce({ cluster, kind }: BucketScenario, key: string): string | undefined {
  const read = cluster.hostOf(1)!.incarnation!.executor.read(keyOf(kind, Buffer.from(key)));
  if (read === undefined || read.commit !== undefined) return undefined;
  return `${Buffer.from(read.value?.value ?? [])}`;
}

test("a local read never returns a write before its sync", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.set("k", 1));
    expect(readAtOnce(s, "k")).toBe("1");
    const { diskState } = s.cluster.hostOf(1)!;
    diskState.syncDelayMs = Number.POSITIVE_INFINITY;
    // After its timeout, only the store still knows of the write.
    const failure = bucket.set("k", 2, { timeoutMs: 500 }).catch((error) => error.applied);
    for (let ms = 100; ms <= 5_000; ms += 100) {
      await s.cluster.run(100);
      expect(readAtOnce(s, "k")).toBeUndefined();
    }
    expect(await failure).toBe("maybe");
    diskState.syncDelayMs = 0;
    await s.cluster.run(1_000);
    expect(readAtOnce(s, "k")).toBe("2");
  }));

test("a local read never returns the old value of an acknowledged transaction", () =>
  runInBucket("consistent", { nodes: 1, diskMsMax: 5 }, async (s) => {
    const bucket = await s.via([1]);
    const keys = ["a", "b", "c"];
    const setAll = (value: number) =>
      bucket.atomic(keys.map((key) => ({ type: "set", key, value })));
    await s.settle(setAll(1));
    const committed = setAll(2);
    for (let step = 0; step < 500; step++) {
      await s.cluster.run(0.1);
      const values = new Set(keys.flatMap((key) => readAtOnce(s, key) ?? []));
      expect(values.size).toBeLessThan(2);
    }
    await s.settle(committed);
    expect(keys.map((key) => readAtOnce(s, key))).toEqual(["2", "2", "2"]);
  }));

test("a read of an expired value waits for the write of its expiry", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    await s.settle((await s.via([1])).set("k", 1, { ttlMs: 200 }));
    expect(readAtOnce(s, "k")).toBe("1");
    await s.cluster.run(210);
    expect(readAtOnce(s, "k")).toBeUndefined();
  }));

test.each([
  ["consistent", 3],
  ["siblings", 1],
] as const)("a key of a %s bucket on %d nodes needs a request", (kind, nodes) =>
  runInBucket(kind, { nodes }, async (s) => {
    await s.settle((await s.via([1])).set("k", 1));
    await s.cluster.run(100);
    expect(readAtOnce(s, "k")).toBeUndefined();
  }),
);
