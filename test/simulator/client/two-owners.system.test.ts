/** Updates of one ordinary key at two first owners, one in each data centre. */
import { describe, expect, test } from "vitest";
import type { Bucket } from "../../../src/client/api.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

type Step = (bucket: Bucket<number>) => Promise<unknown>;

const twoSites = { nodes: 2, n: 1, r: 1, w: 1, dcOf: (id: number) => (id === 1 ? "east" : "west") };
const add =
  (by: number): Step =>
  (bucket) =>
    bucket.increment("k", by);
const set =
  (value: number): Step =>
  (bucket) =>
    bucket.set("k", value);
const expire =
  (ttlMs: number): Step =>
  (bucket) =>
    bucket.expire("k", ttlMs);
const modify: Step = (bucket) => bucket.modify("k", (n = 0) => n + 1);
const remove: Step = (bucket) => bucket.delete("k");
const update: Step = (bucket) => bucket.update("k", () => 7);
const expireInSession: Step = (bucket) => bucket.session().expire("k", 600_000);

/** Runs `first`, then each side's steps during a partition. Returns a client of each side. */
async function diverge(s: BucketScenario, first: Step, ...steps: Step[][]) {
  const sides = [await s.via([1]), await s.via([2])] as const;
  await s.settle(first(sides[0]));
  await s.cluster.run(1_000);
  s.cluster.network.partition([1], [2]);
  for (const [i, side] of sides.entries()) for (const step of steps[i]!) await s.settle(step(side));
  s.cluster.network.heal();
  await s.cluster.run(15_000);
  return sides;
}

describe.each(["siblings", "counter"] as const)("in a %s bucket", (kind) => {
  test.each<[string, Step, Step[], number]>([
    ["a modify", add(100), [modify], 102],
    ["several modifies and increments", add(100), [modify, add(10), modify, add(-3)], 110],
    ["a set", add(10_000), [set(500)], 501],
    ["two sets", add(10_000), [set(7), set(500)], 501],
    ["a set to 0 and an increment", add(10_000), [set(0), add(2)], 3],
    ["a lower start value", set(10_000), [set(500), add(2)], 503],
    ["an update", add(100), [update], 8],
    ["a modify and an expire in a session", add(100), [modify, expireInSession], 102],
  ])("an increment counts once beside %s", (_, first, steps, total) =>
    runInBucket(kind, twoSites, async (s) => {
      const [east, west] = await diverge(s, first, steps, [add(1)]);
      expect(await s.settle(east.getNumber("k"))).toBe(total);
      const scanned = await s.settle(west.scan({ as: "number" })[Symbol.asyncIterator]().next());
      expect(scanned.value?.[1].value).toBe(total);
      expect(await s.settle(west.increment("k"))).toBe(total + 1);
      expect(await s.settle(modify(west))).toBe(total + 2);
      expect((await s.settle(west.get("k"))).values).toEqual([total + 2]);
    }),
  );
});

test("a set that bypasses the owner replaces the counts that it read", () =>
  runInBucket("siblings", { nodes: 4 }, async (s) => {
    const owners = s.ownersOf("k");
    const counting = await s.via([owners[0]]);
    const resetting = await s.via(s.cluster.ids.filter((id) => !owners.includes(id)));
    await s.settle(counting.increment("k", 10_000));
    s.cluster.intercept = (_from, _to, message) =>
      message.kind === "forward" && message.command.kind === "update";
    const reset = resetting.set("k", 500);
    await s.cluster.run(300);
    await s.settle(counting.increment("k"));
    await s.settle(reset);
    expect(await s.settle(counting.getNumber("k"))).toBe(501);
  }));

describe.each(["siblings", "lww"] as const)("in a %s bucket, an expire", (kind) => {
  test.each<[string, Step, number[]]>([
    ["set", set(2), [2]],
    ["delete", remove, []],
  ])("does not take a watch back behind a concurrent %s", (_, overwrite, values) =>
    runInBucket(kind, twoSites, async (s) => {
      const seen: (readonly number[])[] = [];
      const watch = (await s.via([1])).watch({ key: "k", changesOnly: true });
      const consume = async (): Promise<void> => {
        for await (const event of watch)
          if ("key" in event) seen.push(event.type === "put" ? event.values : []);
      };
      const consumed = consume();
      await s.cluster.run(1_000);
      const [, west] = await diverge(s, set(1), [overwrite], [expire(600_000)]);
      await s.settle(Promise.all([watch.return(), consumed]));
      expect(seen).toEqual([[1], values]);
      expect((await s.settle(west.get("k"))).values).toEqual(values);
    }),
  );

  test("replaces an earlier concurrent one, and leaves one value to modify", () =>
    runInBucket(kind, twoSites, async (s) => {
      const sides = await diverge(s, set(1), [expire(60_000)], [expire(600_000)]);
      for (const side of sides) expect(await s.settle(side.ttl("k"))).toBeGreaterThan(60_000);
      expect(await s.settle(modify(sides[0]))).toBe(2);
    }));
});
