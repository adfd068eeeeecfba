/**
 * Tests the upgrade of a simulated cluster to a newer protocol version. Also tests puts with several
 * siblings, which require version 2.
 */
import { expect, test } from "vitest";
import { keyOf } from "../../../src/core/base/key.ts";
import { SimCluster } from "../harness/cluster.ts";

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
    nodes: [{ protocol: 6 }, { protocol: 6 }, { protocol: null, version: null }],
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
    expect(cluster.ringOf(id).protocol).toBe(6);
  }
  await cluster.run(3_000);
  for (const protocol of [undefined, 2, 3, 4, 5])
    await expect(cluster.join(1, { protocol })).rejects.toThrow("PROTOCOL_UNSUPPORTED");
});

test.each([1, 2])(
  "a node of protocol %i writes blob files only after the switch",
  async (protocol) => {
    const cluster = new SimCluster({ seed: 3, nodes: 3, protocol, memtableBytes: 64 << 10 });
    await cluster.prepare();
    const blobFiles = () =>
      cluster
        .diskOf(1)
        .files()
        .filter((path) => path.endsWith(".blob"));
    let nonce = 0;
    const putLargeValues = async (prefix) => {
      for (let i = 0; i < 24; i++) {
        const key = keyOf("", Buffer.from(`${prefix}${i}`));
        const operation = { at: Math.floor(cluster.timeline.now), nonce: ++nonce, retried: false };
        const put = { ...request, kind: "put", key, value: Buffer.alloc(4096, i), operation, w: 2 };
        expect(await cluster.runRequest(1, put)).toMatchObject({ kind: "stored" });
      }
      await cluster.run(1_000);
    };
    for (const id of [1, 2]) await cluster.restart(id);
    await cluster.run(10_000);
    await putLargeValues("before");
    expect(blobFiles()).toEqual([]);

    await cluster.restart(3);
    await cluster.run(10_000);
    expect(cluster.ringOf(1).protocol).toBe(6);
    await putLargeValues("after");
    expect(blobFiles()).not.toEqual([]);

    cluster.crash(1, 0);
    await cluster.restart(1);
    await cluster.run(5_000);
    const afterRestart = blobFiles();
    await putLargeValues("restarted");
    expect(blobFiles().filter((path) => !afterRestart.includes(path))).not.toEqual([]);
  },
);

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
