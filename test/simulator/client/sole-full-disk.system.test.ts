/** A call in a sole member's thread runs again if a write that it depends on fails. That write may be its own. */
import { expect, test, vi } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import { fill } from "../consistent/scenario.ts";
import { runInBucket } from "./scenario.ts";

/** Endless reruns would block the test's timeout too, so the store throws after this many writes. */
const writesMax = 50;

const calls: [string, (bucket: Bucket<number>, ifVersion: string) => Promise<unknown>][] = [
  ["a conditional set", (bucket, ifVersion) => bucket.set("k", 2, { ifVersion })],
  [
    "a conditional transaction",
    (bucket, ifVersion) => bucket.atomic([{ type: "set", key: "k", value: 2, ifVersion }]),
  ],
];

test.each(calls)("%s fails if the disk refuses the tombstone of its expired key", (_, call) =>
  runInBucket("consistent", { nodes: 1 }, async (s) => {
    const bucket = await s.via<number>([1]);
    await s.settle(bucket.set("other", 1));
    const { version } = await s.settle(bucket.set("k", 1, { ttlMs: 3_000 }));
    await fill(s, 1, 0);
    await s.cluster.run(3_000);
    const { engine } = s.cluster.hostOf(1)!.incarnation!;
    const batch = engine.batch.bind(engine);
    let writeCount = 0;
    vi.spyOn(engine, "batch").mockImplementation((...args) => {
      if (++writeCount > writesMax) throw new Error("the call keeps writing the tombstone");
      return batch(...args);
    });
    await expect(s.settle(call(bucket, version!))).rejects.toMatchObject({
      code: "DISK_FULL",
      applied: "no",
    });
    expect(writeCount).toBeGreaterThan(0);
    expect((await s.settle(bucket.get("k"))).value).toBeUndefined();

    // After the next tick, calls need no request again.
    await s.cluster.run(100);
    const reads = vi.spyOn(s.cluster.hostOf(1)!.incarnation!.executor, "runOperations");
    await s.settle(bucket.atomic([{ type: "get", key: "other" }]));
    expect(reads.mock.results[0]!.value).toMatchObject({ kind: "applied" });
  }),
);
