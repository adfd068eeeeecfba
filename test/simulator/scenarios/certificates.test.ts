/** Tests how a simulated cluster records and revokes member certificates. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";

const certificateOf = (id: number) => ({ name: `db${id}`, keyHash: String(id).repeat(64) });

test("certificates survive a crash of every node", async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 5 });
  const bind = (id: number) => cluster.admin(id, "bind-certificate", certificateOf(id));
  await cluster.start();
  for (const id of cluster.ids) await bind(id);
  cluster.crash(5, 0);
  await cluster.admin(1, "remove", { node: 5 });
  await cluster.admin(1, "leave", { node: 4 });
  await cluster.run(10_000);
  for (const id of [1, 2, 3, 4]) cluster.crash(id, 0);
  for (const id of [1, 2, 3]) {
    await cluster.restart(id);
    expect(cluster.ringOf(id).members.map(({ certificate }) => certificate)).toEqual([
      ...[1, 2, 3, 4].map(certificateOf),
      { ...certificateOf(5), isRevoked: true },
    ]);
  }
});
