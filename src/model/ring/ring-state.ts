/**
 * The cluster's members and partition owners: one immutable value per epoch. A majority of voters
 * agrees on it (consensus/epochs.ts). It is never derived from gossip.
 */
import type { NodeId, Partition } from "../base/ids.ts";

export interface Member {
  readonly id: NodeId;
  /** The HOST:PORT at which nodes and clients reach the member. */
  readonly address: string;
  readonly dc: string;
  readonly rack: string;
  /** Relative share of partitions, greater than 0 and at most 100. The default is 1. */
  readonly weight: number;
  /** The previous weight, kept until the rebalance finishes so that an abort can restore it. */
  readonly weightBefore?: number;
  /**
   * A `joining` member has a staged join, owns nothing and does not vote. A `leaving` member owns
   * partitions and votes until its moves complete. A `left` member is kept so that its ID is never
   * accepted again. If it was removed or replaced, it stays in `owners` until its partitions have moved.
   */
  readonly state: "member" | "leaving" | "left" | "joining";
  /** The certificate with which the member authenticates to peers, once it is recorded. */
  readonly certificate?: MemberCertificate;
}

/** Identifies a member's TLS certificate. */
export interface MemberCertificate {
  /** NAME in the certificate's everwrite://node/NAME URI. */
  readonly name: string;
  /** The SHA-256 hash of the public key, in hex. */
  readonly keyHash: string;
  /** Set when the member is removed. Has no effect while a current member shares the key. */
  readonly isRevoked?: true;
}

/** A planned change of owners. It completes when the new owners have all the data. */
export interface Move {
  readonly partition: Partition;
  /** The partition's owners after the move. */
  readonly to: readonly NodeId[];
}

/** A named key space with its own properties. Buckets without a record use the defaults. */
export interface BucketRecord {
  /** The bucket's name. */
  readonly name: string;
  /** The bucket's read quorum. 0 uses the default of the node that coordinates the read. */
  readonly r: number;
  /** The bucket's write quorum. 0 uses the default of the node that coordinates the write. */
  readonly w: number;
  /** The default resolver with which clients merge siblings. */
  readonly resolver: BucketResolver;
  /** Default TTL of writes in milliseconds; 0 means no expiry. */
  readonly ttlMs: number;
  /** Present if every operation on a key of the bucket is linearizable. */
  readonly consistent?: true;
  /**
   * The data centre whose nodes are the leaders of a consistent bucket's keys, and so serve its
   * reads and writes.
   */
  readonly home?: string;
}

/** A bucket as the ring stores it. */
export interface RingBucket extends Omit<BucketRecord, "consistent" | "home"> {
  /** Present if the bucket is consistent, or is about to be. */
  readonly consistency?: Consistency;
}

export interface Consistency {
  /** The data centre whose owners lead the keys. The others hold asynchronous copies. */
  readonly home: string;
  /**
   * The epoch of the bucket's creation. It tells the bucket's locks from those that a dropped bucket
   * of the same name has left. Absent while the bucket is pending, and if release 0.3.0 created it.
   */
  readonly createdIn?: number;
  /** Present while the bucket is being created. It then refuses all reads and writes of keys. */
  readonly pending?: {
    /** The epoch in which the bucket became pending. */
    readonly epoch: number;
    /** The TTL that the bucket will have. */
    readonly ttlMs: number;
    /** Whether the record stays if the creation fails. */
    readonly hadRecord: boolean;
  };
}

export type BucketResolver = "siblings" | "lww" | "union" | "counter";

/** A membership change that awaits a commit or an abort. */
export type StagedChange =
  /** Admits a `joining` node. If `replaces` is set, the node takes that member's partitions. */
  | { readonly kind: "join"; readonly node: NodeId; readonly replaces: NodeId | undefined }
  | { readonly kind: "leave"; readonly node: NodeId }
  /** With `acceptLoss`, other nodes take the partitions without a move. Such a change is never staged. */
  | { readonly kind: "remove"; readonly node: NodeId; readonly acceptLoss?: true }
  | { readonly kind: "weight"; readonly node: NodeId; readonly weight: number };

export interface RingState {
  /** A random 128-bit ID chosen when the cluster is created, as 32 lower-case hex digits. */
  readonly clusterId: string;
  /** Incremented by `ring force`. Nodes reject rings from older generations. */
  readonly generation: number;
  readonly epoch: number;
  /** Replicas per data centre. Fixed when the cluster is created. */
  readonly n: number;
  readonly members: readonly Member[];
  /** The owners of each partition, in preference order. */
  readonly owners: readonly (readonly NodeId[])[];
  /**
   * Planned moves. During a move, writes and strict reads go to both the current and the pending
   * owners. Other reads go only to the current owners.
   */
  readonly moves: readonly Move[];
  /** The buckets that have been created, sorted by name. */
  readonly buckets: readonly RingBucket[];
  /** Uncommitted membership changes, oldest first. */
  readonly staged: readonly StagedChange[];
  /** The protocol version that every member supports. It never decreases. */
  readonly protocol: number;
  /**
   * For each partition, the epoch in which each replica last had to rebuild: first the owners, then
   * the new owners of an active move. Absent in a cluster's first ring.
   */
  readonly replicaEpochs?: readonly (readonly number[])[];
  /** The former members whose writes may not have been repaired yet. Absent if there are none. */
  readonly recentRemovals?: readonly Removal[];
}

export interface Removal {
  /** The node that was removed, was replaced or has left. */
  readonly node: NodeId;
  /** The first epoch in which the node is no member. */
  readonly epoch: number;
}

/** Returns the owners after all moves have completed. */
export function targetOwners({ owners, moves }: RingState): RingState["owners"] {
  const targets = new Map(moves.map(({ partition, to }) => [partition, to]));
  return owners.map((row, partition) => targets.get(partition) ?? row);
}

/** Returns an error message if a node's newest protocol `version` is too old for the cluster. */
export function protocolMismatch(state: RingState, version: number): string | undefined {
  const required = state.protocol;
  if (version >= required) return undefined;
  const problem = `the cluster uses protocol ${required} and the node supports only ${version}`;
  return `${problem}; upgrade Everwrite on that node`;
}

/** Returns the members that have not left, including `joining` members. */
export function currentMembers({ members }: Pick<RingState, "members">): Member[] {
  return members.filter(({ state }) => state !== "left");
}

export function currentMemberIds(state: RingState): readonly NodeId[] {
  return currentMembers(state).map(({ id }) => id);
}

/**
 * Whether `node` is the only member, with no move planned. Its records are then the majority. It is also
 * the only voter, so it learns of a join before any other node does.
 */
export function isSoleMember({ members, moves }: RingState, node: NodeId): boolean {
  return (
    moves.length === 0 && members.every(({ id, state }) => (id === node) === (state !== "left"))
  );
}

/** Whether a member in this state may store replicas or hints. A `joining` one stores neither. */
export function storesData(state: Member["state"] | undefined): boolean {
  return state === "member" || state === "leaving";
}

export function dataBearingMembers({ members }: RingState): readonly NodeId[] {
  return members.filter(({ state }) => storesData(state)).map(({ id }) => id);
}

export function countPartitionsByNode(owners: RingState["owners"]): ReadonlyMap<NodeId, number> {
  const counts = new Map<NodeId, number>();
  for (const row of owners) for (const node of row) counts.set(node, (counts.get(node) ?? 0) + 1);
  return counts;
}

/** Returns the partitions with fewer than n live owners in some data centre that holds data. */
export function findUnderReplicated(state: RingState, isLive: (node: NodeId) => boolean): number[] {
  const dcs = new Map(state.members.map(({ id, dc }) => [id, dc]));
  const usedDcs = [...new Set(state.owners.flat().map((node) => dcs.get(node)))];
  const hasTooFewOwners = (row: readonly NodeId[]): boolean =>
    usedDcs.some((dc) => row.filter((id) => dcs.get(id) === dc && isLive(id)).length < state.n);
  return state.owners.flatMap((row, partition) => (hasTooFewOwners(row) ? [partition] : []));
}

export function withoutCertificates(state: RingState): RingState {
  if (!state.members.some(({ certificate }) => certificate)) return state;
  return { ...state, members: state.members.map(({ certificate: _, ...member }) => member) };
}

/** A node that asks to join, before it has an ID. */
export type JoinCandidate = Omit<Member, "id" | "state">;
