/**
 * Tests the upgrade of a simulated cluster to protocol version 2. Also tests puts with several
 * siblings, which require that version.
 */
import { expect, test } from "vitest";
import { keyOf } from "../../src/core/base/key.ts";
import { SimCluster } from "./cluster.ts";

const request = { key: keyOf("", Buffer.from("k")), strict: false, deadlineMs: 2_000 };

function putSiblings(expiresAt, retried = false) {
  const olderSiblings = ["a", "b"].map((text) => ({ value: Buffer.from(text), expiresAt }));
  const operation = { at: 1_700_000_000_000, nonce: 0xffffffff, retried };
  return { ...request, kind: "put", value: Buffer.from("c"), olderSiblings, operation, w: 1 };
}

test("the cluster protocol rises only after a member that was down has reported", async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, protocol: 1 });
  await cluster.prepare();
  for (const id of [1, 2]) await cluster.restart(id);
  await cluster.run(30_000);
  expect(await cluster.admin(1, "status", {})).toMatchObject({
    clusterProtocol: 1,
    nodes: [{ protocol: 2 }, { protocol: 2 }, { protocol: null, version: null }],
  });
  expect(await cluster.runRequest(1, putSiblings(0))).toMatchObject({
    code: "NOT_READY",
    applied: "no",
  });

  await cluster.restart(3);
  await cluster.run(10_000);
  for (const id of cluster.ids) cluster.crash(id, 0);
  for (const id of cluster.ids) {
    await cluster.restart(id);
    expect(cluster.ringOf(id).protocol).toBe(2);
  }
  await cluster.run(3_000);
  await expect(cluster.join(1, { protocol: undefined })).rejects.toThrow("PROTOCOL_UNSUPPORTED");
});

test("a sibling set sent to every node at once is stored once", async () => {
  const cluster = new SimCluster({ seed: 2, nodes: 5 });
  await cluster.start();
  const expiresAt = Math.floor(cluster.timeline.now) + 60_000;
  const attempts = cluster.ids.map((id) => cluster.request(id, putSiblings(expiresAt, id > 1)));
  await cluster.run(5_000);
  for (const attempt of attempts) expect(await attempt).toMatchObject({ kind: "stored" });
  const { values, expiries } = await cluster.runRequest(1, { ...request, kind: "get", r: 3 });
  expect(values.map((value) => Buffer.from(value).toString())).toEqual(["a", "b", "c"]);
  expect(expiries).toEqual([expiresAt, expiresAt, 0]);
});
