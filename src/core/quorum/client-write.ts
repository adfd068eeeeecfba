/** Converts a put to the write that the coordinator's store applies, and to its replicas' copy. */

import type { Millis } from "../../model/base/ids.ts";
import { siblingBytesMax, siblingsMax } from "../../model/base/limits.ts";
import { hasCrdtPrefix, hasPnCounterPrefix } from "../../model/crdt/prefixes.ts";
import { expiryRecords, supports } from "../../model/ring/features.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { isDecimal } from "../../model/updates/counter.ts";
import {
  type CounterSibling,
  type CountsRead,
  countsReadFrom,
} from "../../model/updates/counter-base.ts";
import { joinOperations, olderSiblingId } from "../../model/versions/operations.ts";
import { holdsValue, type SiblingRole, withoutFields } from "../../model/versions/sibling.ts";
import {
  type CausalContext,
  type Change,
  coversDot,
  emptyContext,
  merge,
  normalize,
  noVersions,
  type Versions,
} from "../../model/versions/versions.ts";
import type { PutCommand } from "../../protocol/commands.ts";
import type { ExpiringValue } from "../../protocol/wire-commands.ts";
import type { ClientWrite, Written } from "../events.ts";
import { namedIdsOf } from "../requests/id-order.ts";
import type { RequestDefaults } from "../requests/pending-request.ts";
import type { WritePlacement } from "../requests/placement.ts";
import type { PlannedPut } from "./planned-put.ts";

const noBytes = new Uint8Array(0);

/** Tombstone GC skips a key that is written often, so writes must limit its expired siblings. */
export const healthyExpiredKeptMax = 2;

export function toClientWrite(
  put: PlannedPut,
  defaults: RequestDefaults,
  wallTime: Millis,
  placement: WritePlacement,
  isReplicaCurrent: boolean,
  ring: RingState,
): ClientWrite {
  const { key, operation, value, olderSiblings, kept, edit } = put;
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
  const time = Math.floor(wallTime);
  const writtenAt = Math.min(put.writtenAt ?? time, time);
  const isDelete = value === undefined && kept === undefined;
  // Last-write-wins keeps one value, so its siblings need neither a counter base nor a role.
  const mayHaveBase = !isLww && (value !== undefined || isDelete);
  const expiredKeptMax = isOwnerDown || !isReplicaCurrent ? siblingsMax : healthyExpiredKeptMax;
  const role = isLww ? undefined : roleOf(value, put.role);
  const expirySource =
    isLww && !supports(ring, expiryRecords) ? undefined : expirySourceOf(put, role);
  // An `update` that found no value has no context either. It must leave the values and the TTL record
  // that it missed, because they decide when its result expires.
  const replacesAll = isFirstBlindWrite && dropsLosers && expirySource !== "read";
  // If the siblings had different expiry times, the put may repeat one that is not the record's.
  const followsRecord =
    put.followsExpiry && put.ttlRecord?.expiresAt === expiresAt && supports(ring, expiryRecords);
  const change = {
    operation,
    time,
    writtenAt,
    expiresAt,
    value,
    counterBase: mayHaveBase ? put.counterBase : undefined,
    role,
    ttlChange: put.ttlChange,
    ttlRecord: followsRecord && value !== undefined ? put.ttlRecord : undefined,
    expirySource,
    isOwnerDown,
    replacesAll,
    dropsLosers,
    expiredKeptMax: isLww || isDelete ? 0 : expiredKeptMax,
  };
  return {
    key,
    context: contextOfPut(put),
    change,
    olderChanges: olderSiblings && olderSiblingChanges(change, olderSiblings, isLww),
    kept,
    edit,
    isCombined: put.isCombined,
    derivesCounterBase: mayHaveBase && !put.hasExactBase,
    isBlind: put.context === undefined,
    targets,
    siblingsMax: isLww ? Number.POSITIVE_INFINITY : siblingsMax,
    siblingBytesMax: isLww ? Number.POSITIVE_INFINITY : siblingBytesMax,
  };
}

/** Adds the IDs that the put names, so that it supersedes their writes on every replica. */
function contextOfPut(put: PutCommand): CausalContext {
  const { context = emptyContext } = put;
  const named = namedIdsOf(put);
  if (named.length === 0) return context;
  const { vector, dots, operations } = context;
  return { vector, dots, operations: joinOperations(operations, named) };
}

/** Returns the counts that the context of the write's result must carry, as that of a read does. */
export function countsSeenBy(put: PutCommand, written: Written): CountsRead | undefined {
  const { value, counterBase } = put;
  // Saves most puts a pass over the siblings.
  if (value !== undefined && !counterBase && !hasPnCounterPrefix(value) && !isDecimal(value))
    return undefined;
  const seen: CounterSibling[] = withoutFields(written.versions.siblings).filter(({ dot }) =>
    coversDot(written.context, dot),
  );
  // A later write may have superseded a duplicate.
  if (written.isDuplicate && counterBase) seen.push({ value: noBytes, time: 0, counterBase });
  return countsReadFrom(seen);
}

function roleOf(value: Uint8Array | undefined, role: PutCommand["role"]): SiblingRole | undefined {
  if (value === undefined) return undefined;
  if (hasCrdtPrefix(value)) return "crdt";
  if (role === "overwrite") return role;
  return isDecimal(value) ? (role ?? "put") : undefined;
}

/** Without a source, a value's write time is the version of its expiry time (versions/lifetimes.ts). */
function expirySourceOf(put: PutCommand, role: SiblingRole | undefined): Change["expirySource"] {
  if (put.followsExpiry) return "read";
  return role === "crdt" || role === "modify" || role === "degraded" ? "call" : undefined;
}

/**
 * A delete is sent without the values of concurrent writes, which a full replica would refuse. A
 * duplicate's context was not applied, so it is sent as it is stored.
 */
export function versionsToReplicate(put: PlannedPut, written: Written): Versions {
  const { value, kept, context: read = emptyContext } = put;
  const { versions, context, isDuplicate } = written;
  if (
    value !== undefined ||
    kept !== undefined ||
    isDuplicate ||
    !versions.siblings.some(holdsValue)
  )
    return versions;
  // The reply's vector also covers the writes that those values superseded.
  const { dots, operations } = context;
  const resets = versions.siblings.filter(({ role }) => role === "delete");
  const seen = merge({ ...noVersions, ...read }, { ...noVersions, dots, operations });
  return resets.length === 0 ? seen : normalize(seen.vector, seen.dots, seen.operations, resets);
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
  return siblings.map(({ value, expiresAt }, i) => {
    const age = siblings.length - i;
    const operation = olderSiblingId(newest.operation, age);
    const writtenAt = Math.max(0, (newest.writtenAt ?? newest.time) - age);
    const dropsLosers = isLww && i === 0;
    return {
      ...newest,
      operation,
      time: newest.time - age,
      writtenAt,
      value,
      role: newest.role && roleOf(value, undefined),
      expirySource: undefined,
      expiresAt,
      dropsLosers,
    };
  });
}
