/** Evaluates If-Match and If-None-Match on GET and HEAD, as in RFC 9110, section 13.2. */
import type { IncomingHttpHeaders } from "node:http";
import { invalidArgument } from "../../errors.ts";
import { problemResponse } from "./responses.ts";
import type { HttpResponse } from "./route.ts";

/** No response has an entity tag, so only `*` matches. Preconditions apply only to a 200. */
export function applyPreconditions(
  request: IncomingHttpHeaders,
  response: HttpResponse,
): HttpResponse {
  if (response.status !== 200) return response;
  if ((request["if-match"] ?? "*") !== "*") {
    const error = invalidArgument(
      "If-Match failed, because responses have no ETag; omit the header",
    );
    return problemResponse(error, { status: 412 });
  }
  if (request["if-none-match"] !== "*") return response;
  const { "Content-Type": _type, ...headers } = response.headers;
  return { status: 304, headers };
}
