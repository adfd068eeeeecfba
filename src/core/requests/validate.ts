/** Validates client commands before anything is sent or stored. */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import { type Key, keyOf, LazyKey } from "../../model/base/key.ts";
import type { KeyRange } from "../../model/base/key-range.ts";
import {
  bucketBytesMax,
  deadlineMsMax,
  deadlineMsMin,
  expiresAtMax,
  keyBytesMax,
  ttlMsMax,
  valueBytesMax,
} from "../../model/base/limits.ts";
import { checkPartitionKey, checkRowRange } from "../../model/base/rows.ts";
import type { SnapshotPlan } from "../../model/base/snapshot.ts";
import { type Append, checkLogName } from "../../model/updates/append.ts";
import {
  checkHeadWrites,
  checkTransactionSize,
  type KeyOperation,
  withIndex,
} from "../../model/updates/atomic.ts";
import { checkBatchSize } from "../../model/updates/atomic-batch.ts";
import { isMergedObject } from "../../model/updates/patch.ts";
import { isStepOrRead } from "../../model/updates/transaction-step.ts";
import type { Command, CommandOf, ExpiringValue, UpdateCommand } from "../../protocol/commands.ts";

export type DataCommand = Exclude<Command, { readonly kind: "admin" }>;
/** A transaction is not among these, but its steps are. */
export type CoordinatedCommand = Exclude<DataCommand, { readonly kind: "atomic" }>;
/** The commands that any node coordinates with a quorum. */
export type QuorumCommand = Exclude<CoordinatedCommand, { readonly kind: "update" | "changes" }>;

export interface RingLimits {
  /** The replication factor, which is the upper limit for r and w. */
  readonly n: number;
  readonly partitions: number;
}

/** Returns the first error, or undefined if the command is valid. */
export function validateCommand(command: DataCommand, limits: RingLimits): Failed | undefined {
  const { deadlineMs } = command;
  if (!(deadlineMs >= deadlineMsMin && deadlineMs <= deadlineMsMax)) {
    const range = `${deadlineMsMin}..${deadlineMsMax} ms`;
    return failed("DEADLINE_INVALID", `the deadline must be ${range}, got ${deadlineMs}`);
  }
  switch (command.kind) {
    case "get":
      return validateKey(command.key) ?? validateQuorum("r", command.r, limits.n);
    case "put":
      return (
        validateKey(command.key) ??
        validateQuorum("r", command.readFirst?.r, limits.n) ??
        validateQuorum("w", command.w, limits.n) ??
        (command.olderSiblings ? validateSibling : validateValue)(command.value) ??
        validateTtl(command.ttlMs) ??
        validateExpiry(command.expiresAt) ??
        validateExpiry(command.ttlRecord?.version) ??
        validateSiblings(command.olderSiblings)
      );
    case "update":
      return (
        validateKey(command.key) ??
        validateQuorum("r", command.r, limits.n) ??
        validateQuorum("w", command.w, limits.n) ??
        validateUpdate(command.update)
      );
    case "atomic":
      return validateAtomic(command);
    case "scan":
      return validateScan(command, limits.partitions) ?? validateQuorum("r", command.r, limits.n);
    case "range":
      return (
        validateBounds(command.range) ??
        checkRowRange(command.bucket, command.range, command.strict === true) ??
        command.keys
          ?.map((bytes) => validateKey(new LazyKey(command.bucket, bytes)))
          .find(Boolean) ??
        validateLimit(command.limit) ??
        validateQuorum("r", command.r, limits.n) ??
        validateSnapshot(command.snapshot, limits.partitions)
      );
    case "changes":
      return validatePoll(command);
    default:
      return unreachable(command);
  }
}

function validateSnapshot(plan: SnapshotPlan | undefined, count: number): Failed | undefined {
  if (plan === undefined) return undefined;
  const isInRing = plan.sources.every(({ partitions }) => partitions.every((one) => one < count));
  if (isInRing && plan.quorums.length === count) return undefined;
  return failed("INVALID_ARGUMENT", 'the snapshot plan is invalid; pass one from "snapshot-open"');
}

export function validateKey(key: Key): Failed | undefined {
  const { bucket, bytes } = key;
  const { length } = bytes;
  if (length === 0) return failed("KEY_EMPTY", `key must be 1..${keyBytesMax} bytes, got 0`);
  if (length > keyBytesMax) {
    return failed("KEY_TOO_LARGE", `key is ${length} bytes, limit ${keyBytesMax}`);
  }
  if (bucket.length > bucketBytesMax)
    return failed("INVALID_ARGUMENT", `bucket name is longer than ${bucketBytesMax} bytes`);
  return checkPartitionKey(bucket, bytes);
}

function validateQuorum(name: string, value: number | undefined, n: number): Failed | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= 1 && value <= n))
    return undefined;
  const problem = value > n ? `${name}=${value} exceeds n=${n}` : `${name}=${value} is invalid`;
  return failed("QUORUM_INVALID", `${problem}; ${name} must be an integer from 1 to ${n}`);
}

function validateSibling(value: Uint8Array | undefined): Failed | undefined {
  return value !== undefined && isMergedObject(value) ? undefined : validateValue(value);
}

export function validateValue(value: Uint8Array | undefined): Failed | undefined {
  if (value === undefined || value.length <= valueBytesMax) return undefined;
  return failed("VALUE_TOO_LARGE", `value is ${value.length} bytes, limit ${valueBytesMax}`);
}

function validateTtl(ttlMs: number | undefined): Failed | undefined {
  if (ttlMs === undefined || (ttlMs >= 0 && ttlMs <= ttlMsMax)) return undefined;
  return failed("TTL_INVALID", `ttl must be 0..${ttlMsMax} ms (ten years), got ${ttlMs}`);
}

function validateExpiry(expiresAt: number | undefined): Failed | undefined {
  if (expiresAt === undefined || expiresAt <= expiresAtMax) return undefined;
  return failed("TTL_INVALID", `expiry time is ${expiresAt}, over the limit of ${expiresAtMax}`);
}

function validateSiblings(siblings: readonly ExpiringValue[] | undefined): Failed | undefined {
  return siblings
    ?.map(({ value, expiresAt }) => validateSibling(value) ?? validateExpiry(expiresAt))
    .find((error) => error !== undefined);
}

export function validateUpdate(update: UpdateCommand["update"] | Append): Failed | undefined {
  if (update.kind === "delete" || update.kind === "redis" || isStepOrRead(update)) return undefined;
  if (update.kind === "resolve") return undefined;
  if (update.kind === "expire") return validateTtl(update.ttlMs);
  const error =
    update.kind === "set" || update.kind === "append"
      ? validateValue(update.value)
      : (validateValue(update.kind === "patch" ? update.fields : undefined) ??
        validateTtl(update.initialTtlMs));
  return error ?? validateTtl(update.ttlMs) ?? validateExpiry(update.expiresAt);
}

function validateAtomic(command: CommandOf<"atomic">): Failed | undefined {
  const { operations, partSizes, idempotency } = command;
  const first = operations[0]?.update;
  if (idempotency?.isKeyWrite && (operations.length > 1 || !first || first.kind === "append"))
    return failed("INVALID_ARGUMENT", "a write of one key has one update");
  return validateOperations(operations, partSizes);
}

/** `partSizes` is set for a batch of transactions. */
export function validateOperations(
  operations: readonly KeyOperation[],
  partSizes?: readonly number[],
): Failed | undefined {
  const refusal = partSizes
    ? checkBatchSize(operations, partSizes)
    : checkTransactionSize(operations);
  if (refusal !== undefined) return refusal;
  for (const [index, { key, update }] of operations.entries()) {
    const error =
      validateKey(key) ??
      (update && validateUpdate(update)) ??
      (update?.kind === "append" ? checkLogName(key.bytes) : undefined);
    if (error !== undefined) return withIndex(error, index);
  }
  return checkHeadWrites(operations);
}

function validateScan(
  { partition, limit, after }: CommandOf<"scan">,
  partitions: number,
): Failed | undefined {
  if (!(Number.isInteger(partition) && partition >= 0 && partition < partitions)) {
    const range = `0..${partitions - 1}`;
    return failed("RANGE_INVALID", `partition ${partition} is out of range ${range}`);
  }
  return (after && validateKey(after)) ?? validateLimit(limit);
}

/** An exclusive start or an inclusive end is sent as the key followed by a zero byte. */
function validateBounds({ gte, lt }: KeyRange): Failed | undefined {
  const length = Math.max(gte.length, lt?.length ?? 0) - 1;
  if (length <= keyBytesMax) return undefined;
  return failed("KEY_TOO_LARGE", `a bound is ${length} bytes, limit ${keyBytesMax}`);
}

function validatePoll({ bucket, prefix, keys }: CommandOf<"changes">): Failed | undefined {
  const selected = prefix === undefined || prefix.length === 0 ? keys : [prefix, ...keys];
  return selected.map((bytes) => validateKey(keyOf(bucket, bytes))).find(Boolean);
}

function validateLimit(limit: number): Failed | undefined {
  if (Number.isInteger(limit) && limit >= 1) return undefined;
  return failed("RANGE_INVALID", `page limit must be at least 1, got ${limit}`);
}
