/** Tests that a delayed ring message never moves a node back to an older epoch. */
import { expect, test } from "vitest";
import { ConsensusCluster, storedRingOf } from "../harness/consensus-cluster.ts";
import { setWeight } from "../harness/rings.ts";

test("a ring of an earlier epoch is neither installed nor saved", () => {
  const cluster = new ConsensusCluster({ members: 3 });
  const member = cluster.node(2);
  const earlier = member.state;
  cluster.propose(1, (state) => setWeight(state, 1, 2));
  cluster.run(1_000);
  expect(member.state.epoch).toBe(2);
  // Isolate the node so that peers cannot resend the newer ring.
  cluster.isCut = () => true;
  cluster.receive(2, 1, { kind: "ring", state: earlier });
  cluster.run(1_000);
  expect(member.state.epoch).toBe(2);
  expect(storedRingOf(member).epoch).toBe(2);
});
