/** Row buckets while the members install the ring of protocol 7 at different times. */
import { expect, test } from "vitest";
import { SimCluster } from "../harness/cluster.ts";
import { ClientNetwork } from "./client-network.ts";

test("a member that has yet to switch stores no forwarded row under a whole-key token", async () => {
  const cluster = new SimCluster({
    seed: 1,
    nodes: 3,
    partitions: 8,
    n: 1,
    r: 1,
    w: 1,
    protocol: 6,
  });
  const network = new ClientNetwork(cluster, 1);
  await cluster.start();
  await network.run(async () => {
    const client = await network.connect({ routing: "any" }, [1]);
    const bucket = client.bucket("chat@rows", { valueEncoding: "utf8" });
    await expect(network.settle(bucket.get("a/1"))).rejects.toMatchObject({
      code: "PROTOCOL_UNSUPPORTED",
    });

    let forwardCount = 0;
    cluster.intercept = (_from, to, { kind }) => {
      if (to === 3 && kind === "forward") forwardCount += 1;
      return to === 3 && kind === "ring";
    };
    cluster.allowProtocolSwitch();
    await cluster.run(10_000);
    expect([1, 3].map((id) => cluster.ringOf(id).protocol)).toEqual([7, 6]);
    const keys = Array.from({ length: 24 }, (_, n) => `room:${n}/1`);
    const writes = Promise.allSettled(keys.map((key) => bucket.increment(key)));
    await cluster.run(100);
    expect(forwardCount).toBeGreaterThan(0);
    cluster.intercept = () => false;
    // Node 3 holds a forwarded write for 1 s, so the write times out if the ring arrives later.
    const results = await network.settle(writes);
    const written = keys.filter((_, at) => results[at].status === "fulfilled");
    expect(written).not.toEqual([]);
    await cluster.switchProtocol();
    const found = await network.settle(Promise.all(written.map((key) => bucket.getNumber(key))));
    expect(found).toEqual(written.map(() => 1));
  });
});
