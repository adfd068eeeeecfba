/** Builds the operations of a transaction, for the client and for HTTP. */

import type { Failed } from "../core/base/failure.ts";
import type { Key } from "../core/base/key.ts";
import type { KeyOperation } from "../core/updates/atomic.ts";
import type { Condition, Update } from "../core/updates/update.ts";
import { ClusterError, invalidArgument, isClusterCode, isError } from "../errors.ts";
import { toWireTtl } from "./arguments.ts";
import { type Expiry, wireExpiryOf } from "./writes.ts";

export type OperationFields =
  | { type: "get" | "check" | "delete"; condition: Condition | undefined }
  | ({ type: "set"; value: Uint8Array; condition: Condition | undefined } & Expiry)
  | ({ type: "increment"; by: number; initialTtlMs: number | undefined } & Expiry);

export function toKeyOperation(key: Key, fields: OperationFields): KeyOperation {
  if (fields.type !== "check") return { key, update: updateOf(fields), condition: undefined };
  if (fields.condition === undefined) throw invalidArgument("a check needs ifVersion or ifAbsent");
  return { key, update: undefined, condition: fields.condition };
}

function updateOf(fields: OperationFields): Update | undefined {
  if (fields.type === "increment") {
    const [by, initialTtlMs] = [fields.by, toWireTtl(fields.initialTtlMs, "initialTtlMs")];
    if (initialTtlMs !== undefined && (fields.ttlMs ?? fields.expiresAt) !== undefined)
      throw invalidArgument("pass only one of initialTtlMs, ttlMs and expiresAt");
    return { kind: "increment", by, initialTtlMs, ...checkedExpiry(fields) };
  }
  const { condition } = fields;
  if (fields.type !== "set")
    return fields.type === "get" ? undefined : { kind: "delete", condition };
  const { ttlMs, expiresAt } = checkedExpiry(fields);
  return { kind: "set", value: fields.value, ttlMs, expiresAt, condition };
}

function checkedExpiry(expiry: Expiry): Required<Expiry> {
  if (expiry.ttlMs === undefined || expiry.expiresAt === undefined) return wireExpiryOf(expiry);
  throw invalidArgument("pass either ttlMs or expiresAt, not both");
}

/** Adds the position of an operation to the coded error of `build`. */
export function atIndex<T>(index: number, build: () => T): T {
  try {
    return build();
  } catch (error) {
    if (!isError(error) || !("applied" in error)) throw error;
    throw Object.assign(error, { message: `operation ${index}: ${error.message}`, index });
  }
}

export function throwIfFailed(failure: Failed | undefined): void {
  if (failure === undefined) return;
  throw new ClusterError(isClusterCode(failure.code) ? failure.code : "INTERNAL", failure.message);
}
