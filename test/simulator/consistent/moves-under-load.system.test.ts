/** Without a fault, no call fails and every consistent key stays linearizable while owners change. */
import { expect, test } from "vitest";
import { isLongRun, longOnly } from "../../support/test-size.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { healthyNetwork } from "../harness/network.ts";
import { join, leave, problemsDuring, waitUntilStable } from "./owner-changes.ts";
import { increment, Scenario } from "./scenario.ts";

interface Case {
  readonly name: string;
  /** The data centre of each node. The first is the bucket's home. */
  readonly dcs: string;
  readonly n: number;
  change(cluster: SimCluster): Promise<void>;
}

const cases: readonly Case[] = [
  { name: "3 nodes grow to 5", dcs: "aaa", n: 3, change: (cluster) => join(cluster, "a", "a") },
  { name: "2 nodes shrink to 1", dcs: "aa", n: 3, change: (cluster) => leave(cluster, 1) },
  { name: "a data centre is added", dcs: "bb", n: 2, change: (cluster) => join(cluster, "a", "a") },
  ...longOnly<Case>(
    { name: "1 node grows to 2", dcs: "a", n: 3, change: (cluster) => join(cluster, "a") },
    {
      name: "2 nodes join with n = 1",
      dcs: "aa",
      n: 1,
      change: (cluster) => join(cluster, "a", "a"),
    },
    {
      name: "the home leaves and returns",
      dcs: "ab",
      n: 3,
      change: (cluster) => leave(cluster, 1).then(() => join(cluster, "a")),
    },
    {
      name: "a data centre that sorts first replaces the substitute of the home",
      dcs: "cb",
      n: 1,
      change: (cluster) => leave(cluster, 1).then(() => join(cluster, "a")),
    },
    { name: "3 nodes shrink to 2", dcs: "aaa", n: 3, change: (cluster) => leave(cluster, 1) },
    { name: "1 node grows to 3", dcs: "a", n: 3, change: (cluster) => join(cluster, "a", "a") },
    { name: "a node joins with n = 2", dcs: "aa", n: 2, change: (cluster) => join(cluster, "a") },
    {
      name: "4 nodes shrink to 3 with n = 4",
      dcs: "aaaa",
      n: 4,
      change: (cluster) => leave(cluster, 2),
    },
    { name: "a node leaves with n = 1", dcs: "aaa", n: 1, change: (cluster) => leave(cluster, 1) },
    { name: "the home leaves", dcs: "aabb", n: 2, change: (cluster) => leave(cluster, 1, 2) },
  ),
];

test.each(cases)("no call fails while $name", async ({ dcs, n, change }) => {
  const quorum = Math.min(2, n);
  const dcOf = (id: number): string => dcs[id - 1]!;
  // Slow disks make the nodes install a ring at different times.
  const options = { nodes: dcs.length, n, r: quorum, w: quorum, dcOf, diskMsMax: 20 };
  const scenario = await Scenario.start(options);
  expect(await problemsDuring(scenario, () => change(scenario.cluster))).toEqual([]);
});

/** Node 1 and each of `homes` has created a bucket in its data centre. */
const distantCases = [
  {
    name: "a bucket moves to a data centre that serves another",
    dcs: "abb",
    homes: [2],
    leaving: [1],
  },
  ...longOnly(
    {
      name: "two data centres move their buckets to a third",
      dcs: "bca",
      homes: [2],
      leaving: [1, 2],
    },
    { name: "the leader of that data centre leaves too", dcs: "abbb", homes: [2], leaving: [2, 1] },
    { name: "the third serves a bucket too", dcs: "bca", homes: [2, 3], leaving: [1, 2] },
  ),
].flatMap((one) => [1, ...longOnly(2)].map((seed) => ({ seed, ...one })));

test.each(distantCases)("no call fails over slow links: $name, seed $seed", async (one) => {
  const { seed, dcs, homes, leaving } = one;
  const scenario = await Scenario.start({ seed, nodes: dcs.length, dcOf: (id) => dcs[id - 1]! });
  const { cluster } = scenario;
  for (const node of homes)
    await cluster.admin(node, "bucket-create", { name: `leases${node}`, consistent: true });
  cluster.network.crossDcConditions = { ...healthyNetwork, delayMsMin: 60, delayMsMax: 70 };
  expect(await problemsDuring(scenario, () => leave(cluster, ...leaving))).toEqual([]);
});

test.runIf(isLongRun)(
  "the transactions of two data centres that share a quorum get similar shares",
  async () => {
    const scenario = await Scenario.start({ dcOf: (id) => (id === 1 ? "a" : "b") });
    const { cluster, recorder } = scenario;
    await cluster.admin(2, "bucket-create", { name: "leases", consistent: true });
    await waitUntilStable(cluster);
    cluster.network.crossDcConditions = { ...healthyNetwork, delayMsMin: 70, delayMsMax: 100 };
    // The move cannot complete without its sync.
    scenario.drop((_from, _to, { kind }) => /^(transfer|tree)-/.test(kind));
    await cluster.admin(2, "leave", { node: 1 });
    const endAt = cluster.timeline.now + 30_000;
    const repeat = async (call: () => Promise<unknown>) => {
      let count = 0;
      for (; cluster.timeline.now < endAt; count++) await call().then(() => cluster.pause(100));
      return count;
    };
    const load = async (node: number, bucket: string) => {
      const names = [0, 1, 2, 3].map((at) => scenario.keyIn(at).replace("locks", bucket));
      const [transactions] = await Promise.all([
        repeat(() => recorder.transact(node, names, increment, 5_000)),
        ...Array.from({ length: 8 }, (_, i) =>
          repeat(() => recorder.send(node, `${bucket}/x${10 + i}`, increment, 5_000)),
        ),
      ]);
      return transactions;
    };
    const counts = await scenario.settle(Promise.all([load(1, "locks"), load(2, "leases")]));
    expect(cluster.isStable).toBe(false);
    expect(recorder.failures).toEqual([]);
    expect(Math.max(...counts) / Math.min(...counts)).toBeLessThan(1.25);
  },
);

test("after a change of owners, the leaders of two data centres keep their terms", async () => {
  const scenario = await Scenario.start({ dcOf: (id) => (id === 1 ? "a" : "b") });
  const { cluster } = scenario;
  await cluster.admin(2, "bucket-create", { name: "leases", consistent: true });
  await leave(cluster, 3);
  // A further epoch erases the removal from the ring, and ends all terms. The limit keeps the load
  // within the 10 s in which former owners get claims.
  const isErased = () => cluster.ring.recentRemovals === undefined && cluster.isStable;
  expect(await cluster.pollUntil(isErased, 4_000)).toBe(true);
  let elections = 0;
  const problems = await problemsDuring(scenario, async () => {
    cluster.onEffect = (_, effect) => {
      if (effect.kind === "notice" && effect.notice.kind === "elected") elections += 1;
    };
    await cluster.run(2_000);
  });
  expect({ problems, elections }).toEqual({ problems: [], elections: 0 });
});
