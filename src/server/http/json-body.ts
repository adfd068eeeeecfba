/** Reads JSON request bodies, and converts the keys and values in JSON to and from bytes. */
import { isUtf8 } from "node:buffer";
import type { IncomingMessage } from "node:http";
import { z } from "zod";
import { exceededJsonLimit } from "../../core/base/json-limits.ts";
import { describeInvalidJson } from "../../core/base/json-syntax.ts";
import type { NumberVerdict } from "../../core/updates/counter.ts";
import { readNumber } from "../../core/updates/counter.ts";
import { ClusterError, invalidArgument } from "../../errors.ts";
import type { Query } from "./parameters.ts";
import { percentDecode } from "./percent-encoding.ts";
import { problemResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export const jsonBodyBytesMax = 4 << 20;
const acceptedPatchTypes = "application/json, application/merge-patch+json";

/** Builds a handler that receives the validated body. An empty body stands for `{}`. */
export function withJsonBody<Schema extends z.ZodType>(
  schema: Schema,
  handle: (
    request: AuthenticatedRequest,
    query: Query,
    body: z.output<Schema>,
  ) => Promise<HttpResponse>,
  bytesMax = jsonBodyBytesMax,
) {
  return async (request: AuthenticatedRequest, query: Query): Promise<HttpResponse> => {
    const bytes = await request.readBody(bytesMax);
    const isOmitted = bytes.length === 0 && schema.safeParse({}).success;
    const refusal = isOmitted ? undefined : refuseUnlessJson(request.message);
    if (refusal !== undefined) return refusal;
    const parsed = schema.safeParse(bytes.length === 0 ? {} : parseJson(bytes));
    if (parsed.success) return handle(request, query, parsed.data);
    const { path, message } = parsed.error.issues[0]!;
    const problem = `${z.core.toDotPath(["body", ...path])}: ${message.slice(0, 200)}`;
    throw invalidArgument(`${problem}; see /v1/openapi.json`);
  };
}

/**
 * Limits a list's length, and checks that first, because a long list of invalid items would produce
 * as many errors. Unlike a pipe, `preprocess` keeps the item schema in the OpenAPI document.
 */
export function boundedList<Item extends z.ZodType>(list: z.ZodArray<Item>, maximum: number) {
  return z.preprocess((input, context) => {
    if (Array.isArray(input) && input.length > maximum)
      context.addIssue({ code: "too_big", origin: "array", maximum, inclusive: true, input });
    return input;
  }, list.max(maximum));
}

export function refuseUnlessJson({ headers, method }: IncomingMessage): HttpResponse | undefined {
  const { "content-type": type = "", "content-encoding": encoding = "identity" } = headers;
  if (/^application\/(merge-patch\+)?json\s*(;|$)/i.test(type) && encoding === "identity")
    return undefined;
  const message = "the body must be uncompressed JSON; send Content-Type: application/json";
  return unsupportedTypeResponse(method, message);
}

/** A 415 to a PATCH lists the accepted types (RFC 5789, section 2.2). */
export function unsupportedTypeResponse(method: string | undefined, message: string): HttpResponse {
  const headers = method === "PATCH" ? { "Accept-Patch": acceptedPatchTypes } : {};
  return problemResponse(invalidArgument(message), { status: 415, headers });
}

/** Waits for the end of the request, so that a truncated one has no effect. */
export async function checkNoBody(
  { readBody }: AuthenticatedRequest,
  remedy: string,
): Promise<void> {
  if ((await readBody()).length > 0) throw invalidArgument(`this route takes no body; ${remedy}`);
}

function parseJson(bytes: Uint8Array): unknown {
  const excess = exceededJsonLimit(bytes);
  if (excess !== undefined)
    throw invalidArgument(`the body ${excess}; send a smaller request, as in /v1/openapi.json`);
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch {
    const start = bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf ? 3 : 0;
    throw invalidArgument(
      `the body is not JSON in UTF-8: ${describeInvalidJson(bytes.subarray(start))}`,
    );
  }
}

/** Decodes a percent-encoded key. Characters that are not escaped stand for their UTF-8 bytes. */
export function decodeKey(text: string): Uint8Array {
  if (!text.isWellFormed())
    throw new ClusterError("KEY_ENCODING", "a key has an unpaired surrogate");
  return percentDecode(Buffer.from(text).toString("latin1"));
}

export function decodeValue(text: string, { valueEncoding = "base64" }: Query): Uint8Array {
  const bytes = Buffer.from(text, valueEncoding);
  // `Buffer.from` skips or replaces invalid input, so check that nothing was lost.
  if (bytes.toString(valueEncoding) === text) return bytes;
  const problem =
    valueEncoding === "utf8"
      ? "a value has an unpaired surrogate; send it in base64"
      : "a value is not padded base64; encode it, or pass valueEncoding=utf8";
  throw new ClusterError("VALUE_ENCODING", problem);
}

export function encodeValue(bytes: Uint8Array, { valueEncoding = "base64" }: Query): string {
  if (valueEncoding === "utf8" && !isUtf8(bytes))
    throw new ClusterError("VALUE_ENCODING", "a value is not UTF-8; read it without valueEncoding");
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString(valueEncoding);
}

/** Returns the total of a counter, for `as=number`. Throws WRONG_TYPE or CONFLICT. */
export function totalOf(
  resolved: Uint8Array | undefined,
  values: readonly Uint8Array[],
  verdict?: NumberVerdict,
): number {
  const total = readNumber(resolved === undefined ? values : [resolved], verdict);
  if (typeof total === "number") return total;
  const { code, message } = total;
  throw new ClusterError(code === "CONFLICT" ? code : "WRONG_TYPE", message);
}
