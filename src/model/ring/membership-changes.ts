/**
 * Membership changes, as pure functions from one ring to the next. A change with no effect returns
 * the same object. Results take effect only through consensus (consensus/epochs.ts). See
 * reassign.ts for ownership and staging.ts for staged changes.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../base/failure.ts";
import type { NodeId } from "../base/ids.ts";
import { epochsPerGeneration, membersMax } from "../base/limits.ts";
import { protocolVersionMax } from "../base/protocol-version.ts";
import { checkMemberFields, highestNodeId, isSameSet } from "./check-ring.ts";
import { planOwners } from "./planner.ts";
import { rackConflictsFor } from "./racks.ts";
import {
  idleLeavingNodes,
  moveToReplacement,
  normalizeRing,
  reassignOwners,
  withLeftState,
} from "./reassign.ts";
import { withRecentRemovals } from "./recent-removals.ts";
import { checkRemovals, removedOwnersOf } from "./removals.ts";
import { withReplicaEpochsAfterMoves } from "./replica-epochs.ts";
import {
  type JoinCandidate,
  type Member,
  type Move,
  type RingState,
  type StagedChange,
  targetOwners,
} from "./ring-state.ts";

/**
 * Adds a node under a new ID. The node owns nothing until its moves complete. If it replaces a
 * member, that member's partitions move to it.
 */
export function admitNode(
  state: RingState,
  candidate: JoinCandidate,
  replaces?: NodeId,
  mayRegroup = false,
): RingState | Failed {
  const withJoiner = withCandidate(state, candidate, replaces);
  if ("kind" in withJoiner) return withJoiner;
  const node = highestNodeId(withJoiner.members);
  return applyChanges(withJoiner, [{ kind: "join", node, replaces }], mayRegroup);
}

/** Adds the candidate as a `joining` member, without incrementing the epoch. */
export function withCandidate(
  state: RingState,
  candidate: JoinCandidate,
  replaces: NodeId | undefined,
): RingState | Failed {
  const { address, dc, rack, weight } = candidate;
  const [problem] = checkMemberFields(candidate);
  if (problem !== undefined) return failed("INVALID_ARGUMENT", `the node has ${problem}`);
  const existing = state.members.find(
    (one) => one.address === address && one.state !== "left" && one.id !== replaces,
  );
  if (existing !== undefined) {
    return failed("NODE_ID_IN_USE", `address ${address} is in use by node ${existing.id}`);
  }
  if (state.members.length >= membersMax) {
    const message = `the cluster has reached the limit of ${membersMax} current and former members`;
    return failed("INVALID_ARGUMENT", message);
  }
  const replaced = replaces === undefined ? undefined : owningMember(state, replaces);
  if (replaced !== undefined && "kind" in replaced) return replaced;
  if (replaced !== undefined && replaced.dc !== dc) {
    const message = `node ${replaced.id} is in data centre ${replaced.dc}, not in ${dc}`;
    const remedy = "its replacement must be in the same data centre";
    return failed("INVALID_ARGUMENT", `${message}; ${remedy}`);
  }
  const id = highestNodeId(state.members) + 1;
  // Copy the weight now, in case the replaced member is removed before the plan is committed.
  const initialWeight = replaced?.weight ?? weight;
  const member: Member = { id, address, dc, rack, weight: initialWeight, state: "joining" };
  return { ...state, members: [...state.members, member] };
}

/** Transfers ownership for the `finished` moves. Skips a move if its target has since changed. */
export function finishMoves(state: RingState, finished: readonly Move[]): RingState {
  const targets = new Map(finished.map(({ partition, to }) => [partition, to]));
  const isFinished = ({ partition, to }: Move): boolean =>
    isSameSet(to, targets.get(partition) ?? []);
  const done = new Map(state.moves.filter(isFinished).map(({ partition, to }) => [partition, to]));
  if (done.size === 0) return state;
  const owners = state.owners.map((row, partition) => done.get(partition) ?? row);
  const moves = state.moves.filter(({ partition }) => !done.has(partition));
  const next = normalizeRing({ ...state, epoch: state.epoch + 1, owners, moves });
  return withReplicaEpochsAfterMoves(state, next);
}

/** Marks the given nodes as left if they are leaving and hold no partitions. */
export function finishLeaves(state: RingState, nodes: readonly NodeId[]): RingState {
  const gone = idleLeavingNodes(state).filter((node) => nodes.includes(node));
  if (gone.length === 0) return state;
  const members = state.members.map((one) => (gone.includes(one.id) ? withLeftState(one) : one));
  return withRecentRemovals(state, normalizeRing({ ...state, members, epoch: state.epoch + 1 }));
}

/**
 * Removes the lost nodes and starts a new generation. If the lost nodes keep running and agree on
 * further epochs, the survivors reject those epochs.
 */
export function forceGeneration(state: RingState, lost: readonly NodeId[]): RingState | Failed {
  const removals = [...new Set(lost)].map(
    (node): StagedChange => ({ kind: "remove", node, acceptLoss: true }),
  );
  // If every survivor is leaving, they stay. Without a quorum, their leaves could not be aborted.
  const isAnyStaying = state.members.some(
    (one) => one.state === "member" && !lost.includes(one.id),
  );
  const members = state.members.map(
    (one): Member => (isAnyStaying || one.state !== "leaving" ? one : { ...one, state: "member" }),
  );
  const next = applyChanges({ ...state, members }, removals);
  if ("kind" in next) return next;
  const epoch = state.epoch + 1 + epochsPerGeneration;
  return withRecentRemovals(state, { ...next, epoch, generation: state.generation + 1 });
}

/**
 * Applies all changes in one epoch with one plan, so that no partition moves twice. For a `joining`
 * node, a `leave` or `remove` change cancels the join. With `mayRegroup`, a join may also merge owner sets.
 */
export function applyChanges(
  state: RingState,
  changes: readonly StagedChange[],
  mayRegroup = false,
): RingState | Failed {
  let next = state;
  let shouldReplan = false;
  for (const change of changes) {
    const outcome = applyChange(next, change);
    if ("kind" in outcome) return outcome;
    if (outcome === next) continue;
    shouldReplan ||= needsReplan(next, change);
    next = outcome;
  }
  if (next === state) return state;
  if (!next.members.some((member) => member.state === "member")) {
    const gone = changes.map(({ node }) => node).join(", ");
    const message = `removing nodes ${gone} would leave no member to own the data`;
    return failed("INVALID_ARGUMENT", message);
  }
  // Other changes would finish later, and an abort could undo a weight whose own moves are done.
  const isOnlyJoining =
    changes.every(({ kind }) => kind === "join") && !isLeavingOrReweighting(next);
  const planned = shouldReplan
    ? reassignOwners(next, next.members, mayRegroup && isOnlyJoining, lostNodesOf(changes))
    : normalizeRing({ ...next, epoch: state.epoch + 1 });
  return checkRemovals(state, planned) ?? withRecentRemovals(state, planned);
}

/** Returns the nodes that `changes` remove without a move. */
export function lostNodesOf(changes: readonly StagedChange[]): readonly NodeId[] {
  const isLost = (change: StagedChange): boolean =>
    change.kind === "remove" && change.acceptLoss === true;
  return changes.filter(isLost).map(({ node }) => node);
}

export function isLeavingOrReweighting({ members }: RingState): boolean {
  return members.some(
    ({ state, weightBefore }) => state === "leaving" || weightBefore !== undefined,
  );
}

/**
 * Cancelling a staged join needs no new placement. Nor does a replacement in the same rack, if the
 * current plan follows the rack rule.
 */
function needsReplan(state: RingState, change: StagedChange): boolean {
  const memberOf = (node: NodeId | undefined) => state.members.find(({ id }) => id === node);
  if (change.kind !== "join") return memberOf(change.node)?.state !== "joining";
  const replaced = memberOf(change.replaces);
  return (
    replaced?.state !== "member" ||
    replaced.rack !== memberOf(change.node)?.rack ||
    targetOwners(state).some(rackConflictsFor(state.members))
  );
}

/** Updates the member list. Owners or moves change only when a node replaces another. */
function applyChange(state: RingState, change: StagedChange): RingState | Failed {
  const { node, kind } = change;
  const joiner = state.members.find((one) => one.id === node && one.state === "joining");
  if (kind === "join") {
    if (joiner === undefined) return failed("NODE_UNKNOWN", `node ${node} has no staged join`);
    const { replaces } = change;
    const replaced = replaces === undefined ? undefined : owningMember(state, replaces);
    if (replaced === undefined) return withMember(state, { ...joiner, state: "member" });
    if ("kind" in replaced) return replaced;
    // The new node inherits the replaced node's weight, so the ring stays balanced as before.
    const { weight, weightBefore } = replaced;
    const weights = weightBefore === undefined ? { weight } : { weight, weightBefore };
    const replacement: Member = { ...joiner, ...weights, state: "member" };
    const next = moveToReplacement(withMember(state, replacement), replaced.id, node);
    return withMember(next, withLeftState(replaced));
  }
  if (joiner !== undefined && kind === "remove") return withMember(state, asRemoved(joiner));
  if (joiner !== undefined && kind === "leave") return withMember(state, withLeftState(joiner));
  const removed = removedOwnersOf(state).find(({ id }) => id === node);
  if (removed !== undefined) {
    if (kind === "remove" && change.acceptLoss) return withMember(state, asRemoved(removed));
    return failed("NODE_UNKNOWN", `node ${node} is already being removed`);
  }
  const member = owningMember(state, node);
  if ("kind" in member) return member;
  if (kind === "remove") return withMember(state, asRemoved(member));
  if (kind === "leave") {
    return member.state === "leaving" ? state : withMember(state, { ...member, state: "leaving" });
  }
  if (member.weight === change.weight) return state;
  const [problem] = checkMemberFields({ ...member, weight: change.weight });
  if (problem !== undefined)
    return failed("INVALID_ARGUMENT", `node ${node} would have ${problem}`);
  return withMember(state, withWeight(member, change.weight));
}

/** Marks a member as left and revokes its certificate. */
function asRemoved(member: Member): Member {
  const { certificate } = member;
  const left = withLeftState(member);
  return certificate ? { ...left, certificate: { ...certificate, isRevoked: true } } : left;
}

/**
 * Sets a member's weight. Saves the original in `weightBefore`, so that an abort can restore it.
 */
function withWeight(member: Member, weight: number): Member {
  const { weightBefore = member.weight, ...rest } = member;
  return weight === weightBefore ? { ...rest, weight } : { ...rest, weight, weightBefore };
}

function withMember(state: RingState, member: Member): RingState {
  return { ...state, members: state.members.map((one) => (one.id === member.id ? member : one)) };
}

/** Returns the member if its state is `member` or `leaving`, otherwise `NODE_UNKNOWN`. */
export function owningMember({ members }: RingState, node: NodeId): Member | Failed {
  const member = members.find(({ id }) => id === node);
  if (member?.state === "member" || member?.state === "leaving") return member;
  const why =
    member?.state === "joining"
      ? "has a staged join that is not committed"
      : "is not a member of the cluster";
  return failed("NODE_UNKNOWN", `node ${node} ${why}`);
}

/** Parameters of a cluster's first epoch, in which one member owns every partition. */
export interface InitialRingOptions {
  readonly clusterId: string;
  readonly member: Member;
  /** Replicas per data centre. Cannot be changed later. */
  readonly n: number;
  /** A power of two. Cannot be changed later. */
  readonly partitions: number;
}

export function createInitialRing(options: InitialRingOptions): RingState {
  const { clusterId, member, n, partitions } = options;
  const owners = Array.from({ length: partitions }, () => [member.id]);
  return {
    clusterId,
    generation: 1,
    epoch: 1,
    n,
    members: [member],
    owners,
    moves: [],
    buckets: [],
    staged: [],
    protocol: protocolVersionMax,
  };
}

/** Returns a first epoch in which `candidates` are members 1, 2, … and already own their shares. */
export function createBootstrapRing(
  options: Omit<InitialRingOptions, "member">,
  candidates: readonly JoinCandidate[],
): RingState {
  const members = candidates.map((one, i): Member => ({ id: i + 1, ...one, state: "member" }));
  const [member] = members;
  assert(member !== undefined, "a cluster needs at least one member");
  const ring = createInitialRing({ ...options, member });
  const unowned = ring.owners.map(() => []);
  return { ...ring, members, owners: planOwners(members, ring.n, unowned) };
}
