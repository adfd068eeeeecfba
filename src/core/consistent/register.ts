/** Applies a batch of requests to the record of a consistent key. Has no effects. */
import { assert } from "../../../native-free-engine/base/assert.ts";
import { toBinary } from "../base/binary.ts";
import type { Failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { OwnerCommand, Result, ResultOf, SendTime } from "../commands.ts";
import type { RedisJob, RedisOutcome } from "../redis/run.ts";
import type { LateCheck } from "../requests/late-writes.ts";
import { addToDecimal } from "../updates/counter.ts";
import type { RedisUpdate } from "../updates/redis-update.ts";
import { absentKey, applyUpdate, type KeyState, type UpdateContext } from "../updates/update.ts";
import { type Ballot, formatVersion, isBallot, noBallot, stampOf } from "../versions/ballots.ts";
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
} from "../versions/versions.ts";

export interface BatchOptions {
  readonly leader: NodeId;
  readonly term: { readonly ballot: Ballot; nextDot(): Dot };
  readonly wallTime: Millis;
  readonly lateCheck: LateCheck;
  readonly bucketTtlMs: Millis;
  readonly acks: number;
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

/** True if the leader wrote the record in this term, so that no owner has a newer one. */
export function isSettled(stored: Versions, ballot: Ballot): boolean {
  return (
    stampOf(stored)?.actor === ballot && stored.siblings.every(({ dot }) => isBallot(dot.actor))
  );
}

/**
 * True if no later leader has changed the key since `written` was sent. `stored` is the highest record
 * of a majority. It may be older than `written`, or hold the same value under a later stamp.
 */
export function mayResumeWrite(written: Versions, stored: Versions): boolean {
  const [own, found] = [stampOf(written), stampOf(stored)];
  if (own === undefined) return false;
  if (found === undefined || formatVersion(found) <= formatVersion(own)) return true;
  const [value, storedValue] = [written.siblings.at(-1), stored.siblings.at(-1)];
  if (value === undefined || storedValue === undefined) return false;
  return formatVersion(value.dot) === formatVersion(storedValue.dot);
}

export function redisUpdateOf(command: OwnerCommand): RedisUpdate | undefined {
  return command.kind === "update" && command.update.kind === "redis" ? command.update : undefined;
}

/** Returns the job for a batch of Redis updates. Pass its outcome to `applyBatch`, with the same time. */
export function redisJobOf(
  stored: Versions,
  commands: readonly OwnerCommand[],
  { wallTime, lateCheck, bucketTtlMs }: BatchOptions,
  seed: number,
): RedisJob {
  const now = Math.floor(wallTime);
  const found = storedValueOf(stored);
  const hasExpired = found !== undefined && isExpired(found, now);
  const current = hasExpired ? undefined : found;
  const updates = commands.map((command) => {
    assert(command.kind === "update" && command.update.kind === "redis", "not a Redis update");
    const isLate = refuseIfLate(command.sent, writeTimeOf(stored), lateCheck) !== undefined;
    return isLate ? { ...command.update, transactions: [] } : command.update;
  });
  return {
    key: toBinary(commands[0]!.key.bytes),
    value: current?.value,
    expiresAt: current?.expiresAt ?? 0,
    revision: hasExpired ? undefined : revisionOf(current?.dot ?? stampOf(stored)),
    now,
    bucketTtlMs,
    seed,
    updates,
  };
}

/** With `redis`, the commands are the Redis updates that have a result in it. */
export function applyBatch(
  stored: Versions,
  commands: readonly OwnerCommand[],
  options: BatchOptions,
  redis?: RedisOutcome,
): BatchOutcome {
  const { term, leader, acks } = options;
  const time = Math.floor(options.wallTime);
  const found = storedValueOf(stored);
  const hasExpired = found !== undefined && isExpired(found, time);
  let current = hasExpired ? undefined : found;
  let lastWrite: Dot | undefined;
  const context: UpdateContext = {
    now: options.wallTime,
    bucketTtlMs: options.bucketTtlMs,
    version: () => current && formatVersion(current.dot),
    add: addToDecimal,
  };
  // An earlier leader's write may be on a minority, and a later leader's clock may be slower. So a
  // value or an expiry is revealed only after this leader has written it.
  const mustRestamp = hasExpired || (!isEmpty(stored) && !isSettled(stored, term.ballot));
  const hasChanged = commands.map(() => false);
  const write = (index: number, value: Uint8Array | undefined, expiresAt: Millis): Dot => {
    const dot = term.nextDot();
    current = value && { dot, operation: undefined, time, expiresAt, value };
    lastWrite = dot;
    hasChanged[index] = true;
    return dot;
  };
  const redisResult = (index: number, { transactions }: RedisUpdate): Result => {
    const { replies, isChanged } = redis!.results[index]!;
    // Only the last write of the batch is stored, so each can have the final value.
    if (isChanged) write(index, redis!.written!.value, redis!.written!.expiresAt);
    const isWatch = transactions.length === 0;
    // A revision must be that of the record after this batch.
    if (isWatch && mustRestamp) lastWrite ??= term.nextDot();
    const version = isWatch ? revisionOf(current?.dot ?? lastWrite ?? stampOf(stored)) : undefined;
    const context = emptyContext;
    return { kind: "stored", context, fastest: leader, acks, version, replies, trace: undefined };
  };
  const results = commands.map((command, index): Result => {
    if (command.kind === "get") return foundResult(current, leader);
    // `redisJobOf` has already decided which Redis updates run.
    const writtenAt = lastWrite && redis === undefined ? time : writeTimeOf(stored);
    const refusal = refuseIfLate(command.sent, writtenAt, options.lateCheck);
    if (refusal !== undefined) return refusal;
    if (command.update.kind === "redis") return redisResult(index, command.update);
    const state: KeyState = current
      ? { values: [current.value], expiresAt: current.expiresAt }
      : absentKey;
    const outcome = applyUpdate(state, command.update, context);
    if (outcome.kind === "failed") return outcome;
    const { values, expiresAt } = outcome.state;
    const version =
      outcome.state === state ? undefined : formatVersion(write(index, values[0], expiresAt));
    return {
      kind: "stored",
      context: contextFor(current),
      fastest: leader,
      acks,
      count: outcome.count,
      version,
      trace: undefined,
    };
  });
  const stamp = lastWrite ?? (mustRestamp ? term.nextDot() : undefined);
  return { results, hasChanged, record: stamp && recordOf(stored, current, stamp, time) };
}

/** Unlike a version, a revision also changes when a key is created and deleted again. */
function revisionOf(dot: Dot | undefined): string {
  return dot === undefined ? "" : formatVersion(dot);
}

/**
 * Ignores ordinary values. They come from a node that was unreachable when the bucket was created, and
 * may have been deleted by a drop whose tombstone has not reached this majority.
 */
function storedValueOf({ siblings }: Versions): Sibling | undefined {
  const last = siblings.at(-1);
  return last !== undefined && isBallot(last.dot.actor) ? last : undefined;
}

function recordOf(
  stored: Versions,
  value: Sibling | undefined,
  stamp: Dot,
  time: Millis,
): Versions {
  const ordinary = withoutBallots(stored);
  const { vector, dots } = isEmpty(ordinary) ? noVersions : contextOf(ordinary);
  return {
    vector:
      value?.dot === stamp
        ? vector
        : [...vector, { actor: stamp.actor, counter: stamp.counter, time }],
    dots,
    operations: noVersions.operations,
    siblings: value === undefined ? noVersions.siblings : [value],
  };
}

/** Refuses a write whose caller has given up, or may have if the key was written since. */
function refuseIfLate(
  sent: SendTime | undefined,
  writtenAt: Millis,
  check: LateCheck,
): Failed | undefined {
  return sent && check.refusesConsistentWrite(sent, writtenAt) ? check.refusal(sent) : undefined;
}

function writeTimeOf({ siblings, vector }: Versions): Millis {
  return (siblings.at(-1) ?? vector.at(-1))?.time ?? 0;
}

function foundResult(value: Sibling | undefined, leader: NodeId): ResultOf<"found"> {
  return {
    kind: "found",
    values: value ? [value.value] : [],
    context: contextFor(value),
    fastest: leader,
    degraded: false,
    written: value ? [{ time: value.time, actor: value.dot.actor }] : [],
    expiries: value ? [value.expiresAt] : [],
    version: value && formatVersion(value.dot),
    trace: undefined,
  };
}

/** Returns the context of a consistent key, which holds only its version. */
export function contextFor(value: Sibling | undefined): CausalContext {
  const { vector, operations } = emptyContext;
  return value === undefined ? absentContext : { vector, dots: [value.dot], operations };
}
