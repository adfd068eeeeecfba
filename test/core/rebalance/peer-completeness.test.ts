/** Who holds all of a partition, in its own words: what moves and removals go by. */

import { expect, test } from "vitest";
import type { Message, ReplicaStatus } from "../../../src/core/messages.ts";
import { PeerCompleteness } from "../../../src/core/rebalance/peer-completeness.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { stubContext } from "../../support/node-context.ts";
import { memberOf } from "../../support/replica-cluster.ts";

/** Node 1 owns partition 0, is to own 1, and holds nothing of 2. */
function ringIn(epoch: number): Ring {
  const state = {
    clusterId: "5eed".repeat(8),
    generation: 1,
    epoch,
    n: 1,
    members: [memberOf(1), memberOf(2)],
    owners: [[1], [2], [2], [2]],
    moves: [{ partition: 1, to: [1] }],
    buckets: [],
    staged: [],
  };
  return new Ring(state, 1);
}

function filledAt(standing: ReplicaStatus) {
  const sent: Message[] = [];
  const world = { ring: ringIn(5), isHandedOver: false };
  const filled = new PeerCompleteness({
    ...stubContext(),
    self: 1,
    out: { send: (_to, message) => sent.push(message), store: () => {}, notice: () => {} },
    replicaState: { of: () => standing },
    ring: () => world.ring,
    isHandedOver: () => world.isHandedOver,
  });
  return { filled, sent, world };
}

function answerOf(standing: ReplicaStatus, isHandedOver = false): Message | undefined {
  const { filled, sent, world } = filledAt(standing);
  world.isHandedOver = isHandedOver;
  filled.receive(0, 2, { kind: "filled-ask", epoch: 5, partitions: [0, 1, 2, 99] });
  return sent[0];
}

test("a node says so of what it holds and has compared, not of what it still fills", () => {
  expect(answerOf("current")).toEqual({ kind: "filled", epoch: 5, partitions: [0, 1] });
  expect(answerOf("catching-up")).toEqual({ kind: "filled", epoch: 5, partitions: [0, 1] });
  expect(answerOf("rebuilding")).toEqual({ kind: "filled", epoch: 5, partitions: [] });
});

test("of what it does not hold it says so once nothing would be lost with it", () => {
  expect(answerOf("current", true)).toMatchObject({ partitions: [0, 1, 2] });
});

test("what another node said is believed for a moment", () => {
  const { filled } = filledAt("current");
  expect(filled.isComplete(0, 2, 2)).toBe(false);
  filled.receive(0, 2, { kind: "filled", epoch: 5, partitions: [2] });
  expect(filled.isComplete(2_999, 2, 2)).toBe(true);
  expect(filled.isComplete(2_999, 2, 3)).toBe(false);
  expect(filled.isComplete(3_000, 2, 2)).toBe(false);
});

test("and for the epoch in which it was said", () => {
  const { filled, world } = filledAt("current");
  filled.receive(0, 2, { kind: "filled", epoch: 4, partitions: [2] });
  expect(filled.isComplete(0, 2, 2)).toBe(false);
  filled.receive(0, 2, { kind: "filled", epoch: 5, partitions: [2] });
  world.ring = ringIn(6);
  expect(filled.isComplete(0, 2, 2)).toBe(false);
});
