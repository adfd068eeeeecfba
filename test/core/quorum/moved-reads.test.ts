/** Tests sloppy reads whose coordinator installs a new ring while it waits for replies. */
import { expect, test } from "vitest";
import { keyNamed, QuorumCluster, quorumRingOf } from "./quorum-cluster.ts";

/** Node 4 reads stored keys, and the replies of the owners 1, 2 and 3 are held. */
function startReads(names: readonly string[]): QuorumCluster {
  const cluster = new QuorumCluster({ nodes: 6, future: [4, 5, 6] });
  const keys = names.map(keyNamed);
  cluster.request(1, ...keys.map((key, i) => cluster.put(key, names[i], { w: 3 })));
  cluster.results.length = 0;
  for (const owner of [1, 2, 3]) cluster.link(owner, 4, "held");
  cluster.request(4, ...keys.map((key) => cluster.get(key)));
  cluster.run(100);
  expect(cluster.results).toEqual([]);
  return cluster;
}

const valuesOf = ({ results }: QuorumCluster) =>
  results.map((one) => one.kind === "found" && !one.degraded && `${Buffer.concat(one.values)}`);

test.each([[["a"]], [["a", "b", "c"]]])("a former owner's reply restarts the read: %j", (names) => {
  const cluster = startReads(names);
  for (const [id, node] of cluster.nodes)
    node.ring = quorumRingOf({ nodes: 6, owners: [4, 5, 6] }, id);
  for (const owner of [1, 2, 3]) cluster.link(owner, 4, "open");
  cluster.run(100);
  expect(valuesOf(cluster).sort()).toEqual(names);
});

test.each([
  ["only the pending owners change", [1, 2, 3], []],
  ["the remaining owners can form its quorum", [1, 2, 4], []],
  ["the new owners are down", [4, 5, 6], [5, 6]],
])("a read keeps its requests if %s", (_, owners, down) => {
  const cluster = startReads(["a"]);
  cluster.node(4).ring = quorumRingOf({ nodes: 6, owners }, 4);
  for (const node of down) cluster.down(node);
  cluster.log.length = 0;
  cluster.run(100);
  expect(cluster.log).toEqual([]);
  for (const owner of [1, 2, 3]) cluster.link(owner, 4, "open");
  cluster.drain();
  expect(valuesOf(cluster)).toEqual(["a"]);
});
