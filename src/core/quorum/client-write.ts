/** Converts a put to the write that the coordinator's store applies, and to its replicas' copy. */

import type { Millis } from "../base/ids.ts";
import { siblingBytesMax, siblingsMax } from "../base/limits.ts";
import type { ExpiringValue, PutCommand } from "../commands.ts";
import type { ClientWrite, Written } from "../events.ts";
import type { RequestDefaults } from "../requests/pending-request.ts";
import type { WritePlacement } from "../requests/placement.ts";
import { supports } from "../ring/features.ts";
import {
  type Change,
  emptyContext,
  merge,
  noVersions,
  type Versions,
} from "../versions/versions.ts";

/** Tombstone GC skips a key that is written often, so writes must limit its expired siblings. */
const healthyExpiredKeptMax = 2;

export function toClientWrite(
  put: PutCommand,
  defaults: RequestDefaults,
  wallTime: Millis,
  placement: WritePlacement,
  isReplicaCurrent: boolean,
): ClientWrite {
  const { key, context = emptyContext, operation, value, olderSiblings, kept } = put;
  const targets = placement.writes[0]!.hintFor;
  // An owner that is down, or a stored hint, may deliver a duplicate write much later. In that
  // case, the store must keep the key's operation IDs longer to detect the duplicate.
  const isOwnerDown = placement.isAnyOwnerDown || targets.length > 0;
  const ttlMs = put.ttlMs ?? defaults.ttlMs;
  const expiresAt = put.expiresAt ?? (ttlMs === 0 ? 0 : Math.ceil(wallTime + ttlMs));
  // In a last-write-wins bucket, a write without a context replaces all siblings, unless it is a
  // retry. If write B overwrote the first attempt of write A, and A's retry then overwrote B,
  // both values would be lost.
  const isFirstBlindWrite = put.context === undefined && !operation.retried;
  const isLww = defaults.resolver === "lww";
  // Of a multi-value put, only the oldest value makes room, so that the others are all kept.
  const dropsLosers = isLww && !olderSiblings?.length && kept === undefined;
  const hasCounterBases = !isLww && supports(placement.options.ring.state, "counterBases");
  const replacesAll = isFirstBlindWrite && dropsLosers;
  const time = Math.floor(wallTime);
  const writtenAt = Math.min(put.writtenAt ?? time, time);
  const isDelete = value === undefined && kept === undefined;
  const expiredKeptMax = isOwnerDown || !isReplicaCurrent ? siblingsMax : healthyExpiredKeptMax;
  const change = {
    operation,
    time,
    writtenAt,
    expiresAt,
    value,
    counterBase: hasCounterBases ? put.counterBase : undefined,
    isOwnerDown,
    replacesAll,
    dropsLosers,
    expiredKeptMax: isLww || isDelete ? 0 : expiredKeptMax,
  };
  return {
    key,
    context,
    change,
    olderChanges: olderSiblings && olderSiblingChanges(change, olderSiblings, isLww),
    kept,
    derivesCounterBase: hasCounterBases,
    targets,
    siblingsMax: isLww ? Number.POSITIVE_INFINITY : siblingsMax,
    siblingBytesMax: isLww ? Number.POSITIVE_INFINITY : siblingBytesMax,
  };
}

/**
 * A delete is sent without the values of concurrent writes, which a full replica would refuse. A
 * duplicate's context was not applied, so it is sent as it is stored.
 */
export function versionsToReplicate(put: PutCommand, written: Written): Versions {
  const { value, kept, context: read = emptyContext } = put;
  const { versions, context, isDuplicate } = written;
  if (value !== undefined || kept !== undefined || isDuplicate || versions.siblings.length === 0)
    return versions;
  // The reply's vector also covers the writes that those values superseded.
  const { dots, operations } = context;
  return merge({ ...noVersions, ...read }, { ...noVersions, dots, operations });
}

/**
 * Builds the changes for the older siblings of a multi-value put. Each operation ID is derived from
 * the request's ID, so that a retry applies once. Write times are 1 ms apart, so that
 * last-write-wins keeps the siblings' order.
 */
function olderSiblingChanges(
  newest: Change,
  siblings: readonly ExpiringValue[],
  isLww: boolean,
): Change[] {
  const { at, nonce, retried } = newest.operation;
  return siblings.map(({ value, expiresAt }, i) => {
    const age = siblings.length - i;
    const operation = { at, nonce: (nonce + age) >>> 0, retried };
    const writtenAt = Math.max(0, (newest.writtenAt ?? newest.time) - age);
    const dropsLosers = isLww && i === 0;
    return {
      ...newest,
      operation,
      time: newest.time - age,
      writtenAt,
      value,
      expiresAt,
      dropsLosers,
    };
  });
}
