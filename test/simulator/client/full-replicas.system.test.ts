/** Sloppy reads and sets while some owners or fallback nodes have full disks. */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/core/base/key.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { fill } from "../consistent/scenario.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

const options = { nodes: 6 };
const states = ["healthy", "full", "down"];
/** Every combination that has a full owner, and another that could take hints. */
const ownerStates = states
  .flatMap((a) => states.flatMap((b) => states.map((c) => [a, b, c])))
  .filter((all) => all.includes("full") && all.some((state) => state !== "full"));

function firstFallbackOf(s: BucketScenario): number {
  const ring = new Ring(s.cluster.ring, 1);
  const nodes = ring.preferenceList(ring.partitionOf(keyOf(s.kind, Buffer.from("k"))));
  return nodes.find((node) => !s.ownersOf("k").includes(node));
}

async function expectSetsToBeRead(s: BucketScenario, r: number): Promise<void> {
  const buckets = [];
  for (const node of s.cluster.live) buckets.push(await s.via([node]));
  for (const [value, writer] of buckets.entries()) {
    await s.settle(writer.set("k", value, { r }));
    await s.cluster.run(100);
    for (const reader of buckets)
      expect((await s.settle(reader.get("k", { r }))).values).toEqual([value]);
  }
}

test.each(ownerStates)("every node reads the last set if the owners are %s, %s and %s", (...all) =>
  runInBucket("siblings", options, async (s) => {
    await s.settle((await s.via([1])).set("k", -1, { w: 3 }));
    for (const [i, owner] of s.ownersOf("k").entries()) {
      if (all[i] === "full") await fill(s, owner);
      if (all[i] === "down") s.cluster.crash(owner);
    }
    await s.cluster.run(15_000);
    for (const r of [2, 1]) await expectSetsToBeRead(s, r);
    await fill(s, firstFallbackOf(s));
    for (const r of [2, 1]) await expectSetsToBeRead(s, r);
  }),
);

test("a read succeeds with a full replica while the node in its place does not reply", () =>
  runInBucket("siblings", {}, async (s) => {
    const [first, , third] = s.ownersOf("k");
    const bucket = await s.via([first]);
    await s.settle(bucket.set("k", 1, { w: 3 }));
    await fill(s, first);
    s.cluster.freeze(third);
    const startedAt = s.cluster.timeline.now;
    expect((await s.settle(bucket.get("k"))).values).toEqual([1]);
    expect(s.cluster.timeline.now - startedAt).toBeLessThan(1_000);
  }));

test("on protocol 4, a set fails if its full owners form a read quorum", () =>
  runInBucket("siblings", { ...options, protocol: 4 }, async (s) => {
    const [first, second, third] = s.ownersOf("k");
    for (const owner of [first, second]) await fill(s, owner);
    s.cluster.crash(third);
    await s.cluster.run(15_000);
    const bucket = await s.via([firstFallbackOf(s)]);
    await expect(s.settle(bucket.set("k", 1))).rejects.toMatchObject({ code: "DISK_FULL" });
  }));
