/** Writes the receipts of consistent writes, which release 0.6.0 added. */
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { copyDirectory, startFixtureNode, withClient } from "./nodes.mjs";

/** Saves each request that has an `Idempotency-Key` in receipts.json, with its response. */
export async function writeReceipts(library) {
  const node = await startFixtureNode(library, "running", 1, { n: 1, partitions: 4 });
  await withClient(library, node, async (client) => {
    await client.createBucket("orders", { consistent: true });
    const orders = client.bucket("orders");
    await orders.set("name", "first");
    for (const by of [50, -8]) await orders.increment("sequence", by);
    await orders.set("deleted", "value");
    await orders.delete("deleted");
  });
  const operations = [
    { type: "increment", key: "stock", by: -1 },
    { type: "set", key: "order", value: "paid" },
  ];
  const exchanges = [];
  for (const [key, status, method, path, body, condition] of [
    ["increment", 200, "POST", "/v1/kv/sales?bucket=orders", { increment: 5 }],
    ["transaction", 200, "POST", "/v1/atomic?bucket=orders&valueEncoding=utf8", { operations }],
    ["false condition", 412, "PUT", "/v1/kv/name?bucket=orders", 2, { "If-None-Match": "*" }],
  ]) {
    const headers = { "Content-Type": "application/json", "Idempotency-Key": key, ...condition };
    const request = { method, headers, body: JSON.stringify(body) };
    const response = await fetch(`http://${node.address}${path}`, request);
    assert.equal(response.status, status);
    exchanges.push({ path, request, status, body: await response.json() });
  }
  const saved = { writtenAt: new Date(Date.now()).toISOString(), exchanges };
  writeFileSync("receipts.json", `${JSON.stringify(saved)}\n`);
  // Each consistent write is synced, so a copy of the idle directory is what a kill would leave.
  copyDirectory("running/node-1", "receipts");
  await node.close();
  rmSync("running", { recursive: true });
}
