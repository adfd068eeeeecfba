/** Removes running nodes during a network partition, while clients use both of its sides. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { scaled } from "../../support/timeouts.mjs";
import { waitFor } from "../../support/wait-for.mjs";
import { log } from "../campaign.mjs";

/** Long enough for the nodes to detect a partition, and for any move that can finish. */
const holdMs = 6_000;

/**
 * Cuts two owners of a partition off from the other three nodes, and tries to remove both.
 * `bucketAt(node)` returns the consistent bucket of a client that uses that node.
 */
export async function removeMajority(cluster, bucketAt) {
  const { owners, members } = JSON.parse(await cluster.kvctl("ring", "--json"));
  const addressOf = (id) => members.find((member) => member.id === id).address;
  const [first, second, third] = owners[0].map((id) =>
    cluster.nodes.find(({ address }) => address === addressOf(id)),
  );
  const heal = cluster.cutOff([first, second]);
  await sleep(holdMs);
  const removals = [];
  for (const node of [first, second]) {
    removals.push(await cluster.kvctlAt(third, "remove", node.address));
    await sleep(holdMs);
  }
  const doubleWins = await countDoubleWins([bucketAt(second), bucketAt(third)]);
  heal();
  await retire(cluster, first);
  assert.equal(doubleWins, 0, "ifAbsent won on both sides");
  assert.equal(removals[0].code, 0, removals[0].stderr);
  assert.match(removals[1].stderr, /REMOVAL_UNSAFE/);
}

/** Cuts one node off, and heals the cut only after its partitions have moved. */
export async function removeMinority(cluster) {
  const [node, other] = cluster.nodes;
  const heal = cluster.cutOff([node]);
  const removal = await cluster.kvctlAt(other, "remove", node.address);
  assert.equal(removal.code, 0, removal.stderr);
  const hasMoved = async () =>
    JSON.parse((await cluster.kvctlAt(other, "status", "--json")).stdout).transfers === 0;
  await waitFor("the removal to finish", hasMoved, { timeoutMs: scaled(60_000), intervalMs: 500 });
  await sleep(holdMs);
  heal();
  await retire(cluster, node);
}

/** Each side tries to take the same names, which cover every partition. */
async function countDoubleWins(buckets) {
  const take = (bucket, name) =>
    bucket.set(name, "taken", { ifAbsent: true }).then(Boolean, () => false);
  const wins = await Promise.all(
    Array.from({ length: 100 }, (_, i) =>
      Promise.all(buckets.map((bucket) => take(bucket, `contested-${i}`))),
    ),
  );
  const [left, right] = [0, 1].map((side) => wins.filter((pair) => pair[side]).length);
  log(`  of 100 names, the smaller side took ${left}, and the larger side ${right}`);
  return wins.filter((pair) => pair.every(Boolean)).length;
}

async function retire(cluster, node) {
  await waitFor("the removed node to exit", () => node.process.child.exitCode !== null);
  await cluster.stop(node, "SIGKILL");
  cluster.nodes = cluster.nodes.filter((other) => other !== node);
  await cluster.waitUntilHealthy();
}
