/**
 * The protocol version that introduced each feature. A node or client uses a feature only after the
 * cluster has switched to that version.
 */
import { type Failed, failed } from "../base/failure.ts";
import type { RingState } from "./ring-state.ts";

const protocolOfFeature = {
  replicaBatches: 2,
  /** A put may carry `readFirst`. */
  readFirst: 2,
  /** A put may carry `expiresAt`, `writtenAt` and `olderSiblings`. */
  explicitTimes: 2,
  memberCertificates: 2,
  partialRepair: 2,
  /** The surveys of storage, compaction, scrubbing and buckets. */
  storageSurveys: 2,
  bucketDrops: 2,

  /** The `update` command, and the probes between owners. */
  ownerUpdates: 3,
  consistentBuckets: 3,
  requestBatches: 3,
  keyOrderScans: 3,
  scanFilters: 3,
  /** A transfer skips the Merkle leaves that both nodes have. */
  transferLeaves: 3,
  transferRate: 3,
  activitySurveys: 3,

  /** The owner of an ordinary key applies a set once, and checks the condition of `modify`. */
  ownerSets: 4,
  /** A node without a vote passes ring changes to a voter. */
  passedCommands: 4,
  /** A leader's writes wait for the data centre that will serve its bucket. */
  servingDcMoves: 4,
  opaqueContexts: 4,
  /** A leader runs `SORT`, `SUNION`, `RENAME` and their like. */
  redisSortAndAlgebra: 4,
  /** Nodes exchange the scripts of Redis clients. */
  sharedScripts: 4,
  watches: 4,
  redisPubSub: 4,
  transactions: 4,

  /** Pings and pongs carry the sender's health verdict. */
  nodeHealth: 5,
  replicaEpochs: 5,
  /** Snapshots of consistent buckets, and scans that skip buckets. */
  snapshots: 5,
  /** A lock reserves a range of versions, and a node accepts forwarded transactions. */
  groupCommit: 5,
  /** A pub/sub message of over 1 MiB is sent in fragments. */
  largeMessages: 5,
  /** A node offers its Redis scripts to each peer that connects. */
  scriptOffers: 5,
  /** A request is sent again only after a later marker on its lane was answered. */
  markers: 5,
  /** An owner relays the copy of a consistent write within its data centre. */
  relayedCopies: 5,
  /** A node sends pongs while it reads, and keeps a connection until its successor is used. */
  redials: 5,
  /** A sibling may have a `counterBase`. */
  counterBases: 5,
  /** `expire` changes the expiry time of a sibling, and keeps its dot. */
  expiryChanges: 5,
  /** The `read` step of a read-only transaction. */
  lockFreeReads: 5,
  /** The reply to a watch's poll has the states of the changed keys. */
  watchStates: 5,
  /** A read reply says that the replica's disk is full. */
  fullReplicas: 5,

  /** The `patch` update, and siblings with a field name. */
  patches: 6,
  /** An `atomic` command may carry several transactions. */
  transactionBatches: 6,
  /** A sibling may have a role, and a context has the counts that were read. */
  siblingRoles: 6,
  /** A listing takes `r`. */
  listingQuorums: 6,
  /** A listing may ask for the number of keys in each page, instead of the keys. */
  pageCounts: 6,
  /** A reply names the entries that could not be merged, so that the sender continues with the others. */
  unmergedKeys: 6,
  /** A read may reserve its key for the write that follows it. */
  reservations: 6,
  /** A consistent write has an ID, and leaves a receipt that `resolve` finds. */
  receipts: 6,
} as const;

export type Feature = keyof typeof protocolOfFeature;

const firstReleaseOfProtocol = {
  2: "0.2.0",
  3: "0.3.0",
  4: "0.4.0",
  5: "0.5.0",
  6: "0.6.0",
} as const;

/** False for a client that has no ring yet. */
export function supports(ring: RingState | undefined, feature: Feature): boolean {
  return ring !== undefined && protocolSupports(ring.protocol, feature);
}

/** Like `supports`, for the protocol of one connection. */
export function protocolSupports(protocol: number, feature: Feature): boolean {
  return protocol >= protocolOfFeature[feature];
}

/** Returns an error unless the cluster supports the feature. `subject` names what the caller used. */
export function checkSupport(
  ring: RingState | undefined,
  feature: Feature,
  subject: string,
): Failed | undefined {
  if (supports(ring, feature)) return undefined;
  const protocol = protocolOfFeature[feature];
  const remedy = `upgrade every node to ${firstReleaseOfProtocol[protocol]} or later`;
  return failed("PROTOCOL_UNSUPPORTED", `${subject} needs cluster protocol ${protocol}; ${remedy}`);
}
