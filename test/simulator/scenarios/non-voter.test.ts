/** A member that owns no partition has no vote, as while it joins. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";

/** Two of the four nodes own the two partitions. */
async function start() {
  const cluster = new SimCluster({ seed: 1, nodes: 4, n: 1, r: 1, w: 1, partitions: 2 });
  await cluster.start();
  const voters = cluster.ring.owners.flat();
  return { cluster, voters, other: cluster.ids.find((id) => !voters.includes(id))! };
}

test("a node without a vote changes buckets and members through a voter", async () => {
  const { cluster, voters, other } = await start();
  await cluster.admin(other, "bucket-create", { name: "names", consistent: true });
  expect(cluster.ringOf(other).buckets).toMatchObject([{ name: "names", consistency: {} }]);
  await expect(cluster.admin(other, "bucket-create", { name: "names", w: 1 })).rejects.toThrow(
    "BUCKET_EXISTS",
  );
  await cluster.admin(other, "weight", { node: voters[0], weight: 2 });
  expect(cluster.ring.members.find(({ id }) => id === voters[0])?.weight).toBe(2);
  const audits = cluster.notices.filter(({ notice }) => notice.kind === "audit");
  expect(audits.map(({ node }) => node)).toEqual([other, other, other]);
});

test("the outcome is unknown if the voter does not answer", async () => {
  const { cluster, voters, other } = await start();
  for (const voter of voters) cluster.freeze(voter);
  const command = { name: "bucket-create", arguments: '{"name":"names"}', deadlineMs: 1_000 };
  expect(await cluster.runRequest(other, { kind: "admin", ...command })).toMatchObject({
    code: "QUORUM_UNAVAILABLE",
    applied: "maybe",
  });
});
