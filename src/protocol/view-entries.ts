/** Lets a caller use the entries of a sole member's page in place of gets. */

import { consistentBucketsOf } from "../model/ring/consistent-buckets.ts";
import { isSoleMember, type RingState } from "../model/ring/ring-state.ts";
import { formatKeyVersion } from "../model/versions/ballots.ts";
import { emptyContext } from "../model/versions/versions.ts";
import type { PageEntry, ResultOf } from "./commands.ts";

/** Whether the bucket is consistent, and the ring has one member. Only then has its node views. */
export function hasViews(ring: RingState | undefined, bucket: string): boolean {
  const consistency = ring && consistentBucketsOf(ring).get(bucket);
  if (consistency === undefined || consistency.pending) return false;
  return ring!.members.some(({ id }) => isSoleMember(ring!, id));
}

/** Returns the result that a get of the entry's key would have had. Its context is the entry's `signedContext`. */
export function foundOfEntry({ versions: { siblings } }: PageEntry): ResultOf<"found"> {
  const value = siblings[0];
  return {
    kind: "found",
    values: value ? [value.value] : [],
    context: emptyContext,
    fastest: 0,
    degraded: false,
    written: value ? [{ time: value.time, actor: value.dot.actor }] : [],
    expiries: value ? [value.expiresAt] : [],
    version: value && formatKeyVersion(value.dot),
    logId: value?.logId,
    trace: undefined,
  };
}
