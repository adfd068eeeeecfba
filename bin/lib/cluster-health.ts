/** Health checks on a cluster status, shared by `status`, `dev` and the demo. */

import type { Status } from "../../src/index.ts";

/** True if every owner of every partition is live and no disk is full. */
export function isHealthy({ underReplicated, nodes }: Status): boolean {
  return underReplicated === 0 && !nodes.some(({ diskFull }) => diskFull);
}

/**
 * True if the cluster is healthy, no hints, transfers or replica rebuilds are pending, and the
 * Merkle roots of all replicas match.
 */
export function isConverged(status: Status): boolean {
  return areReplicasComplete(status) && status.rootsAgree;
}

function areReplicasComplete(status: Status): boolean {
  const { rebuilding, transfers, hintsPending } = status;
  return isHealthy(status) && rebuilding + transfers + hintsPending === 0;
}

/**
 * Returns the arguments for the next status poll. Under continuous writes, some partition always
 * has differing replicas. So once the cluster is healthy and has no pending hints, transfers or
 * rebuilds, each poll rechecks only the partitions that differed in the previous poll.
 */
export function nextPollArgs(status: Status): Partial<Status> {
  const { epoch, differing } = status;
  return areReplicasComplete(status) ? { epoch, differing } : {};
}
