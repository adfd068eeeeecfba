/** Handles the batch routes. A malformed list does nothing; otherwise each key has its own result. */
import { z } from "zod";
import { ClusterError, invalidArgument, isClusterError, messageOf } from "../../errors.ts";
import type { Condition } from "../../model/updates/update.ts";
import { expiryIn } from "../requests/expiry.ts";
import type { BatchWrite, Read } from "../requests/operations.ts";
import { boundedList, decodeKey, fieldTextsOf, withJsonBody } from "./json-body.ts";
import {
  checkConditionAllowed,
  existedOf,
  formatContext,
  parseContextText,
  watchCallerClose,
} from "./key-handlers.ts";
import { listResponse } from "./large-responses.ts";
import { type Query, ttlSchema } from "./parameters.ts";
import { statusOf } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";
import { contentOf, decodeString } from "./values.ts";

const batchKeysMax = 1_000;
/** Keys are read in groups, and no group starts once the values have reached `responseBytesTarget`. */
const keysPerGroup = 100;
const responseBytesTarget = 16 << 20;

const key = z.string().meta({ description: "Percent-encoded, as in a listing." });
const listOf = <Item extends z.ZodType>(item: Item) => boundedList(z.array(item), batchKeysMax);

const ifVersion = z
  .string()
  .regex(/^[!-~]{1,64}$/)
  .optional()
  .meta({ description: "Write only if the key has this version." });

/** The fields that the items of batches and transactions have in common. */
export const itemFields = {
  key,
  value: z.unknown().optional().meta({
    description:
      "In the form that `valueEncoding` names, which must be given: any JSON, or a string of text or base64.",
  }),
  valueBase64: z.string().optional().meta({ description: "Instead of `value`." }),
  ttlMs: ttlSchema.optional(),
  expiresAt: ttlSchema.optional().meta({ description: "Unix milliseconds. Instead of `ttlMs`." }),
  ifVersion,
  ifAbsent: z.boolean().optional().meta({ description: "Write only if the key has no value." }),
};

interface ValueItem {
  readonly value?: unknown;
  readonly valueBase64?: string | undefined;
}

export const oneValueRule = { path: ["value"], message: "pass either value or valueBase64" };

export function hasOneValue({ value, valueBase64 }: ValueItem): boolean {
  return (value === undefined) !== (valueBase64 === undefined);
}

/** `jsonText` returns the text of the item's field `value`. */
export function valueIn(
  { value, valueBase64 }: ValueItem,
  { valueEncoding }: Query,
  jsonText: () => Uint8Array,
): Uint8Array {
  if (value === undefined) return decodeString(valueBase64, "base64");
  return valueEncoding === "json" ? jsonText() : decodeString(value, valueEncoding);
}

export const keysBody = z.strictObject({ keys: listOf(key) });
export const deletesBody = z.strictObject({
  keys: listOf(z.union([key, z.strictObject({ key, ifVersion })])),
});
export const entriesBody = z.strictObject({
  entries: listOf(
    z
      .strictObject({ ...itemFields, context: z.string().min(1).optional() })
      .refine(hasOneValue, oneValueRule),
  ),
});

interface KeyResult {
  readonly status: number;
}

export const getBatch = withJsonBody(keysBody, async (request, query, body) => {
  const keys = decodeEach(body.keys, decodeKey);
  const share = request.responseShare();
  const reads: PromiseSettledResult<Read>[] = [];
  const valueBytes = keys.map(() => 0);
  let totalBytes = 0;
  let refusal: ClusterError | undefined;
  const isFullBefore = (index: number): boolean =>
    totalBytes >= responseBytesTarget &&
    valueBytes.slice(0, index).reduce((sum, bytes) => sum + bytes, 0) >= responseBytesTarget;
  // Drops a value as soon as it arrives, because one group can have 400 MiB.
  const checkRead = ({ result }: Read, inGroup: number): void => {
    const index = reads.length + inGroup;
    if (isFullBefore(index)) throw responseFullError();
    const bytes = result.values.reduce((sum, { length }) => sum + length, 0);
    try {
      share.reserve(bytes);
    } catch (error) {
      if (isClusterError(error)) refusal = error;
      throw error;
    }
    valueBytes[index] = bytes;
    totalBytes += bytes;
  };
  const hasRoom = (): boolean => totalBytes < responseBytesTarget && refusal === undefined;
  const { operations } = request;
  for await (const read of operations.getAtOneInstant(query.bucket ?? "", keys, query)) {
    reads.push(checked(read, (one) => checkRead(one, 0)));
    if (!hasRoom()) break;
  }
  while (reads.length < keys.length && hasRoom()) {
    const group = keys.slice(reads.length, reads.length + keysPerGroup);
    reads.push(...(await operations.getMany(query.bucket ?? "", group, query, checkRead)));
  }
  // Reads end in any order, so a value can have arrived before those that fill the response.
  return batchResponse(body.keys, (index) => {
    if (isFullBefore(index)) return describeError(responseFullError());
    const read = reads[index];
    return read
      ? settle(read, (one) => describeRead(keys[index]!, one, query))
      : describeError(refusal);
  });
});

export const putBatch = withJsonBody(entriesBody, (request, query, { entries }, body) => {
  const textOf = fieldTextsOf(body, "entries");
  const defaultExpiry = expiryIn(query);
  const writes = decodeEach(entries, (entry, index): BatchWrite => {
    const hasExpiry = (entry.ttlMs ?? entry.expiresAt) !== undefined;
    const { ttlMs, expiresAt } = hasExpiry ? expiryIn(entry) : defaultExpiry;
    const context = parseContextText(entry.context);
    if (context !== undefined && query.blind)
      throw invalidArgument("pass either context or blind=true, not both");
    return {
      key: decodeKey(entry.key),
      value: valueIn(entry, query, () => textOf(index, "value")),
      ttlMs,
      expiresAt,
      context,
      isBlind: query.blind,
      condition: allowedConditionOf(request, query, entry, context),
    };
  });
  const keys = entries.map(({ key }) => key);
  return writeBatch(request, query, keys, writes);
});

export const deleteBatch = withJsonBody(deletesBody, (request, query, { keys }) => {
  const items = keys.map((item) => (typeof item === "string" ? { key: item } : item));
  const writes = decodeEach(items, (item) => ({
    key: decodeKey(item.key),
    value: undefined,
    condition: allowedConditionOf(request, query, item, undefined),
  }));
  return writeBatch(
    request,
    query,
    items.map(({ key }) => key),
    writes,
  );
});

interface ConditionalItem {
  readonly key: string;
  readonly ifVersion?: string | undefined;
  readonly ifAbsent?: boolean | undefined;
  readonly ifPresent?: boolean | undefined;
}

function allowedConditionOf(
  { operations }: AuthenticatedRequest,
  query: Query,
  item: ConditionalItem,
  context: Uint8Array | undefined,
): Condition | undefined {
  if (item.ifVersion !== undefined || item.ifAbsent)
    checkConditionAllowed(operations, query, context, item.ifAbsent ? "ifAbsent" : "ifVersion");
  return conditionOf(item);
}

export function conditionOf(item: ConditionalItem): Condition | undefined {
  const { ifVersion, ifAbsent, ifPresent } = item;
  if (ifPresent) {
    if (ifVersion === undefined && !ifAbsent) return { kind: "present" };
    throw invalidArgument("pass only one of ifVersion, ifAbsent and ifPresent");
  }
  if (ifVersion === undefined) return ifAbsent ? { kind: "absent" } : undefined;
  if (ifAbsent) throw invalidArgument("pass either ifVersion or ifAbsent, not both");
  return { kind: "version", versions: [ifVersion] };
}

async function writeBatch(
  { operations, message }: AuthenticatedRequest,
  query: Query,
  keys: readonly string[],
  writes: readonly BatchWrite[],
): Promise<HttpResponse> {
  const hasCallerClosed = await watchCallerClose(message);
  const entries = writes.map((write) => ({ ...write, hasCallerClosed }));
  const outcomes = await operations.writeMany(query.bucket ?? "", entries, query);
  const results = outcomes.map((outcome) =>
    settle(outcome, ({ result, context }) => ({
      status: 204,
      context: formatContext(context),
      version: result.version,
      acks: result.acks,
      degraded: result.degraded,
      existed: existedOf(result),
    })),
  );
  return batchResponse(keys, (index) => results[index]!);
}

function checked(
  read: PromiseSettledResult<Read>,
  check: (read: Read) => void,
): PromiseSettledResult<Read> {
  try {
    if (read.status === "fulfilled") check(read.value);
    return read;
  } catch (reason) {
    return { status: "rejected", reason };
  }
}

/** Names the list position in the error of a malformed item. */
function decodeEach<Item, T>(
  items: readonly Item[],
  decode: (item: Item, index: number) => T,
): T[] {
  return items.map((item, index) => {
    try {
      return decode(item, index);
    } catch (error) {
      if (!isClusterError(error)) throw error;
      throw new ClusterError(error.code, `item ${index}: ${error.message}`);
    }
  });
}

export function describeRead(
  key: Uint8Array,
  { result, context, value, ttlMs }: Read,
  query: Query,
) {
  const common = { context: formatContext(context), degraded: result.degraded || undefined };
  if (result.values.length === 0) return { status: 404, ...common };
  const found = {
    ...common,
    ttlMs: Number.isFinite(ttlMs) ? ttlMs : undefined,
    version: result.version,
  };
  const content = contentOf(key, { value, values: result.values, verdict: result.number }, query);
  return { status: "values" in content ? 300 : 200, ...content, ...found };
}

export function settle<T>(
  outcome: PromiseSettledResult<T>,
  describe: (value: T) => KeyResult,
): KeyResult {
  try {
    return outcome.status === "fulfilled" ? describe(outcome.value) : describeError(outcome.reason);
  } catch (error) {
    return describeError(error);
  }
}

function describeError(cause: unknown) {
  const error = isClusterError(cause) ? cause : new ClusterError("INTERNAL", messageOf(cause));
  const { code, message: detail, applied } = error;
  return { status: statusOf(code), code, detail, applied };
}

function responseFullError(): ClusterError {
  const problem = `the values before this key exceed ${responseBytesTarget >> 20} MiB`;
  return new ClusterError("VALUE_TOO_LARGE", `${problem}; request the key in another batch`);
}

function batchResponse(
  keys: readonly string[],
  resultAt: (index: number) => KeyResult,
): HttpResponse {
  let failed = 0;
  const describe = (key: string, index: number): object => {
    const result = resultAt(index);
    failed += Number("code" in result);
    return { key, ...result };
  };
  return listResponse("results", keys, describe, () => ({ failed }));
}
