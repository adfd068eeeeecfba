/** Handles the routes of one key: reads, writes, increments, patches and changes of its TTL. */
import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { z } from "zod";
import { setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import { ClusterError, invalidArgument } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { type Fields, parseFields } from "../../model/updates/json-object.ts";
import { invalidPatch } from "../../model/updates/patch.ts";
import { readDigestOf } from "../../model/updates/read-digest.ts";
import type { Condition } from "../../model/updates/update.ts";
import type { ResultOf } from "../../protocol/commands.ts";
import { expiryIn, requiredExpiryIn } from "../requests/expiry.ts";
import { type Operations, parseContext } from "../requests/operations.ts";
import { hasIdempotencyKey } from "./idempotency-key.ts";
import {
  checkNoBody,
  refuseUnlessJson,
  unsupportedTypeResponse,
  withJsonBody,
  withoutBom,
} from "./json-body.ts";
import { type Query, ttlSchema } from "./parameters.ts";
import { percentDecode } from "./percent-encoding.ts";
import {
  entityTagHeader,
  hasPreconditions,
  parsePreconditions,
  writeConditionOf,
} from "./preconditions.ts";
import {
  checkMayKeepTtl,
  digestConditionOf,
  patchIfUnchanged,
  readKeptExpiry,
  reservationOf,
} from "./read-then-write.ts";
import { contentHeaders, jsonResponse, problemResponse, quote } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";
import { totalOf } from "./values.ts";

/**
 * The context of an unwritten key. Clients drop empty headers, and a write without the header would
 * overwrite a concurrent one.
 */
const emptyContextText = "0";
const noBytes = new Uint8Array(0);
const openBrace = 0x7b;

export async function readKey(request: AuthenticatedRequest, query: Query): Promise<HttpResponse> {
  const { bucket = "" } = query;
  const key = requestedKey(request);
  // Refuse malformed headers even if the key is absent, and they are not evaluated.
  if (request.operations.isConsistent(bucket)) parsePreconditions(request.message.headers);
  const { result, context, value, ttlMs, expiresAt } = await request.operations.get(
    bucket,
    key,
    query,
    reservationOf(query),
  );
  const { values } = result;
  const headers = contentHeaders("application/octet-stream");
  headers["Content-Security-Policy"] = "sandbox";
  headers["Cross-Origin-Resource-Policy"] = "same-origin";
  headers["Everwrite-Context"] = formatContext(context);
  if (result.degraded) headers["Everwrite-Degraded"] = "true";
  if (query.digest && !request.operations.isConsistent(bucket))
    headers["Everwrite-Digest"] = readDigestOf(result);
  if (values.length === 0) return notFoundResponse(request, bucket, headers);
  if (ttlMs !== undefined) headers["Everwrite-Ttl-Ms"] = `${ttlMs}`;
  if (Number.isFinite(expiresAt)) headers["Everwrite-Expires-At"] = `${expiresAt}`;
  Object.assign(headers, entityTagHeader(result.version));
  if (query.as === "number")
    return jsonResponse({ value: totalOf(value, values, result.number) }, headers);
  if (value !== undefined) return { status: 200, headers, body: value };
  headers["Content-Type"] = "application/json";
  const encoded = values.map((sibling) => Buffer.from(sibling).toString("base64"));
  const writtenAt = result.written.map(({ time }) => Math.round(time));
  return { status: 300, headers, body: `${JSON.stringify({ values: encoded, writtenAt })}\n` };
}

/** Handles PUT and DELETE. Without a context, it reads the key first to supersede its values. */
export async function writeKey(request: AuthenticatedRequest, query: Query): Promise<HttpResponse> {
  const { operations, message } = request;
  const isDelete = message.method === "DELETE";
  const keyBytes = requestedKey(request);
  const key = operations.authorizeWrite(query.bucket ?? "", keyBytes, isDelete);
  const unsupported = refuseUnsupportedHeaders(message.headers);
  if (unsupported !== undefined) return unsupported;
  const context = parseContextText(message.headers["everwrite-context"]);
  if (context !== undefined && query.blind)
    throw invalidArgument("pass either Everwrite-Context or blind=true, not both");
  if (hasPreconditions(message.headers))
    checkConditionAllowed(operations, query, context, "If-Match or If-None-Match");
  const condition =
    digestConditionOf(request, query) ?? writeConditionOf(message.headers, isDelete);
  if (query.keepTtl) checkMayKeepTtl(query, condition, context);
  const { ttlMs, expiresAt } = expiryIn(query);
  // A DELETE also waits for its body, so that a truncated request has no effect.
  const body = await request.readBody();
  const kept = query.keepTtl ? await readKeptExpiry(operations, key, condition, query) : undefined;
  const write = {
    key,
    value: isDelete ? undefined : body,
    ttlMs,
    expiresAt: kept ? kept.expiresAt : expiresAt,
    followsExpiry: query.keepTtl || undefined,
    ttlRecord: kept?.ttlRecord,
    context,
    isBlind: query.blind,
    condition,
    hasCallerClosed: await watchCallerClose(message),
  };
  const readsFirst =
    context === undefined &&
    condition === undefined &&
    !query.blind &&
    !operations.mayBeConsistent(key.bucket);
  const stored = await operations
    .write(write, query)
    .catch(readsFirst ? rethrowWithQuorumRemedy : rethrowWithHttpRemedy);
  const existed = existedOf(stored.result);
  const headers = {
    "Everwrite-Context": formatContext(stored.context),
    ...quorumHeaders(stored.result),
    ...(!isDelete && entityTagHeader(stored.result.version)),
    ...(existed !== undefined && { "Everwrite-Existed": `${existed}` }),
  };
  return { status: 204, headers };
}

export const incrementBody = z.strictObject({
  increment: z.int().meta({ description: "The number to add. May be negative." }),
  initialTtlMs: ttlSchema.optional().meta({ description: "The TTL if the key is created." }),
});

export const incrementKey = withJsonBody(incrementBody, async (request, query, body) => {
  const { operations, message } = request;
  const key = authorizeUpdate(request, query, "an increment");
  const increment = {
    key,
    by: body.increment,
    ...expiryIn({ ...query, initialTtlMs: body.initialTtlMs }),
    hasCallerClosed: await watchCallerClose(message),
  };
  const { result } = await operations.increment(increment, query);
  const headers = { ...quorumHeaders(result), ...entityTagHeader(result.version) };
  return jsonResponse({ value: result.count }, headers);
});

/** Describes the body only. `patchKey` passes on its text, so that a field keeps every digit. */
export const patchBody = z.record(z.string(), z.unknown()).meta({
  description: "null removes a field. Any other value replaces it, also a nested object.",
});

export async function patchKey(request: AuthenticatedRequest, query: Query): Promise<HttpResponse> {
  const { operations, message } = request;
  const key = authorizeUpdate(request, query, "a patch", ["Everwrite-Context"]);
  const condition = digestConditionOf(request, query) ?? patchConditionOf(request, query);
  const expiry = expiryIn(query);
  const unsupported = refuseUnlessJson(message);
  if (unsupported !== undefined) return unsupported;
  const fields = withoutBom(await request.readBody());
  const isMergePatch = /^application\/merge-patch/i.test(message.headers["content-type"] ?? "");
  // The key's owner also validates the patch, but its refusal would use up an idempotency key.
  if (isMergePatch || hasIdempotencyKey(message)) {
    const patch = parseFields(fields);
    if (patch === undefined) throw invalidArgument(invalidPatch(fields).message);
    const refusal = isMergePatch ? refuseNestedMergePatch(patch) : undefined;
    if (refusal !== undefined) return refusal;
  }
  const hasCallerClosed = await watchCallerClose(message);
  const change = { key, fields, condition, ...expiry, hasCallerClosed };
  const { result } = await (condition?.kind === "unchanged"
    ? patchIfUnchanged(operations, change, condition.digest, query)
    : operations.patch(change, query));
  return { status: 204, headers: { ...quorumHeaders(result), ...entityTagHeader(result.version) } };
}

function patchConditionOf(
  { operations, message: { headers } }: AuthenticatedRequest,
  query: Query,
): Condition | undefined {
  if (!hasPreconditions(headers)) return undefined;
  if (headers["if-none-match"] !== undefined)
    throw invalidArgument("a PATCH does not take If-None-Match; to create a key, use it on a PUT");
  checkConditionAllowed(operations, query, undefined, "If-Match");
  return writeConditionOf(headers, false);
}

/** JSON Merge Patch (RFC 7396) keeps the other fields of a nested object, which a patch would drop. */
function refuseNestedMergePatch(patch: Fields): HttpResponse | undefined {
  const [name] = [...patch].find(([, json]) => json[0] === openBrace) ?? [];
  if (name === undefined) return undefined;
  const problem = `the field ${quote(JSON.parse(`"${name}"`))} is an object, which a patch replaces and JSON Merge Patch would merge`;
  const remedy = "send its whole new value, with Content-Type: application/json";
  return unsupportedTypeResponse("PATCH", `${problem}; ${remedy}`);
}

export async function expireKey(
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { operations, message } = request;
  const key = authorizeUpdate(request, query, "a change of TTL");
  await checkNoBody(request, "pass the TTL in the parameter ttlMs or expiresAt");
  const expiry = requiredExpiryIn(query);
  const hasCallerClosed = await watchCallerClose(message);
  const { result } = await operations.expire({ key, hasCallerClosed }, expiry, query);
  if (!result.count) return notFoundResponse(request, query.bucket ?? "", quorumHeaders(result));
  return { status: 204, headers: { ...quorumHeaders(result), ...entityTagHeader(result.version) } };
}

/** Returns the key of an update, which its owner applies to the current value. */
export function authorizeUpdate(
  request: AuthenticatedRequest,
  query: Query,
  subject: string,
  refusedHeaders: readonly string[] = ["Everwrite-Context", "Everwrite-If-Digest"],
): Key {
  const keyBytes = requestedKey(request);
  const key = request.operations.authorizeWrite(query.bucket ?? "", keyBytes, false);
  for (const name of refusedHeaders)
    if (request.message.headers[name.toLowerCase()] !== undefined)
      throw invalidArgument(`${subject} does not take ${name}; omit the header`);
  return key;
}

/** Whether a deleted key had a value. Only the key's owner reports it, and only for a delete. */
export function existedOf({ count }: ResultOf<"stored">): boolean | undefined {
  return count === undefined ? undefined : count > 0;
}

function quorumHeaders({ acks, degraded }: ResultOf<"stored">): Record<string, string> {
  return { "Everwrite-Acks": `${acks}`, ...(degraded && { "Everwrite-Degraded": "true" }) };
}

function notFoundResponse(
  request: AuthenticatedRequest,
  bucket: string,
  headers: HttpResponse["headers"],
): HttpResponse {
  // A token with scopes must not learn which other buckets exist.
  const namesMain =
    bucket === "" &&
    request.principal.scopes === undefined &&
    request.operations.isConsistent("main");
  const hint = namesMain ? " in the default bucket; for the keys of open(), pass bucket=main" : "";
  const message = `key ${quote(encodedKey(request))} was not found${hint}`;
  return problemResponse({ code: "NOT_FOUND", message }, { headers });
}

/** Throws INVALID_ARGUMENT unless a write may have the condition that the caller calls `name`. */
export function checkConditionAllowed(
  operations: Operations,
  { bucket = "", blind }: Query,
  context: Uint8Array | undefined,
  name: string,
): void {
  if (!operations.mayBeConsistent(bucket)) {
    const problem = `${name} is not supported here: only a consistent bucket has compare-and-set`;
    const remedy = 'create one under an unused name with "kvctl bucket create NAME --consistent"';
    throw invalidArgument(`${problem}; ${remedy}, or send the context to keep concurrent writes`);
  }
  if (context !== undefined || blind)
    throw invalidArgument(`${name} cannot be combined with a context or blind=true; omit one`);
}

function rethrowWithQuorumRemedy(error: ClusterError): never {
  const isQuorumFailure = error.code === "QUORUM_UNAVAILABLE" || error.code === "READ_TIMEOUT";
  if (!isQuorumFailure) throw error;
  const remedy = "retry, lower r and w, or send Everwrite-Context to skip the read";
  throw new ClusterError(error.code, `${error.message}; ${remedy}`, { applied: error.applied });
}

/** Replaces the remedy of TOO_MANY_SIBLINGS, which names a method of the JavaScript client. */
function rethrowWithHttpRemedy(error: ClusterError): never {
  if (error.code !== "TOO_MANY_SIBLINGS") throw error;
  const [problem] = error.message.split("; ");
  const remedy =
    "send the Everwrite-Context of a new GET, or overwrite all siblings by omitting both that header and blind=true";
  throw new ClusterError(error.code, `${problem}; ${remedy}`, { applied: error.applied });
}

/**
 * Returns a function that tells whether the caller has closed its connection. It first waits for a
 * close that was queued with the request, which is read one event-loop turn later.
 */
export async function watchCallerClose({ socket }: IncomingMessage): Promise<() => boolean> {
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
  return () => socket.readableEnded || socket.destroyed;
}

export function requestedKey(request: AuthenticatedRequest): Uint8Array {
  return percentDecode(encodedKey(request));
}

/** The key may come in a header, because browsers and proxies normalize paths such as `a//b`. */
function encodedKey({ rest, message }: AuthenticatedRequest): string {
  if (message.headers["everwrite-key"] === undefined) return rest;
  const header = String(message.headers["everwrite-key"]);
  if (rest !== "") throw invalidArgument("pass the key in the path or in Everwrite-Key, not both");
  // Clients differ in how they encode other characters, and a repeated header is joined with ", ".
  if (/^[!-~]*$/.test(header)) return header;
  const remedy = "send it once, and percent-encode spaces and non-ASCII bytes";
  throw invalidArgument(`Everwrite-Key is ${quote(header)}; ${remedy}`);
}

/** Refuses headers that change the meaning of a write, because ignoring them could lose data. */
function refuseUnsupportedHeaders(headers: IncomingHttpHeaders): HttpResponse | undefined {
  if (headers["content-range"] !== undefined)
    return problemResponse(invalidArgument("Content-Range is not supported; send the whole value"));
  // Node decodes only the chunked framing, so `gzip, chunked` would store the compressed bytes.
  const framing = headers["transfer-encoding"];
  if (framing && framing.toLowerCase() !== "chunked") {
    const message = `Transfer-Encoding ${quote(framing)} is not supported; use only chunked`;
    return problemResponse(invalidArgument(message));
  }
  const encoding = headers["content-encoding"];
  if (!encoding || encoding.toLowerCase() === "identity") return undefined;
  const problem = `Content-Encoding ${quote(encoding)} is not supported`;
  return problemResponse(
    invalidArgument(`${problem}; omit the header to store the bytes as sent`),
    { status: 415 },
  );
}

export function parseContextText(header: string | string[] | undefined): Uint8Array | undefined {
  if (header === undefined) return undefined;
  if (header === emptyContextText) return noBytes;
  if (header !== "") return parseContext(String(header));
  const message = "Everwrite-Context is empty; send the header that a read of this key returned";
  throw new ClusterError("CONTEXT_INVALID", message);
}

export function formatContext(context: Uint8Array | undefined): string {
  return context === undefined ? emptyContextText : Buffer.from(context).toString("base64url");
}
