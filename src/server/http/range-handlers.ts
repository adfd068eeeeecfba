/** Handles the listing of keys and the deletion of a prefix. */
import { keyRangeOf } from "../../core/base/key-range.ts";
import { pageKeysMax } from "../../core/base/limits.ts";
import { rowPrefixOf } from "../../core/base/rows.ts";
import type { PageEntry } from "../../core/commands.ts";
import type { NumberVerdict } from "../../core/updates/counter.ts";
import { valueTypeOf } from "../../core/updates/value-type.ts";
import { ClusterError, invalidArgument, isClusterError } from "../../errors.ts";
import type { Operations } from "../requests/operations.ts";
import { checkNoBody, encodeValue, totalOf } from "./json-body.ts";
import { listLimitDefault, type Query } from "./parameters.ts";
import { percentEncode } from "./percent-encoding.ts";
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export async function listKeys(
  { operations }: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { bucket = "", limit = listLimitDefault } = query;
  const keysOnly = !query.values && !query.details && query.as === undefined;
  const rowQuorum = query.strict ? "strict" : "sloppy";
  const page = await operations.listPage({ ...query, bucket, limit, keysOnly, rowQuorum });
  const { entries, next = null, isDegraded } = page;
  const keys = entries.map((entry) =>
    keysOnly ? percentEncode(entry.key.bytes) : describeEntry(operations, entry, query),
  );
  return jsonResponse({ keys, next }, isDegraded ? { "Everwrite-Degraded": "true" } : undefined);
}

function describeEntry(operations: Operations, entry: PageEntry, query: Query): object {
  const { value, values, expiresAt, version } = operations.resolveEntry(entry);
  const details = query.details && {
    bytes: value?.length ?? values.reduce((sum, one) => sum + one.length, 0),
    siblings: value === undefined ? values.length : 1,
    expiresAt: Number.isFinite(expiresAt) ? expiresAt : undefined,
    version,
    ...valueTypeOf(value === undefined ? values : [value]),
  };
  return {
    key: percentEncode(entry.key.bytes),
    ...contentOf(value, values, entry.number, query),
    ...details,
  };
}

function contentOf(
  value: Uint8Array | undefined,
  values: readonly Uint8Array[],
  verdict: NumberVerdict | undefined,
  query: Query,
): object {
  if (query.as === "number") {
    try {
      return { value: totalOf(value, values, verdict) };
    } catch (error) {
      // One key that is not a counter must not hide the rest of the listing.
      if (!isClusterError(error)) throw error;
      return { code: error.code, detail: error.message };
    }
  }
  if (!query.values) return {};
  if (value !== undefined) return { value: encodeValue(value, query) };
  return { values: values.map((one) => encodeValue(one, query)) };
}

export async function deletePrefix(
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { operations } = request;
  const { bucket = "", prefix } = query;
  // An unset variable must not delete the whole bucket.
  if (prefix === undefined || prefix.length === 0)
    throw invalidArgument(
      "prefix is missing or empty, and would match every key; give at least one byte",
    );
  operations.authorizeWrite(bucket, prefix, true);
  await checkNoBody(request, "to delete listed keys, use /v1/batch/delete");
  return jsonResponse({ deleted: await operations.deleteAll(scanKeys(request, query), query) });
}

/** Yields the pages of keys that a request deletes. Stops if the caller closes its connection. */
export async function* scanKeys(
  { operations, message }: AuthenticatedRequest,
  query: Query,
): AsyncGenerator<readonly PageEntry[]> {
  const { bucket = "" } = query;
  // A sloppy listing could omit rows, which would then survive a successful delete. Over several
  // partition keys, `strict` applies only to the deletes.
  const isStrict = query.strict && rowPrefixOf(bucket, keyRangeOf(query)) !== undefined;
  const rowQuorum = isStrict ? "strict" : undefined;
  const listing = { ...query, bucket, limit: pageKeysMax, keysOnly: true, rowQuorum } as const;
  let cursor: string | undefined;
  do {
    if (message.socket.destroyed) throw new ClusterError("ABORTED", "the connection was closed");
    const page = await operations.listPage({ ...listing, cursor });
    yield page.entries;
    cursor = page.next;
  } while (cursor !== undefined);
}
