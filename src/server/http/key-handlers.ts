/** Handles GET, PUT and DELETE of one key. */
import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { dateNow, setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import { Context } from "../../client/context.ts";
import { checkedKey, toWireTtl } from "../../client/input.ts";
import { newOperation } from "../../client/operation-ids.ts";
import { expiryOf, findBucketResolver, writtenValues } from "../../client/results.ts";
import { type Key, toMapKey } from "../../core/base/key.ts";
import { deadlineMsDefault } from "../../core/base/limits.ts";
import type { PutCommand, SendTime } from "../../core/commands.ts";
import { failedReadPrefix } from "../../core/requests/set.ts";
import { findBucket } from "../../core/ring/buckets.ts";
import { areAllEqual } from "../../core/versions/equal-siblings.ts";
import { ClusterError, invalidArgument } from "../../errors.ts";
import type { Caller } from "../auth/authorization.ts";
import type { OverwriteRetries } from "../requests/overwrite-retries.ts";
import { type Backend, type Executed, execute, toError } from "./backend.ts";
import type { Query } from "./parameters.ts";
import { percentDecode } from "./percent-encoding.ts";
import { contentHeaders, problemResponse, quote } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

/**
 * The context of an unwritten key. Clients drop empty headers, and a write without the header would
 * overwrite a concurrent one.
 */
const emptyContextText = "0";
const noBytes = new Uint8Array(0);

export type WriteRetries = OverwriteRetries<Executed<PutCommand>>;

interface Write {
  readonly key: Key;
  /** Undefined for a delete. */
  readonly value: Uint8Array | undefined;
  /** Set if the caller may have given up, and then written the key again on another node. */
  readonly sent?: SendTime | undefined;
}

export async function readKey(
  backend: Backend,
  request: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { caller } = request;
  const key = checkedKey(query.bucket ?? "", percentDecode(encodedKey(request)));
  const { result, context } = await execute(backend, caller, getCommand(key, query));
  const { values } = result;
  const headers = contentHeaders("application/octet-stream");
  headers["Content-Security-Policy"] = "sandbox";
  headers["Cross-Origin-Resource-Policy"] = "same-origin";
  headers["Everwrite-Context"] = formatContext(context);
  if (result.degraded) headers["Everwrite-Degraded"] = "true";
  if (values.length === 0)
    return problemResponse(
      { code: "NOT_FOUND", message: `key ${quote(encodedKey(request))} was not found` },
      { headers },
    );
  if (result.expiries !== undefined) {
    const expiries = result.expiries.map((time) => time || Number.POSITIVE_INFINITY);
    const isLww = findBucket(backend.ring(), key.bucket)?.resolver === "lww";
    const expiresAt = expiryOf({ values, written: result.written, expiries }, isLww);
    headers["Everwrite-Ttl-Ms"] = `${Math.max(1, expiresAt - dateNow())}`;
  }
  const resolver = values.length > 1 ? findBucketResolver(backend.ring(), key.bucket) : undefined;
  const value = resolver?.(writtenValues(result)) ?? (areAllEqual(values) ? values[0] : undefined);
  if (value !== undefined) return { status: 200, headers, body: value };
  headers["Content-Type"] = "application/json";
  const encoded = values.map((sibling) => Buffer.from(sibling).toString("base64"));
  return { status: 300, headers, body: `${JSON.stringify({ values: encoded })}\n` };
}

/** Handles PUT and DELETE. Without a context, it reads the key first to supersede its values. */
export async function writeKey(
  backend: Backend,
  request: AuthenticatedRequest,
  query: Query,
  retries: WriteRetries,
): Promise<HttpResponse> {
  const { caller, message } = request;
  const key = checkedKey(query.bucket ?? "", percentDecode(encodedKey(request)));
  const isDelete = message.method === "DELETE";
  // Authorize now, so that a forbidden write neither buffers its body nor reads the key.
  const refusal = backend.clients.authorize(
    caller,
    putCommand({ key, value: isDelete ? undefined : noBytes }, query, 0),
  );
  if (refusal !== undefined) throw toError(refusal);
  const unsupported = refuseUnsupportedHeaders(message.headers);
  if (unsupported !== undefined) return unsupported;
  const context = parseContext(message.headers["everwrite-context"]);
  if (context !== undefined && query.blind)
    throw invalidArgument("pass either Everwrite-Context or blind=true, not both");
  // A DELETE also waits for its body, so that a truncated request has no effect.
  const body = await request.readBody();
  const sent = (await hasCallerClosed(message)) ? backend.clients.abandonedSendTime() : undefined;
  const write = { key, value: isDelete ? undefined : body, sent };
  const deadlineMs = Math.round(query.timeoutMs ?? deadlineMsDefault);
  const stored = await (context === undefined && !query.blind
    ? overwrite(backend, retries, caller, write, query).catch(rethrowFailedRead)
    : execute(backend, caller, putCommand(write, query, deadlineMs), context).catch(
        rethrowWithHttpRemedy,
      ));
  const headers = {
    "Everwrite-Context": formatContext(stored.context),
    "Everwrite-Acks": `${stored.result.acks}`,
    ...(stored.result.degraded && { "Everwrite-Degraded": "true" }),
  };
  return { status: 204, headers };
}

/** Runs the node's set, which reads the key and supersedes the values that it finds. */
async function overwrite(
  backend: Backend,
  retries: WriteRetries,
  caller: Caller,
  write: Write,
  query: Query,
): Promise<Executed<PutCommand>> {
  const { r, w, strict = false, timeoutMs = deadlineMsDefault } = query;
  const readFirst = { r, isOnlyAttempt: true } as const;
  const { stored, isSuperseded } = await retries.run({
    group: `${r} ${w} ${strict} ${timeoutMs} ${toMapKey(write.key)}`,
    timeoutMs,
    attempt: (deadlineMs) =>
      execute(backend, caller, putCommand(write, query, deadlineMs, readFirst)),
  });
  // The other write's context would let this caller supersede a value that it has not read.
  return isSuperseded ? { result: stored.result, context: undefined } : stored;
}

function rethrowFailedRead(error: ClusterError): never {
  const isQuorumFailure = error.code === "QUORUM_UNAVAILABLE" || error.code === "READ_TIMEOUT";
  if (!isQuorumFailure || !error.message.startsWith(failedReadPrefix)) throw error;
  throw new ClusterError(error.code, `${error.message}; retry, lower r, or send Everwrite-Context`);
}

/** Replaces the remedy of TOO_MANY_SIBLINGS, which names a method of the JavaScript client. */
function rethrowWithHttpRemedy(error: ClusterError): never {
  if (error.code !== "TOO_MANY_SIBLINGS") throw error;
  const [problem] = error.message.split("; ");
  const remedy =
    "send the Everwrite-Context of a new GET, or overwrite all siblings by omitting both that header and blind=true";
  throw new ClusterError(error.code, `${problem}; ${remedy}`, { applied: error.applied });
}

/** The close is read one event-loop turn after a request that was queued with it. */
async function hasCallerClosed({ socket }: IncomingMessage): Promise<boolean> {
  await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
  return socket.readableEnded || socket.destroyed;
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

function getCommand(key: Key, { r, strict = false, timeoutMs = deadlineMsDefault }: Query) {
  return { kind: "get", key, r, strict, deadlineMs: Math.round(timeoutMs), trace: false } as const;
}

function putCommand(
  { key, value, sent }: Write,
  { ttlMs, w, strict = false }: Query,
  deadlineMs: number,
  readFirst?: PutCommand["readFirst"],
): PutCommand {
  return {
    kind: "put",
    key,
    context: undefined,
    value,
    ttlMs: toWireTtl(ttlMs === "Infinity" ? Number.POSITIVE_INFINITY : ttlMs),
    readFirst,
    sent,
    operation: newOperation(),
    w,
    strict,
    deadlineMs,
    trace: false,
  };
}

/** Refuses headers that change the meaning of a write, because ignoring them could lose data. */
function refuseUnsupportedHeaders(headers: IncomingHttpHeaders): HttpResponse | undefined {
  if (headers["if-match"] !== undefined || headers["if-none-match"] !== undefined) {
    const problem = "If-Match and If-None-Match are not supported: there is no compare-and-set";
    return problemResponse(
      invalidArgument(`${problem}; send Everwrite-Context to keep concurrent writes`),
    );
  }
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

function parseContext(header: string | string[] | undefined): Uint8Array | undefined {
  if (header === undefined) return undefined;
  if (header === emptyContextText) return noBytes;
  if (header !== "") return Context.parse(String(header)).bytes;
  const message = "Everwrite-Context is empty; send the header that a read of this key returned";
  throw new ClusterError("CONTEXT_INVALID", message);
}

function formatContext(context: Uint8Array | undefined): string {
  return context === undefined ? emptyContextText : Buffer.from(context).toString("base64url");
}
