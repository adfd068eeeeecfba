/** The conditions under which a sole member answers a get without a request. */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/model/base/key.ts";
import { disableExecutor } from "../consistent/without-executor.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

function readDirectly({ cluster, kind }: BucketScenario, key: string): string | undefined {
  const { node, clock, store } = cluster.hostOf(1)!.incarnation!;
  const found = node.readDirectly(clock.now(), keyOf(kind, Buffer.from(key)), store);
  return found?.values.map((value) => Buffer.from(value)).join();
}

test("a direct read never returns a write before its sync", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via([1]);
    await s.settle(bucket.set("k", 1));
    expect(readDirectly(s, "k")).toBe("1");
    const { diskState } = s.cluster.hostOf(1)!;
    diskState.syncDelayMs = Number.POSITIVE_INFINITY;
    // After its timeout, only the store still knows of the write.
    const failure = bucket.set("k", 2, { timeoutMs: 500 }).catch((error) => error.applied);
    for (let ms = 100; ms <= 5_000; ms += 100) {
      await s.cluster.run(100);
      expect(readDirectly(s, "k")).toBeUndefined();
    }
    expect(await failure).toBe("maybe");
    diskState.syncDelayMs = 0;
    await s.cluster.run(1_000);
    expect(readDirectly(s, "k")).toBe("2");
  }));

test("a direct read never returns the old value of an acknowledged transaction", () =>
  runInBucket("consistent", { nodes: 1, diskMsMax: 5 }, async (s) => {
    const bucket = await s.via([1]);
    const keys = ["a", "b", "c"];
    const setAll = (value: number) =>
      bucket.atomic(keys.map((key) => ({ type: "set", key, value })));
    await s.settle(setAll(1));
    const committed = setAll(2);
    for (let step = 0; step < 500; step++) {
      await s.cluster.run(0.1);
      const values = new Set(keys.flatMap((key) => readDirectly(s, key) ?? []));
      expect(values.size).toBeLessThan(2);
    }
    await s.settle(committed);
    expect(keys.map((key) => readDirectly(s, key))).toEqual(["2", "2", "2"]);
  }));

test("a direct read never passes a lock that a crash has left", () =>
  runInBucket("consistent", { nodes: 1, diskMsMax: 5 }, async (s) => {
    const keys = ["a", "b", "c"];
    let refusedCount = 0;
    disableExecutor();
    for (let crashMs = 1; crashMs <= 16; crashMs++) {
      const bucket = await s.via([1]);
      const sets = keys.map((key) => ({ type: "set", key, value: crashMs }) as const);
      const controller = new AbortController();
      const ended = Promise.allSettled([bucket.atomic(sets, { signal: controller.signal })]);
      await s.cluster.run(crashMs);
      s.cluster.crash(1, 1);
      // The client would otherwise repeat an aborted transaction between the two reads.
      controller.abort();
      await s.cluster.restart(1);
      await s.cluster.run(100);
      const direct = keys.map((key) => readDirectly(s, key));
      await s.settle(ended);
      const found = await s.settle((await s.via([1])).getMany(keys, { r: 1 }));
      for (const [i, value] of direct.entries())
        if (value === undefined) refusedCount += 1;
        else expect(value).toBe(found[i]!.values.join());
    }
    expect(refusedCount).toBeGreaterThan(0);
  }));

test("an expired value needs a request", () =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    await s.settle((await s.via([1])).set("k", 1, { ttlMs: 200 }));
    expect(readDirectly(s, "k")).toBe("1");
    await s.cluster.run(200);
    expect(readDirectly(s, "k")).toBeUndefined();
  }));

test.each([
  ["consistent", 3],
  ["siblings", 1],
] as const)("a key of a %s bucket on %d nodes needs a request", (kind, nodes) =>
  runInBucket(kind, { nodes }, async (s) => {
    await s.settle((await s.via([1])).set("k", 1));
    await s.cluster.run(100);
    expect(readDirectly(s, "k")).toBeUndefined();
  }),
);
