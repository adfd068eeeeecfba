/** Converts between the record of a consistent key and an evaluator's states. Has no effects. */

import { assert } from "../../../native-free-engine/base/assert.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import type { BatchUpdate, EvaluatorInput, Steps } from "../../model/updates/evaluator.ts";
import { isStepOrRead, type TransactionStep } from "../../model/updates/transaction-step.ts";
import { absentKey, type KeyState } from "../../model/updates/update.ts";
import {
  type Ballot,
  formatKeyVersion,
  isBallot,
  noBallot,
  stampOf,
} from "../../model/versions/ballots.ts";
import {
  lockSiblingOf,
  sealedExpiry,
  storedValueOf,
  withoutLock,
} from "../../model/versions/locks.ts";
import {
  type CausalContext,
  contextOf,
  type Dot,
  emptyContext,
  isEmpty,
  isExpired,
  noVersions,
  type Sibling,
  type Versions,
  withoutBallots,
  withReceipts,
} from "../../model/versions/versions.ts";
import type { Outcome } from "../../protocol/codec/receipts.ts";
import type { OwnerCommand, Result, ResultOf } from "../../protocol/commands.ts";
import type { KeyTask } from "../requests/key-queues.ts";
import type { LateCheck } from "../requests/late-writes.ts";
import type { AbsentRevisions } from "./absent-revisions.ts";
import { type ReceiptOptions, Receipts, receiptOutcomeOf, resultTooLarge } from "./receipts.ts";

export interface BatchOptions extends ReceiptOptions {
  readonly leader: NodeId;
  readonly term: {
    readonly ballot: Ballot;
    readonly absentRevisions: AbsentRevisions;
    nextDot(count?: number): Dot;
  };
  readonly wallTime: Millis;
  readonly lateCheck: LateCheck;
  readonly bucketTtlMs: Millis;
  /** The round of tombstone GC in which the record was read. */
  readonly gcRound: number;
  readonly acks: number;
  /** Set by the executor, whose record is on a majority whatever its ballot. */
  readonly isOnlyCopy?: true;
}

export interface BatchOutcome {
  readonly results: readonly Result[];
  /** Whether each command changed the key. The others can be repeated. */
  readonly hasChanged: readonly boolean[];
  /** The record that a majority must store before any result is revealed. */
  readonly record: Versions | undefined;
}

/** A write with this context requires that the key is still absent. */
const absentContext: CausalContext = {
  ...emptyContext,
  dots: [{ actor: noBallot, counter: 1 }],
};

const unchangedResult: ResultOf<"step"> = {
  kind: "step",
  outcome: "unchanged",
  locked: undefined,
  writes: [],
};

/** True if the leader wrote the record in this term, so that no owner has a newer one. */
export function isSettled(stored: Versions, ballot: Ballot): boolean {
  return (
    stampOf(stored)?.actor === ballot && stored.siblings.every(({ dot }) => isBallot(dot.actor))
  );
}

/** True if the record may be on a minority, or may have a successor there. */
export function needsRestamp(stored: Versions, { term, isOnlyCopy }: BatchOptions): boolean {
  return !isOnlyCopy && !isEmpty(stored) && !isSettled(stored, term.ballot);
}

/**
 * True if no later leader has changed the key since `written` was sent. `stored` is the highest record
 * of a majority. It may be older than `written`, or hold the same value under a later stamp.
 */
export function mayResumeWrite(written: Versions, stored: Versions): boolean {
  const [own, found] = [stampOf(written), stampOf(stored)];
  if (own === undefined) return false;
  if (found === undefined || formatKeyVersion(found) <= formatKeyVersion(own)) return true;
  const [value, storedValue] = [written.siblings.at(-1), stored.siblings.at(-1)];
  if (value === undefined || storedValue === undefined) return false;
  return formatKeyVersion(value.dot) === formatKeyVersion(storedValue.dot);
}

export function batchUpdateOf(command: OwnerCommand): BatchUpdate {
  if (command.kind === "get") return undefined;
  const { update } = command;
  return update.kind === "resolve" || isStepOrRead(update) ? undefined : update;
}

/** Pass the evaluator's steps to `applyBatch`, with the same receipts and options. */
export function evaluatorInputOf(
  key: Key,
  stored: Versions,
  receipts: Receipts,
  commands: readonly OwnerCommand[],
  options: BatchOptions,
): EvaluatorInput {
  const { term, wallTime, lateCheck, bucketTtlMs } = options;
  const time = Math.floor(wallTime);
  const found = storedValueOf(stored);
  const hasExpired = found !== undefined && isExpired(found, time);
  const current = hasExpired ? undefined : found;
  const revision = hasExpired
    ? undefined
    : revisionOf(current?.dot ?? term.absentRevisions.get(stampOf(stored)));
  return {
    key,
    state: keyStateOf(current),
    version: current && revision,
    revision,
    now: wallTime,
    bucketTtlMs,
    updates: commands.map(batchUpdateOf),
    refusalOf: (index, followsWrite) => {
      const command = commands[index]!;
      if (command.kind !== "update") return undefined;
      const { sent, writeId } = command;
      const refusal = writeId && receipts.refusalOf(writeId);
      if (refusal !== undefined) return refusal;
      const writtenAt = followsWrite ? time : writeTimeOf(stored);
      const isLate =
        sent && lateCheck.verdict(sent, { kind: "consistent", writtenAt }) === "refuse";
      return isLate ? lateCheck.refusal(sent) : undefined;
    },
  };
}

/**
 * Gives each write of the batch its version, and returns the results and the new record. The key must
 * not be locked. The lock of a dropped bucket is removed.
 */
export function applyBatch(
  stored: Versions,
  receipts: Receipts,
  tasks: readonly Pick<KeyTask, "command" | "hasMetLock">[],
  steps: Steps,
  options: BatchOptions,
): BatchOutcome {
  assert(steps.length === tasks.length, "each command has one step");
  const { term, leader, acks } = options;
  const time = Math.floor(options.wallTime);
  const found = storedValueOf(stored);
  const hasExpired = found !== undefined && isExpired(found, time);
  let current = hasExpired ? undefined : found;
  let lastWrite: Dot | undefined;
  // An earlier leader's write may be on a minority, and a later leader's clock may be slower. So a
  // value or an expiry is revealed only after this leader has written it.
  const isUnsettled = needsRestamp(stored, options);
  const isExpiryUnwritten = hasExpired && !(options.isOnlyCopy && found.expiresAt === sealedExpiry);
  const mustRestamp = isExpiryUnwritten || isUnsettled || lockSiblingOf(stored) !== undefined;
  const hasChanged = steps.map((step) => step.kind === "step" && step.written !== undefined);
  const currentRevision = (): string => {
    // A revision must be that of the record after this batch, and differ from that of an expired value.
    if (mustRestamp || hasExpired) lastWrite ??= term.nextDot();
    return revisionOf(current?.dot ?? lastWrite ?? term.absentRevisions.get(stampOf(stored)));
  };
  const results = steps.map((step, index): Result => {
    if (step.kind === "failed") return step;
    const { command, hasMetLock } = tasks[index]!;
    if (command.kind === "get") return foundResult(current, leader);
    if (command.update.kind === "read")
      return readResult(command.update, current, currentRevision(), hasMetLock, options);
    const { written, reports, count, replies } = step;
    let version: string | undefined;
    if (written !== undefined) {
      const dot = term.nextDot();
      current = writtenValueOf(dot, written, time);
      lastWrite = dot;
      if (reports === "version") version = formatKeyVersion(dot);
      if (command.writeId !== undefined) {
        const [reported, hasValue] = [version ? dot : undefined, current !== undefined];
        const outcome = { kind: "stored", dot: reported, hasValue, count, replies } as const;
        receipts.add(command.writeId, receiptOutcomeOf(command, outcome));
      }
    } else if (reports === "revision") version = currentRevision();
    const context = reports === "version" ? contextFor(current) : emptyContext;
    const trace = undefined;
    return { kind: "stored", context, fastest: leader, acks, count, version, replies, trace };
  });
  // Each `resolve` follows all writes of the batch, which were evaluated without its cancellation.
  tasks.forEach(({ command }, index) => {
    if (command.kind === "update" && command.update.kind === "resolve")
      results[index] = resultOfOutcome(receipts.resolve(command.update), options);
  });
  const stamp = lastWrite ?? (mustRestamp || receipts.hasCancelled ? term.nextDot() : undefined);
  if (stamp === undefined) return { results, hasChanged, record: undefined };
  // A cancellation must not abort a `WATCH` of an absent key.
  if (lastWrite === undefined && !mustRestamp && found === undefined)
    term.absentRevisions.set(stamp, term.absentRevisions.get(stampOf(stored)));
  const record = recordOf(stored, current ? [current] : [], stamp, time, receipts);
  return { results, hasChanged, record };
}

function resultOfOutcome(outcome: Outcome | undefined, { leader, acks }: BatchOptions): Result {
  if (outcome === undefined) return { ...unchangedResult, outcome: "refused" };
  if (outcome.kind === "atomic") return outcome;
  if (outcome.kind === "too-large") return resultTooLarge();
  if (outcome.kind !== "stored") return { ...unchangedResult, outcome: outcome.kind };
  const { dot, hasValue, count, replies } = outcome;
  const context = dot ? contextFor(hasValue ? { dot } : undefined) : emptyContext;
  const [version, trace] = [dot && formatKeyVersion(dot), undefined];
  return { kind: "stored", context, fastest: leader, acks, count, version, replies, trace };
}

/** Returns the record, with its lock, under a new stamp. */
export function restamp(stored: Versions, options: BatchOptions): Versions {
  const { term, wallTime } = options;
  const receipts = new Receipts(stored, options);
  const siblings = [storedValueOf(stored), lockSiblingOf(stored)].flatMap((one) => one ?? []);
  return recordOf(stored, siblings, term.nextDot(), Math.floor(wallTime), receipts);
}

export function keyStateOf(sibling: Sibling | undefined): KeyState {
  if (sibling === undefined) return absentKey;
  const { value, expiresAt, logId } = sibling;
  return logId === undefined
    ? { values: [value], expiresAt }
    : { values: [value], expiresAt, logId };
}

/** Returns undefined for a delete. */
export function writtenValueOf(dot: Dot, written: KeyState, time: Millis): Sibling | undefined {
  const { values, expiresAt, logId } = written;
  const value = values[0];
  if (value === undefined) return undefined;
  if (logId === undefined) return { dot, operation: undefined, time, expiresAt, value };
  return { dot, operation: undefined, time, expiresAt, value, logId };
}

export function revisionOf(dot: Dot | undefined): string {
  return dot === undefined ? "" : formatKeyVersion(dot);
}

export function recordOf(
  stored: Versions,
  siblings: readonly Sibling[],
  stamp: Dot,
  time: Millis,
  receipts: Receipts,
): Versions {
  const ordinary = withoutBallots(stored);
  const { vector, dots } = isEmpty(ordinary) ? noVersions : contextOf(ordinary);
  const record = {
    vector:
      siblings.at(-1)?.dot === stamp
        ? vector
        : [...vector, { actor: stamp.actor, counter: stamp.counter, time }],
    dots,
    operations: noVersions.operations,
    siblings,
  };
  return withReceipts(record, receipts.encode());
}

export function writeTimeOf(stored: Versions): Millis {
  const { siblings, vector } = withoutLock(stored);
  return (siblings.at(-1) ?? vector.at(-1))?.time ?? 0;
}

function readResult(
  step: Extract<TransactionStep, { kind: "read" }>,
  value: Sibling | undefined,
  revision: string,
  hasWaited: boolean,
  { term, gcRound, wallTime }: BatchOptions,
): ResultOf<"step"> {
  // A key without a record has no revision. It can have been written since an earlier read only if
  // a later GC round has removed the tombstone, or another leader has served it.
  const fingerprint = revision || `${term.ballot} ${gcRound}`;
  if (fingerprint === step.fingerprint) return unchangedResult;
  if ((value?.value.length ?? 0) > step.valueBytesMax)
    return { ...unchangedResult, outcome: "refused", valueBytes: value!.value.length };
  const state = keyStateOf(value);
  const lockedAt = Math.floor(wallTime);
  const locked = { state, revision, nextVersion: "", writtenAt: 0, lockedAt, hasWaited };
  return { kind: "step", outcome: "read", locked, writes: [], fingerprint };
}

export function foundResult(value: Sibling | undefined, leader: NodeId): ResultOf<"found"> {
  return {
    kind: "found",
    values: value ? [value.value] : [],
    context: contextFor(value),
    fastest: leader,
    degraded: false,
    written: value ? [{ time: value.time, actor: value.dot.actor }] : [],
    expiries: value ? [value.expiresAt] : [],
    version: value && formatKeyVersion(value.dot),
    logId: value?.logId,
    trace: undefined,
  };
}

/** Returns the context of a consistent key, which holds only its version. */
export function contextFor(value: Pick<Sibling, "dot"> | undefined): CausalContext {
  const { vector, operations } = emptyContext;
  return value === undefined ? absentContext : { vector, dots: [value.dot], operations };
}
