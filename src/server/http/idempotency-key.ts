/** The header Idempotency-Key, as in the IETF draft of that name (draft-ietf-httpapi-idempotency-key-header). */
import { createHash } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { invalidArgument, isClusterError } from "../../errors.ts";
import type { IdempotentCall } from "../requests/idempotent-writes.ts";
import type { Query } from "./parameters.ts";
import { problemResponse, quote } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export const idempotencyKeyBytesMax = 255;
const fingerprintBytes = 16;
/** The headers that change what a write does. */
const hashedHeaders = ["everwrite-key", "everwrite-context", "if-match", "if-none-match"];
/** A String of RFC 8941. Its parameters have no meaning here. */
const quotedKey = /^"((?:[ !#-[\]-~]|\\["\\])*)"(?:;.*)?$/;
/** Many clients omit the quotes. */
const bareKey = /^[!#-~][ -~]*$/;

export function hasIdempotencyKey({ headers }: IncomingMessage): boolean {
  return headers["idempotency-key"] !== undefined;
}

/** Runs the handler of a write, so that a repeated request gets the response of the first. */
export async function handleIdempotently(
  operationId: string,
  request: AuthenticatedRequest,
  query: Query,
  handle: (request: AuthenticatedRequest, query: Query) => Promise<HttpResponse>,
): Promise<HttpResponse> {
  const { message, principal, rest } = request;
  const name = JSON.stringify([principal.name, parseKey(message)]);
  // A retry may have another timeout, and its parameters in another order.
  const parameters = Object.entries(query).filter(([one]) => one !== "timeoutMs");
  const headers = hashedHeaders.map((one) => message.headers[one]);
  const hash = createHash("sha256");
  hash.update(JSON.stringify([operationId, rest, parameters.sort(), headers]));
  const call: IdempotentCall = {
    key: createHash("sha256").update(name).digest(),
    fingerprint: () => hash.copy().digest().subarray(0, fingerprintBytes),
    isReplayed: false,
  };
  const operations = request.operations.withIdempotencyKey(query.bucket ?? "", call);
  const readBody = async (bytesMax?: number): Promise<Uint8Array> => {
    const body = await request.readBody(bytesMax);
    hash.update(body);
    return body;
  };
  const response = await handle({ ...request, operations, readBody }, query).catch((error) => {
    if (call.isReplayed && isClusterError(error)) return problemResponse(error);
    throw error;
  });
  if (!call.isReplayed) return response;
  return { ...response, headers: { ...response.headers, "Idempotent-Replayed": "true" } };
}

function parseKey({ headersDistinct }: IncomingMessage): string {
  const [header = "", ...others] = headersDistinct["idempotency-key"] ?? [];
  if (others.length > 0) throw invalidArgument("Idempotency-Key is repeated; send it once");
  const key = bareKey.test(header) ? header : quotedKey.exec(header)?.[1]?.replace(/\\(.)/g, "$1");
  if (key && key.length <= idempotencyKeyBytesMax) return key;
  const remedy = `send 1 to ${idempotencyKeyBytesMax} printable ASCII characters, such as a UUID`;
  throw invalidArgument(`Idempotency-Key is ${quote(header)}; ${remedy}`);
}
