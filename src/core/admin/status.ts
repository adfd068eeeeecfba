/**
 * `kvctl status` as data: a contract with other programs. It is computed from what every live node
 * said of itself just now, so `rootsAgree` compares real roots and not rumours.
 */
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { firstRelease } from "../base/protocol-version.ts";
import { movesUnderWay } from "../ring/active-moves.ts";
import { clusterProtocolOf, type Member, type RingState } from "../ring/ring-state.ts";
import { lockOf } from "./force.ts";
import { countOf } from "./plan.ts";
import { type StateReport, timeLeftIn } from "./report.ts";

export interface NodeStatus {
  readonly id: NodeId;
  readonly address: string;
  readonly dc: string;
  readonly rack: string;
  readonly weight: number;
  readonly state: Member["state"];
  readonly live: boolean;
  /** The Everwrite release that the node runs; null if the node did not answer. */
  readonly version: string | null;
  /** The newest protocol version that the node supports; null if the node did not answer. */
  readonly protocol: number | null;
  /** It was put back from an old copy, and has no vote on members until others told it its own. */
  readonly hasForgottenVotes: boolean;
  /** Its disk is full: it serves reads and deletions, and takes no other write. */
  readonly diskFull: boolean;
  /** Partitions that it owns now, and keys that are kept for it elsewhere. */
  readonly partitions: number;
  readonly hints: number;
}

export interface Status {
  readonly clusterId: string;
  readonly epoch: number;
  /** The protocol version in use. It rises once every member supports a newer one. */
  readonly clusterProtocol: number;
  readonly nodes: readonly NodeStatus[];
  readonly n: number;
  readonly r: number;
  readonly w: number;
  /** Keys kept by some node for another. */
  readonly hintsPending: number;
  /** Partitions on their way to other owners. */
  readonly transfers: number;
  /** Until all partitions are where they shall be; null when that cannot be told yet. */
  readonly timeLeftMs: Millis | null;
  /** What keeps the members from agreeing on changes, and the way out; null while they can. */
  readonly membershipLock: string | null;
  /** Changes of membership that wait to be committed. */
  readonly staged: number;
  /** Partitions with fewer than n live owners in some data centre. */
  readonly underReplicated: number;
  /** Copies of partitions that are not complete yet, over all nodes. */
  readonly rebuilding: number;
  /**
   * Every member answered, and no partition differs. Where a look was told what had differed
   * before, the others agreed at some moment since the first look, and need not agree now.
   */
  readonly rootsAgree: boolean;
  /** Partitions, of those compared, whose holders have not all the same tree. */
  readonly differing: readonly Partition[];
}

/** What had differed in an earlier look: these partitions are compared, and no others. */
export interface Earlier {
  readonly epoch: number;
  readonly differing: readonly Partition[];
}

export interface StatusInput {
  readonly state: RingState;
  readonly r: number;
  readonly w: number;
  readonly reports: ReadonlyMap<NodeId, StateReport>;
  readonly earlier?: Earlier | undefined;
  isLive(node: NodeId): boolean;
}

export function statusOf(input: StatusInput): Status {
  const { state, r, w, reports, isLive } = input;
  const present = state.members.filter((member) => member.state !== "left");
  const owning = present.filter((member) => member.state !== "joining");
  const owned = countOf(state.owners);
  const hintsFor = new Map<NodeId, number>();
  for (const { hints } of reports.values()) {
    for (const { target, keys } of hints) hintsFor.set(target, (hintsFor.get(target) ?? 0) + keys);
  }
  const lefts = [...reports.values()].map((report) => report.timeLeftMs);
  const differing = differingIn(input);
  return {
    clusterId: state.clusterId,
    epoch: state.epoch,
    clusterProtocol: clusterProtocolOf(state),
    nodes: present.map(({ id, address, dc, rack, weight, state: role }) => ({
      id,
      address,
      dc,
      rack,
      weight,
      state: role === "member" && isJoining(state, id, owned) ? "joining" : role,
      live: isLive(id),
      ...versionsIn(reports.get(id)),
      hasForgottenVotes: reports.get(id)?.hasForgottenVotes === true,
      diskFull: reports.get(id)?.diskFull === true,
      partitions: owned.get(id) ?? 0,
      hints: hintsFor.get(id) ?? 0,
    })),
    n: state.n,
    r,
    w,
    hintsPending: sum(hintsFor.values()),
    transfers: state.moves.length,
    timeLeftMs: timeLeftIn(state, lefts),
    membershipLock: lockOf({ state, reports, isLive }),
    staged: state.staged.length,
    underReplicated: underReplicated(state, isLive),
    rebuilding: sum([...reports.values()].map(({ rebuilding }) => rebuilding)),
    rootsAgree: owning.every(({ id }) => reports.has(id)) && differing.length === 0,
    differing,
  };
}

function versionsIn(report: StateReport | undefined): Pick<NodeStatus, "version" | "protocol"> {
  if (report === undefined) return { version: null, protocol: null };
  const { version = firstRelease.version, protocol = firstRelease.protocol } = report;
  return { version, protocol };
}

/** A data centre has to have n live owners of each partition as soon as it has a member. */
function underReplicated(state: RingState, isLive: (node: NodeId) => boolean): number {
  const dcs = new Map(state.members.map(({ id, dc }) => [id, dc]));
  const used = new Set(state.owners.flatMap((row) => row.map((node) => dcs.get(node))));
  const isShort = (row: readonly NodeId[], dc: string | undefined): boolean =>
    row.filter((node) => dcs.get(node) === dc && isLive(node)).length < state.n;
  return state.owners.filter((row) => [...used].some((dc) => isShort(row, dc))).length;
}

/** Who holds what may have changed with the ring: then all partitions are compared anew. */
function differingIn({ state, reports, earlier }: StatusInput): readonly Partition[] {
  const moving = new Map(movesUnderWay(state).map(({ partition, to }) => [partition, to]));
  const isSameRing = earlier?.epoch === state.epoch;
  const compared = isSameRing ? earlier.differing : state.owners.map((_, partition) => partition);
  return compared.filter((partition) => {
    const holders = [...(state.owners[partition] ?? []), ...(moving.get(partition) ?? [])];
    const roots = holders.map((node) => reports.get(node)?.roots[partition]);
    return !roots.every((root) => typeof root === "string" && root === roots[0]);
  });
}

/** It owns nothing yet, and something is on its way to it. */
function isJoining(state: RingState, id: NodeId, owned: ReadonlyMap<NodeId, number>): boolean {
  return !owned.has(id) && state.moves.some(({ to }) => to.includes(id));
}

function sum(numbers: Iterable<number>): number {
  let total = 0;
  for (const number of numbers) total += number;
  return total;
}
