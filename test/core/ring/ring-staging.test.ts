/** Staging, committing and aborting ring changes, and node replacement. */
import { describe, expect, test } from "vitest";
import { buildPlan, planIdOf } from "../../../src/core/admin/plan.ts";
import type { Failed } from "../../../src/core/base/failure.ts";
import { checkRing, checkSuccessor } from "../../../src/core/ring/check-ring.ts";
import {
  admitNode,
  applyChanges,
  finishLeaves,
  finishMoves,
} from "../../../src/core/ring/membership-changes.ts";
import type { JoinCandidate, Move, RingState } from "../../../src/core/ring/ring-state.ts";
import {
  abortChanges,
  commitStaged,
  stageChange,
  stageJoin,
} from "../../../src/core/ring/staging.ts";
import { memberOf, ringOf } from "../../support/consensus-cluster.ts";
import { remove } from "../../support/ring-changes.ts";

const four = (): RingState => ringOf([1, 2, 3, 4].map((id) => memberOf(id)));

function candidateOf(id: number, more: Partial<JoinCandidate> = {}): JoinCandidate {
  return { address: `n${id}:7400`, dc: "dc1", rack: "r1", weight: 1, ...more };
}

function must(outcome: RingState | Failed): RingState {
  if ("kind" in outcome) throw new Error(outcome.message);
  expect(checkRing(outcome)).toEqual([]);
  return outcome;
}

function stateOf(state: RingState, node: number) {
  return state.members.find(({ id }) => id === node)?.state;
}

describe("a replacement node", () => {
  test("inherits the old node's partitions without any moves", () => {
    const before = four();
    const after = must(admitNode(before, candidateOf(3), 3));
    expect(after.owners).toEqual(before.owners.map((row) => row.map((id) => (id === 3 ? 5 : id))));
    expect(after.moves).toEqual([]);
    expect([stateOf(after, 3), stateOf(after, 5)]).toEqual(["left", "member"]);
    expect(after.epoch).toBe(before.epoch + 1);
    expect(checkSuccessor(before, after)).toEqual([]);
  });

  test("inherits the old node's pending moves", () => {
    const growing = must(admitNode(four(), candidateOf(5)));
    const after = must(admitNode(growing, candidateOf(5), 5));
    const swapped = growing.moves.map(({ partition, to }) => ({
      partition,
      to: to.map((node) => (node === 5 ? 6 : node)),
    }));
    expect(after.moves).toEqual(swapped);
  });

  test("inherits the old node's weight and must be in the same data centre", () => {
    const heavy = ringOf([1, 2, 3].map((id) => memberOf(id, { weight: id })));
    const after = must(admitNode(heavy, candidateOf(3), 3));
    expect(after.members.at(-1)).toMatchObject({ id: 4, weight: 3 });
    const foreign = admitNode(heavy, candidateOf(3, { dc: "dc2" }), 3);
    expect(foreign).toMatchObject({ code: "INVALID_ARGUMENT", applied: "no" });
  });

  test("for a leaving node stays a member, which cancels the outgoing moves", () => {
    const leaving = must(applyChanges(four(), [{ kind: "leave", node: 3 }]));
    expect(leaving.moves.length).toBeGreaterThan(0);
    const after = must(admitNode(leaving, candidateOf(3), 3));
    expect(stateOf(after, 5)).toBe("member");
    expect(after.moves).toEqual([]);
  });
});

describe("a staged change", () => {
  test("has no effect until all staged changes are committed in one epoch", () => {
    const before = four();
    const one = must(stageChange(before, { kind: "leave", node: 2 }));
    const two = must(stageChange(one, { kind: "weight", node: 3, weight: 2 }));
    const three = must(stageJoin(two, candidateOf(9)));
    expect(three.staged.map(({ kind }) => kind)).toEqual(["leave", "weight", "join"]);
    expect([three.owners, three.moves]).toEqual([before.owners, before.moves]);
    expect([stateOf(three, 2), stateOf(three, 5)]).toEqual(["member", "joining"]);
    const after = must(commitStaged(three));
    expect(after.epoch).toBe(three.epoch + 1);
    expect(after.staged).toEqual([]);
    expect([stateOf(after, 2), stateOf(after, 5)]).toEqual(["leaving", "member"]);
    expect(after.members.find(({ id }) => id === 3)?.weight).toBe(2);
    expect(after.moves.length).toBeGreaterThan(0);
  });

  test("moves fewer replicas when committed in a batch than when applied separately", () => {
    const changes = [{ kind: "leave", node: 2 } as const];
    const joined = must(stageJoin(four(), candidateOf(9)));
    const together = must(commitStaged(must(stageChange(joined, changes[0]!))));
    const moved = (state: RingState, from: RingState): number =>
      state.moves.reduce((sum, { partition, to }) => {
        return sum + to.filter((node) => !from.owners[partition]!.includes(node)).length;
      }, 0);
    const first = must(admitNode(four(), candidateOf(9)));
    const settled = must(finishMoves(first, first.moves));
    const second = must(applyChanges(settled, changes));
    const oneByOne = moved(first, four()) + moved(second, settled);
    expect(moved(together, four())).toBeLessThan(oneByOne);
    // Only node 2's six replicas move, all to the new node.
    expect(moved(together, four())).toBe(6);
  });

  test("replaces an earlier staged change for the same node", () => {
    const one = must(stageChange(four(), { kind: "weight", node: 3, weight: 2 }));
    const two = must(stageChange(one, { kind: "leave", node: 3 }));
    expect(two.staged).toEqual([{ kind: "leave", node: 3 }]);
  });

  test("is refused at once when it could not be committed", () => {
    const lone = ringOf([1, 2].map((id) => memberOf(id)));
    const one = must(stageChange(lone, { kind: "leave", node: 1 }));
    expect(stageChange(one, { kind: "leave", node: 2 })).toMatchObject({
      code: "INVALID_ARGUMENT",
    });
    expect(stageChange(lone, { kind: "leave", node: 7 })).toMatchObject({ code: "NODE_UNKNOWN" });
    const heavy = stageChange(lone, { kind: "weight", node: 1, weight: 0 });
    expect(heavy).toMatchObject({ code: "INVALID_ARGUMENT" });
  });

  test("that replaces a node blocks other changes to that node until it is cancelled", () => {
    const waiting = must(stageJoin(four(), candidateOf(3), 3));
    expect(stateOf(waiting, 5)).toBe("joining");
    expect(stageChange(waiting, { kind: "leave", node: 3 })).toMatchObject({
      code: "INVALID_ARGUMENT",
    });
    const gone = must(stageChange(waiting, { kind: "leave", node: 5 }));
    expect([stateOf(gone, 5), gone.staged]).toEqual(["left", []]);
    expect(must(stageChange(gone, { kind: "leave", node: 3 })).staged).toHaveLength(1);
  });

  test("is dropped if its node is removed, and a replacement becomes a plain join", () => {
    const one = must(stageChange(four(), { kind: "weight", node: 2, weight: 2 }));
    const two = must(stageJoin(one, candidateOf(3), 3));
    const struck = must(remove(must(remove(two, 2)), 3));
    expect(struck.staged).toEqual([{ kind: "join", node: 5, replaces: undefined }]);
    expect(stateOf(must(commitStaged(struck)), 5)).toBe("member");
  });
});

describe("abort", () => {
  test("discards staged changes and removes staged nodes", () => {
    const one = must(stageJoin(four(), candidateOf(9)));
    const two = must(stageChange(one, { kind: "leave", node: 2 }));
    const after = must(abortChanges(two));
    expect([after.staged, stateOf(after, 5), stateOf(after, 2)]).toEqual([[], "left", "member"]);
    expect(after.owners).toEqual(four().owners);
    expect(abortChanges(after)).toBe(after);
  });

  test("keeps the current owners of partitions with unfinished moves", () => {
    const leaving = must(applyChanges(four(), [{ kind: "leave", node: 2 }]));
    const half = must(finishMoves(leaving, leaving.moves.slice(0, 2)));
    const after = must(abortChanges(half));
    expect(after.owners).toEqual(half.owners);
    expect([after.moves, stateOf(after, 2)]).toEqual([[], "member"]);
  });

  test("makes a new node leave only if it owns no partitions yet", () => {
    const joining = must(admitNode(four(), candidateOf(9)));
    const sent = must(abortChanges(joining));
    // The node may already store hints, so it must hand them off before it leaves.
    expect(stateOf(sent, 5)).toBe("leaving");
    expect(stateOf(must(finishLeaves(sent, [5])), 5)).toBe("left");
    expect(abortChanges(sent)).toBe(sent);
    const begun = must(finishMoves(joining, joining.moves.slice(0, 1)));
    expect(stateOf(must(abortChanges(begun)), 5)).toBe("member");
  });
});

describe("aborting a weight change", () => {
  const weigh = (state: RingState, node: number, weight: number): RingState =>
    must(applyChanges(state, [{ kind: "weight", node, weight }]));
  const weightOf = (state: RingState, node: number) =>
    state.members.find(({ id }) => id === node)?.weight;

  test("restores the original weight if the change is staged or still moving data", () => {
    const once = must(stageChange(four(), { kind: "weight", node: 3, weight: 2 }));
    const twice = must(stageChange(once, { kind: "weight", node: 3, weight: 4 }));
    expect(weightOf(must(abortChanges(twice)), 3)).toBe(1);
    const committed = must(commitStaged(twice));
    expect([weightOf(committed, 3), committed.moves.length > 0]).toEqual([4, true]);
    const after = must(abortChanges(weigh(committed, 3, 5)));
    expect([weightOf(after, 3), after.moves]).toEqual([1, []]);
    // Later changes must not reintroduce the aborted weight.
    expect(weigh(after, 1, 1)).toBe(after);
    expect(must(admitNode(after, candidateOf(9))).moves).toEqual(
      must(admitNode(four(), candidateOf(9))).moves,
    );
  });

  test("keeps the last weight for which all moves completed", () => {
    const heavy = weigh(four(), 3, 2);
    const settled = must(finishMoves(heavy, heavy.moves));
    expect(abortChanges(settled)).toBe(settled);
    const lighter = weigh(settled, 3, 0.5);
    expect(weightOf(must(abortChanges(lighter)), 3)).toBe(2);
    const other = must(applyChanges(settled, [{ kind: "leave", node: 1 }]));
    expect(weightOf(must(abortChanges(other)), 3)).toBe(2);
  });

  test("also restores the weight of a leaving or replaced node", () => {
    const leaving = must(applyChanges(weigh(four(), 3, 2), [{ kind: "leave", node: 3 }]));
    const back = must(abortChanges(leaving));
    expect([stateOf(back, 3), weightOf(back, 3)]).toEqual(["member", 1]);
    const replaced = must(admitNode(weigh(four(), 3, 2), candidateOf(3), 3));
    expect(weightOf(replaced, 5)).toBe(2);
    expect(weightOf(must(abortChanges(replaced)), 5)).toBe(1);
  });
});

test("a staged replacement inherits the old node's weight at commit time", () => {
  const waiting = must(stageJoin(four(), candidateOf(3), 3));
  const heavy = must(applyChanges(waiting, [{ kind: "weight", node: 3, weight: 2 }]));
  const after = must(commitStaged(heavy));
  expect(after.members.at(-1)).toMatchObject({ id: 5, weight: 2, state: "member" });
});

test("a weight is final once its own moves complete, even if other moves are pending", () => {
  const five = ringOf([1, 2, 3, 4, 5].map((id) => memberOf(id)));
  const heavier = must(applyChanges(five, [{ kind: "weight", node: 3, weight: 2 }]));
  // Node 6 joins during the last move and then fails, so moves to it never complete.
  let state = must(admitNode(must(finishMoves(heavier, heavier.moves.slice(1))), candidateOf(9)));
  const isPossible = ({ to }: Move): boolean => !to.includes(6);
  while (state.moves.some(isPossible)) {
    state = must(finishMoves(state, state.moves.filter(isPossible)));
  }
  expect(state.moves.length).toBeGreaterThan(0);
  expect(must(abortChanges(state)).members[2]).toEqual({ ...memberOf(3), weight: 2 });
});

test("a staged replacement inherits the weight even if the old node is removed first", () => {
  const members = [1, 2, 3, 4].map((id) => memberOf(id, { weight: id === 3 ? 4 : 1 }));
  const waiting = must(stageJoin(ringOf(members), candidateOf(3), 3));
  const after = must(commitStaged(must(remove(waiting, 3))));
  expect(after.members.at(-1)).toMatchObject({ id: 5, weight: 4, state: "member" });
});

test("abort keeps the moves of under-replicated partitions", () => {
  const short = must(remove(ringOf([1, 2, 3].map((id) => memberOf(id))), 3));
  const joining = must(admitNode(short, candidateOf(9)));
  const begun = must(finishMoves(joining, joining.moves.slice(0, 1)));
  // The new node stays because it already owns a partition.
  const after = must(
    abortChanges(must(applyChanges(begun, [{ kind: "weight", node: 1, weight: 2 }]))),
  );
  expect(after.moves.length).toBe(short.owners.length - 1);
  for (const { to } of after.moves) expect([...to].sort()).toEqual([1, 2, 4]);
  expect(abortChanges(after)).toBe(after);
});

describe("a plan", () => {
  const input = { replicaBytes: () => 1_000, isLive: () => true, rebuildingReplicas: 0 };

  test("reports moves, copies, bytes and the resulting balance", () => {
    const state = must(stageJoin(ringOf([1, 2, 3].map((id) => memberOf(id))), candidateOf(9)));
    const plan = buildPlan({ ...input, state, changes: state.staged });
    if ("kind" in plan) throw new Error(plan.message);
    expect(plan).toMatchObject({ copies: 6, copiesMin: 6, bytes: 6_000, epoch: state.epoch });
    expect(plan.moves).toHaveLength(6);
    for (const { from, to } of plan.moves) {
      expect(to.filter((node) => !from.includes(node))).toEqual([4]);
    }
    expect(plan.balance.map(({ node, before, after }) => [node, before, after])).toEqual([
      [1, 8, 6],
      [2, 8, 6],
      [3, 8, 6],
      [4, 0, 6],
    ]);
    expect(plan.warnings).toEqual([]);
    const unknown = buildPlan({
      ...input,
      state,
      changes: state.staged,
      replicaBytes: () => undefined,
    });
    expect(unknown).toMatchObject({ bytes: null });
  });

  test("has an ID that depends on the target ring and not on move progress", () => {
    const joining = must(admitNode(four(), candidateOf(9)));
    const idOf = (state: RingState): string =>
      planIdOf(must(applyChanges(state, [{ kind: "weight", node: 1, weight: 2 }])));
    const before = idOf(joining);
    expect(before).toMatch(/^[0-9a-f]{8}$/);
    const further = must(finishMoves(joining, joining.moves.slice(0, 1)));
    expect(idOf(further)).toBe(before);
    const other = must(stageChange(joining, { kind: "leave", node: 1 }));
    expect(planIdOf(must(commitStaged(other)))).not.toBe(before);
  });

  test("warns of data loss, removal of a live node and rebuilding replicas", () => {
    const state = ringOf(
      [1, 2].map((id) => memberOf(id)),
      8,
      1,
    );
    const plan = buildPlan({
      ...input,
      rebuildingReplicas: 3,
      state,
      changes: [{ kind: "remove", node: 1 }],
    });
    if ("kind" in plan) throw new Error(plan.message);
    const said = plan.warnings.join("; ");
    expect(said).toMatch(/4 partitions will lose all their replicas/);
    expect(said).toMatch(/node 1 is live/);
    expect(said).toMatch(/3 replicas are still rebuilding/);
  });
});
