/** Deletes of ordinary keys on disks that are below the engine's reserve. */
import { expect, test } from "vitest";
import { fill } from "../consistent/scenario.ts";
import { runInBucket } from "./scenario.ts";

test("a delete succeeds beside a value that the full replicas refused", () =>
  runInBucket("siblings", {}, async (s) => {
    const bucket = await s.via<string>([1]);
    const { context } = await s.settle(bucket.set("k", "old"));
    for (const node of [2, 3]) await fill(s, node);
    const concurrent = "x".repeat(200);
    await s.settle(bucket.put("k", concurrent, { w: 1 }));
    await s.settle(bucket.delete("k", { context, w: 3 }));
    expect((await s.settle(bucket.get("k", { r: 3 }))).values).toEqual([concurrent]);
  }));

test("deletes succeed among concurrent writes, and store none of their values", () =>
  runInBucket("siblings", {}, async (s) => {
    const clients = [];
    for (let i = 0; i < 6; i++) clients.push(await s.via([s.ownersOf("k")[0]]));
    for (const node of s.cluster.ids) await fill(s, node);
    for (let round = 0; round < 5; round++) {
      const deletes = clients.slice(0, 3).map((one) => one.delete("k"));
      const writes = clients
        .slice(3)
        .map((one, i) => (i === 0 ? one.put("k", 1) : one.increment("k")));
      await s.settle(Promise.all([...deletes, Promise.allSettled(writes)]));
      expect((await s.settle(clients[0]!.get("k", { r: 3 }))).values).toEqual([]);
    }
  }));
