/** Health checks on a cluster status, shared by `status` and the demo. */

import type { Status } from "../../src/index.ts";

/** Each partition has all its owners, and each of them takes writes. */
export function isWhole({ underReplicated, nodes }: Status): boolean {
  return underReplicated === 0 && !nodes.some(({ diskFull }) => diskFull);
}

/** Every copy is there and complete, and all are the same. */
export function isSettled(found: Status): boolean {
  return isComplete(found) && found.rootsAgree;
}

function isComplete(found: Status): boolean {
  const { rebuilding, transfers, hintsPending } = found;
  return isWhole(found) && rebuilding + transfers + hintsPending === 0;
}

/**
 * What the next look is told of the last. Under steady writes some copies always differ for a
 * moment: it will do when those of each partition were the same once since all are complete.
 */
export function remembered(found: Status): Partial<Status> {
  const { epoch, differing } = found;
  return isComplete(found) ? { epoch, differing } : {};
}
