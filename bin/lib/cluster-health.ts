/** Health checks on a cluster status, shared by `status` and the demo. */

import type { Status } from "../../src/index.ts";

/** True if every owner of every partition is live and no disk is full. */
export function isWhole({ underReplicated, nodes }: Status): boolean {
  return underReplicated === 0 && !nodes.some(({ diskFull }) => diskFull);
}

/** True if all replicas are complete and their Merkle roots match. */
export function isSettled(found: Status): boolean {
  return isComplete(found) && found.rootsAgree;
}

function isComplete(found: Status): boolean {
  const { rebuilding, transfers, hintsPending } = found;
  return isWhole(found) && rebuilding + transfers + hintsPending === 0;
}

/**
 * Arguments for the next status poll. Under continuous writes some replicas always differ briefly,
 * so each partition only has to match once after all replicas are complete.
 */
export function remembered(found: Status): Partial<Status> {
  const { epoch, differing } = found;
  return isComplete(found) ? { epoch, differing } : {};
}
