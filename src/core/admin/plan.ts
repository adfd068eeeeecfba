/**
 * Previews a membership change: the moves, the estimated bytes, each node's share before and after,
 * and warnings. A pure function of the ring and the sizes that nodes reported.
 */

import type { Failed } from "../base/failure.ts";
import type { NodeId, Partition } from "../base/ids.ts";
import { md5Hex } from "../base/md5.ts";
import { encodeRing } from "../protocol/ring.ts";
import { isSameSet } from "../ring/check-ring.ts";
import { applied } from "../ring/membership-changes.ts";
import { crowdedPartitions, type Owners } from "../ring/planner.ts";
import { settled } from "../ring/reassign.ts";
import type { RingView } from "../ring/ring.ts";
import type { Member, RingState, StagedChange } from "../ring/ring-state.ts";
import type { StateReport } from "./report.ts";

export interface PlannedMove {
  readonly partition: Partition;
  readonly from: readonly NodeId[];
  readonly to: readonly NodeId[];
}

export interface Share {
  readonly node: NodeId;
  readonly address: string;
  readonly dc: string;
  readonly weight: number;
  readonly state: Member["state"];
  /** Number of partitions that the node owns before and after the change. */
  readonly before: number;
  readonly after: number;
}

export interface Plan {
  /** Hash of the resulting ring. It does not change as moves complete. */
  readonly id: string;
  readonly epoch: number;
  readonly changes: readonly StagedChange[];
  readonly moves: readonly PlannedMove[];
  /** Number of replicas to transfer. `copiesMin` is the lower bound for any plan. */
  readonly copies: number;
  readonly copiesMin: number;
  /** Estimated bytes to transfer; null if no owner of a moving partition reported its size. */
  readonly bytes: number | null;
  readonly balance: readonly Share[];
  readonly warnings: readonly string[];
}

export interface PlanInput {
  readonly state: RingState;
  readonly changes: readonly StagedChange[];
  /** Returns the estimated size of one replica of the partition. */
  bytesOf(partition: Partition): number | undefined;
  isLive(node: NodeId): boolean;
  /** Number of rebuilding replicas in the cluster. */
  readonly filling: number;
}

/** Estimates a partition's size as the largest mean replica size among its owners. */
export function sizesOf(
  ring: RingView,
  reports: ReadonlyMap<NodeId, StateReport>,
): Pick<PlanInput, "bytesOf" | "filling"> {
  const owned = countOf(ring.state.owners);
  let filling = 0;
  for (const { rebuilding } of reports.values()) filling += rebuilding;
  const bytesOf = (partition: Partition): number | undefined => {
    const told = ring.owners(partition).flatMap((node) => {
      const bytes = reports.get(node)?.bytes;
      return bytes === undefined ? [] : [bytes / Math.max(1, owned.get(node) ?? 0)];
    });
    return told.length === 0 ? undefined : Math.max(...told);
  };
  return { bytesOf, filling };
}

export function planOf(input: PlanInput): Plan | Failed {
  const { state, changes } = input;
  const next = applied(state, changes);
  if ("kind" in next) return next;
  const goal = goalOf(next);
  const rows = goal.map((to, partition) => ({
    partition,
    from: state.owners[partition] ?? [],
    to,
  }));
  const moves = rows.filter(({ from, to }) => !isSameSet(from, to));
  const balance = balanceOf(state, next, goal);
  return {
    id: planIdOf(next),
    epoch: state.epoch,
    changes,
    moves,
    copies: moves.reduce((sum, { from, to }) => sum + newcomers(from, to), 0),
    copiesMin: balance.reduce((sum, { before, after }) => sum + Math.max(0, after - before), 0),
    bytes: bytesOfMoves(moves, input),
    balance,
    warnings: warningsOf(input, next, goal),
  };
}

/** Computes `Plan.id` from a ring that already has the changes applied. */
export function planIdOf(next: RingState): string {
  const owners = goalOf(next).map((row) => [...row].sort((a, b) => a - b));
  const outcome = settled({ ...next, owners, moves: [] });
  const timeless = { ...outcome, generation: 1, epoch: 1, buckets: [], staged: [] };
  return md5Hex(encodeRing(timeless)).slice(0, 8);
}

/** Returns the owners after all moves have completed. */
export function goalOf({ owners, moves }: RingState): Owners {
  const targets = new Map(moves.map(({ partition, to }) => [partition, to]));
  return owners.map((row, partition) => targets.get(partition) ?? row);
}

function newcomers(from: readonly NodeId[], to: readonly NodeId[]): number {
  return to.filter((node) => !from.includes(node)).length;
}

function balanceOf(state: RingState, next: RingState, goal: Owners): readonly Share[] {
  const before = countOf(state.owners);
  const after = countOf(goal);
  return next.members
    .filter((member) => member.state !== "left" || (before.get(member.id) ?? 0) > 0)
    .map(({ id, address, dc, weight, state: role }) => ({
      node: id,
      address,
      dc,
      weight,
      state: role,
      before: before.get(id) ?? 0,
      after: after.get(id) ?? 0,
    }));
}

export function countOf(owners: Owners): ReadonlyMap<NodeId, number> {
  const counts = new Map<NodeId, number>();
  for (const row of owners) for (const node of row) counts.set(node, (counts.get(node) ?? 0) + 1);
  return counts;
}

function bytesOfMoves(moves: readonly PlannedMove[], { bytesOf }: PlanInput): number | null {
  let bytes = 0;
  for (const { partition, from, to } of moves) {
    const size = bytesOf(partition);
    if (size === undefined) return null;
    bytes += size * newcomers(from, to);
  }
  return Math.round(bytes);
}

function warningsOf(input: PlanInput, next: RingState, goal: Owners): readonly string[] {
  const { state, changes, isLive, filling } = input;
  const warnings: string[] = [];
  const present = new Set(next.members.flatMap((one) => (one.state === "left" ? [] : [one.id])));
  const lost = state.owners.filter((row) => !row.some((node) => present.has(node))).length;
  if (lost > 0) warnings.push(`${lost} partitions will lose all their replicas`);
  for (const { kind, node } of changes) {
    if (kind !== "remove" || !isLive(node)) continue;
    warnings.push(`node ${node} is live; use leave to transfer its data, which remove does not do`);
  }
  if (filling > 0 && changes.some(({ kind }) => kind === "remove")) {
    warnings.push(`${filling} replicas are still rebuilding; removing a node now may lose data`);
  }
  const newcomersOf = (to: readonly NodeId[], partition: number): readonly NodeId[] =>
    to.filter((node) => !state.owners[partition]?.includes(node));
  for (const [node, copies] of countOf(goal.map(newcomersOf))) {
    if (isLive(node)) continue;
    warnings.push(`node ${node} is down but must receive ${copies} replicas; start or remove it`);
  }
  const staying = next.members.filter((member) => member.state === "member");
  for (const dc of new Set(staying.map((member) => member.dc))) {
    const count = staying.filter((member) => member.dc === dc).length;
    if (count >= next.n) continue;
    warnings.push(`data centre ${dc} has ${count} of the ${next.n} nodes needed for n = ${next.n}`);
  }
  const crowded = crowdedPartitions(next.members, goal).length;
  if (crowded > 0) warnings.push(`${crowded} partitions will have two replicas in one rack`);
  return warnings;
}
