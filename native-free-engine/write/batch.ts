/** One put or delete as the commit path takes it, and the way there from a caller's batch. */

import { types } from "node:util";
import type { BatchOperation } from "../api.ts";
import { kindExpiring, kindTombstone, kindValue } from "../base/cursor.ts";
import { keyTooLargeError } from "../base/key-buffer.ts";
import { batchBytesMax, keyBytesMax, valueBytesMax } from "../base/limits.ts";
import { describeType, utf8Bytes } from "../base/text.ts";
import { EngineError } from "../errors.ts";
import { operationBytes } from "../wal/operation.ts";

export interface Write {
  readonly kind: number;
  readonly key: string | Uint8Array;
  readonly value: string | Uint8Array;
  /** Absolute, in milliseconds; 0 for never. */
  readonly expiry: number;
}

const nothing = new Uint8Array(0);

/** Checks a batch's operation and turns its time to live, counted from `now`, into an expiry. */
export function writeOf(operation: BatchOperation, now: number): Write {
  if (operation?.type === "del") {
    return { kind: kindTombstone, key: operation.key, value: nothing, expiry: 0 };
  }
  if (operation?.type !== "put") {
    throw new TypeError('a batch operation must have type "put" or "del"');
  }
  const { key, value, ttlMs, expiresAtMs } = operation;
  if (expiresAtMs !== undefined) {
    if (ttlMs !== undefined) {
      throw new EngineError("TTL_INVALID", "set either ttlMs or expiresAtMs, not both");
    }
    return { kind: kindExpiring, key, value, expiry: absoluteExpiryOf(expiresAtMs) };
  }
  if (ttlMs === undefined) return { kind: kindValue, key, value, expiry: 0 };
  return { kind: kindExpiring, key, value, expiry: expiryOf(ttlMs, now) };
}

/** The same with bytes of its own: the caller may change his once the call has returned. */
export function copyOf(write: Write): Write {
  return { ...write, key: ownBytes(write.key), value: ownBytes(write.value) };
}

function ownBytes(input: string | Uint8Array): string | Uint8Array {
  return typeof input === "string" ? input : new Uint8Array(input);
}

/** Bytes that an operation can take at most; refuses what is over a limit or of a wrong type. */
export function boundOf(
  kind: number,
  key: string | Uint8Array,
  value: string | Uint8Array,
): number {
  const keyBytes = bytesOf(key, "key");
  if (keyBytes > keyBytesMax) throw keyTooLargeError(keyBytes);
  const valueBytes = bytesOf(value, "value");
  if (valueBytes > valueBytesMax) {
    throw new EngineError(
      "VALUE_TOO_LARGE",
      `value is ${valueBytes} bytes, the limit is ${valueBytesMax}`,
    );
  }
  return operationBytes(kind, keyBytes, valueBytes);
}

/** Refuses a batch that no log could hold in one record. */
export function checkBatch(bytes: number): void {
  if (bytes <= batchBytesMax) return;
  throw new EngineError(
    "BATCH_TOO_LARGE",
    `batch is ${bytes} bytes in the log, the limit is ${batchBytesMax}; split it`,
  );
}

function bytesOf(input: string | Uint8Array, what: string): number {
  if (typeof input === "string") return utf8Bytes(input);
  if (input instanceof Uint8Array || types.isUint8Array(input)) return input.length;
  throw new TypeError(`${what} must be a string or a Uint8Array, got ${describeType(input)}`);
}

/** Times to live: checked, and turned into the absolute time at which an entry disappears. */

/** Ten years: a longer one is a mistake in the unit. */
export const ttlMsMax = 10 * 365 * 24 * 3600 * 1000;

export function expiryOf(ttlMs: number, now: number): number {
  if (typeof ttlMs !== "number") {
    throw new TypeError(`ttlMs must be a number of milliseconds, got ${describeType(ttlMs)}`);
  }
  if (!(ttlMs > 0 && ttlMs <= ttlMsMax)) {
    throw new EngineError(
      "TTL_INVALID",
      `ttlMs is ${ttlMs}, it must be above 0 and at most ${ttlMsMax} (ten years)`,
    );
  }
  return Math.ceil(now + ttlMs);
}

/** SSTables store expiry times in 48 bits. */
const expiryMax = 2 ** 48 - 1;

function absoluteExpiryOf(expiresAtMs: number): number {
  if (Number.isInteger(expiresAtMs) && expiresAtMs > 0 && expiresAtMs <= expiryMax) {
    return expiresAtMs;
  }
  throw new EngineError(
    "TTL_INVALID",
    `expiresAtMs is ${String(expiresAtMs)}, it must be whole Unix milliseconds, 1 to ${expiryMax}`,
  );
}
