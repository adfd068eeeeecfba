/** A delayed ring message never moves a node back to an older epoch. */
import { expect, test } from "vitest";
import { decodeRing } from "../../../src/core/protocol/ring.ts";
import { ConsensusCluster } from "../../support/consensus-cluster.ts";
import { setWeight } from "../../support/ring-changes.ts";

const seed = Number(process.env["SEED"] ?? 1);

test("a ring of an earlier epoch is neither installed nor saved", () => {
  const council = new ConsensusCluster({ seed, members: 3 });
  council.run(20);
  const seat = council.nodes.get(2)!;
  const earlier = seat.state;
  council.propose(1, (state) => setWeight(state, 1, 2));
  council.run(1_000);
  expect(seat.state.epoch).toBe(2);
  // Isolate the node so that peers cannot resend the newer ring.
  council.isCut = () => true;
  council.receive(2, 1, { kind: "ring", state: earlier });
  council.run(1_000);
  expect(seat.state.epoch).toBe(2);
  expect(decodeRing(seat.meta.get("ring")!)?.epoch).toBe(2);
});
