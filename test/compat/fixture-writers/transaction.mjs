/** Writes the directories that a kill during a transaction leaves. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { waitForConvergence } from "../build.mjs";
import { copyAtEachSync, copyDirectory, startFixtureNode, withClient } from "./nodes.mjs";

/**
 * Copies the cluster at each fsync of a transaction. Keeps the last copy that the release rolls back,
 * and the first that it commits. From protocol 6, a cluster of one node commits in one fsync, so
 * the fixture has two nodes. Earlier fixtures are the directory of a single node.
 */
export async function writeInterruptedTransaction(library, _build, protocol) {
  const hasTwoNodes = protocol >= 6;
  const withCluster = async (name, use) => {
    const start = (id, membership) =>
      startFixtureNode(library, name, id, { n: 1, partitions: 4, ...membership });
    const nodes = [await start(1)];
    if (hasTwoNodes) nodes.push(await start(2, { join: [nodes[0].address] }));
    const result = await withClient(library, nodes[0], use);
    for (const node of nodes) await node.close();
    return result;
  };
  const copies = await withCluster("copies/source", async (client) => {
    await waitForConvergence(client);
    await client.createBucket("accounts", { consistent: true });
    const accounts = client.bucket("accounts");
    for (const key of ["a", "b", "c"]) await accounts.set(key, "10");
    return copyAtEachSync("copies/source", () =>
      accounts.atomic([
        { type: "increment", key: "a", by: -3 },
        { type: "increment", key: "b", by: 3 },
        { type: "delete", key: "c" },
        { type: "set", key: "d", value: "new" },
      ]),
    );
  });
  const values = [];
  for (const copy of copies) {
    copyDirectory(copy, `${copy}-read`);
    values.push(
      await withCluster(`${copy}-read`, (client) => client.bucket("accounts").getNumber("a")),
    );
  }
  const committed = values.indexOf(7);
  assert.equal(values[committed - 1], 10);
  const suffix = hasTwoNodes ? "" : "/node-1";
  copyDirectory(copies[committed - 1] + suffix, "transaction-locked");
  copyDirectory(copies[committed] + suffix, "transaction-committed");
  rmSync("copies", { recursive: true });
}
