/**
 * Who belongs to the cluster and which member owns what: one immutable value per epoch. It is
 * agreed by a majority of members (members/epochs.ts) and never derived from gossip.
 */
import type { NodeId, Partition } from "../base/ids.ts";

export interface Member {
  readonly id: NodeId;
  /** HOST:PORT under which other nodes and clients reach it. */
  readonly address: string;
  readonly dc: string;
  readonly rack: string;
  /** Its share relative to others; 1 is usual. Above 0, at most 100. */
  readonly weight: number;
  /** What it weighed before partitions began to move for its weight: where abort goes back to. */
  readonly weightBefore?: number;
  /**
   * `joining` waits for its plan to be committed: it owns nothing and does not vote. `leaving`
   * still owns and votes. `left` is remembered so that its number is refused.
   */
  readonly state: "member" | "leaving" | "left" | "joining";
}

/** The owners that a partition will have, once each of them holds all of it. */
export interface Move {
  readonly partition: Partition;
  readonly to: readonly NodeId[];
}

/** A named key space with properties of its own. Buckets without a record have the defaults. */
export interface BucketRecord {
  readonly name: string;
  /** Quorums of requests that name none; 0: the node's own. */
  readonly r: number;
  readonly w: number;
  /** How a client of the bucket makes one value of siblings, unless it says otherwise. */
  readonly resolver: Resolver;
  /** Of writes that name none; 0: they never expire. */
  readonly ttlMs: number;
}

export type Resolver = "siblings" | "lww" | "union" | "counter";

/** A change of membership that was proposed and waits to be committed, or to be taken back. */
export type StagedChange =
  /** The member is `joining` already; with `replaces` it takes that member's place. */
  | { readonly kind: "join"; readonly node: NodeId; readonly replaces: NodeId | undefined }
  | { readonly kind: "leave"; readonly node: NodeId }
  | { readonly kind: "remove"; readonly node: NodeId }
  | { readonly kind: "weight"; readonly node: NodeId; readonly weight: number };

export interface RingState {
  /** 128 random bits, minted once by the founder: 32 lower-case hex digits. */
  readonly clusterId: string;
  /** Grows when an administrator forces a ring without a majority; an older one is fenced off. */
  readonly generation: number;
  readonly epoch: number;
  /** Copies in each data centre; fixed at founding. */
  readonly n: number;
  readonly members: readonly Member[];
  /** For each partition its owners, first in the preference list first. Q entries. */
  readonly owners: readonly (readonly NodeId[])[];
  /** Moving partitions. Writes and strict reads use both owner sets, other reads the present. */
  readonly moves: readonly Move[];
  /** Sorted by name. */
  readonly buckets: readonly BucketRecord[];
  /** In the order in which they were proposed. */
  readonly staged: readonly StagedChange[];
  /** The protocol version that every member supports. Absent means 1. It never decreases. */
  readonly protocol?: number;
}

export function clusterProtocolOf(state: RingState): number {
  return state.protocol ?? 1;
}

/** Explains why a node that supports protocols up to `version` cannot be a member, if it cannot. */
export function protocolMismatch(state: RingState, version: number): string | undefined {
  const required = clusterProtocolOf(state);
  if (version >= required) return undefined;
  const problem = `the cluster uses protocol ${required} and the node supports only ${version}`;
  return `${problem}; upgrade Everwrite on that node`;
}

/** All but those that have left; who waits to be let in is among them. */
export function presentIn({ members }: RingState): readonly NodeId[] {
  return members.filter(({ state }) => state !== "left").map(({ id }) => id);
}

/** A node that asks to be let in says all that a member record holds, but its number. */
export type Candidate = Omit<Member, "id" | "state">;
