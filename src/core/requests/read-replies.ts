/** Decides which read replies count towards the quorum and which replicas are stale. */

import type { Hash, Millis, NodeId } from "../base/ids.ts";
import type { ReplicaStatus } from "../messages.ts";
import { digestOf, isSameHash } from "../versions/digest.ts";
import { merge, noVersions, type Versions } from "../versions/versions.ts";

/** The state of a read on one replica. */
export interface Asked {
  readonly node: NodeId;
  readonly isOwner: boolean;
  /** The node is an owner in another data centre. */
  readonly isFar: boolean;
  sentAt: Millis;
  /** The request was for the versions, not just their digest. */
  wantsFull: boolean;
  /** `starting`: the replica replied NOT_READY and will be retried. */
  state: "waiting" | "answered" | "starting" | "failed";
  /** The replica timed out and was replaced. A late reply still counts. */
  isOverdue: boolean;
  standing: ReplicaStatus;
  digest: Hash;
  versions: Versions | undefined;
  failure: string | undefined;
}

export const emptyDigest = digestOf(noVersions);

/**
 * How a reply counts towards the read quorum.
 * - `strong`: always, because the replica has every write that it acknowledged.
 * - `weak`: only as a last resort, because the replica may have missed writes.
 * - `none`: never, because "not found" from a replica that lost data is unreliable (riak_cs#170).
 */
export type Vote = "strong" | "weak" | "none";

export function voteOf({ isOwner, isFar, standing, digest }: Asked): Vote {
  const hasSomething = !isSameHash(digest, emptyDigest);
  if (!isOwner) return hasSomething ? "strong" : "weak";
  // An acknowledged write may not have reached the remote data centre yet.
  if (isFar && !hasSomething) return standing === "rebuilding" ? "none" : "weak";
  if (standing === "current") return "strong";
  if (standing === "catching-up") return hasSomething ? "strong" : "weak";
  return hasSomething ? "weak" : "none";
}

export function askedOf(
  node: NodeId,
  { isOwner, isFar, wantsFull }: Pick<Asked, "isOwner" | "isFar" | "wantsFull">,
  now: Millis,
): Asked {
  return {
    node,
    isOwner,
    isFar,
    wantsFull,
    sentAt: now,
    state: "waiting",
    isOverdue: false,
    standing: "current",
    digest: emptyDigest,
    versions: undefined,
    failure: undefined,
  };
}

export interface Count {
  readonly strong: number;
  readonly weak: number;
  /** Strong votes that may still arrive. Unlike `waiting`, excludes overdue replicas. */
  readonly expected: number;
  readonly waiting: number;
}

export function countVotes(asked: readonly Asked[], weigh = voteOf): Count {
  let strong = 0;
  let weak = 0;
  let expected = 0;
  let waiting = 0;
  for (const each of asked) {
    if (each.state === "waiting") {
      waiting += 1;
      if (!each.isOverdue) expected += 1;
    } else if (each.state === "starting") {
      waiting += 1;
    } else if (each.state === "answered") {
      const vote = weigh(each);
      // A digest counts only after some replica has sent the matching versions.
      if (!isKnown(each, asked)) expected += Number(vote === "strong");
      else if (vote === "strong") strong += 1;
      else if (vote === "weak") weak += 1;
    }
  }
  return { strong, weak, expected, waiting };
}

/**
 * Counts the votes of a strict read among the present `owners`. A rebuilding owner may hold an old
 * version and lack an acknowledged one, so it counts only after every owner has replied.
 */
export function countStrictVotes(asked: readonly Asked[], owners: readonly NodeId[]): Count {
  return countVotes(asked, (each) => {
    if (!each.isOwner) return "none";
    if (each.standing !== "rebuilding") return voteOf(each);
    return countReplies(asked, owners) === owners.length ? voteOf(each) : "none";
  });
}

/** How many of `nodes` have replied with versions, or with the digest of known versions. */
export function countReplies(asked: readonly Asked[], nodes: readonly NodeId[]): number {
  return asked.filter(
    (each) => each.state === "answered" && nodes.includes(each.node) && isKnown(each, asked),
  ).length;
}

/** Whether the versions that match this reply's digest are available. */
export function isKnown({ versions, digest }: Asked, asked: readonly Asked[]): boolean {
  if (versions !== undefined || isSameHash(digest, emptyDigest)) return true;
  for (const other of asked) {
    if (other.versions !== undefined && isSameHash(other.digest, digest)) return true;
  }
  return false;
}

/** Merges the versions of all replies, including those that do not count towards the quorum. */
export function mergeAll(asked: readonly Asked[]): Versions {
  let merged = noVersions;
  for (const { versions } of asked) if (versions !== undefined) merged = merge(merged, versions);
  return merged;
}

/** Returns the digest of `merged`, reusing a reply's digest where possible. */
export function digestIn(asked: readonly Asked[], merged: Versions): Hash {
  for (const { versions, digest } of asked) if (versions === merged) return digest;
  return digestOf(merged);
}

/** Whether the reply is from an owner and differs from the merged result. */
export function isBehind({ state, isOwner, digest }: Asked, merged: Hash): boolean {
  return state === "answered" && isOwner && !isSameHash(digest, merged);
}
