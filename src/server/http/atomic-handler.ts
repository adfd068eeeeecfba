/** Handles `POST /v1/atomic`. */

import { z } from "zod";
import { transactionLimits } from "../../core/base/limits.ts";
import type { OperationResult } from "../../core/updates/atomic.ts";
import { ClusterError, isClusterError } from "../../errors.ts";
import { checkedOperations, type DecodedOperation } from "../requests/atomic-operations.ts";
import { conditionOf, hasOneValue, itemFields, oneValueRule, valueIn } from "./batch-handlers.ts";
import { boundedList, decodeKey, encodeValue, withJsonBody } from "./json-body.ts";
import { ttlOf, watchCallerClose } from "./key-handlers.ts";
import { resultsResponse } from "./large-responses.ts";
import { type Query, ttlSchema } from "./parameters.ts";

/** Has room for the largest values in base64, and for the longest keys. */
export const atomicBodyBytesMax = 10 << 20;

const { key, value, valueBase64, ttlMs, ifVersion, ifAbsent } = itemFields;
const expiresAt = ttlSchema
  .optional()
  .meta({ description: "Unix milliseconds. Instead of `ttlMs`." });
const operation = z.discriminatedUnion("type", [
  z.strictObject({ type: z.literal("get"), key }),
  z.strictObject({ type: z.literal("check"), key, ifVersion, ifAbsent }),
  z
    .strictObject({
      type: z.literal("set"),
      key,
      value,
      valueBase64,
      ttlMs,
      expiresAt,
      ifVersion,
      ifAbsent,
    })
    .refine(hasOneValue, oneValueRule),
  z.strictObject({ type: z.literal("delete"), key, ifVersion }),
  z.strictObject({
    type: z.literal("increment"),
    key,
    by: z.int().default(1),
    ttlMs,
    expiresAt,
    initialTtlMs: ttlSchema.optional(),
  }),
]);
type Item = z.output<typeof operation>;

const { operations: countMax } = transactionLimits;
export const atomicBody = z.strictObject({
  operations: boundedList(z.array(operation).min(1), countMax),
});

export const runAtomic = withJsonBody(
  atomicBody,
  async ({ operations, message, responseShare }, query, { operations: items }) => {
    const decoded = checkedOperations(query.bucket ?? "", items, (item) =>
      decodeOperation(item, query),
    );
    const hasCallerClosed = await watchCallerClose(message);
    const results = await operations.atomic(decoded, hasCallerClosed, query);
    const applied = decoded.some(({ update }) => update !== undefined) ? "yes" : "no";
    const bytes = results.reduce((sum, { value }) => sum + (value?.length ?? 0), 0);
    if (applied === "yes") responseShare().add(bytes);
    else responseShare().reserve(bytes);
    const describe = (result: OperationResult, index: number): object => {
      try {
        return describeResult(result, query);
      } catch (error) {
        if (!isClusterError(error)) throw error;
        throw new ClusterError(error.code, `operation ${index}: ${error.message}`, {
          applied,
          index,
        });
      }
    };
    return resultsResponse(results, describe);
  },
  atomicBodyBytesMax,
);

function decodeOperation(item: Item, query: Query): DecodedOperation {
  const key = decodeKey(item.key);
  if (item.type === "increment")
    return {
      type: item.type,
      key,
      by: item.by,
      initialTtlMs: ttlOf(item.initialTtlMs),
      ...expiryIn(item),
    };
  const condition = conditionOf(item);
  if (item.type !== "set") return { type: item.type, key, condition };
  return { type: item.type, key, value: valueIn(item, query), ...expiryIn(item), condition };
}

function expiryIn(
  item: Extract<Item, { type: "set" | "increment" }>,
): Record<"ttlMs" | "expiresAt", number | undefined> {
  return { ttlMs: ttlOf(item.ttlMs), expiresAt: ttlOf(item.expiresAt) };
}

function describeResult({ value, version, count }: OperationResult, query: Query): object {
  return { value: value === undefined ? count : encodeValue(value, query), version };
}
