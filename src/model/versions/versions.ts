/**
 * Dotted version vectors: the siblings of a key and the record of superseded writes. A sibling is
 * removed only by a write that saw it, so concurrent writes are neither lost nor duplicated.
 *
 * A write is known if its dot is covered by the vector, listed in `dots`, or held by a sibling.
 */

import type { Actor, Millis } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { siblingBytesMax, siblingsMax } from "../base/limits.ts";
import { isBallot, type StampedRecord, stampOf } from "./ballots.ts";
import { currentLifetime, latestExpiryVersionOf, lifetimesOf, sinceFor } from "./lifetimes.ts";
import {
  containsAllRetriedOperations,
  containsOperation,
  hasHigherMark,
  isNewerThanAll,
  isSameOperation,
  joinOperations,
  markAllRetried,
  noOperations,
  type Operation,
  type OperationList,
} from "./operations.ts";
import {
  type CounterBase,
  type Dot,
  hasInitialExpiry,
  hasOnlyTtlRecords,
  holdsValue,
  isExpired,
  isField,
  isTtlRecord,
  type OptionalFields,
  type Sibling,
  type SiblingRole,
  setTimeOf,
  withExpiry,
  withOptionalFields,
  withoutFields,
} from "./sibling.ts";
import {
  keepsTtlRecord,
  newestTtlRecordOf,
  newTtlRecord,
  type TtlChange,
  type TtlRecordRead,
  timedValuesOf,
  withoutTtlRecords,
  withTtlApplied,
} from "./ttl-records.ts";
import {
  counterOf,
  emptyVector,
  includesVector,
  joinVectors,
  type Vector,
  type VectorEntry,
  withEvent,
} from "./vector.ts";

export type { CounterBase, Dot, Sibling };
export { isExpired };

/** The writes that a read saw. A write with this context supersedes them. Opaque to clients. */
export interface CausalContext {
  readonly vector: Vector;
  /** Dots that the vector does not cover, sorted by actor, then counter. */
  readonly dots: readonly Dot[];
  /** Client-assigned IDs of recent writes, used to detect duplicates caused by retries. */
  readonly operations: OperationList;
}

/** The stored state of a key. A non-empty context without siblings is a tombstone. */
export interface Versions extends CausalContext {
  /** The key's concurrent values, sorted by the actor and then the counter of their dots. */
  readonly siblings: readonly Sibling[];
  /**
   * The encoded receipts of a consistent key (consistent/receipts.ts). They belong to the record's stamp,
   * and are never merged: a write on a minority must not count as applied. Digests omit them.
   */
  readonly receipts?: Uint8Array | undefined;
}

/** A write for the coordinator to apply. An undefined value means a delete. */
export interface Change {
  readonly operation: Operation;
  readonly time: Millis;
  /** The new sibling's last-write-wins timestamp. Default: `time`. */
  readonly writtenAt?: Millis;
  readonly expiresAt: Millis;
  readonly value: Uint8Array | undefined;
  /** A delete with a base leaves a sibling that holds it. */
  readonly counterBase?: CounterBase | undefined;
  readonly role?: SiblingRole | undefined;
  /** Set for an `expire`, which has no value and leaves a TTL record. */
  readonly ttlChange?: TtlChange | undefined;
  /** The TTL record whose expiry time a follower has read and repeats (missed-ttl-record.ts). */
  readonly ttlRecord?: TtlRecordRead | undefined;
  /** Where `expiresAt` comes from. Set if the new sibling must store its version (lifetimes.ts). */
  readonly expirySource?: "call" | "read" | undefined;
  /** Keep the key's operation IDs longer: an owner is down and may resend old writes later. */
  readonly isOwnerDown?: boolean;
  /** How many expired siblings stay, because an `expire` elsewhere may have extended them. */
  readonly expiredKeptMax?: number;
  /** Overwrite every sibling stored locally. Set for last-write-wins writes without a context. */
  readonly replacesAll?: boolean;
  /**
   * Set in last-write-wins buckets. At a sibling limit, a put supersedes all but the newest sibling.
   * A delete supersedes earlier siblings, even if its context does not cover them.
   */
  readonly dropsLosers?: boolean;
}

const noDots: readonly Dot[] = [];
const noBytes = new Uint8Array(0);
const noOptionalFields: OptionalFields = {};
/** Longer lists, such as the fields of a patched object, are indexed or searched by bisection. */
const shortListMax = 8;

export const emptyContext: CausalContext = {
  vector: emptyVector,
  dots: noDots,
  operations: noOperations,
};

/** The versions of an absent key. Keep the field order, so that V8 uses one hidden class. */
export const noVersions: Versions = {
  vector: emptyVector,
  dots: noDots,
  operations: noOperations,
  siblings: [],
};

/** Whether the context includes the write that `dot` identifies. */
export function coversDot(context: CausalContext, dot: Dot): boolean {
  return vectorCovers(context.vector, dot) || indexOfDot(context.dots, dot, itself) >= 0;
}

/** Merges the versions of two replicas. Commutative, associative and idempotent. */
export function merge(a: Versions, b: Versions): Versions {
  if (a === b || isEmpty(b)) return a;
  if (isEmpty(a)) return b;
  const order = compareStamps(a, b);
  if (order !== 0) return order > 0 ? merge(a, withoutBallots(b)) : merge(withoutBallots(a), b);
  const operations = mergeOperations(a, b);
  const kept: Sibling[] = [];
  const dropped: Sibling[] = [];
  let dots = concat(a.dots, b.dots);
  const [onlyInA, onlyInB]: [Sibling[], Sibling[]] = [[], []];
  for (let i = 0, j = 0; i < a.siblings.length || j < b.siblings.length;) {
    const side = compareAt(a.siblings, i, b.siblings, j);
    if (side === 0) {
      kept.push(mergeSameDot(a.siblings[i++]!, b.siblings[j++]!));
      continue;
    }
    const sibling = side < 0 ? a.siblings[i++]! : b.siblings[j++]!;
    if (coversDot(side < 0 ? b : a, sibling.dot)) dropped.push(sibling);
    else {
      kept.push(sibling);
      if (isField(sibling)) (side < 0 ? onlyInA : onlyInB).push(sibling);
    }
  }
  let siblings = kept;
  if (onlyInA.length + onlyInB.length > 0) {
    const late = new Set([...supersededFields(onlyInA, b), ...supersededFields(onlyInB, a)]);
    siblings = kept.filter((one) => !late.has(one));
    dots = concat(dots, [...late].map(dotOf));
  }
  copyExpiryChanges(dropped, siblings);
  const merged = normalize(joinVectors(a.vector, b.vector), dots, operations, siblings);
  // Only a record with a stamp has receipts, and here both stamps are equal.
  return withReceipts(merged, a.receipts ?? b.receipts);
}

export function withReceipts(versions: Versions, receipts: Uint8Array | undefined): Versions {
  if (versions.receipts === receipts) return versions;
  const { vector, dots, operations, siblings } = versions;
  return receipts === undefined
    ? { vector, dots, operations, siblings }
    : { vector, dots, operations, siblings, receipts };
}

/** Returns the same object if the list is the same. */
export function withSiblings(versions: Versions, siblings: readonly Sibling[]): Versions {
  if (versions.siblings === siblings) return versions;
  const { vector, dots, operations, receipts } = versions;
  return withReceipts({ vector, dots, operations, siblings }, receipts);
}

/** Orders the siblings at two positions by their dots. The end of a list comes last. */
function compareAt(a: readonly Sibling[], i: number, b: readonly Sibling[], j: number): number {
  if (i === a.length) return 1;
  return j === b.length ? -1 : compareDots(a[i]!.dot, b[j]!.dot);
}

/**
 * Returns the fields that `other` has received from another attempt of their patch, and superseded.
 * A patch is stored and replicated whole, so a replica that knows its ID has had all its fields.
 */
export function supersededFields(fields: readonly Sibling[], other: Versions): Sibling[] {
  const known = fields.filter(
    ({ operation }) => operation !== undefined && containsOperation(other.operations, operation),
  );
  if (known.length === 0) return known;
  const indices = indicesOfWrites(other.siblings);
  return known.filter((one) => indexOfWrite(other.siblings, one, indices) < 0);
}

/** An `expire` may have changed one attempt of a retried write, while the merge keeps another. */
function copyExpiryChanges(dropped: readonly Sibling[], kept: Sibling[]): void {
  const indices = dropped.length > shortListMax ? indicesOfWrites(kept) : undefined;
  for (const changed of dropped) {
    if (changed.expirySetAt === undefined) continue;
    const index = indexOfWrite(kept, changed, indices);
    if (index >= 0) kept[index] = withMergedExpiry(kept[index]!, changed);
  }
}

/** Returns the index of the first attempt of the same write, or -1. */
function indexOfWrite(
  siblings: readonly Sibling[],
  write: Sibling,
  indices: ReadonlyMap<string, number> | undefined,
): number {
  const { operation, field } = write;
  if (operation === undefined) return -1;
  if (indices !== undefined) return indices.get(writeIdOf(write)) ?? -1;
  return siblings.findIndex((one) => isOperationOf(one, operation) && one.field === field);
}

function indicesOfWrites(siblings: readonly Sibling[]): Map<string, number> {
  const indices = new Map<string, number>();
  for (let i = siblings.length - 1; i >= 0; i--) indices.set(writeIdOf(siblings[i]!), i);
  return indices;
}

/** Equal for the siblings that are attempts of one write. */
export function writeIdOf({ operation, field }: Sibling): string {
  return `${operation?.at} ${operation?.nonce}${field === undefined ? "" : ` ${field}`}`;
}

/** Returns 0 unless both have a stamp. */
function compareStamps(a: StampedRecord, b: StampedRecord): number {
  const stampA = stampOf(a);
  const stampB = stampA && stampOf(b);
  return stampA && stampB ? compareDots(stampA, stampB) : 0;
}

/** Removes what the leaders of a consistent bucket wrote (ballots.ts). */
export function withoutBallots({ vector, dots, operations, siblings }: Versions): Versions {
  // Ballots sort last. This saves three lists in each merge of a consistent key.
  const isOrdinary = (first: Dot | undefined): boolean =>
    first !== undefined && !isBallot(first.actor);
  if (
    operations.length === 0 &&
    !isOrdinary(vector[0]) &&
    !isOrdinary(dots[0]) &&
    !isOrdinary(siblings[0]?.dot)
  )
    return noVersions;
  return {
    vector: vector.filter(({ actor }) => !isBallot(actor)),
    dots: dots.filter(({ actor }) => !isBallot(actor)),
    operations,
    siblings: siblings.filter(({ dot }) => !isBallot(dot.actor)),
  };
}

/** The result of `applyWrite`. `isDuplicate` is true if the operation was applied before. */
export interface AppliedWrite {
  readonly versions: Versions;
  readonly isDuplicate: boolean;
  /** The causal context to return to the client. Covers the request's context and this write. */
  readonly context: CausalContext;
}

/**
 * Adds a write to `current`. The write supersedes the siblings that the context covers, and expired
 * ones (`keepsExpired`). `current` must include all of the actor's earlier writes to the key, because the
 * resulting version vector covers them.
 */
export function applyWrite(
  current: Versions,
  clientContext: CausalContext,
  dot: Dot,
  change: Change,
): AppliedWrite {
  const { operation, time, expiresAt, value, isOwnerDown = false, replacesAll = false } = change;
  const earlier = current.siblings.find((s) => isOperationOf(s, operation));
  if (earlier !== undefined || containsOperation(current.operations, operation)) {
    const seen = contextAfterWrite(clientContext, current, { dot: earlier?.dot, operation });
    const versions = operation.retried ? markRetried(current, operation) : current;
    return { versions, isDuplicate: true, context: seen };
  }
  // The result takes the context's stamp. A value that this stamp replaced would then pass for a
  // restamped one, and return on every replica.
  if (compareStamps(current, clientContext) < 0)
    return applyWrite(withoutBallots(current), clientContext, dot, change);
  const keepFrom = change.dropsLosers ? oldestTimeToKeep(current.siblings, value) : 0;
  // The values that remain must keep their expiry times if the write supersedes a TTL record.
  const stored = withTtlApplied(current.siblings);
  const timed = timedValuesOf(stored);
  const implicitlySuperseded = replacesAll
    ? stored
    : timed.filter(
        (sibling) =>
          sibling.time < keepFrom ||
          (isExpired(sibling, time) && !keepsExpired(sibling, timed, change)) ||
          losesToDelete(sibling, change),
      );
  const context = addSiblingsToContext(clientContext, implicitlySuperseded);
  const kept: Sibling[] = [];
  const supersededDots: Dot[] = [];
  const superseded: Operation[] = value === undefined ? [operation] : [];
  for (const sibling of stored) {
    const isSeen =
      coversDot(context, sibling.dot) ||
      (sibling.operation !== undefined && containsOperation(context.operations, sibling.operation));
    if (!isSeen) kept.push(sibling);
    else {
      supersededDots.push(sibling.dot);
      if (addsOperationInfo(context, sibling.operation)) superseded.push(sibling.operation);
    }
  }
  const { actor, counter } = dot;
  const joined = joinVectors(current.vector, context.vector);
  const vector = withEvent(joined, { actor, counter, time: eventTimeOf(change, joined, actor) });
  if (value !== undefined) {
    const sibling = { dot, operation, time: writeTimeOf(change, kept), expiresAt, value };
    const { counterBase, role } = change;
    const expiry = expiryFieldsOf(change, sibling.time, timed);
    const { expirySetAt, followsExpiry } = expiry;
    const since =
      role === "crdt" || hasInitialExpiry(expiry)
        ? sinceFor(
            sibling.time,
            currentLifetime(lifetimesOf(withoutTtlRecords(stored)), time)?.since,
          )
        : setTimeOfWrite(change, sibling.time, timed, context);
    const optional = { expirySetAt, counterBase, role, since, followsExpiry };
    const written = withOptionalFields(sibling, optional);
    kept.push(written);
    const record = followsExpiry && newestTtlRecordOf(stored);
    if (record && !kept.includes(record) && keepsTtlRecord(record, written)) kept.push(record);
  } else if (change.ttlChange !== undefined) {
    kept.push(newTtlRecord(dot, time, change.ttlChange));
  } else if (change.counterBase !== undefined) {
    const reset = { dot, operation: undefined, time, expiresAt: 1, value: noBytes };
    kept.push(withOptionalFields(reset, { counterBase: change.counterBase, role: "delete" }));
  }
  const known = joinOperations(
    current.operations,
    superseded.length === 0 ? context.operations : [...superseded, ...context.operations],
  );
  const operations = isOwnerDown ? markAllRetried(known) : known;
  const versions = normalize(
    vector,
    concat(concat(current.dots, context.dots), supersededDots),
    value === undefined ? operations : withoutOperation(operations, operation),
    kept,
  );
  const seen = contextAfterWrite(context, versions, { dot, operation });
  return { versions, isDuplicate: false, context: seen };
}

/**
 * A number that was computed from the result of a `set` continues that set, and keeps its rank among
 * concurrent ones (updates/start-values.ts). `stored` has effective expiry times.
 */
function setTimeOfWrite(
  { role, time }: Change,
  writtenAt: Millis,
  stored: readonly Sibling[],
  context: CausalContext,
): Millis | undefined {
  if (role !== "modify" && role !== "put") return undefined;
  const read = stored.filter((one) => coversDot(context, one.dot) && !isExpired(one, time));
  const setAt = Math.max(0, ...withoutFields(read).map(setTimeOf));
  return setAt === 0 ? undefined : Math.min(setAt, writtenAt);
}

/** Returns the version of a new sibling's expiry time, and its mark. `stored` has effective expiry times. */
function expiryFieldsOf(
  change: Change,
  writtenAt: Millis,
  stored: readonly Sibling[],
): OptionalFields {
  const { expirySource, expiresAt, time } = change;
  if (expirySource === undefined) return noOptionalFields;
  const live = stored.filter((one) => !isExpired(one, time));
  const repeated = live.filter((one) => one.expiresAt === expiresAt);
  // A creation with a TTL needs a version too, to outrank an earlier creation that gave none.
  if (expirySource === "call" && repeated.length === 0 && (live.length > 0 || expiresAt !== 0))
    return { expirySetAt: Math.max(writtenAt, latestExpiryVersionOf(stored) + 1) };
  // This replica may lack the values that the write has read.
  const readVersion = change.ttlRecord?.version ?? 0;
  return {
    expirySetAt: Math.max(latestExpiryVersionOf(repeated), readVersion) || undefined,
    followsExpiry: expirySource === "read" || undefined,
  };
}

/** Whether a write that has not read the expired sibling must leave it. */
function keepsExpired(expired: Sibling, siblings: readonly Sibling[], change: Change): boolean {
  const { value, time, counterBase, expiredKeptMax = 0 } = change;
  // The next write that reads these removes them. Fields go together, or a part could be extended.
  if (expired.role === "delete" || expired.field !== undefined) return true;
  if (oldestTimeToKeep(siblings, value) > 0) return false;
  const later = siblings.filter((one) => isExpired(one, time) && one.expiresAt > expired.expiresAt);
  if (later.length < expiredKeptMax) return true;
  // A counter's last reset still applies to the counts of its siblings.
  const setAtOf = (one: Sibling): Millis => one.counterBase?.setAt ?? one.time;
  const hasCounter =
    counterBase || siblings.some((one) => one.counterBase && !isExpired(one, time));
  if (!hasCounter || later.some((one) => setAtOf(one) === setAtOf(expired))) return false;
  return !siblings.some((one) => isExpired(one, time) && setAtOf(one) > setAtOf(expired));
}

/** A tombstone's latest time counts as that of its delete (lww-merge.ts), so `expire` adds no later one. */
function eventTimeOf({ value, time, writtenAt }: Change, vector: Vector, actor: Actor): Millis {
  if (value !== undefined || writtenAt === undefined || writtenAt >= time) return time;
  return Math.max(writtenAt, vector.find((entry) => entry.actor === actor)?.time ?? 0);
}

/**
 * Returns the last-write-wins timestamp of a new sibling. Unless the write is backdated, it follows
 * the siblings that are already stored, because a clock that was ahead may have set their times.
 */
function writeTimeOf({ time, writtenAt = time }: Change, stored: readonly Sibling[]): Millis {
  if (writtenAt < time) return writtenAt;
  let latest = writtenAt;
  for (const one of stored) if (one.time >= latest && !isTtlRecord(one)) latest = one.time + 1;
  return latest;
}

/**
 * Returns the newest sibling's write time if adding `value` would exceed a sibling limit, and
 * otherwise 0. The newest sibling stays, because the write may be a late duplicate of one that it
 * superseded.
 */
function oldestTimeToKeep(siblings: readonly Sibling[], value: Uint8Array | undefined): Millis {
  if (value === undefined || siblings.length < 2) return 0;
  const limited = withoutFields(siblings);
  const bytes = limited.reduce((sum, sibling) => sum + sibling.value.length, value.length);
  if (limited.length < siblingsMax && bytes <= siblingBytesMax) return 0;
  return Math.max(...limited.map(({ time }) => time));
}

/**
 * Whether the change is a last-write-wins delete, and the sibling is older by both the coordinators'
 * and the clients' clocks. If the coordinator kept the sibling, the result would not be a tombstone,
 * and `mergeLww` could not apply this rule on any replica. A tombstone that is only written again, as
 * for a duplicate delete, has a new ID but an earlier `writtenAt`.
 */
function losesToDelete({ time, operation }: Sibling, change: Change): boolean {
  if (change.value !== undefined || !change.dropsLosers || operation === undefined) return false;
  return time < (change.writtenAt ?? change.time) && isNewerThanAll(change.operation, [operation]);
}

/** Returns the causal context for a read of these versions. */
export function contextOf(versions: Versions): CausalContext {
  const { vector, siblings } = versions;
  const dots: Dot[] = [];
  const operations: Operation[] = [];
  for (const { dot, operation } of siblings) {
    if (!vectorCovers(vector, dot)) dots.push(dot);
    if (operation !== undefined) operations.push(operation);
  }
  return {
    vector,
    dots: dots.length === 0 ? versions.dots : uniqueDots([...versions.dots, ...dots]),
    operations: joinOperations(versions.operations, operations),
  };
}

function addSiblingsToContext(context: CausalContext, siblings: readonly Sibling[]): CausalContext {
  if (siblings.length === 0) return context;
  const { vector, dots, operations } = context;
  const more = contextOf({ vector: emptyVector, dots: noDots, operations: noOperations, siblings });
  return {
    vector,
    dots: uniqueDots(concat(dots, more.dots)),
    operations: joinOperations(operations, more.operations),
  };
}

/**
 * Whether `whole` covers every write that `part` covers. A stamp covers all lower ones, and tombstone
 * GC leaves no trace of a stamp, so a context without one counts as up to date.
 */
export function includesContext(whole: CausalContext, part: CausalContext): boolean {
  const { vector, dots } = withoutBallots({ ...part, siblings: [] });
  return (
    compareStamps(whole, part) >= 0 &&
    includesVector(whole.vector, vector) &&
    dots.every((dot) => coversDot(whole, dot))
  );
}

/** Compares vectors, dots, sibling dots and changes of expiry. Ignores operation IDs. */
export function isEqual(a: Versions, b: Versions): boolean {
  if (a === b) return true;
  const { vector, dots, siblings } = a;
  if (vector.length !== b.vector.length || dots.length !== b.dots.length) return false;
  if (siblings.length !== b.siblings.length) return false;
  return (
    vector.every((entry, i) => isSameDot(entry, b.vector[i])) &&
    dots.every((dot, i) => isSameDot(dot, b.dots[i])) &&
    siblings.every((sibling, i) => isSameSibling(sibling, b.siblings[i]!))
  );
}

function isSameSibling(a: Sibling, b: Sibling): boolean {
  if (!isSameDot(a.dot, b.dot) || a.expirySetAt !== b.expirySetAt) return false;
  return a.expirySetAt === undefined || a.expiresAt === b.expiresAt;
}

/** Whether `merged` adds nothing to `versions`, not even a mark of an operation ID. */
export function isNoOpMerge(versions: Versions, merged: Versions): boolean {
  if (merged === versions) return true;
  if (!isEqual(merged, versions)) return false;
  const { operations, siblings } = versions;
  return (
    containsAllRetriedOperations(operations, merged.operations) &&
    merged.siblings.every((s, i) => !hasHigherMark(s.operation, siblings[i]?.operation))
  );
}

export function isEmpty({ vector, dots, siblings }: Versions): boolean {
  return vector.length === 0 && dots.length === 0 && siblings.length === 0;
}

export function isTombstone(versions: Versions): boolean {
  return hasOnlyTtlRecords(versions.siblings) && !isEmpty(versions);
}

/** True for a tombstone, and for a deleted counter, which keeps the counts that the delete saw. */
export function isDeleted(versions: Versions): boolean {
  return !versions.siblings.some(holdsValue) && !isEmpty(versions);
}

export function compareDots(a: Dot, b: Dot): number {
  if (a.actor !== b.actor) return a.actor < b.actor ? -1 : 1;
  return a.counter - b.counter;
}

/** Builds the canonical form: sorted, without redundant dots or duplicate operations. */
export function normalize(
  vector: Vector,
  dots: readonly Dot[],
  operations: OperationList,
  found: readonly Sibling[],
): Versions {
  const siblings: Sibling[] = [];
  const supersededDots: Dot[] = [];
  const sorted = found.length < 2 ? found : [...found].sort((a, b) => compareDots(a.dot, b.dot));
  const indices = found.length > shortListMax ? new Map<string, number>() : undefined;
  for (const sibling of sorted) {
    const { operation } = sibling;
    // The fields of a patch share its ID, and are superseded one by one.
    const isSuperseded =
      operation !== undefined && !isField(sibling) && containsOperation(operations, operation);
    // If two siblings are attempts of one write, every replica keeps the one with the smaller dot.
    const match = indexOfWrite(siblings, sibling, indices);
    if (isSuperseded || match >= 0) supersededDots.push(sibling.dot);
    else {
      if (operation !== undefined) indices?.set(writeIdOf(sibling), siblings.length);
      siblings.push(sibling);
    }
    // Reading index -1 would be a slow property lookup.
    if (match < 0) continue;
    const first = siblings[match]!;
    const known = hasHigherMark(operation, first.operation)
      ? withOperation(first, operation)
      : first;
    siblings[match] = withMergedExpiry(known, sibling);
  }
  const extra = concat(dots, supersededDots);
  const beyond = extra.filter(
    (dot) => !vectorCovers(vector, dot) && indexOfDot(siblings, dot, dotOf) < 0,
  );
  return { vector, dots: uniqueDots(beyond), operations, siblings };
}

/**
 * Merges two replicas' lists of overwritten operation IDs. First copies the marks from any
 * sibling with the same ID, because they delay that ID's eviction.
 */
function mergeOperations(a: Versions, b: Versions): OperationList {
  const retried: Operation[] = [];
  for (const { siblings } of [a, b]) {
    for (const { operation } of siblings) {
      if (!operation?.retried) continue;
      if (containsOperation(a.operations, operation) || containsOperation(b.operations, operation))
        retried.push(operation);
    }
  }
  const others = retried.length === 0 ? b.operations : [...retried, ...b.operations];
  return joinOperations(a.operations, others);
}

/** Copies the marks of a duplicate to the stored ID. */
function markRetried(versions: Versions, operation: Operation): Versions {
  const { vector, dots, operations, siblings } = versions;
  const index = siblings.findIndex((sibling) => isOperationOf(sibling, operation));
  const sibling = siblings[index];
  if (sibling === undefined) {
    return { vector, dots, operations: joinOperations(operations, [operation]), siblings };
  }
  if (!hasHigherMark(operation, sibling.operation)) return versions;
  return {
    vector,
    dots,
    operations,
    siblings: siblings.with(index, withOperation(sibling, operation)),
  };
}

/** Whether the operation must be added to the context: its ID is new, or it is marked `retried`. */
function addsOperationInfo(
  context: CausalContext,
  operation: Operation | undefined,
): operation is Operation {
  if (operation === undefined) return false;
  return operation.retried || !containsOperation(context.operations, operation);
}

/** Returns the list without the operation. Copies the list only if it contains the operation. */
function withoutOperation(operations: OperationList, operation: Operation): OperationList {
  if (!containsOperation(operations, operation)) return operations;
  return operations.filter((known) => !isSameOperation(known, operation));
}

/**
 * Builds the context to return after a write. It covers the client's context, the new write and the
 * writes already superseded on this node, but no sibling that the client has not seen. Without the
 * superseded writes, the context would grow by one dot per write.
 */
export function contextAfterWrite(
  context: CausalContext,
  versions: Versions,
  own: { readonly dot: Dot | undefined; readonly operation: Operation },
): CausalContext {
  const ownDots = own.dot === undefined ? [] : [own.dot];
  const unseen = versions.siblings.filter(
    ({ dot }) => !isSameDot(dot, own.dot) && !coversDot(context, dot),
  );
  // A retried write may exist under a second dot on another replica. If the client has not seen
  // such a write, leave the client's vector unchanged: a larger vector could cover the second dot,
  // and the client's next write would then overwrite a value that it never read.
  const mayHaveDuplicate = unseen.some(({ operation }) => operation?.retried);
  const unseenDots = unseen.map(({ dot }) => dot);
  const beyond = concat(ownDots, unseenDots);
  const vector = mayHaveDuplicate
    ? context.vector
    : joinVectors(context.vector, vectorBelow(versions.vector, beyond));
  const dots = concat(context.dots, ownDots).filter((dot) => !vectorCovers(vector, dot));
  const operations = joinOperations(context.operations, [own.operation]);
  return { vector, dots: uniqueDots(dots), operations };
}

/**
 * Lowers the vector's counters until it covers none of the dots. Entries are built field by field:
 * a spread creates another V8 hidden class, which made writes with a context take twice as long.
 */
export function vectorBelow(vector: Vector, dots: readonly Dot[]): Vector {
  const below: VectorEntry[] = [];
  for (const entry of vector) {
    let { counter } = entry;
    for (const dot of dots) {
      if (dot.actor === entry.actor && dot.counter <= counter) counter = dot.counter - 1;
    }
    if (counter === entry.counter) below.push(entry);
    else if (counter > 0) below.push({ actor: entry.actor, counter, time: entry.time });
  }
  return below;
}

function vectorCovers(vector: Vector, dot: Dot): boolean {
  return counterOf(vector, dot.actor) >= dot.counter;
}

/** Merges the metadata of two siblings that have the same dot. */
function mergeSameDot(match: Sibling, other: Sibling): Sibling {
  // If GC removed the operation ID from one copy, prefer that copy, so that the replicas converge.
  const preferOther =
    match.operation !== undefined &&
    (other.operation === undefined || hasHigherMark(other.operation, match.operation));
  const merged = preferOther ? withMergedExpiry(other, match) : withMergedExpiry(match, other);
  // A patch may have trimmed removed fields from one copy of an object (updates/fields.ts).
  if (match.value.length === other.value.length) return merged;
  return withValue(merged, match.value.length < other.value.length ? match.value : other.value);
}

/**
 * Merges the expiry times of two copies of a write. The later `expire` wins. Otherwise the earlier
 * expiry does, so that a late copy cannot revive the value.
 */
function withMergedExpiry(sibling: Sibling, { expiresAt, expirySetAt }: Sibling): Sibling {
  const isSooner = expiresAt !== 0 && (sibling.expiresAt === 0 || expiresAt < sibling.expiresAt);
  const order = (expirySetAt ?? -1) - (sibling.expirySetAt ?? -1);
  return order > 0 || (order === 0 && isSooner)
    ? withExpiry(sibling, expiresAt, expirySetAt)
    : sibling;
}

/** Avoids a spread: a second V8 hidden class would deoptimize all code that handles siblings. */
export function withOperation(sibling: Sibling, operation: Operation | undefined): Sibling {
  const { dot, time, expiresAt, value } = sibling;
  return withOptionalFields({ dot, operation, time, expiresAt, value }, sibling);
}

export function withValue(sibling: Sibling, value: Uint8Array): Sibling {
  const { dot, operation, time, expiresAt } = sibling;
  return withOptionalFields({ dot, operation, time, expiresAt, value }, sibling);
}

function isOperationOf(sibling: Sibling, operation: Operation): boolean {
  return sibling.operation !== undefined && isSameOperation(sibling.operation, operation);
}

export function siblingAt({ siblings }: Versions, dot: Dot): Sibling | undefined {
  const index = indexOfDot(siblings, dot, dotOf);
  return index < 0 ? undefined : siblings[index];
}

/** `items` must be sorted by dot. Returns -1 if none has this one. */
function indexOfDot<T>(items: readonly T[], dot: Dot, toDot: (item: T) => Dot): number {
  let [low, high] = [0, items.length];
  while (high - low > shortListMax) {
    const middle = (low + high) >>> 1;
    if (compareDots(toDot(items[middle]!), dot) > 0) high = middle;
    else low = middle;
  }
  for (let i = low; i < high; i++) if (isSameDot(toDot(items[i]!), dot)) return i;
  return -1;
}

export function dotOf({ dot }: Sibling): Dot {
  return dot;
}

function itself(dot: Dot): Dot {
  return dot;
}

export function isSameDot(a: Dot, b: Dot | undefined): boolean {
  return b !== undefined && a.counter === b.counter && a.actor === b.actor;
}

export function uniqueDots(dots: readonly Dot[]): readonly Dot[] {
  if (dots.length < 2) return dots;
  const sorted = [...dots].sort(compareDots);
  return sorted.filter((dot, i) => i === 0 || !isSameDot(dot, sorted[i - 1]));
}

/** Concatenates two lists. Usually one is empty, and nothing is copied. */
function concat<T>(a: readonly T[], b: readonly T[]): readonly T[] {
  if (b.length === 0) return a;
  return a.length === 0 ? b : [...a, ...b];
}

export interface Entry {
  readonly key: Key;
  readonly versions: Versions;
}

/** Returns the total size of the key and its values. */
export function payloadBytesOf({ key, versions }: Entry): number {
  let bytes = key.bytes.length + (versions.receipts?.length ?? 0);
  for (const { value, counterBase, field } of versions.siblings)
    bytes += value.length + (counterBase?.replaced.length ?? 0) + (field?.length ?? 0);
  return bytes;
}
