/** Writes patched objects, which release 0.6.0 added. */
import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { clockVariables, waitForConvergence } from "../build.mjs";
import { copyDirectory, dayMs, startFixtureNode, withClient } from "./nodes.mjs";

/**
 * Patches objects on two nodes. The nodes then run one at a time, so that the keys under
 * `concurrent/` hold patches that no release has merged.
 */
export async function writePatches(library, build) {
  const start = (id, membership) =>
    startFixtureNode(library, "patches", id, { n: 2, r: 1, w: 1, partitions: 4, ...membership });
  const withJsonClient = (node, use) => withClient(library, node, use, { valueEncoding: "json" });
  const first = await start(1);
  const second = await start(2, { join: [first.address] });
  await withJsonClient(first, async (client) => {
    await waitForConvergence(client);
    await client.createBucket("consistent", { consistent: true });
    for (const bucket of [client, client.bucket("consistent")]) await writeInOrder(bucket);
    for (const name of ["fields", "same-field", "removal", "set", "delete"])
      await client.patch(`concurrent/${name}`, { book: 1, pen: 1 });
    await client.set("concurrent/over-set", { book: 1, pen: 1 });
    await waitForConvergence(client);
  });
  await second.close();
  await withJsonClient(first, async (client) => {
    await client.patch("concurrent/fields", { lamp: 1, book: null });
    await client.patch("concurrent/same-field", { pen: "earlier" });
    await client.patch("concurrent/removal", { book: null, pen: null });
    await client.set("concurrent/set", { mug: 1 });
    await client.delete("concurrent/delete");
    await client.patch("concurrent/over-set", { book: null });
  });
  await first.close();
  const alone = await start(2);
  await withJsonClient(alone, async (client) => {
    for (const name of ["fields", "same-field", "removal", "set", "delete", "over-set"])
      await client.patch(`concurrent/${name}`, { pen: 2 });
  });
  await alone.close();

  // The second fixture has the siblings that the release's own merge leaves.
  copyDirectory("patches", "patches-unmerged");
  const nodes = [await start(1), await start(2)];
  await withJsonClient(nodes[0], async (client) => {
    await waitForConvergence(client);
    const values = {};
    for await (const [key, found] of client.scan({ prefix: "concurrent/", keyEncoding: "utf8" }))
      values[key.slice("concurrent/".length)] = found.values;
    assert.deepEqual(values, {
      fields: [{ lamp: 1, pen: 2 }],
      "same-field": [{ book: 1, pen: 2 }],
      removal: [{ pen: 2 }],
      set: [{ mug: 1, pen: 2 }],
      delete: [{ pen: 2 }],
      "over-set": [{ pen: 2 }],
    });
  });
  await build.output(["-e", nodes[0].address, "backup", "create", "patches.backup"], {
    env: clockVariables(Date.now()),
  });
  for (const node of nodes) await node.close();
  renameSync("patches", "patches-merged");
}

async function writeInOrder(bucket) {
  await bucket.patch("created", { pen: 1, nested: { list: [1, null] }, 'quote " é': true });
  await bucket.patch("created", { pen: 2 });
  await bucket.patch("removal", { book: 1, pen: 1 });
  await bucket.patch("removal", { book: null });
  await bucket.set("over-set", { book: 1, pen: 1, mug: 1 });
  await bucket.patch("over-set", { book: null, pen: 2, lamp: 1 });
  await bucket.patch("emptied", { book: 1 });
  await bucket.patch("emptied", { book: null });
  await bucket.patch("ttl", { book: 1 }, { ttlMs: dayMs });
  await bucket.patch("ttl", { pen: 1 });
}
