/**
 * Coordinates a set: a quorum read, then a put with the context of that read.
 *
 * Each attempt of a retried or hedged set does its own read. If one attempt superseded a write that
 * had superseded another attempt, both values would be lost. An attempt therefore uses the context
 * only if the set's operation ID is newer than every ID in it. A write that superseded the set
 * carries the set's ID, or the newer IDs that evicted it, so the check is safe under clock skew. It
 * also prevents two retried sets from superseding each other. A retry that fails the check supersedes
 * only the older values. A set with only one attempt, such as a PUT or DELETE over HTTP, needs no check.
 *
 * A set that finds a PN-Counter goes through the owner's queue. If the owner does not answer, the set
 * is written directly, and records the counts that it replaces (updates/counter-base.ts).
 */

import { asUncertain, type Failed, failed } from "../base/failure.ts";
import type { CallerId, Millis } from "../base/ids.ts";
import { deadlineMsMin } from "../base/limits.ts";
import { silentOwnerMs } from "../base/timeouts.ts";
import {
  copyPut,
  type PutCommand,
  type ResultCallback,
  type ResultOf,
  type UpdateCommand,
} from "../commands.ts";
import type { LateCheck } from "../requests/late-writes.ts";
import type { QuorumCommand } from "../requests/validate.ts";
import { isDecimal, isPnCounter } from "../updates/counter.ts";
import { baseOfOverwrite, isCounter, withExpiredCounts } from "../updates/counter-base.ts";
import { isPatchOf } from "../updates/fields.ts";
import { isStartValue } from "../updates/start-values.ts";
import type { Condition } from "../updates/update.ts";
import { isReliableOperationAge } from "../versions/future-operations.ts";
import { sinceOf } from "../versions/lifetimes.ts";
import {
  containsOperation,
  isNewerThanAll,
  mayHaveContained,
  type Operation,
} from "../versions/operations.ts";
import {
  type CausalContext,
  contextOf,
  emptyContext,
  noVersions,
  type Sibling,
} from "../versions/versions.ts";

/** Starts the message of a set whose read failed, because lowering `w` alone would not help. */
export const failedReadPrefix = "the read before the write failed: ";

/** A set waits this long for the owner's queue, or half of its time, and is then written directly. */
const ownerMsMax = 2_000;

export interface SetDeps {
  now(): Millis;
  wallTime(): Millis;
  /** Returns a check as of the current time. */
  lateCheck(): LateCheck;
  /** Starts a get or a put, without validation or load shedding. */
  run(command: QuorumCommand, answer: ResultCallback, caller?: CallerId): void;
  /** Whether the set's read sees all that the check of a late put would (late-put.ts). */
  readCoversDelay(set: PutCommand): boolean;
  runAtOwner(command: UpdateCommand, answer: ResultCallback, caller?: CallerId): void;
}

export function coordinateSet(
  deps: SetDeps,
  set: PutCommand,
  answer: ResultCallback,
  caller?: CallerId,
  /** Returns a refusal if the read has left too little time for the put. */
  checkBeforeWrite?: () => Failed | undefined,
): void {
  const { key, strict, operation, sent } = set;
  const deadlineAt = deps.now() + set.deadlineMs;
  const remainingMs = (): Millis => Math.max(deadlineMsMin, Math.round(deadlineAt - deps.now()));
  const read = (onFound: (found: ResultOf<"found">) => void): void =>
    deps.run(
      {
        kind: "get",
        key,
        r: set.readFirst?.r,
        strict,
        deadlineMs: remainingMs(),
        trace: false,
        wantsStored: true,
      },
      (result) => {
        if (result.kind === "found") onFound(result);
        else if (result.kind !== "failed") answer(result);
        else answer({ ...result, message: failedReadPrefix + result.message });
      },
    );

  read((found) => {
    const { context, degraded } = found;
    const check = deps.lateCheck();
    const isNew = (): boolean => !containsOperation(context.operations, operation);
    if (sent && check.verdict(sent, { kind: "set", operation, found }) === "refuse" && isNew())
      return answer(check.refusal(sent));
    const refusal = isNew() ? checkBeforeWrite?.() : undefined;
    if (refusal !== undefined) return answer(refusal);
    const onWritten: ResultCallback = (result) =>
      answer(degraded && result.kind === "stored" ? { ...result, degraded } : result);
    const write = (
      /** Undefined if the put must replace nothing. */
      seen: CausalContext | undefined,
      { fastest, stored }: ResultOf<"found">,
      mayBeApplied = false,
    ): void => {
      const put = copyPut(set);
      if (mayBeApplied) put.operation = { ...operation, retried: true };
      put.context = seen ?? emptyContext;
      put.fastest = fastest;
      put.readFirst = undefined;
      // The wait before the read is checked. Under overload, a second check would cost most sets two reads.
      const hasWaited = sent !== undefined && sent.arrivedAt - sent.at > silentOwnerMs;
      if (hasWaited && !degraded && isNew() && !put.operation.retried && deps.readCoversDelay(set))
        put.sent = { ...sent, at: sent.arrivedAt };
      // After an earlier attempt, the counts that were read may follow this set.
      if (!set.olderSiblings?.length && isNew() && seen !== undefined) {
        const { counted, versions } = stored!;
        const replaced = withExpiredCounts(counted, versions.siblings);
        put.counterBase = baseOfOverwrite(set.value, replaced, deps.wallTime());
        put.hasExactBase = true;
      }
      if (!set.olderSiblings?.length && isDecimal(set.value)) put.role = "set";
      put.deadlineMs = remainingMs();
      deps.run(put, mayBeApplied ? (result) => onWritten(asUncertain(result)) : onWritten, caller);
    };
    if (replacesCounter(set, found) && isNew()) {
      const deadlineMs = Math.max(deadlineMsMin, Math.min(ownerMsMax, remainingMs() >> 1));
      return deps.runAtOwner(
        toUpdate(set, deadlineMs),
        (result) => {
          if (result.kind !== "failed" || result.retry === "repeat") answer(result);
          else write(context, found, result.applied !== "no");
        },
        caller,
      );
    }
    if (set.readFirst?.isOnlyAttempt) return write(context, found);
    const isRecent = isReliableOperationAge(deps.wallTime() - operation.at);
    if (isRecent && isNewerThanAll(operation, context.operations)) write(context, found);
    else if (operation.retried) {
      // Another attempt may be stored, so write under the same ID. The second read lets read repair
      // deliver that attempt first, which makes this put a duplicate.
      read((repaired) => write(isRecent ? contextOfOlder(set, repaired) : undefined, repaired));
    } else {
      const problem = "the key may have been written after this set began";
      answer(failed("CONFLICT", `${problem}; read the key and put with its context`));
    }
  });
}

/**
 * Returns a context that covers the values that began before the set. A newer patch or `put` leaves them
 * in place. Returns undefined if one of them may have superseded another attempt of the set, or if the
 * counts belong to a newer write.
 */
function contextOfOlder(set: PutCommand, found: ResultOf<"found">): CausalContext | undefined {
  const { operation } = set;
  if (mayHaveContained(found.context.operations, operation)) return undefined;
  const { siblings } = found.stored!.versions;
  const newer = siblings.filter((one) => !beganBefore(one, operation));
  if (found.values.some(isPnCounter) && newer.some((one) => startsCounts(one, siblings, set)))
    return undefined;
  // Without its patches, a newer value would show the fields that they changed or removed.
  const older = siblings.filter(
    (one) => beganBefore(one, operation) && !newer.some((value) => isPatchOf(one, value)),
  );
  return contextOf({ ...noVersions, siblings: older });
}

/** Whether the counts have followed `write`. They have no ID that would show it. */
function startsCounts(write: Sibling, siblings: readonly Sibling[], set: PutCommand): boolean {
  if (isCounter(write)) return !isPnCounter(write.value);
  // An integer outranks that start value. Any other set would leave it without its counts.
  if (!isStartValue(write) || isDecimal(set.value)) return false;
  return siblings.every((one) => !isPnCounter(one.value) || sinceOf(one) >= sinceOf(write));
}

function beganBefore(sibling: Sibling, operation: Operation): boolean {
  return sibling.operation === undefined || isNewerThanAll(operation, [sibling.operation]);
}

/** Sends the set of a contended key through the owner's queue, where a reservation can delay it. */
export function coordinateContendedSet(
  deps: SetDeps,
  set: PutCommand,
  answer: ResultCallback,
): void {
  const deadlineAt = deps.now() + set.deadlineMs;
  deps.runAtOwner(toUpdate(set, set.deadlineMs), (result) => {
    const deadlineMs = Math.floor(deadlineAt - deps.now());
    const isRefused =
      result.kind === "failed" && result.applied === "no" && result.retry !== "repeat";
    if (isRefused && deadlineMs >= deadlineMsMin)
      coordinateSet(deps, { ...set, deadlineMs }, answer);
    else answer(result);
  });
}

/** A retry that finds any other value takes the check for newer writes instead. */
function replacesCounter(set: PutCommand, found: ResultOf<"found">): boolean {
  if (set.olderSiblings?.length || !found.values.some(isPnCounter)) return false;
  return !set.operation.retried || hasOnlyCountsSince(set.operation, found);
}

/** Whether the key is a counter or absent, and no write that began after `operation` has set it. */
export function hasOnlyCountsSince(operation: Operation, found: ResultOf<"found">): boolean {
  const starts = found.stored!.visible.filter(isStartValue);
  return found.values.every(isPnCounter) && starts.every((one) => beganBefore(one, operation));
}

/** Returns the update that does what the put does, at the key's owner. */
export function toUpdate(
  set: PutCommand,
  deadlineMs: Millis,
  condition?: Condition,
): UpdateCommand {
  const { key, value, ttlMs, expiresAt, operation, sent, reservationId, w, strict, trace } = set;
  const update: UpdateCommand["update"] =
    value === undefined
      ? { kind: "delete", condition }
      : { kind: "set", value, ttlMs, expiresAt, condition };
  const r = set.readFirst?.r;
  return {
    kind: "update",
    key,
    update,
    operation,
    sent,
    reservationId,
    r,
    w,
    strict,
    deadlineMs,
    trace,
  };
}
