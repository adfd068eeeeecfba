/** Validates puts, deletes and TTLs, and converts batch operations to their internal form. */

import { types } from "node:util";
import type { BatchOperation, BytesInput, EntryOptions } from "../api.ts";
import { kindExpiring, kindTombstone, kindValue } from "../base/cursor.ts";
import { expiryUnitProblem } from "../base/expiry-unit.ts";
import { keyTooLargeError } from "../base/key-buffer.ts";
import { batchBytesMax, keyBytesMax, valueBytesMax } from "../base/limits.ts";
import { describeType, describeValue, utf8Bytes } from "../base/text.ts";
import { valueTypeError } from "../base/value-encoding.ts";
import { argumentError, EngineError } from "../errors.ts";
import { operationBytes } from "../wal/operation.ts";

export interface WriteEntry {
  /** `kindValue`, `kindExpiring` or `kindTombstone`. */
  readonly kind: number;
  readonly key: BytesInput;
  readonly value: BytesInput;
  /** Expiry time in Unix milliseconds, or 0 for none. */
  readonly expiry: number;
}

const emptyValue = new Uint8Array(0);

/** Validates a batch operation and converts its TTL to an expiry time, counted from `now`. */
export function toWriteEntry(operation: BatchOperation, now: number): WriteEntry {
  if (operation?.type === "del") {
    return { kind: kindTombstone, key: operation.key, value: emptyValue, expiry: 0 };
  }
  if (operation?.type !== "put") {
    throw argumentError('a batch operation must have type "put" or "del"');
  }
  const expiry = expiryOf(operation, now);
  const kind = expiry === 0 ? kindValue : kindExpiring;
  return { kind, key: operation.key, value: operation.value, expiry };
}

/** Returns the expiry time in Unix milliseconds, or 0 for none. A TTL is counted from `now`. */
export function expiryOf({ ttlMs, expiresAt, expiresAtMs }: EntryOptions, now: number): number {
  if (expiresAtMs !== undefined) {
    if (ttlMs !== undefined) {
      throw new EngineError("TTL_INVALID", "set either ttlMs or expiresAtMs, not both");
    }
    checkExpiryUnit("expiresAtMs", validateExpiry(expiresAtMs), now);
    return expiresAtMs;
  }
  if (ttlMs !== undefined) return ttlToExpiry(ttlMs, now);
  if (expiresAt === undefined || expiresAt === null || expiresAt === Number.POSITIVE_INFINITY)
    return 0;
  if (Number.isFinite(expiresAt) && expiresAt > 0 && expiresAt <= expiryMax) {
    checkExpiryUnit("expiresAt", expiresAt, now);
    return Math.ceil(expiresAt);
  }
  throw new EngineError(
    "TTL_INVALID",
    `expiresAt must be milliseconds since 1970, or Infinity for never, got ${describeValue(expiresAt)}`,
  );
}

function checkExpiryUnit(option: string, time: number, now: number): void {
  const problem = expiryUnitProblem(option, time, now);
  if (problem !== undefined) throw new EngineError("TTL_INVALID", problem);
}

/**
 * Returns whether `options` sets an expiry, and throws if `expiresAt` conflicts with another option.
 * `batch` omits this check: there the other option takes precedence, which programs rely on.
 */
export function hasExpiryOption({ ttlMs, expiresAt, expiresAtMs }: EntryOptions): boolean {
  if (ttlMs === undefined && expiresAtMs === undefined) return expiresAt !== undefined;
  if (expiresAt === undefined) return true;
  const other = ttlMs === undefined ? "expiresAtMs" : "ttlMs";
  throw new EngineError("TTL_INVALID", `set either ${other} or expiresAt, not both`);
}

/** Copies the key and value, because the caller may reuse its buffers after the call returns. */
export function copyWriteEntry(write: WriteEntry): WriteEntry {
  return { ...write, key: copyIfBytes(write.key), value: copyIfBytes(write.value) };
}

export function copyIfBytes(input: BytesInput): BytesInput {
  return types.isUint8Array(input) ? new Uint8Array(input) : input;
}

/** Checks the types and sizes of the key and value, and returns the operation's encoded size. */
export function checkedOperationBytes(kind: number, key: BytesInput, value: BytesInput): number {
  const keyBytes = byteLength(key, "key");
  if (keyBytes > keyBytesMax) throw keyTooLargeError(keyBytes);
  const valueBytes = byteLength(value, "value");
  if (valueBytes > valueBytesMax) {
    throw new EngineError(
      "VALUE_TOO_LARGE",
      `value is ${valueBytes} bytes, over the limit of ${valueBytesMax}; split it across keys`,
    );
  }
  return operationBytes(kind, keyBytes, valueBytes);
}

export function checkBatchSize(bytes: number): void {
  if (bytes <= batchBytesMax) return;
  throw new EngineError(
    "BATCH_TOO_LARGE",
    `batch is at least ${bytes} bytes encoded, over the limit of ${batchBytesMax}; use smaller batches`,
  );
}

function byteLength(input: BytesInput, name: string): number {
  if (typeof input === "string") return utf8Bytes(input);
  if (input instanceof Uint8Array || types.isUint8Array(input)) return input.length;
  if (name === "value") throw valueTypeError(input);
  throw argumentError(`${name} must be a string or a Uint8Array, got ${describeType(input)}`);
}

/** Maximum TTL: ten years. A longer TTL was almost certainly given in the wrong unit. */
export const ttlMsMax = 10 * 365 * 24 * 3600 * 1000;

export function ttlToExpiry(ttlMs: number, now: number): number {
  if (typeof ttlMs !== "number") {
    throw argumentError(`ttlMs must be a number of milliseconds, got ${describeType(ttlMs)}`);
  }
  if (ttlMs === Number.POSITIVE_INFINITY) return 0;
  if (!(ttlMs > 0 && ttlMs <= ttlMsMax)) {
    throw new EngineError(
      "TTL_INVALID",
      `ttlMs must be above 0 and at most ${ttlMsMax} (ten years), got ${ttlMs}`,
    );
  }
  return Math.ceil(now + ttlMs);
}

/** SSTables store expiry times in 48 bits. */
const expiryMax = 2 ** 48 - 1;

function validateExpiry(expiresAtMs: number): number {
  if (Number.isInteger(expiresAtMs) && expiresAtMs > 0 && expiresAtMs <= expiryMax) {
    return expiresAtMs;
  }
  throw new EngineError(
    "TTL_INVALID",
    `expiresAtMs must be whole Unix milliseconds, 1 to ${expiryMax}, got ${describeValue(expiresAtMs)}`,
  );
}
