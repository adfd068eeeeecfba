/** Handles the routes that list, count or delete a range of keys. */

import { withCursor } from "../../../native-free-engine/base/listings.ts";
import { invalidArgument, isClusterError } from "../../errors.ts";
import { keyRangeOf } from "../../model/base/key-range.ts";
import { keyBytesMax } from "../../model/base/limits.ts";
import { rowPrefixOf } from "../../model/base/rows.ts";
import { isPreviewable, previewOf } from "../../model/updates/preview.ts";
import { valueTypeOf } from "../../model/updates/value-type.ts";
import type { PageEntry } from "../../protocol/commands.ts";
import type { Operations } from "../requests/operations.ts";
import { checkNoBody } from "./json-body.ts";
import { listResponse } from "./large-responses.ts";
import { listLimitDefault, type Query } from "./parameters.ts";
import { percentEncode } from "./percent-encoding.ts";
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";
import { contentOf, type StoredValues } from "./values.ts";

const degradedHeader = { "Everwrite-Degraded": "true" };

export async function listKeys(
  { operations }: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { bucket = "", limit = listLimitDefault } = query;
  if (query.preview && !query.details) throw invalidArgument("preview=true needs details=true");
  const keysOnly = !query.values && !query.details && query.as === undefined;
  const rowQuorum = query.strict ? "strict" : "sloppy";
  const page = await operations.listPage({ ...query, bucket, limit, keysOnly, rowQuorum });
  const { entries, next = null, isDegraded } = page;
  const describe = (entry: PageEntry): object | string => {
    try {
      return keysOnly ? percentEncode(entry.key.bytes) : describeEntry(operations, entry, query);
    } catch (error) {
      throw withCursor(error, page.cursorAfter(entry.key));
    }
  };
  const response = listResponse("keys", entries, describe, () => ({ next }));
  return isDegraded
    ? { ...response, headers: { ...response.headers, ...degradedHeader } }
    : response;
}

function describeEntry(operations: Operations, entry: PageEntry, query: Query): object {
  const { value, values, expiresAt, version } = operations.resolveEntry(entry);
  const details = query.details && {
    bytes: value?.length ?? values.reduce((sum, one) => sum + one.length, 0),
    siblings: value === undefined ? values.length : 1,
    expiresAt: Number.isFinite(expiresAt) ? expiresAt : undefined,
    version,
    isLogHead: entry.versions.siblings[0]?.logId && true,
    ...valueTypeOf(value === undefined ? values : [value]),
  };
  return {
    key: percentEncode(entry.key.bytes),
    ...listedContentOf(entry.key.bytes, { value, values, verdict: entry.number }, query),
    ...details,
    ...(query.preview && details && isPreviewable(details) && { preview: previewOf(value) }),
  };
}

function listedContentOf(key: Uint8Array, stored: StoredValues, query: Query): object {
  if (query.as === undefined) return query.values ? contentOf(key, stored, query) : {};
  try {
    return contentOf(key, stored, query);
  } catch (error) {
    // One key that is not a counter must not hide the rest of the listing.
    if (!isClusterError(error)) throw error;
    return { code: error.code, detail: error.message };
  }
}

export async function countKeys(
  { operations, message }: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { bucket = "" } = query;
  const rowQuorum = query.strict ? "strict" : "sloppy";
  const content = { keysOnly: true, countOnly: true, isAtOneInstant: true };
  const listing = { ...query, ...content, bucket, limit: undefined, rowQuorum } as const;
  let [count, isDegraded] = [0, false];
  for await (const page of operations.listPages(listing, () => message.socket.destroyed)) {
    count += page.count!;
    isDegraded ||= page.degraded === true;
  }
  return jsonResponse({ count }, isDegraded ? degradedHeader : undefined);
}

export async function deleteRange(
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { operations } = request;
  checkRangeIsBounded(query);
  // The listing checks the whole range against the caller's scopes.
  const firstKey = keyRangeOf(query).gte.subarray(0, keyBytesMax);
  operations.authorizeWrite(query.bucket ?? "", firstKey, true);
  await checkNoBody(request, "to delete listed keys, use /v1/batch/delete");
  return jsonResponse({ deleted: await operations.deleteAll(scanKeys(request, query), query) });
}

/** A forgotten parameter or an unset variable must not extend a delete to an end of the bucket. */
function checkRangeIsBounded(query: Query): void {
  const { prefix, gt, gte, lt, lte } = query;
  for (const name of ["prefix", "gt", "gte", "lt", "lte"] as const)
    if (query[name]?.length === 0)
      throw invalidArgument(`${name} is empty; in a delete, give it at least one byte`);
  if (gt && gte) throw invalidArgument("pass either gt or gte, not both");
  if (lt && lte) throw invalidArgument("pass either lt or lte, not both");
  if (prefix || ((gt ?? gte) && (lt ?? lte))) return;
  const remedy = "pass prefix, or both a start (gt or gte) and an end (lt or lte)";
  throw invalidArgument(`the range reaches an end of the bucket; ${remedy}`);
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
  const listing = { ...query, bucket, limit: undefined, keysOnly: true, rowQuorum } as const;
  for await (const page of operations.listPages(listing, () => message.socket.destroyed))
    yield page.entries;
}
