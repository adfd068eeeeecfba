/** Writes of ordinary keys that one side of a partition stores, and the client retries on the other. */
import { describe, expect, test } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { retriedOperationsMax } from "../../../src/core/base/limits.ts";
import { converge } from "../checkers/convergence.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

const hourMs = 3_600_000;
const longRun = retriedOperationsMax + 44;

function run(body: (s: BucketScenario, bucket: Bucket<unknown>) => Promise<void>): Promise<void> {
  return runInBucket("siblings", {}, async (s) => body(s, await connect(s)));
}

function connect(s: BucketScenario, options = {}): Promise<Bucket<unknown>> {
  return s.via(s.cluster.ids, { routing: undefined, ...options });
}

/** Cuts off the next node that stores a write from its peers and clients, before it replicates the write. */
function cutOffNextWriter({ cluster }: BucketScenario): Promise<NodeId> {
  const { promise, resolve } = Promise.withResolvers<NodeId>();
  cluster.beforeEffect = (node, effect) => {
    if (effect.kind !== "store" || effect.work.kind !== "write-batch") return;
    cluster.beforeEffect = () => {};
    cluster.network.unreachable.add(node);
    resolve(node);
  };
  return promise;
}

/** Lets a node store the write and crash. The client's retry at another node succeeds. */
async function crashAfterStoring(s: BucketScenario, write: () => Promise<unknown>): Promise<void> {
  const writer = cutOffNextWriter(s);
  const call = write();
  const node = await s.settle(writer);
  await s.cluster.run(400);
  s.cluster.crash(node, 1);
  s.cluster.network.unreachable.clear();
  await s.settle(call);
}

async function valuesAfterHealing(s: BucketScenario, key: string): Promise<readonly unknown[]> {
  const { cluster } = s;
  cluster.network.unreachable.clear();
  for (const node of cluster.stopped) await cluster.restart(node);
  await cluster.run(1_000);
  expect((await converge(cluster, [])).violations).toEqual([]);
  return (await s.settle((await connect(s)).get(key, { r: 3 }))).values;
}

describe("after a crash of the node that stored its first attempt", () => {
  test.each(["patch", "delete"])("a field that a %s removed stays removed", (method) =>
    run(async (s, bucket) => {
      await crashAfterStoring(s, () => bucket.patch("cart", { book: 1 }));
      await s.settle(
        method === "patch" ? bucket.patch("cart", { book: null }) : bucket.delete("cart"),
      );
      for (let pen = 1; pen <= longRun; pen++) await s.settle(bucket.patch("cart", { pen }));
      expect(await valuesAfterHealing(s, "cart")).toEqual([{ pen: longRun }]);
    }),
  );

  test("a set stays deleted after 300 more sets", () =>
    run(async (s, bucket) => {
      await crashAfterStoring(s, () => bucket.set("k", "old"));
      for (let i = 0; i < longRun; i++) await s.settle(bucket.set("k", `value ${i}`));
      await s.settle(bucket.delete("k"));
      expect(await valuesAfterHealing(s, "k")).toEqual([]);
    }));

  test("a set of a client whose clock was an hour ahead stays replaced", () =>
    run(async (s, bucket) => {
      s.network.globals.clock.setOffset(hourMs);
      await crashAfterStoring(s, () => bucket.set("k", "old"));
      s.network.globals.clock.setOffset(0);
      await s.settle(bucket.set("k", "new"));
      expect(await valuesAfterHealing(s, "k")).toEqual(["new"]);
    }));
});
