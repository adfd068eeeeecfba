/** Tests how a simulated cluster commits new member addresses to the ring. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";

/** Reports `addresses`, in order of node ID, to every running node. */
function report(cluster, addresses) {
  const byId = new Map(addresses.map((address, i) => [i + 1, address]));
  for (const id of cluster.ids) cluster.reportAddresses(id, byId);
}

const addressesAt = (cluster, id) => cluster.ringOf(id).members.map(({ address }) => address);

test.each([1, 2, 3, 4])(
  "a swap takes one epoch despite a proposer crash (seed %i)",
  async (seed) => {
    const cluster = new SimCluster({ seed, nodes: 3 });
    await cluster.start();
    await cluster.run(2_000);
    const { epoch, owners } = cluster.ringOf(1);
    const addresses = ["n2:7400", "n1:7400", "new:7400"];
    report(cluster, addresses);
    await cluster.run(3 ** seed);
    cluster.crash(1);
    await cluster.run(5_000);
    await cluster.restart(1);
    await cluster.run(5_000);
    for (const id of cluster.ids) {
      expect(addressesAt(cluster, id)).toEqual(addresses);
      expect(cluster.ringOf(id)).toMatchObject({ epoch: epoch + 1, owners });
    }
  },
);

test("an address is committed once a majority is up and no other member has it", async () => {
  const cluster = new SimCluster({ seed: 5, nodes: 3 });
  await cluster.start();
  for (const id of [2, 3]) cluster.crash(id);
  report(cluster, ["new:7400", "n3:7400"]);
  await cluster.run(5_000);
  expect(addressesAt(cluster, 1)).toEqual(["n1:7400", "n2:7400", "n3:7400"]);
  await cluster.restart(2);
  await cluster.run(5_000);
  expect(addressesAt(cluster, 1)).toEqual(["new:7400", "n2:7400", "n3:7400"]);
  await cluster.restart(3);
  cluster.reportAddresses(3, new Map([[3, "other:7400"]]));
  await cluster.run(5_000);
  expect(addressesAt(cluster, 3)).toEqual(["new:7400", "n3:7400", "other:7400"]);
});
