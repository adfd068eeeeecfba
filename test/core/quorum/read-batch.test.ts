/** Tests how reads are grouped by replica, batched and answered. */
import { expect, test } from "vitest";
import type { Effect } from "../../../src/core/events.ts";
import type { MessageOf } from "../../../src/core/messages.ts";
import { ReadBatcher } from "../../../src/core/quorum/read-batcher.ts";
import { keyNamed, QuorumCluster } from "./quorum-cluster.ts";

function readOf(request: number, overrides: Partial<MessageOf<"read">> = {}): MessageOf<"read"> {
  return {
    kind: "read",
    request,
    key: keyNamed("cart"),
    full: false,
    deadlineMs: 1_000,
    ...overrides,
  };
}

test("simultaneous reads query one peer, and the peers share the load over time", () => {
  const cluster = new QuorumCluster();
  let roundsOnNode2 = 0;
  for (let round = 0; round < 100; round++) {
    for (let i = 0; i < 5; i++) cluster.request(1, cluster.get(keyNamed(`${round} ${i}`)));
    const asked = new Set(cluster.log.splice(0).filter((line) => line.endsWith("read digest")));
    expect(asked.size).toBe(1);
    if (asked.has("n1 > n2 read digest")) roundsOnNode2 += 1;
    cluster.run(10);
  }
  expect(Math.abs(roundsOnNode2 - 50)).toBeLessThan(15);
});

test("a turn's reads are sent in batches of up to 256 per node", () => {
  const effects: Effect[] = [];
  const batcher = new ReadBatcher((effect) => effects.push(effect));
  const reads = Array.from({ length: 300 }, (_, i) => readOf(i));
  for (const read of reads) batcher.add(2, read);
  batcher.add(3, readOf(0));
  batcher.flush();
  expect(effects).toMatchObject([
    { kind: "schedule-flush" },
    { to: 2, message: { reads: reads.slice(0, 256) } },
    { to: 2, message: { reads: reads.slice(256) } },
    { to: 3, message: readOf(0) },
  ]);
});

test("a replica sends digests together and versions separately", () => {
  const cluster = new QuorumCluster();
  cluster.link(2, 1, "held");
  const reads = [readOf(1), readOf(2, { full: true }), readOf(3)];
  cluster.node(2).replica.receive(cluster.now, 1, { kind: "read-batch", reads });
  cluster.drain();
  expect(cluster.log).toEqual(["n2 > n1 has nothing (held)", "n2 > n1 read-batch-reply (held)"]);
});

test("each read of a batch keeps its own deadline", () => {
  const cluster = new QuorumCluster();
  const reads = [readOf(1), readOf(2, { deadlineMs: 10 })];
  cluster.node(2).replica.receive(cluster.now, 1, { kind: "read-batch", reads });
  cluster.now += 20;
  cluster.drain();
  expect(cluster.log).toEqual(["n2 > n1 has digest"]);
  expect(cluster.lastRequest).toBe(1);
});
