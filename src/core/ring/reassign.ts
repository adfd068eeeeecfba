/**
 * From the members that shall be to the ring that follows: present owners stay until those to come
 * hold everything, and `moves` names who these are. Only where an owner is gone for good is it
 * replaced at once, by a newcomer that fills as an owner. What waits to be committed is kept as
 * far as it still has a meaning.
 */
import type { NodeId } from "../base/ids.ts";
import { isSameSet } from "./check-ring.ts";
import { plan } from "./planner.ts";
import type { Member, Move, RingState, StagedChange } from "./ring-state.ts";

/** The next epoch with these members; whoever has `left` among them owns nothing from now on. */
export function reassigned(state: RingState, members: readonly Member[]): RingState {
  const present = new Map(
    members.filter((member) => member.state !== "left").map(({ id, dc }) => [id, dc]),
  );
  const survivors = state.owners.map((row) => row.filter((node) => present.has(node)));
  const goal = plan(members, state.n, survivors, state.moves);
  const owners = survivors.map((row, partition) => {
    if (row.length === state.owners[partition]?.length) return row;
    return filledUp(row, goal[partition] ?? [], (node) => present.get(node));
  });
  return headedFor(goal, { ...state, members, owners, epoch: state.epoch + 1 });
}

/**
 * Of the moves to what a plan would have, only what brings partitions with too few owners to as
 * many as there can be. Present owners stay.
 */
export function completing({ owners, members, n, moves }: RingState): readonly Move[] {
  const present = new Map(members.map(({ id, dc }) => [id, dc]));
  const goal = plan(members, n, owners, moves);
  return owners.flatMap((row, partition): Move[] => {
    const to = filledUp(row, goal[partition] ?? [], (node) => present.get(node));
    return to.length > row.length ? [{ partition, to }] : [];
  });
}

/** Who has to hold a partition before one who leaves may let go of it; nobody for other moves. */
export function takersIn({ members, owners }: RingState): (move: Move) => readonly NodeId[] {
  const leaving = members.filter((one) => one.state === "leaving").map(({ id }) => id);
  return ({ partition, to }) => {
    const row = owners[partition] ?? [];
    const isLeft = row.some((node) => leaving.includes(node));
    return isLeft ? to.filter((node) => !row.includes(node)) : [];
  };
}

/**
 * What was to go from those who leave to these nodes, which are away, goes to others: as a plan has
 * it in which they leave, too. Where that has fewer copies, who leaves has to wait for them.
 */
export function redirected(state: RingState, away: readonly NodeId[]): RingState {
  const members = state.members.map((one): Member => {
    return away.includes(one.id) && one.state === "member" ? { ...one, state: "leaving" } : one;
  });
  if (!members.some((one) => one.state === "member")) return state;
  const goal = plan(members, state.n, state.owners, state.moves);
  const takersOf = takersIn(state);
  const moves = state.moves.map((move): Move => {
    const to = goal[move.partition] ?? [];
    const isHeldUp = takersOf(move).some((node) => away.includes(node));
    return isHeldUp && to.length >= move.to.length ? { ...move, to } : move;
  });
  const isChanged = moves.some((move, i) => move !== state.moves[i]);
  return isChanged ? settled({ ...state, epoch: state.epoch + 1, moves }) : state;
}

/** A newcomer takes the place of a member that is gone: it owns what that one owned, at once. */
export function substituted(state: RingState, gone: NodeId, newcomer: NodeId): RingState {
  const swap = (row: readonly NodeId[]): readonly NodeId[] =>
    row.map((node) => (node === gone ? newcomer : node));
  const moves = state.moves.map(({ partition, to }) => ({ partition, to: swap(to) }));
  return { ...state, owners: state.owners.map(swap), moves };
}

/** What was staged of members that are gone is void; weights are final once all has moved. */
export function settled(state: RingState): RingState {
  const members = state.members.map((member) => withFinalWeight(member, state));
  return { ...state, members, staged: stillStaged(state.staged, members) };
}

/**
 * Members that are leaving and hold no partition any more. They stay members until nothing that
 * they have is lost with them: what they hold for others, and what reached nobody else.
 */
export function leavingIdle({ members, owners, moves }: RingState): readonly NodeId[] {
  if (!members.some(({ state }) => state === "leaving")) return [];
  const busy = new Set([...owners.flat(), ...moves.flatMap(({ to }) => to)]);
  return members
    .filter(({ id, state }) => state === "leaving" && !busy.has(id))
    .map(({ id }) => id);
}

export function asLeft(member: Member): Member {
  return { ...member, state: "left" };
}

function withFinalWeight(member: Member, { owners, moves }: RingState): Member {
  const { weightBefore, ...rest } = member;
  if (weightBefore === undefined) return member;
  const isMoved = moves.some(
    ({ partition, to }) => to.includes(rest.id) !== owners[partition]?.includes(rest.id),
  );
  return isMoved ? member : rest;
}

/** Changes of members that are gone by now are void; a joiner whose place is free just joins. */
function stillStaged(
  staged: readonly StagedChange[],
  members: readonly Member[],
): readonly StagedChange[] {
  const stateOf = new Map(members.map(({ id, state }) => [id, state]));
  const isOwning = (node: NodeId): boolean =>
    stateOf.get(node) === "member" || stateOf.get(node) === "leaving";
  return staged.flatMap((change): StagedChange[] => {
    if (change.kind !== "join") return isOwning(change.node) ? [change] : [];
    if (stateOf.get(change.node) !== "joining") return [];
    const { replaces } = change;
    const isFree = replaces === undefined || isOwning(replaces);
    return [isFree ? change : { ...change, replaces: undefined }];
  });
}

/** Where only the order of owners differs nothing has to move, and it is changed at once. */
function headedFor(goal: readonly (readonly NodeId[])[], state: RingState): RingState {
  const goalOf = (partition: number): readonly NodeId[] => goal[partition] ?? [];
  const owners = state.owners.map((row, partition) =>
    isSameSet(row, goalOf(partition)) ? goalOf(partition) : row,
  );
  const moves: Move[] = owners.flatMap((row, partition) =>
    isSameSet(row, goalOf(partition)) ? [] : [{ partition, to: goalOf(partition) }],
  );
  return settled({ ...state, owners, moves });
}

/**
 * In each data centre as many owners as the plan has there. A survivor that the plan would move
 * elsewhere stays until the newcomers are filled.
 */
function filledUp(
  row: readonly NodeId[],
  goal: readonly NodeId[],
  dcOf: (node: NodeId) => string | undefined,
): readonly NodeId[] {
  const dcs = new Set([...goal, ...row].map(dcOf));
  return [...dcs].flatMap((dc) => {
    const stay = row.filter((node) => dcOf(node) === dc);
    const goalHere = goal.filter((node) => dcOf(node) === dc);
    const come = goalHere.filter((node) => !row.includes(node));
    return [...stay, ...come].slice(0, Math.max(stay.length, goalHere.length));
  });
}
