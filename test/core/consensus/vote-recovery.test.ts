/** No epoch is decided twice after votes are lost or a ring is forced. */
import { describe, expect, test } from "vitest";
import type { Failed } from "../../../src/core/base/failure.ts";
import type { ProposedChange } from "../../../src/core/consensus/proposer.ts";
import { admitNode } from "../../../src/core/ring/membership-changes.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import { ConsensusCluster } from "../../support/consensus-cluster.ts";
import { setWeight } from "../../support/ring-changes.ts";

const seed = Number(process.env["SEED"] ?? 1);
const seeds = Number(process.env["SEEDS"] ?? 20);

const weightChange =
  (node: number, weight: number): ProposedChange =>
  (state) =>
    setWeight(state, node, weight);

function isDecided(outcome: RingState | Failed | undefined): outcome is RingState {
  return outcome !== undefined && !("kind" in outcome);
}

function force(council: ConsensusCluster, node: number, lost: readonly number[]) {
  const proposal: { outcome?: RingState | Failed } = {};
  council.nodes.get(node)!.epochs!.force(lost, (outcome) => {
    proposal.outcome = outcome;
  });
  return proposal;
}

/** Copies the node's disk. The returned function restarts the node from that copy. */
function snapshot(council: ConsensusCluster, node: number): () => void {
  const copy = new Map(council.nodes.get(node)!.meta);
  return () => {
    const { meta } = council.nodes.get(node)!;
    council.crash(node);
    meta.clear();
    for (const [name, bytes] of copy) meta.set(name, bytes);
    council.start(node);
  };
}

/** Nodes 1 and 3 decide an epoch while node 2 is isolated. Then node 1 crashes. */
function decideWithoutNode2(): {
  readonly council: ConsensusCluster;
  readonly rollBack: () => void;
} {
  const council = new ConsensusCluster({ seed, members: 3 });
  council.run(20);
  const rollBack = snapshot(council, 3);
  council.isCut = (from, to) =>
    from === 2 || to === 2 || (from === 1 && council.nodes.get(1)!.state.epoch > 1);
  const proposal = council.propose(1, weightChange(1, 2));
  for (let i = 0; i < 50 && proposal.outcome === undefined; i++) council.run(10);
  expect(isDecided(proposal.outcome)).toBe(true);
  council.crash(1);
  // Drop node 1's in-flight messages before the network heals.
  council.run(50);
  council.isCut = () => false;
  return { council, rollBack };
}

describe("a voter with a rolled-back disk", () => {
  test("allows a conflicting decision if it skips vote recovery", () => {
    const { council, rollBack } = decideWithoutNode2();
    rollBack();
    council.propose(2, weightChange(1, 9));
    council.run(3_000);
    expect(council.violations.join()).toMatch(/conflicting ring/);
  });

  test("abstains until all peers report their votes, which preserves the decision", () => {
    const { council, rollBack } = decideWithoutNode2();
    rollBack();
    council.nodes.get(3)!.epochs!.startVoteRecovery();
    const conflicting = council.propose(2, weightChange(1, 9), 3_000);
    council.run(4_000);
    expect(conflicting.outcome).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    // The node must still abstain after a restart that detects no new rollback.
    council.crash(3);
    council.start(3);
    council.run(2_000);
    expect(council.nodes.get(2)!.state.epoch).toBe(1);
    council.start(1);
    council.run(3_000);
    const later = council.propose(3, weightChange(2, 5));
    council.run(5_000);
    expect(isDecided(later.outcome)).toBe(true);
    expect(council.newest.members.map(({ weight }) => weight)).toEqual([2, 5, 1]);
    expect(council.violations).toEqual([]);
  });

  test("votes again in a two-node cluster as soon as its peer replies", () => {
    const council = new ConsensusCluster({ seed, members: 2 });
    council.run(20);
    const rollBack = snapshot(council, 2);
    council.propose(1, weightChange(1, 3));
    council.run(500);
    rollBack();
    council.nodes.get(2)!.epochs!.startVoteRecovery();
    council.run(3_000);
    const proposals = [1, 2].map((node) => council.propose(node, weightChange(node, 7)));
    council.run(5_000);
    for (const { outcome } of proposals) expect(isDecided(outcome)).toBe(true);
    expect(council.newest.members.map(({ weight }) => weight)).toEqual([7, 7]);
    expect(council.violations).toEqual([]);
  });

  test("is blocked by a second recovering voter until a ring is forced", () => {
    const council = new ConsensusCluster({ seed, members: 2, startsNewMembers: false });
    council.run(20);
    for (const node of [1, 2]) council.nodes.get(node)!.epochs!.startVoteRecovery();
    const stuck = council.propose(1, weightChange(1, 2), 5_000);
    council.run(6_000);
    expect(stuck.outcome).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    expect(isDecided(force(council, 1, []).outcome)).toBe(false);
    council.run(3_000);
    const proposal = council.propose(2, weightChange(1, 2), 5_000);
    council.run(5_000);
    expect(isDecided(proposal.outcome)).toBe(true);
    expect(council.violations).toEqual([]);
  });

  test("also recovers from a corrupt vote record", () => {
    const council = new ConsensusCluster({ seed, members: 2 });
    council.run(20);
    council.crash(2);
    council.nodes.get(2)!.meta.set("vote", new Uint8Array([9, 9]));
    council.start(2);
    const proposal = council.propose(1, weightChange(1, 2));
    council.run(4_000);
    expect(isDecided(proposal.outcome)).toBe(true);
    expect(council.violations).toEqual([]);
  });
});

describe("random detected disk rollbacks", () => {
  for (let i = 0; i < seeds; i++) {
    const runSeed = seed * 1_000 + i;
    test(`never decide an epoch twice (seed ${runSeed})`, () => {
      const council = new ConsensusCluster({
        seed: runSeed,
        members: 3,
        loss: 0.1,
        startsNewMembers: false,
      });
      const { random } = council;
      council.run(20);
      let copies = [1, 2, 3].map((node) => snapshot(council, node));
      for (let step = 0; step < 40; step++) {
        const node = 1 + random.below(3);
        if (random.below(3) > 0)
          council.propose(node, weightChange(1 + random.below(3), 1 + step), 900);
        if (random.below(6) === 0) copies = [1, 2, 3].map((other) => snapshot(council, other));
        if (random.below(8) === 0) {
          // Roll back only node 3: consensus cannot recover if a majority loses its votes.
          copies[2]!();
          council.nodes.get(3)!.epochs!.startVoteRecovery();
        }
        if (random.below(10) === 0) {
          council.crash(node);
          council.start(node);
        }
        council.run(20 + random.below(400));
      }
      expect(council.violations, `seed ${runSeed}`).toEqual([]);
      council.loss = 0;
      council.run(10_000);
      const last = council.propose(1, weightChange(1, 99), 10_000);
      council.run(12_000);
      expect(council.violations, `seed ${runSeed}`).toEqual([]);
      expect(isDecided(last.outcome), `seed ${runSeed}`).toBe(true);
    });
  }
});

describe("a forced ring", () => {
  test("restores a two-node cluster that permanently lost one node", () => {
    const council = new ConsensusCluster({ seed, members: 2, startsNewMembers: false });
    council.run(20);
    council.crash(2);
    const stuck = council.propose(1, weightChange(1, 2), 1_000);
    council.run(2_000);
    expect(stuck.outcome).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    const proposal = force(council, 1, [2]);
    council.run(100);
    expect(isDecided(proposal.outcome)).toBe(true);
    const { state } = council.nodes.get(1)!;
    expect(state).toMatchObject({ generation: 2, epoch: 1_000_002 });
    expect(state.owners.every((row) => row.length === 1 && row[0] === 1)).toBe(true);
    const newcomer = { address: "n2:7400", dc: "dc1", rack: "r1", weight: 1 };
    const joined = council.propose(1, (ring) => admitNode(ring, newcomer));
    council.run(500);
    expect(isDecided(joined.outcome)).toBe(true);
    expect(council.newest.members.map(({ id, state: role }) => [id, role])).toEqual([
      [1, "member"],
      [2, "left"],
      [3, "member"],
    ]);
    // The lost node returns and learns that it was removed.
    council.start(2);
    council.run(3_000);
    expect(council.nodes.get(2)!.state.generation).toBe(2);
    expect(council.violations).toEqual([]);
  });

  test("is adopted by the survivors and fences off a majority that is still running", () => {
    const council = new ConsensusCluster({ seed, members: 5 });
    council.run(20);
    const isDeclaredLost = (node: number): boolean => node <= 3;
    council.isCut = (from, to) => isDeclaredLost(from) !== isDeclaredLost(to);
    const proposal = force(council, 4, [1, 2, 3]);
    council.run(1_500);
    expect(isDecided(proposal.outcome)).toBe(true);
    expect(council.nodes.get(5)!.state.generation).toBe(2);
    // The majority decides seven epochs in the old generation. All will be discarded.
    for (let weight = 2; weight < 9; weight++) {
      council.propose(1, weightChange(1, weight));
      council.run(500);
    }
    expect(council.nodes.get(1)!.state).toMatchObject({ generation: 1, epoch: 8 });
    council.isCut = () => false;
    council.run(3_000);
    for (const seat of council.live) expect(seat.state).toEqual(council.newest);
    const late = council.propose(1, weightChange(4, 2), 2_000);
    const vote = council.propose(4, weightChange(4, 3), 2_000);
    council.run(3_000);
    expect(late.outcome).toMatchObject({ code: "NOT_READY" });
    expect(isDecided(vote.outcome)).toBe(true);
    expect(council.violations).toEqual([]);
  });

  test("is identical when forced independently on two survivors", () => {
    const council = new ConsensusCluster({ seed, members: 5 });
    council.run(20);
    for (const node of [3, 4, 5]) council.crash(node);
    for (const node of [1, 2]) force(council, node, [3, 4, 5]);
    council.run(2_000);
    expect(council.violations).toEqual([]);
    expect(council.nodes.get(2)!.state).toEqual(council.nodes.get(1)!.state);
  });

  test("is rejected if the lost list contains all nodes or an unknown node", () => {
    const council = new ConsensusCluster({ seed, members: 2 });
    council.run(20);
    expect(force(council, 1, [1, 2]).outcome).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(force(council, 1, [7]).outcome).toMatchObject({ code: "NODE_UNKNOWN" });
  });
});

describe("conflicting proposals across a network partition", () => {
  for (const [members, side] of [
    [5, 2],
    [4, 2],
    [3, 1],
    [2, 1],
  ] as const) {
    test(`at most one succeeds with ${side} of ${members} members isolated`, () => {
      const council = new ConsensusCluster({ seed, members });
      council.run(20);
      council.isCut = (from, to) => from <= side !== to <= side;
      const smallSide = council.propose(1, weightChange(1, 2), 3_000);
      const largeSide = council.propose(members, weightChange(1, 3), 3_000);
      council.run(4_000);
      expect(smallSide.outcome).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
      expect(isDecided(largeSide.outcome)).toBe(members - side > members / 2);
      council.isCut = () => false;
      council.run(3_000);
      expect(council.violations).toEqual([]);
      for (const seat of council.live) expect(seat.state).toEqual(council.newest);
      expect(council.newest.members[0]!.weight).toBe(isDecided(largeSide.outcome) ? 3 : 1);
    });
  }
});
